"""`vsodpipe flow`: compute the optical flow of a dataset, with one folder per video and format.

`run` lists the steps. `compute/video_plan.py` finds what is left to do, and
`compute/compute_video.py` does it for one video. Folders appear only when complete, and an
interrupted run resumes within a video. Simultaneous jobs divide the videos among themselves
(`compute/sharing.py`). `review.py` only summarises, warns and advises.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets import catalogue, owners
from vsodpipe.datasets.catalogue import DatasetFolder, VideoFiles
from vsodpipe.datasets.discovery import local_videos
from vsodpipe.datasets.discovery.found import warn_of_conversion
from vsodpipe.datasets.discovery.search import discover_videos
from vsodpipe.datasets.engine_options import DEFAULT_ENGINE
from vsodpipe.datasets.importing import dataset_record
from vsodpipe.datasets.importing.import_record import is_imported
from vsodpipe.errors import counted
from vsodpipe.flows import Engine, review
from vsodpipe.flows.compute.compute_video import WrittenFlow, compute_video_flow
from vsodpipe.flows.compute.engine_creation import create_engine
from vsodpipe.flows.compute.sharing import compute_shared_videos
from vsodpipe.flows.compute.video_plan import FlowTask, plan_tasks, redirect_flow
from vsodpipe.flows.compute.workers import EngineSpec, require_engine
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.records import continuation, cut_setting
from vsodpipe.flows.timing import estimate
from vsodpipe.io import archive
from vsodpipe.io.files import lock_path
from vsodpipe.runtime import cluster as clusters
from vsodpipe.runtime import own_code, task_messages
from vsodpipe.runtime.launcher import read_launch
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True, kw_only=True)
class JobOptions(continuation.UpdateOptions):
    """The options of `vsodpipe flow`, which explains them with --help."""

    names: Sequence[str]
    out: Path | None = None
    video: Sequence[str] | None = None
    preview: Path | None = None
    dry_run: bool = False
    force: bool = False
    cluster: str | None = None
    device: str = "auto"
    data: Path | None = None


def run(options: JobOptions, reporter: Reporter) -> Outcome:
    """Compute the flow of the named videos, or estimate it. Raises as `compute_dataset_flow`."""
    # imported here because it needs OpenCV's windows and video encoders
    from vsodpipe.flows import preview

    clusters.check_cluster(options.cluster)
    if options.preview is not None:
        preview.check_options(options.preview, options.formats)
    with archive.unpack_temporarily() if options.dry_run else nullcontext():
        # 1. Find the videos.
        root = _locate_for_workers(catalogue.data_root(options.data), options)
        dataset, all_videos = _find_videos(options, root, reporter)

        # 2. Create the engine. Settings that are left out are those of any existing flow,
        # or else those of the training split.
        videos = [*dataset.videos, *all_videos]
        kept = continuation.inherit_from_training(dataset.root, videos, options, reporter)
        kept = kept or continuation.inherit_settings(videos, options, reporter)
        options = replace(options, **kept)
        if all_videos and not options.cuts:  # with --video
            options = replace(options, cuts=cut_setting.read_cut_rule(all_videos))
        engine, spec = create_job_engine(options, reporter)
        if options.dry_run:
            plan = estimate.estimate_job(dataset, engine, options, reporter, force=options.force)
            value = {"dataset": dataset.name, **asdict(plan)}
            return Outcome(value, tuple(estimate.format_estimate(plan)))

    # 3. Compute and write the flow that is missing.
    with review.explain_read_only(options.names, dataset, root):
        summary = compute_dataset_flow(
            dataset,
            engine,
            options,
            reporter,
            force=options.force,
            where=options.cluster,
            spec=spec,
        )

    # 4. Show the result.
    text = [review.format_summary(summary)]
    if options.preview is not None:
        flow_images = preview.find_flow_images(dataset, engine, options)
        with lock_path(options.preview, reporter.say):  # jobs that share the work end together
            preview.write_preview(options.preview, flow_images)
        text.append(f"Preview: {options.preview}")
    next_command = ""
    if not (options.out or summary.is_unchanged):
        next_command = review.propose_next(options.names, options, root)
    return Outcome({"dataset": dataset.name, **vars(summary)}, tuple(text), next_command)


def _find_videos(
    options: JobOptions, root: Path, reporter: Reporter
) -> tuple[DatasetFolder, Sequence[VideoFiles]]:
    """Return the videos to process, and with --video also all from which these were chosen."""
    dataset = discover_videos(options.names, root, reporter, takes_frame_lists=True).dataset
    if options.out is not None:
        has_several_outputs = len(options.output_forms) * len(options.directions) > 1
        out = _locate_for_workers(options.out, options)
        dataset = redirect_flow(dataset, out, has_several_outputs)
    if options.video:  # after --out, so that output paths do not depend on --video
        places = dataset_record.locate_videos(dataset.root) if is_imported(dataset.root) else {}
        names = owners.translate_names(options.video, places.values())
        return local_videos.keep_videos(dataset, names), dataset.videos
    return dataset, ()


def _locate_for_workers(path: Path, options: JobOptions) -> Path:
    """Make `path` absolute for a cluster, whose workers may have another working directory."""
    return path if options.cluster is None else path.absolute()


def create_job_engine(options: JobOptions, reporter: Reporter) -> tuple[Engine, EngineSpec | None]:
    """Return the engine of this process, and the `EngineSpec` for cluster workers, if any."""
    return create_engine(
        options.engine,
        options.engine_settings,
        device=_choose_task_device(options),
        cluster=options.cluster,
        dry_run=options.dry_run,
        say=reporter.say,
    )


def _choose_task_device(options: JobOptions) -> str:
    """Return --device, or one GPU for each process that srun or torchrun has started on a node."""
    local_rank = read_launch().local_rank
    if not local_rank or options.cluster is not None or options.device not in ("auto", "cuda"):
        return options.device
    if "device" not in flows.options(own_code.make_spec_absolute(options.engine or DEFAULT_ENGINE)):
        return options.device
    from vsodpipe.runtime import devices  # imports torch, which DIS does not need

    gpu_count = devices.count_devices("cuda")
    return f"cuda:{local_rank % gpu_count}" if gpu_count > 1 else options.device


def compute_dataset_flow(
    dataset: DatasetFolder,
    engine: Engine,
    options: FlowOptions,
    reporter: Reporter,
    *,
    force: bool = False,
    where: str | None = None,
    spec: EngineSpec | None = None,
) -> review.FlowSummary:
    """Compute and write the flow of every video, except flow that is up to date.

    `where` is the cluster, `local:N` or a scheduler's address, whose workers create their engines
    from `spec`. Without one, `engine` computes in this process.

    Raises:
        DataError: For corrupt frames, videos that are too short, folders with files of other
            programs and, without `force`, flow with other settings.
    """
    started = time.monotonic()
    new_rule = options.cuts  # before the recorded rule fills it in
    options = replace(options, cuts=new_rule or cut_setting.read_cut_rule(dataset.videos))
    tasks = plan_tasks(dataset, engine, options, force=force, say=reporter.say)
    unfinished_tasks = [task for task in tasks if task.pending_outputs]
    review.check_writable(unfinished_tasks)
    estimate.warn_of_full_disk(unfinished_tasks, reporter)
    warn_of_conversion((task.video for task in unfinished_tasks), reporter)
    review.warn_of_gaps([task.video for task in unfinished_tasks], reporter)
    review.warn_of_given_flow(unfinished_tasks, reporter)
    total_entries = sum(task.entry_count for task in tasks)
    missing_entries = sum(task.entry_count for task in unfinished_tasks)
    engine.say = reporter.say
    review.announce_duration(tasks, engine, options, where, reporter)
    with reporter.task(
        f"flow {dataset.name}", total_entries, "frame", total_entries - missing_entries
    ) as counter:
        if where is None:
            results = compute_shared_videos(
                engine, options, unfinished_tasks, counter, reporter.say
            )
        else:
            assert spec is not None
            # Workers record these paths, and may have another working directory.
            files: dict[str, Any] = options.engine_files
            worker_options = replace(options, **files)
            results = clusters.map_unordered(
                partial(_compute_on_worker, spec, dict(engine.fingerprint), worker_options),
                # The longest videos go first, to balance the load.
                sorted(unfinished_tasks, key=lambda task: -task.entry_count),
                where,
                advance=counter.advance,
                say=reporter.say,
            )
        written_flows = list(results)
    summary = review.summarise_job(tasks, written_flows, seconds=time.monotonic() - started)
    if new_rule and (updated_cuts := cut_setting.update_cut_rule(dataset.videos, new_rule)):
        count = counted(len(updated_cuts), "video")
        reporter.say(f"note: the flow of {count} stays, and now has --cuts {new_rule}")
        found = {video: frames for video, frames in updated_cuts.items() if frames}
        summary = replace(summary, cuts=dict(sorted((summary.cuts | found).items())))
    review.warn_of_results(written_flows, summary, options, reporter)
    return summary


def _compute_on_worker(
    spec: EngineSpec,
    fingerprint: dict[str, object],
    options: FlowOptions,
    task: FlowTask,
    advance: Callable[[], None],
) -> WrittenFlow:
    """Process one video on a cluster worker."""
    engine = require_engine(spec, fingerprint)
    return compute_video_flow(engine, options, task_messages.send_note, task, advance)


def complete_flow(dataset: DatasetFolder, options: JobOptions, reporter: Reporter) -> None:
    """Compute the flow that the videos of `dataset` lack, as a step of another job."""
    engine, spec = create_job_engine(options, reporter)
    with review.explain_read_only([str(dataset.root)], dataset, catalogue.data_root(options.data)):
        compute_dataset_flow(dataset, engine, options, reporter, where=options.cluster, spec=spec)
