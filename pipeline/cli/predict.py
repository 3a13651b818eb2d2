"""The commands `flow`, `predict`, `demo` and `doctor`."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Literal

from typer import Argument, Option

from vsodpipe.cli import app, choices, completion
from vsodpipe.cli.engine import ENGINE_SECTION, add_engine_flags
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter

FlowNames = Annotated[
    list[str],
    Argument(
        help="Datasets, lists or folders of frames, video files, or quoted globs.",
        autocompletion=completion.suggest_datasets,
    ),
]
EngineOption = Annotated[
    str | None,
    Option(
        help="Flow engine, or your own FILE.py (default: as in the existing flow or the "
        "training split, else raft_large).",
        autocompletion=completion.suggest_engines,
        rich_help_panel=ENGINE_SECTION,
    ),
]
FormatsOption = Annotated[
    list[choices.FlowFormat] | None,
    Option(
        "--format",
        help="Flow images (jpg, png), a file of vectors per frame (flo, kitti), or one zarr "
        "array per video (vectors); repeatable (default: jpg).",
        autocompletion=completion.suggest_values(*choices.FlowFormat),
    ),
]
ColourOption = Annotated[
    str | None,
    Option(
        "--colour",
        "--color",
        metavar="RULE",
        help="Normalisation of flow images: by the largest motion of the frame or of the video, or "
        "radius:N for N pixels (default: frame).",
        autocompletion=completion.suggest_values("frame", "video", "radius:"),
    ),
]


@app.command(job="flows.job:run", epilog="Example: vsodpipe flow DAVIS_train --engine dis")
@add_engine_flags()
def flow(
    names: FlowNames,
    engine: EngineOption = None,
    direction: Annotated[
        choices.Direction, Option(help="forward: frame t to t+gap; backward: t to t-gap.")
    ] = "forward",
    gap: Annotated[
        int | None, Option(min=1, help="Distance between the two frames of a pair (default: 1).")
    ] = None,
    tail: Annotated[
        choices.Tail | None,
        Option(help="Flow of the last frame (default: backward, to the frame before it)."),
    ] = None,
    formats: FormatsOption = None,
    colour: ColourOption = None,
    occlusion: Annotated[
        bool, Option("--occlusion", help="Also write occlusion masks as PNG (255: occluded).")
    ] = False,
    out: Annotated[Path | None, Option(help="Output folder (default: next to the frames).")] = None,
    video: Annotated[list[str] | None, Option(help="Only this video; repeatable.")] = None,
    preview: Annotated[
        Path | None, Option(help="Visualise frames next to their flow: .png, .jpg or .mp4.")
    ] = None,
    dry_run: Annotated[
        bool, Option("--dry-run", help="Only estimate size, memory and time.")
    ] = False,
    cluster: app.ClusterOption = None,
    device: app.DeviceOption = "auto",
    data: app.DataOption = None,
    force: Annotated[
        bool,
        Option(
            "--force",
            help="Replace flow that has other settings or was edited. Settings that you leave out "
            "are kept, and so is intact flow; delete its folder to compute it again.",
        ),
    ] = False,
    cuts: app.CutsOption = None,
) -> None:
    """Compute the optical flow of datasets or videos."""


CheckpointsOption = Annotated[
    list[str] | None,
    Option(
        metavar="PATH",
        help="Run folder or checkpoint, or NAME=PATH; repeat it to compare networks (default: "
        "`objects`; `motion` needs no download).",
    ),
]
WriteOption = Annotated[
    str,
    Option(
        metavar="NAME,...",
        help="Outputs: maps (saliency maps), overlay (side by side), tint (the tinted video), "
        "matte (the saliency maps as a video), cutout (transparent PNG files), prores, webm "
        "(transparent videos), boxes (JSON as in COCO).",
    ),
]
PredictEngineOption = Annotated[
    str | None,
    Option(
        help="Flow engine (default: as in training if known, else raft_large).",
        autocompletion=completion.suggest_engines,
        rich_help_panel=ENGINE_SECTION,
    ),
]
RateOption = Annotated[
    float | None, Option(min=0.1, max=240, help="Frame rate for folders of frames (default: 24).")
]


@app.command(job="predict.job:run", epilog="Example: vsodpipe predict holiday.mp4")
@add_engine_flags("--flow-batch")
def predict(
    names: Annotated[
        list[str],
        Argument(
            metavar="VIDEOS", help="Video files, folders of frames or videos, or quoted globs."
        ),
    ],
    checkpoint: CheckpointsOption = None,
    out: Annotated[Path | None, Option(help="Output folder (default: next to the videos).")] = None,
    no_overlay: Annotated[
        bool, Option("--no-overlay", help="Write only the saliency maps, no side-by-side video.")
    ] = False,
    write: WriteOption = "maps,overlay",
    audio: Annotated[
        bool, Option("--audio", help="Copy the video's audio track into the overlay.")
    ] = False,
    fps: RateOption = None,
    keep_flow: Annotated[
        bool, Option("--keep-flow", help="Also save the optical flow, as `vsodpipe flow` does.")
    ] = False,
    network: app.NetworkOption = None,
    crf: Annotated[
        choices.Crf | None, Option(help="Refine the saliency maps with a dense CRF.")
    ] = None,
    engine: PredictEngineOption = None,
    colour: Annotated[
        str | None,
        Option(
            "--colour",
            "--color",
            metavar="RULE",
            help="Flow image normalisation: frame, video or radius:N (default: as in training).",
        ),
    ] = None,
    tail: Annotated[
        Literal["backward", "repeat", "zero"] | None,
        Option(help="Flow of the last frame (default: as in training)."),
    ] = None,
    network_batch: app.BatchOption = 0,
    device: app.DeviceOption = "auto",
    data: app.DataOption = None,
    force: app.ForceOption = False,
    cuts: Annotated[
        choices.Cuts | None,
        Option(help="none: the videos have no cuts (default: as in training, else auto)."),
    ] = None,
) -> None:
    """Run inference on any video: saliency maps, and a video that shows them beside the flow."""


@app.command(epilog="Example: vsodpipe demo --out /tmp/demo")
def demo(
    out: Annotated[Path, Option(help="Output folder.")] = Path("vsodpipe-demo"),
    *,
    reporter: Reporter,
) -> Outcome:
    """Try every step offline on small synthetic clips, in a few minutes."""
    from vsodpipe.run import demo as tour

    return tour.run(out, reporter)


@app.app.command(epilog="Example: vsodpipe doctor --json")
def doctor(as_json: app.JsonOption = False) -> None:
    """Show versions and devices of this machine, and what is missing for which command."""
    from vsodpipe.runtime.doctor import check_environment, tabulate_findings

    findings = check_environment()
    value = {"findings": [asdict(finding) for finding in findings]}
    outcome = Outcome(value, shown=(tabulate_findings(findings),))
    app.print_outcome(outcome, Reporter(), as_json=as_json)
