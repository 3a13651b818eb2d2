"""`vsodpipe flow --dry-run`: estimate the files, bytes, memory and time of a job.

`estimate_job` makes the estimate, and `format_estimate` turns it into text. `describe_workload`
prepares the timing, also for a real run. A `FlowTask` is one video: `entry_count` is its number of
flow fields, and `pending_outputs` lists its unfinished folders, each of one format and direction
(`way`).
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import Any

from rich import filesize

from vsodpipe.datasets.catalogue import DatasetFolder, VideoFiles
from vsodpipe.datasets.discovery.found import warn_of_conversion
from vsodpipe.errors import counted
from vsodpipe.flows import Engine
from vsodpipe.flows.compute.video_plan import FlowTask, list_outputs, plan_tasks
from vsodpipe.flows.flow_options import FlowOptions, get_display_name
from vsodpipe.flows.records import record
from vsodpipe.flows.timing import trials
from vsodpipe.flows.timing.advice import estimate_and_advise, is_raft
from vsodpipe.flows.timing.advice_text import Advice
from vsodpipe.flows.timing.trials import Workload
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.io.disk_space import describe_shortage, measure_free_bytes
from vsodpipe.runtime.progress import Reporter, format_duration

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
    """The result of a dry run. The integer fields are counts, unless they name a unit."""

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
    """The engine's batch size, at the frame size that needs the most memory."""
    volume: str | None
    """How the correlation volume is stored, see `vsodpipe.flows.MemoryPlan`."""
    seconds: float | None
    """Estimated time in one process, from a few timed pairs; None if nothing is to be computed."""
    measured: int
    """Pairs that were timed."""
    advice: Advice | None
    """The settings of RAFT that were tried; None for other engines."""


def estimate_job(
    dataset: DatasetFolder, engine: Engine, options: FlowOptions, reporter: Reporter, *, force: bool
) -> FlowEstimate:
    """Estimate `job.compute_dataset_flow`, with the same checks.

    The time is measured on the first pairs of a few unfinished videos.
    """
    _complete_weights_hash(engine.fingerprint, dataset, options)
    tasks = plan_tasks(dataset, engine, options, force=force)
    todo = [task for task in tasks if task.pending_outputs]
    warn_of_conversion((task.video for task in todo), reporter)
    warn_of_full_disk(todo, reporter)
    sizes = {task.video.name: _read_frame_size(task.video) for task in todo}
    direction = _get_engine_direction(options)
    memory_plans = [engine.plan(*size, direction, options.gap) for size in set(sizes.values())]
    largest_plan = max(memory_plans, key=lambda plan: plan.bytes, default=None)
    timing = (
        estimate_and_advise(engine, describe_workload(tasks, options), is_dry_run=True)
        if todo
        else None
    )
    return FlowEstimate(
        videos=len(tasks),
        frames=sum(task.entry_count for task in tasks),
        computed=sum(task.entry_count for task in todo),
        kept=len(tasks) - len(todo),
        written=_estimate_files(todo, sizes),
        memory=largest_plan.bytes if largest_plan else None,
        batch=largest_plan.batch if largest_plan else None,
        volume=largest_plan.volume if largest_plan else None,
        seconds=timing.seconds if timing else None,
        measured=timing.measured if timing else 0,
        advice=timing if timing and is_raft(engine) else None,
    )


def describe_workload(tasks: Sequence[FlowTask], options: FlowOptions) -> Workload:
    """Count the frames of a job by size, and choose sample videos of the most common size.

    At least one task must be unfinished.
    """
    sizes = {task.video.name: _read_frame_size(task.video) for task in tasks}
    pending_counts: Counter[tuple[int, int]] = Counter()
    finished_counts: Counter[tuple[int, int]] = Counter()
    for task in tasks:
        counts = pending_counts if task.pending_outputs else finished_counts
        counts[sizes[task.video.name]] += task.entry_count
    size, _ = pending_counts.most_common(1)[0]
    videos = [
        task.video for task in tasks if task.pending_outputs and sizes[task.video.name] == size
    ]
    sampled_videos = images.sample_evenly(videos, trials.MAX_CLIPS)
    return Workload(
        pending_counts=pending_counts,
        finished_counts=finished_counts,
        size=size,
        frame_readers=[partial(video.images, video_files.ignore) for video in sampled_videos],
        direction=_get_engine_direction(options),
        gap=options.gap,
    )


def warn_of_full_disk(tasks: Sequence[FlowTask], reporter: Reporter) -> None:
    """Warn if the unfinished `tasks` are going to write more than there is free space."""
    if not tasks or (free_bytes := measure_free_bytes(tasks[0].pending_outputs[0].folder)) is None:
        return
    pixel_counts = {
        task.video.name: task.entry_count * math.prod(_read_frame_size(task.video))
        for task in tasks
    }
    sizes = [
        pixel_counts[task.video.name]
        * sum(PIXEL_BYTES[o.format_name] for o in task.pending_outputs)
        for task in tasks
    ]
    shortage = describe_shortage("the flow", sum(sizes), free_bytes)
    if not shortage:
        return
    remedy = "Free some space."
    directions = {output.way for task in tasks for output in task.pending_outputs}
    image_bytes = round(sum(pixel_counts.values()) * len(directions) * PIXEL_BYTES["jpg"])
    if image_bytes <= free_bytes:
        remedy += f" With only --format jpg, it would take about {filesize.decimal(image_bytes)}."
    elif fitting := sum(total <= free_bytes for total in accumulate(sizes)):
        remedy += f" With --video, {fitting} of the {len(tasks)} videos would fit."
    reporter.warn(f"{shortage} {remedy}")


def _estimate_files(tasks: list[FlowTask], sizes: Sizes) -> dict[str, FormatEstimate]:
    """Return files and bytes by format and direction."""
    estimates: dict[str, FormatEstimate] = {}
    for task in tasks:
        pixels = math.prod(sizes[task.video.name])
        for output in task.pending_outputs:
            total = estimates.setdefault(f"{output.format_name} {output.way}", FormatEstimate())
            header = FLO_HEADER_BYTES if output.format_name == "flo" else 0
            entry_bytes = round(pixels * PIXEL_BYTES[output.format_name] + header)
            is_one_store = output.format_name == "raw"
            total.files += 1 if is_one_store else task.entry_count
            total.bytes += task.entry_count * entry_bytes
    return estimates


def _complete_weights_hash(
    fingerprint: dict[str, Any], dataset: DatasetFolder, options: FlowOptions
) -> None:
    """Complete a partial hash of the weights in `fingerprint` from the metadata of existing flow.

    A dry run downloads nothing, so it only knows the start of the hash. Flow that was computed with
    these weights would seem to have other settings.
    """
    prefix = str(fingerprint.get("weights_sha256", ""))
    if len(prefix) in (0, 64):  # no weights, or already a whole SHA-256
        return
    for video in dataset.videos:
        for output in list_outputs(video, fingerprint, options):
            metadata = record.read_metadata(output.folder, output.shared_video_name) or {}
            recorded_engine = metadata.get("engine", {})
            digest = str(recorded_engine.get("weights_sha256"))
            if not digest.startswith(prefix):
                continue
            if all(recorded_engine[key] == fingerprint[key] for key in ("engine", "weights")):
                fingerprint["weights_sha256"] = digest
                return


def _get_engine_direction(options: FlowOptions) -> str:
    """Return the direction that the engine computes; occlusion masks need both."""
    return "both" if options.occlusion else options.direction


def _read_frame_size(video: VideoFiles) -> tuple[int, int]:
    return video_files.size(video.file) if video.file else images.image_size(video.frames[0].img)


def format_estimate(plan: FlowEstimate) -> list[str]:
    """Return the estimate as lines of text."""
    lines = [
        f"{counted(plan.videos, 'video')}, {counted(plan.frames, 'frame')}: "
        f"{plan.computed} to compute"
    ]
    if plan.kept:
        lines[0] += f", {plan.kept} videos are already done"
    for label, output in plan.written.items():
        format_key, direction = label.split()
        size = filesize.decimal(output.bytes)
        lines.append(
            f"{get_display_name(format_key)} {direction}: "
            f"{counted(output.files, 'file')}, about {size}"
        )
    if plan.memory is not None:
        volume = "" if plan.volume == "none" else f", correlation {plan.volume}"
        lines.append(
            f"working memory: about {filesize.decimal(plan.memory)} (batch {plan.batch}{volume})"
        )
    if plan.seconds is not None:
        pairs_text = f"{plan.measured} pairs" if plan.measured > 1 else "one pair"
        lines.append(
            f"flow: about {format_duration(plan.seconds)} in one process (measured on {pairs_text})"
        )
    return lines + (plan.advice.format_lines() if plan.advice else [])
