"""The commands `test`, `inspect`, `eval`, `report` and `trace`."""

import sys
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from typer import Argument, Option

from vsodpipe.cli import app, choices, completion
from vsodpipe.errors import shell
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.wrapping import fit_to_terminal

if TYPE_CHECKING:
    from vsodpipe.models.identify import WeightsReport

QuotedOption = Annotated[
    Path | None,
    Option(help="CSV file of published results to show beside yours; see docs/formats.md."),
]


@app.command(job="predict.job:test", epilog="Example: vsodpipe test runs/RUN")
def test(
    model: Annotated[
        str | None,
        Argument(
            metavar="RUN",
            help="Run folder. With --checkpoint, a network instead: such as dbsnet, or FILE.py.",
            autocompletion=completion.suggest_models,
        ),
    ] = None,
    *,
    checkpoint: Annotated[Path | None, Option(help="Checkpoint file or run folder.")] = None,
    manifest: Annotated[
        str | None,
        Option(metavar="PATH", help="Manifest, dataset, folder or store (default: the run's)."),
    ] = None,
    dataset: app.DatasetOption = None,
    out: Annotated[
        Path | None, Option(help="Folder for the saliency maps (default: maps in the run folder).")
    ] = None,
    crf: Annotated[
        choices.Crf | None,
        Option(help="Refine the saliency maps with a dense CRF; they go to maps-NAME."),
    ] = None,
    batch: app.BatchOption = 0,
    device: Annotated[
        str, Option(help="auto, cpu, cuda, or a list for multi-GPU inference: cuda:0,cuda:1.")
    ] = "auto",
    network: app.NetworkOption = None,
    force: app.ForceOption = False,
    allow_outdated: app.AllowOutdatedOption = False,
) -> None:
    """Run inference on a manifest: saliency maps for all its datasets but the training sets."""


@app.app.command(epilog="Example: vsodpipe inspect raft-things.pth")
def inspect(
    file: Annotated[Path, Argument(help="Weights file or run folder.")],
    network: app.NetworkOption = None,
    as_json: app.JsonOption = False,
) -> None:
    """Identify a weights file: its network, its origin, its FLOPs, and whether it loads."""
    from vsodpipe.models import identify, own_file

    own_networks = own_file.register_files(network or [])
    report = identify.identify_weights(file, count_flops=True, own_networks=own_networks)
    lines = tuple(fit_to_terminal(line, sys.stdout) for line in _describe_weights(report))
    outcome = Outcome(report.as_dict(), shown=lines)
    app.print_outcome(outcome, Reporter(), as_json=as_json)
    if not report.loads:
        raise typer.Exit(2)


def _describe_weights(report: WeightsReport) -> tuple[str, ...]:
    from vsodpipe.models.flops import describe_flops

    return (
        f"{report.file}: {report.network or 'unknown network'} ({report.origin})",
        f"  {report.tensors} tensors, {report.parameters:,} parameters",
        *([f"  {describe_flops(report.cost)}"] if report.cost else []),
        f"  SHA-256 {report.sha256}",
        f"  loads: {_suggest_command(report)}" if report.loads else "  does not load:",
        *(f"    {problem}" for problem in report.problems),
    )


def _suggest_command(report: WeightsReport) -> str:
    """Return a command that uses the weights of `report`."""
    from vsodpipe import models

    if report.kind == "flow":
        words = ["flow", "NAME", "--engine", report.network, "--weights", report.file]
    else:
        name = models.code(report.network or "").get("file", report.network)
        words = ["test", name, "--checkpoint", report.file, "--manifest", "MANIFEST"]
    return shell("vsodpipe", *words)


@app.command("eval", job="score.job:run", epilog="Example: vsodpipe eval runs/RUN")
def eval_(
    folders: Annotated[
        list[Path],
        Argument(
            metavar="RUN|MAPS",
            help="Runs; folders or zip files of saliency maps, one per method, dataset or video; "
            "or a pattern such as 'out/{video}_{frame}.png'. Or folders of flow.",
        ),
    ],
    manifest: Annotated[
        list[str] | None,
        Option(
            metavar="PATH",
            help="Manifest, dataset or store with the masks; repeatable (default: the run's).",
        ),
    ] = None,
    truth: Annotated[
        Path | None,
        Option(
            help="Ground truth without frames: a folder of masks, flat or with a subfolder for "
            "each video; or of flow vectors (.flo, KITTI PNG)."
        ),
    ] = None,
    protocol: app.ProtocolOption = None,
    frames: app.FramesOption = None,
    resize: app.ResizeOption = False,
    skip_void: app.SkipVoidOption = False,
    partial: app.PartialOption = False,
    masks_as: app.MasksAsOption = None,
    workers: app.EvalWorkersOption = None,
    form: Annotated[choices.Table, Option("--format", help="Output format.")] = "table",
    metric: Annotated[
        list[str] | None,
        Option(
            help="Metric to show, such as max_f; repeatable (default: as the protocol says).",
            autocompletion=completion.suggest_metrics,
        ),
    ] = None,
    curves: Annotated[
        Path | None, Option(help="Plot precision-recall and F-measure curves: .png, .svg or .pdf.")
    ] = None,
    attributes: Annotated[
        Path | None,
        Option(
            metavar="NAME|PATH",
            help="Metrics for each value of this attribute, or for the db_info.yml of DAVIS.",
        ),
    ] = None,
    compare: Annotated[
        bool,
        Option(
            "--compare",
            help="Test the first method against the others, and name what differs between runs.",
        ),
    ] = False,
    wide: Annotated[
        bool,
        Option("--wide", help="One table with the datasets side by side, and means over seeds."),
    ] = False,
    quoted: QuotedOption = None,
    percent: Annotated[
        bool, Option("--percent", help="Print 86.8 for 0.868 in tables; MAE stays a fraction.")
    ] = False,
    classes: app.ClassOption = None,
    void: app.VoidOption = None,
    allow_outdated: app.AllowOutdatedOption = False,
) -> None:
    """Evaluate saliency maps or optical flow of one or more methods, per video and in total."""


@app.command(job="report.job:run", epilog="Example: vsodpipe report runs/RUN")
def report(
    places: Annotated[
        list[Path],
        Argument(metavar="RUN|MAPS", help="Run folders, or folders of saliency maps as for eval."),
    ],
    manifests: Annotated[
        list[str] | None,
        Option(
            "--manifest",
            metavar="PATH",
            help="Manifest, dataset or store with the masks; repeatable (default: the run's).",
        ),
    ] = None,
    out: Annotated[Path, Option(help="HTML file to write.")] = Path("report.html"),
    protocol: app.ProtocolOption = None,
    frames: app.FramesOption = None,
    resize: app.ResizeOption = False,
    skip_void: app.SkipVoidOption = False,
    partial: app.PartialOption = False,
    workers: app.EvalWorkersOption = None,
    quoted: QuotedOption = None,
    allow_outdated: app.AllowOutdatedOption = False,
) -> None:
    """Write an HTML report that compares runs: metrics, curves, example frames, training."""


@app.app.command(epilog="Example: vsodpipe trace runs/RUN/scores.json")
def trace(
    path: Annotated[
        Path | None,
        Argument(
            help="Metrics, saliency maps, run, checkpoint, store, manifest, flow, imported "
            "dataset or report (default: the status of the whole project)."
        ),
    ] = None,
    as_json: app.JsonOption = False,
) -> None:
    """Show what a result was made from, what has changed since, and the commands that update it."""
    from vsodpipe.report import status
    from vsodpipe.report import trace as tracing
    from vsodpipe.updates.remedy import format_update

    found = tracing.trace_provenance(path) if path else status.trace_project()
    steps = found.steps
    lines = [] if steps else ["This folder has no datasets, manifests or runs."]
    for step in steps:
        details = f": {step.about}" if step.about else ""
        lines.append(f"{step.what:9} {step.place}{details}")
        if step.fault:
            lines.append(f"{'':9} OUTDATED: {step.fault}")
    lines += found.format_plan(f"To bring it up to date, use {format_update(path)}, which runs:")
    is_current = not any(step.fault for step in steps)
    value = {"fits": is_current, "steps": list(map(asdict, steps)), "commands": found.commands}
    app.print_outcome(Outcome(value, shown=tuple(lines)), Reporter(), as_json=as_json)
