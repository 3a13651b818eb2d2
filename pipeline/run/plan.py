"""The plan of a comparison: its steps, which of them are done, and how long the others take.

Planning changes nothing in the data root or the output folder. It raises for results that are there
but do not fit, so that such a conflict ends the command before hours of work.
"""

import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from vsodpipe.curate import import_job
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import get_group_and_split
from vsodpipe.errors import DataError, UsageError, counted
from vsodpipe.flows import job as flow_job
from vsodpipe.io.files import link_folder
from vsodpipe.manifest.source import Source, read_outline
from vsodpipe.run import baselines, evaluation, inference, manifests, training, trial
from vsodpipe.run.datasets import Splits, find_splits, has_videos
from vsodpipe.run.flow import choose_flow
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime.progress import Reporter, format_duration

State = Literal["done", "begun", "to do"]


@dataclass(frozen=True)
class PlanStep:
    """One line of the plan."""

    name: str
    state: State
    detail: str = ""
    seconds: float | None = None
    """Estimate of the time that is left, from a measurement; None if there is none."""


def make_plan(options: RunOptions, reporter: Reporter) -> list[PlanStep]:
    """Return the steps of a comparison. A dry run also times the networks, which takes a while.

    Raises UsageError and DataError for wrong options, missing data, and results that do not fit.
    """
    try:
        splits = find_splits(options, options.root)
    except UsageError, DataError:
        if options.source is None:
            raise
        return _plan_with_import(options, options.source, reporter)
    if options.source is not None and splits.held_out_of:  # the download has the test split
        return _plan_with_import(options, options.source, reporter)
    detail = ", ".join(member.dataset.name for member in splits.members)
    steps = _plan_after_import(options, splits, options.root, reporter)
    return [PlanStep("import", "done", detail), *steps]


def _plan_with_import(options: RunOptions, download: str, reporter: Reporter) -> list[PlanStep]:
    """Return the plan for data that is not imported yet, from a trial import that is removed."""
    if Path(download).is_file():  # a trial would unpack all of it
        later = "flow, manifest, train, test, eval, report"
        return [
            PlanStep("import", "to do", download),
            PlanStep(later, "to do", "planned after the import"),
        ]
    with tempfile.TemporaryDirectory(prefix="vsodpipe-plan-") as folder:
        root = Path(folder)
        _link_other_datasets(options, root)
        job = import_job.ImportOptions(name=options.name.lower(), source=[download], data=root)
        started = time.monotonic()
        import_job.run(job, Reporter(quiet=True))
        seconds = time.monotonic() - started
        try:
            splits = find_splits(options, root)
        except (UsageError, DataError) as error:
            raise type(error)(str(error).replace(folder, str(options.root))) from None
        detail = f"{', '.join(dataset.name for dataset in splits.own)} from {download}"
        steps = _plan_after_import(options, splits, root, reporter)
        return [PlanStep("import", "to do", detail, seconds), *steps]


def _link_other_datasets(options: RunOptions, root: Path) -> None:
    """Link all of the data root into `root`, except the datasets that the import writes."""
    cards = catalogue.load_cards(options.root)
    for path in options.root.iterdir() if options.root.is_dir() else ():
        if get_group_and_split(cards, path.name)[0] != options.name.lower():
            link_folder(path.resolve(), root / path.name)


def _plan_after_import(
    options: RunOptions, splits: Splits, root: Path, reporter: Reporter
) -> list[PlanStep]:
    networks = training.choose_networks(options, splits)
    steps = list(_plan_flow(options, splits, root))
    source = None
    if root == options.root and all(step.state == "done" for step in steps):
        source = manifests.find_manifest(options, splits, networks)
    for network in networks:
        if source is not None:
            training.check_run(network, source)
        else:
            _check_datasets_of_run(network, splits)
    if source is not None:
        splits = splits.follow(source)
        steps.append(PlanStep("manifest", "done", str(source.file)))
    else:
        manifests.check_replaceable(options, splits)
        steps.append(PlanStep("manifest", "to do", str(manifests.name_manifest(options, splits))))
    if splits.held_out_of:
        (val,) = splits.test
        total = sum(len(dataset.videos) for dataset in splits.own)
        reporter.say(
            f"note: {splits.held_out_of} has no test split, so {len(val.videos)} of its {total} "
            f"videos are held out as {val.name}. They choose the checkpoint, and are evaluated."
        )
    missing = {n.name: inference.count_missing_maps(n, splits.test) for n in networks}
    untested = [network for network in networks if missing[network.name]]
    timings = {}
    if options.dry_run:
        timings = trial.time_networks(untested, splits, root, options, reporter)
    for network in networks:
        timing = timings.get(network.name, trial.Timing())
        if timing.failure:
            reporter.warn(f"the trial of {network.name} failed: {timing.failure}")
        if network.run is not None:
            steps.append(_plan_training(network, timing))
        steps.append(_plan_test(network, splits, missing[network.name], timing))
    maps = {network.name: network.maps for network in networks}
    for baseline in baselines.choose_baselines(has_flow=splits.tests_videos):
        maps[baseline.name] = baseline.locate_maps(options.folder)
    pending = [
        method
        for method, folder in maps.items()
        if missing.get(method) or not _is_evaluated(method, folder, splits, source, options)
    ]
    steps.append(PlanStep("eval", "to do" if pending else "done", ", ".join(pending or maps)))
    return [*steps, PlanStep("report", "to do", str(options.folder / "report.html"))]


def _plan_flow(options: RunOptions, splits: Splits, root: Path) -> Iterator[PlanStep]:
    choice = choose_flow(options, splits, root)
    jobs = {job.names[0]: job for job in choice.jobs}
    reason = choice.reason
    for dataset in filter(has_videos, (member.dataset for member in splits.members)):
        name = f"flow {dataset.name}"
        if dataset.name not in jobs:
            yield PlanStep(name, "done", "the flow that is there")
            continue
        job = replace(jobs[dataset.name], dry_run=True, cluster=None)
        estimate = flow_job.run(job, Reporter(quiet=True)).value
        if not estimate["computed"]:
            yield PlanStep(name, "done", str(job.engine))
            continue
        parts = (counted(estimate["computed"], "frame"), str(job.engine), reason)
        state: State = "begun" if estimate["kept"] else "to do"
        yield PlanStep(name, state, ", ".join(filter(None, parts)), estimate["seconds"])
        reason = ""  # once is enough


def _check_datasets_of_run(network: Network, splits: Splits) -> None:
    """Raise UsageError if it is clear without the new manifest that a run will not fit it."""
    if (origin := training.read_origin(network)) is None:
        return
    with suppress(DataError):  # its manifest is gone; the new one may be the same
        earlier = read_outline(origin).datasets
        names = {dataset.name for dataset in splits.datasets}
        lost = [s for s in earlier if s.dataset not in names and s.split in ("train", "val", None)]
        if lost or names - {*splits.test_names} - {split.dataset for split in earlier}:
            raise training.explain_other_data(network)


def _plan_training(network: Network, timing: trial.Timing) -> PlanStep:
    name = f"train {network.name}"
    spent = training.sum_training_seconds(network)
    detail = f"task {network.task}"
    if network.stages:
        noun = "stage" if len(network.stages) == 1 else "stages"
        detail = f"{noun} {', '.join(stage.name for stage in network.stages)}"
    if training.is_trained(network):
        return PlanStep(
            name, "done", detail + (f", took {format_duration(spent)}" if spent else "")
        )
    if spent is not None:
        detail += f", {format_duration(spent)} so far"
    if any(stage.data.features for stage in network.stages):
        detail += "; plus, once, packing stores and caching features"
    elif any(stage.data.source == "store" for stage in network.stages):
        detail += "; plus, once, packing stores"
    seconds = timing.training_seconds
    if spent is None:
        return PlanStep(name, "to do", detail, seconds)
    return PlanStep(name, "begun", detail, seconds - spent if seconds and seconds > spent else None)


def _plan_test(network: Network, splits: Splits, missing: int, timing: trial.Timing) -> PlanStep:
    """Return the step that writes the `missing` saliency maps."""
    name = f"test {network.name}"
    if not missing:
        return PlanStep(name, "done", str(network.maps))
    detail = f"{counted(missing, 'frame')} of {', '.join(splits.test_names)}"
    total = sum(len(video.frames) for dataset in splits.test for video in dataset.videos)
    seconds = timing.seconds_per_frame and timing.seconds_per_frame * missing
    return PlanStep(name, "begun" if missing < total else "to do", detail, seconds)


def _is_evaluated(
    method: str, maps: Path, splits: Splits, source: Source | None, options: RunOptions
) -> bool:
    places = [maps / name for name in splits.test_names]
    if source is None or not all(place.is_dir() for place in places):
        return False
    with suppress(DataError):  # outdated maps, which are made again
        return bool(evaluation.load_evaluations(method, places, source, options, Reporter(True)))
    return False


def format_plan(steps: Sequence[PlanStep]) -> list[str]:
    """Return the plan as aligned lines of text, for a dry run."""
    rows = [("step", "state", "time", "")]
    rows += [(step.name, step.state, _format_time(step), step.detail) for step in steps]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in rows]
    if any(step.state != "done" and step.seconds is None for step in steps):
        lines.append("?: not measured. The step shows its remaining time once it runs.")
    return lines


def _format_time(step: PlanStep) -> str:
    if step.state == "done":
        return ""
    return "?" if step.seconds is None else f"about {format_duration(max(step.seconds, 1))}"
