"""Estimate files, bytes, memory and time of `vsodpipe flow`."""

import itertools
import math
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from rich import filesize

from vsodpipe import flows
from vsodpipe.datasets.catalogue import Dataset, VideoFiles
from vsodpipe.errors import counted
from vsodpipe.flows import Engine, record
from vsodpipe.flows.engines.resized import unwrap_engine
from vsodpipe.flows.flow_options import FlowOptions, name_format
from vsodpipe.flows.video import FlowTask, list_outputs, plan_tasks
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.runtime import hints
from vsodpipe.runtime.progress import format_duration

PIXEL_BYTES = {
    "jpg": 32e3 / (480 * 854),
    "png": 160e3 / (480 * 854),
    "kitti": 420e3 / (480 * 854),
    "flo": 8.0,
    "raw": 4.0,
    "occlusion": 4e3 / (480 * 854),
}
"""Bytes per pixel: measured at 480p; exact for flo, an upper limit for raw, which is compressed."""
FLO_HEADER_BYTES = 12
RAFT_ENGINES = ("raft_large", "raft_small")
MIN_ANNOUNCED_BATCHES = 20
"""Size of a job from which its duration is measured in advance, at a tenth of its time or less."""
LONG_SECONDS = 600
"""Duration of a job above which a faster setting is proposed."""
CPU_RAFT_ITERATIONS = 9
"""Mean iterations of `hints.CPU_RAFT` on DAVIS_train. Random weights would not stop early."""

Sizes = Mapping[str, tuple[int, int]]
"""The name of each video -> height and width of its frames."""


@dataclass
class FormatEstimate:
    """Output size of one format and direction."""

    files: int = 0
    bytes: int = 0
    """Approximate size."""


@dataclass(frozen=True)
class FlowEstimate:
    """Estimate of a whole run."""

    videos: int
    frames: int
    """Flow fields per format."""
    computed: int
    """Flow fields still to compute."""
    kept: int
    """Finished videos."""
    written: dict[str, FormatEstimate]
    """By format and direction, such as `jpg forward`."""
    memory: int | None
    """Peak working memory of the engine in bytes; None if there is nothing to compute."""
    batch: int | None
    volume: str | None
    """How the correlation volume is stored, see `vsodpipe.flows.MemoryPlan`."""
    seconds: float | None
    """Estimated time in one process, from a few timed pairs; None if nothing is to be computed."""
    measured: int
    """Pairs that were timed."""


def estimate_job(
    dataset: Dataset, engine: Engine, options: FlowOptions, *, force: bool
) -> FlowEstimate:
    """Estimate `job.compute_dataset_flow`, with the same checks.

    The time is measured on the first pairs of the first unfinished video.
    """
    _complete_weights_hash(engine.fingerprint, dataset, options)
    tasks = plan_tasks(dataset, engine, options, force=force)
    todo = [task for task in tasks if task.todo]
    sizes = {task.video.name: _read_frame_size(task.video) for task in todo}
    direction = _get_engine_direction(options)
    plans = [engine.plan(*size, direction, options.gap) for size in set(sizes.values())]
    largest = max(plans, key=lambda plan: plan.bytes, default=None)
    seconds, measured = _estimate_seconds(todo, sizes, engine, options) if todo else (None, 0)
    return FlowEstimate(
        videos=len(tasks),
        frames=sum(task.entries for task in tasks),
        computed=sum(task.entries for task in todo),
        kept=len(tasks) - len(todo),
        written=_estimate_files(todo, sizes),
        memory=largest.bytes if largest else None,
        batch=largest.batch if largest else None,
        volume=largest.volume if largest else None,
        seconds=seconds,
        measured=measured,
    )


def announce_duration(
    tasks: Sequence[FlowTask], engine: Engine, options: FlowOptions, say: Callable[[str], None]
) -> None:
    """Say how long the unfinished `tasks` take with RAFT on a CPU, and name faster ways if long.

    This times two batches, so it leaves out jobs that are not much larger.
    """
    todo = [task for task in tasks if task.todo]
    name = engine.fingerprint.get("engine")
    if (
        not todo
        or name not in RAFT_ENGINES
        or getattr(unwrap_engine(engine), "device", "") != "cpu"
    ):
        return
    frames = sum(task.entries for task in todo)
    size = _read_frame_size(todo[0].video)
    batch = engine.plan(*size, _get_engine_direction(options), options.gap).batch
    if frames < MIN_ANNOUNCED_BATCHES * batch:
        return
    sizes = {task.video.name: _read_frame_size(task.video) for task in tasks}
    seconds, _ = _estimate_seconds(todo, sizes, engine, options)
    if seconds is None:
        return
    text = f"{name} on this CPU will take about {format_duration(seconds)} for {frames} frames."
    if seconds > LONG_SECONDS:
        text += _describe_faster_engines(tasks, sizes, options, seconds)
    say(text)


def _describe_faster_engines(
    tasks: Sequence[FlowTask], sizes: Sizes, options: FlowOptions, seconds: float
) -> str:
    """Return a sentence on each engine for a CPU that takes less than half of `seconds`.

    They need all `tasks`, since a dataset cannot mix the flow of two engines.
    """
    force = "" if all(task.todo for task in tasks) else " --force"
    small = flows.create(
        "raft_small",
        untrained=True,
        device="cpu",
        updates=CPU_RAFT_ITERATIONS,
        max_side=hints.CPU_RAFT_SIDE,
    )
    engines = {
        f"{hints.CPU_RAFT}{force}": small,
        f"--engine dis{force} needs no download, and": flows.create("dis"),
    }
    text = ""
    for subject, engine in engines.items():
        faster, _ = _estimate_seconds(tasks, sizes, engine, options)
        if faster is not None and 2 * faster < seconds:
            text += f" {subject} takes about {format_duration(faster)}."
    return text


def _estimate_seconds(
    tasks: Sequence[FlowTask], sizes: Sizes, engine: Engine, options: FlowOptions
) -> tuple[float | None, int]:
    """Return the engine's time for `tasks`, and how many pairs of the first video were timed."""
    first = tasks[0].video
    batch = engine.plan(*sizes[first.name], _get_engine_direction(options), options.gap).batch
    seconds_per_pair, measured = _time_pairs(first, engine, options, batch)
    if not measured:
        return None, 0
    pixels = sum(task.entries * math.prod(sizes[task.video.name]) for task in tasks)
    return seconds_per_pair * pixels / math.prod(sizes[first.name]), measured


def _estimate_files(tasks: list[FlowTask], sizes: Sizes) -> dict[str, FormatEstimate]:
    """Return files and bytes by format and direction."""
    estimates: dict[str, FormatEstimate] = {}
    for task in tasks:
        pixels = math.prod(sizes[task.video.name])
        for output in task.todo:
            total = estimates.setdefault(f"{output.form} {output.way}", FormatEstimate())
            header = FLO_HEADER_BYTES if output.form == "flo" else 0
            total.files += task.entries if output.form != "raw" else 1
            total.bytes += task.entries * round(pixels * PIXEL_BYTES[output.form] + header)
    return estimates


def _complete_weights_hash(
    fingerprint: dict[str, Any], dataset: Dataset, options: FlowOptions
) -> None:
    """Complete a partial hash of the weights in `fingerprint` from the metadata of existing flow.

    A dry run downloads nothing, so it only knows the start of the hash. Flow that was computed with
    these weights would seem to have other settings.
    """
    names = ("engine", "weights")
    prefix = str(fingerprint.get("weights_sha256", ""))
    if len(prefix) in (0, 64):
        return
    for video in dataset.videos:
        for output in list_outputs(video, fingerprint, options):
            engine = (record.read_metadata(output.folder, output.shared_as) or {}).get("engine", {})
            digest = str(engine.get("weights_sha256"))
            if digest.startswith(prefix) and all(engine[n] == fingerprint[n] for n in names):
                fingerprint["weights_sha256"] = digest
                return


def _get_engine_direction(options: FlowOptions) -> str:
    """Return the direction that the engine computes; occlusion masks need both."""
    return "both" if options.occlusion else options.direction


def _read_frame_size(video: VideoFiles) -> tuple[int, int]:
    return video_files.size(video.file) if video.file else images.image_size(video.frames[0].img)


def _time_pairs(
    video: VideoFiles, engine: Engine, options: FlowOptions, batch: int
) -> tuple[float, int]:
    """Return seconds per pair and the number of timed pairs, after a warm-up batch if possible."""
    frames = list(itertools.islice(video.images(video_files.ignore), 2 * batch + options.gap))
    started = time.perf_counter()
    warm_up_pairs = 0
    count = 0
    for count, _ in enumerate(engine.clip(frames, _get_engine_direction(options), options.gap), 1):
        if count == batch and len(frames) > batch + options.gap:
            started = time.perf_counter()
            warm_up_pairs = batch
    timed = count - warm_up_pairs
    return (time.perf_counter() - started) / max(timed, 1), timed


def format_estimate(plan: FlowEstimate) -> list[str]:
    """Return the estimate as lines of text."""
    text = [
        f"{counted(plan.videos, 'video')}, {counted(plan.frames, 'frame')}: "
        f"{plan.computed} to compute"
    ]
    if plan.kept:
        text[0] += f", {plan.kept} videos are already done"
    for kind, form in plan.written.items():
        key, way = kind.split()
        size = filesize.decimal(form.bytes)
        text.append(f"{name_format(key)} {way}: {counted(form.files, 'file')}, about {size}")
    if plan.memory is not None:
        volume = "" if plan.volume == "none" else f", correlation {plan.volume}"
        text.append(
            f"working memory: about {filesize.decimal(plan.memory)} (batch {plan.batch}{volume})"
        )
    if plan.seconds is not None:
        took = f"the first {plan.measured} pairs" if plan.measured > 1 else "one pair"
        text.append(
            f"flow: about {format_duration(plan.seconds)} in one process (measured on {took})"
        )
    return text
