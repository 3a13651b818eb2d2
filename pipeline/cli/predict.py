"""The commands `flow`, `predict`, `demo` and `doctor`."""

from pathlib import Path
from typing import Annotated, Literal

from typer import Argument, Option

from vsodpipe.cli import app, choices, completion
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, printable

WeightsOption = Annotated[
    str | None,
    Option(
        "--weights",
        help="RAFT weights: a file, which also selects its network, or a name such as C_T_V1.",
        autocompletion=completion.records,
    ),
]
UpdatesOption = Annotated[
    int | None, Option("--updates", min=1, help="RAFT iterations per frame pair (default: 20).")
]
PresetOption = Annotated[
    choices.Preset | None, Option("--preset", help="DIS preset (default: medium).")
]
PrecisionOption = Annotated[
    choices.Precision | None, Option("--precision", help="RAFT precision (default: fp32).")
]
MaxSideOption = Annotated[
    int | None,
    Option("--max-side", min=1, help="Shrink frames to this longest side (px) for flow."),
]
FlowNames = Annotated[
    list[str],
    Argument(
        help="Data sets, folders of frames, video files, or quoted globs.",
        autocompletion=completion.present,
    ),
]
EngineOption = Annotated[
    str,
    Option(
        help="raft_large, raft_small, dis (fast on a CPU), or your own: FILE.py.",
        autocompletion=completion.engines,
    ),
]
FormatsOption = Annotated[
    list[choices.FlowFormat] | None,
    Option("--format", help="Colour picture (jpg, png) or vectors; repeatable (default: jpg)."),
]
ColourOption = Annotated[
    str,
    Option(
        help="Motion with full colour: largest of the frame or video, or radius:N px.",
        autocompletion=completion.words("frame", "video", "radius:"),
    ),
]


@app.command(job="flows.job:run", epilog="Example: vsodpipe flow DAVIS_train --engine dis")
def flow(
    names: FlowNames,
    engine: EngineOption = "raft_large",
    weights: WeightsOption = None,
    updates: UpdatesOption = None,
    preset: PresetOption = None,
    precision: PrecisionOption = None,
    batch: Annotated[
        int | None, Option(min=1, help="RAFT batch size in frame pairs (default: by device).")
    ] = None,
    compile: Annotated[
        bool, Option("--compile", help="Use torch.compile for RAFT: slow start, then faster.")
    ] = False,
    memory: Annotated[
        float | None, Option(help="Memory limit for RAFT in GiB (default: free memory).")
    ] = None,
    max_side: MaxSideOption = None,
    direction: Annotated[
        choices.Direction, Option(help="forward: frame t to t+gap; backward: t to t-gap.")
    ] = "forward",
    gap: Annotated[int, Option(min=1, help="Distance between the two frames of a pair.")] = 1,
    tail: Annotated[
        choices.Tail, Option(help="Flow of the last frame; backward: to the frame before it.")
    ] = "backward",
    formats: FormatsOption = None,
    colour: ColourOption = "frame",
    occlusion: Annotated[
        bool, Option("--occlusion", help="Also write occlusion masks as PNG (255: occluded).")
    ] = False,
    out: Annotated[Path | None, Option(help="Output folder (default: next to the frames).")] = None,
    video: Annotated[list[str] | None, Option(help="Only this video; repeatable.")] = None,
    preview: Annotated[
        Path | None, Option(help="Show frames next to their flow: .png, .jpg or .mp4.")
    ] = None,
    dry_run: Annotated[
        bool, Option("--dry-run", help="Only estimate size, memory and time.")
    ] = False,
    cluster: app.ClusterOption = None,
    device: app.DeviceOption = "auto",
    data: app.DataOption = None,
    force: app.ForceOption = False,
) -> None:
    """Compute the optical flow of data sets or videos."""


CheckpointsOption = Annotated[
    list[str] | None,
    Option(
        help="Run folder or checkpoint, or NAME=PATH; repeat it to compare networks "
        "(default: objects; without its download motion, which comes with vsodpipe)."
    ),
]
WriteOption = Annotated[
    str,
    Option(
        help="What to write, separated by commas: maps, overlay (side by side), tint (the "
        "tinted video), matte (the maps as a video), cutout (transparent PNG files), prores, "
        "webm (transparent videos), boxes (JSON as in COCO)."
    ),
]
PredictEngineOption = Annotated[
    str | None,
    Option(
        help="Flow engine (default: as in training if known, else raft_large).",
        autocompletion=completion.engines,
    ),
]
RateOption = Annotated[
    float | None, Option(min=0.1, max=240, help="Frame rate for folders of frames (default: 24).")
]


@app.command(job="predict.job:run", epilog="Example: vsodpipe predict holiday.mp4")
def predict(
    names: Annotated[
        list[str], Argument(help="Video files, folders of frames or videos, or quoted globs.")
    ],
    checkpoint: CheckpointsOption = None,
    out: Annotated[Path | None, Option(help="Output folder (default: next to the videos).")] = None,
    no_overlay: Annotated[
        bool, Option("--no-overlay", help="Write only the maps, no side-by-side video.")
    ] = False,
    write: WriteOption = "maps,overlay",
    audio: Annotated[
        bool, Option("--audio", help="Copy the video's sound track into the overlay.")
    ] = False,
    fps: RateOption = None,
    keep_flow: Annotated[
        bool, Option("--keep-flow", help="Also save the optical flow, as `vsodpipe flow` does.")
    ] = False,
    network: app.NetworkOption = None,
    crf: Annotated[choices.Crf | None, Option(help="Refine the maps with a dense CRF.")] = None,
    engine: PredictEngineOption = None,
    weights: WeightsOption = None,
    updates: UpdatesOption = None,
    preset: PresetOption = None,
    precision: PrecisionOption = None,
    max_side: MaxSideOption = None,
    colour: Annotated[
        str | None, Option(help="Flow colours: frame, video or radius:N (default: as in training).")
    ] = None,
    tail: Annotated[
        Literal["backward", "repeat", "zero"] | None,
        Option(help="Flow of the last frame (default: as in training)."),
    ] = None,
    batch: app.BatchOption = 0,
    device: app.DeviceOption = "auto",
    data: app.DataOption = None,
    force: app.ForceOption = False,
) -> None:
    """Predict saliency maps for any video, and show frame, flow and maps side by side."""


@app.command(epilog="Example: vsodpipe demo --out /tmp/demo")
def demo(
    out: Annotated[Path, Option(help="Output folder.")] = Path("vsodpipe-demo"),
    *,
    reporter: Reporter,
) -> Outcome:
    """Try every step offline on small synthetic clips, in about a minute."""
    from vsodpipe import demo as tour

    return tour.run(out, reporter)


@app.app.command(epilog="Example: vsodpipe doctor --json")
def doctor(as_json: app.JsonOption = False) -> None:
    """Show versions and devices of this machine, and what is missing for which command."""
    from dataclasses import asdict

    from rich.markup import escape
    from rich.table import Table

    from vsodpipe import doctor as examination
    from vsodpipe.runtime.tables import print_tables

    findings = examination.examine()
    if as_json:
        return app.print_json({"findings": [asdict(finding) for finding in findings]})
    table = Table(box=None, show_header=False, padding=(0, 2, 0, 0))
    for group in dict.fromkeys(finding.group for finding in findings):
        table.add_row(f"[bold]{group}[/]")
        for finding in (finding for finding in findings if finding.group == group):
            mark = "[green]ok[/]" if finding.fine else "[yellow]--[/]"
            remedy = f"\n{escape(printable(finding.remedy))}" if finding.remedy else ""
            text = escape(printable(finding.found)) + remedy
            table.add_row(f"  {mark} {escape(finding.name)}", text)
    print_tables(table)
