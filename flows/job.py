"""`vsodpipe flow`: compute the optical flow of a dataset, with one folder per video and format.

`run` finds the videos and creates the engine. `compute_dataset_flow` plans a task per video, runs
the unfinished tasks here or on a cluster, and returns a summary. Folders appear only when complete,
and an interrupted run resumes within a video.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import Dataset, VideoFiles
from vsodpipe.datasets.discovery import local_videos
from vsodpipe.datasets.discovery.search import discover_videos
from vsodpipe.datasets.hints import flow_hints, manifest_commands, next_step
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import counted, few, shell
from vsodpipe.flows import Engine
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.compute.compute_video import WrittenFlow, compute_video_flow
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.flows.compute.video_plan import FlowTask, plan_tasks
from vsodpipe.flows.compute.workers import EngineSpec, require_engine
from vsodpipe.flows.engine_options import EngineOptions
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output.formats import FLOW_FORMATS
from vsodpipe.flows.records import continuation
from vsodpipe.flows.records.record import FlowMetadata
from vsodpipe.flows.timing import advice, estimate
from vsodpipe.io import archive
from vsodpipe.runtime import cluster as clusters
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, format_duration


@dataclass(frozen=True, kw_only=True)
class JobOptions(EngineOptions, FlowOptions):
    """The options of `vsodpipe flow`, which explains them with --help."""

    names: Sequence[str]
    out: Path | None = None
    video: Sequence[str] | None = None
    preview: Path | None = None
    dry_run: bool = False
    cluster: str | None = None
    device: str = "auto"
    data: Path | None = None
    force: bool = False


@dataclass(frozen=True)
class FlowSummary:
    """Summary of a run."""

    videos: int
    frames: int
    """Flow fields per format, including those of earlier runs."""
    computed: int
    """Flow fields computed in this run."""
    kept: int
    """Videos finished by earlier runs or other processes."""
    folders: tuple[Path, ...]
    """All flow folders by video, flow images first."""
    record: FlowMetadata
    """The flow.json of the first format."""
    largest: float
    """Largest computed motion in pixels."""
    still: int
    """Computed frames with less than 1 px of motion."""
    seconds: float
    iterations: float | None = None
    """Mean iterations of RAFT per computed flow field; None for other engines."""
    cuts: dict[str, list[str]] = field(default_factory=dict)
    """Computed videos with cuts -> the names of the frames that begin a new shot."""


def run(options: JobOptions, reporter: Reporter) -> Outcome:
    """Compute the flow of the named videos, or estimate it. Raises as `compute_dataset_flow`."""
    with archive.unpack_temporarily() if options.dry_run else nullcontext():
        return _run_job(options, reporter)


def _run_job(options: JobOptions, reporter: Reporter) -> Outcome:
    """Find the videos and create the engine; then compute the flow, or only estimate the job."""
    # imported here because it needs OpenCV's windows and video encoders
    from vsodpipe.flows import preview

    clusters.check_cluster(options.cluster)
    if options.preview is not None:
        preview.check_options(options.preview, options.formats)
    root = catalogue.data_root(options.data)
    out = options.out
    if options.cluster is not None:  # its workers may have another working directory
        root = root.absolute()
        out = None if out is None else out.absolute()
    dataset = discover_videos(options.names, root, reporter, takes_frame_lists=True).dataset
    if out is not None:
        has_several_outputs = len(options.output_forms) * len(options.directions) > 1
        dataset = flow_video.redirect_flow(dataset, out, has_several_outputs)
    all_videos = dataset.videos
    if options.video:  # after --out, so that output paths do not depend on --video
        dataset = local_videos.keep_videos(dataset, options.video)
    if not options.force and not options.engine_arguments:
        # No engine was named, so continue with that of any existing flow.
        other_videos = all_videos if options.video else ()
        engine_options = continuation.inherit_engine(
            [*dataset.videos, *other_videos], options, reporter
        )
        options = replace(options, **engine_options)
    engine, spec = create_job_engine(options, reporter)
    if options.dry_run:
        plan = estimate.estimate_job(dataset, engine, options, force=options.force)
        return Outcome(
            {"dataset": dataset.name, **asdict(plan)}, tuple(estimate.format_estimate(plan))
        )
    summary = compute_dataset_flow(
        dataset, engine, options, reporter, force=options.force, where=options.cluster, spec=spec
    )
    text = format_summary(summary)
    if options.preview is not None:
        videos = preview.find_flow_images(dataset, engine, options)
        preview.write_preview(options.preview, videos)
        text.append(f"Preview: {options.preview}")
    value = {"dataset": dataset.name, **vars(summary)}
    return Outcome(value, tuple(text), _propose_next(options, root))


def complete_flow(dataset: Dataset, options: JobOptions, reporter: Reporter) -> None:
    """Compute the flow that the videos of `dataset` lack, as a step of another job."""
    engine, spec = create_job_engine(options, reporter)
    compute_dataset_flow(dataset, engine, options, reporter, where=options.cluster, spec=spec)


def create_job_engine(options: JobOptions, reporter: Reporter) -> tuple[Engine, EngineSpec | None]:
    """Return the engine of this process, and the `EngineSpec` for cluster workers, if any."""
    return create_engine(
        options.engine,
        options.engine_settings,
        device=options.device,
        cluster=options.cluster,
        dry_run=options.dry_run,
        say=reporter.say,
    )


def _propose_next(options: JobOptions, root: Path) -> str:
    """Return the shell command to suggest after this job; empty if there is no obvious one."""
    if options.out is None and all(map(is_list, options.names)):  # txt lists of frames
        if not options.is_flow_image:
            packs = (shell("vsodpipe", "pack", name, "--flow", "vectors") for name in options.names)
            return " && ".join(packs)
        return manifest_commands.format_conversion(list(map(Path, options.names)))
    splits = {name for word in options.names for name in catalogue.list_group(word, root)}
    names = [
        name for name in catalogue.list_datasets(root) if name in options.names or name in splits
    ]
    if options.out is not None or not names:
        return ""
    return next_step.propose_command([next_step.inspect_folder(name, root) for name in names])


def compute_dataset_flow(
    dataset: Dataset,
    engine: Engine,
    options: FlowOptions,
    reporter: Reporter,
    *,
    force: bool = False,
    where: str | None = None,
    spec: EngineSpec | None = None,
) -> FlowSummary:
    """Compute and write the flow of every video, except flow that is up to date.

    Args:
        dataset: The videos.
        engine: The engine of this process.
        options: The directions and formats.
        reporter: Receives progress and warnings.
        force: Whether to replace flow that has other settings.
        where: The cluster, `local:N` or a scheduler's address; None for this process.
        spec: What the cluster's workers create their engines from.

    Raises:
        DataError: For corrupt frames, videos that are too short, folders with files of other
            programs and, without `force`, flow with other settings.
    """
    started = time.monotonic()
    tasks = plan_tasks(dataset, engine, options, force=force, say=reporter.say)
    unfinished_tasks = [task for task in tasks if task.pending_outputs]
    warn_of_gaps([task.video for task in unfinished_tasks], reporter)
    total_entries = sum(task.entry_count for task in tasks)
    missing_entries = sum(task.entry_count for task in unfinished_tasks)
    process_video: Callable[..., WrittenFlow] = partial(
        compute_video_flow, engine, options, reporter.say
    )
    engine.say = reporter.say
    local_worker_count = 1 if where is None else clusters.parse_local_workers(where)
    if unfinished_tasks and local_worker_count and advice.is_raft(engine) and not reporter.quiet:
        work = estimate.describe_workload(tasks, options)
        advice.announce_duration(engine, work, reporter.say, local_worker_count)
    if where is not None:
        assert spec is not None
        process_video = partial(_compute_on_worker, spec, dict(engine.fingerprint), options)
        # The longest videos go first, to balance the load.
        unfinished_tasks.sort(key=lambda task: -task.entry_count)
    with reporter.task(
        f"flow {dataset.name}", total_entries, "frame", total_entries - missing_entries
    ) as counter:
        # without work, no cluster is needed
        results = clusters.map_unordered(
            process_video,
            unfinished_tasks,
            where if unfinished_tasks else None,
            advance=counter.advance,
            say=reporter.say,
        )
        written_flows = list(results)
    for written_flow in written_flows:
        if written_flow.damage:
            reporter.warn(written_flow.damage)
    summary = _summarise_job(tasks, written_flows, seconds=time.monotonic() - started)
    _warn_of_still_frames(summary, options, reporter)
    _warn_of_cuts(summary.cuts, reporter)
    return summary


def _summarise_job(
    tasks: Sequence[FlowTask], written_flows: Sequence[WrittenFlow], seconds: float
) -> FlowSummary:
    """Add up the results. `written_flows` has an item for each task that was unfinished."""
    earlier_entries = sum(task.entry_count for task in tasks if not task.pending_outputs)
    computed_here = [video for video in written_flows if not video.was_up_to_date]
    computed_frames = sum(video.entry_count - video.resumed_count for video in computed_here)
    still_frames = sum(video.still_count for video in computed_here)
    cuts = dict(sorted(item for video in written_flows for item in video.cuts.items()))
    tallies = [video.iterations for video in written_flows]
    flow_fields = sum(field_count for field_count, _ in tallies)
    iterations = sum(iteration_count for _, iteration_count in tallies)
    return FlowSummary(
        videos=len(tasks),
        # count what was written: a video file's header only estimates its length
        frames=earlier_entries + sum(video.entry_count for video in written_flows),
        computed=computed_frames,
        kept=len(tasks) - len(computed_here),
        folders=tuple(dict.fromkeys(output.folder for task in tasks for output in task.outputs)),
        record=tasks[0].outputs[0].metadata,
        largest=max((video.largest_motion for video in written_flows), default=0.0),
        still=still_frames,
        seconds=seconds,
        iterations=iterations / flow_fields if flow_fields else None,
        cuts=cuts,
    )


def _warn_of_still_frames(summary: FlowSummary, options: FlowOptions, reporter: Reporter) -> None:
    has_images = any(FLOW_FORMATS[form].is_flow_image for form in options.formats)
    if summary.still and options.colour == "frame" and has_images:
        reporter.warn(
            f"{summary.still} of {summary.computed} frames have less than 1 px of motion, so their "
            "images mostly show noise. Use --colour video or radius:N."
        )


def _warn_of_cuts(cuts: Mapping[str, Sequence[str]], reporter: Reporter) -> None:
    if cuts:
        descriptions = [f"{video} (at frame {few(frames)})" for video, frames in cuts.items()]
        reporter.warn(
            f"there seem to be cuts in {few(descriptions)}, and flow across a cut is meaningless. "
            "Split the videos there, or let vsodpipe pack --engine compute the flow of each shot."
        )


def warn_of_gaps(videos: Sequence[VideoFiles], reporter: Reporter) -> None:
    """Warn of missing frame numbers."""
    descriptions = []
    for video in videos:
        _, gaps = frame_names.find_step_and_gaps([frame.name for frame in video.frames])
        if gaps:
            first, last = gaps[0]
            rest = f" and {len(gaps) - 1} more gaps" if len(gaps) > 1 else ""
            descriptions.append(f"{video.name} has none between {first} and {last}{rest}")
    if descriptions:
        reporter.warn(
            f"frames are missing: {few(descriptions)}. Flow across a gap goes to the next existing "
            "frame. Restore the frames, or split the videos."
        )


def format_summary(summary: FlowSummary) -> list[str]:
    """Return the summary as lines of text."""
    verb = "was" if summary.kept == 1 else "were"
    unchanged = f", {counted(summary.kept, 'video')} {verb} already done" if summary.kept else ""
    text = [f"{counted(summary.frames, 'frame')} of {counted(summary.videos, 'video')}{unchanged}"]
    if summary.computed:
        text.append(
            f"Computed the flow of {counted(summary.computed, 'frame')} in "
            f"{format_duration(summary.seconds)}; the largest motion is {summary.largest:.1f} px"
        )
    text.append(f"Engine: {flow_hints.name_engine(summary.record)}")
    engine = summary.record["engine"]
    if summary.iterations is not None and "tolerance" in engine:
        limit = f", of at most {engine['updates']}" if "updates" in engine else ""
        text.append(f"{summary.iterations:.1f} iterations per pair on average{limit}")
    other_folders = len(summary.folders) - 1
    text.append(
        f"Flow is in {summary.folders[0]}"
        + (f" and {counted(other_folders, 'more folder')}" if other_folders else "")
    )
    return text


def _compute_on_worker(
    spec: EngineSpec,
    fingerprint: dict[str, object],
    options: FlowOptions,
    task: FlowTask,
    advance: Callable[[], None],
) -> WrittenFlow:
    """Process one video on a cluster worker."""
    engine = require_engine(spec, fingerprint)
    return compute_video_flow(engine, options, lambda _: None, task, advance)
