"""What `vsodpipe flow` tells the user: its summary, warnings and the next command."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import DatasetFolder, VideoFiles
from vsodpipe.datasets.hints import flow_hints, manifest_commands, next_step
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.datasets.naming import folders, frame_names
from vsodpipe.datasets.uneven_steps import note_uneven_steps
from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.flows import Engine, shots
from vsodpipe.flows.compute.compute_video import WrittenFlow
from vsodpipe.flows.compute.video_plan import FlowTask
from vsodpipe.flows.flow_options import FLOW_FORMATS, FlowOptions
from vsodpipe.flows.foreign import adoption
from vsodpipe.flows.records.record import FlowMetadata
from vsodpipe.flows.still_frames import StillFrames
from vsodpipe.flows.timing import advice, estimate
from vsodpipe.io.files import is_read_only
from vsodpipe.io.video.recording import read_exact_times
from vsodpipe.runtime import cluster as clusters
from vsodpipe.runtime.progress import Reporter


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

    @property
    def is_unchanged(self) -> bool:
        """Whether this run has found the flow of all videos finished."""
        return self.kept == self.videos


def summarise_job(
    tasks: Sequence[FlowTask], written_flows: Sequence[WrittenFlow], seconds: float
) -> FlowSummary:
    """Add up the results. `written_flows` has an item for each task that was unfinished."""
    earlier_entries = sum(task.entry_count for task in tasks if not task.pending_outputs)
    computed_here = [video for video in written_flows if not video.was_up_to_date]
    computed_frames = sum(video.entry_count - video.resumed_count for video in computed_here)
    still_frames = sum(count for video in computed_here for count in video.still_counts.values())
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


def format_summary(summary: FlowSummary) -> str:
    """Return where the flow is, how much of it is new, and what has computed it."""
    place = str(summary.folders[0])
    if other_folders := len(summary.folders) - 1:
        place += f" and {counted(other_folders, 'more folder')}"
    amount = f"{counted(summary.frames, 'frame')} of {counted(summary.videos, 'video')}"
    if summary.kept:
        amount += " (up to date)" if summary.is_unchanged else f" ({summary.kept} already done)"
    return f"{place}: {amount}, flow from {flow_hints.name_engine(summary.record)}"


class ReadOnlyError(DataError):
    """Flow cannot be written beside its frames."""


def check_writable(tasks: Sequence[FlowTask]) -> None:
    """Raise ReadOnlyError if a video that needs flow lies in a read-only folder."""
    for task in tasks:
        for output in () if task.video.flow_is_elsewhere else task.pending_outputs:
            if is_read_only(output.target.parent):
                raise ReadOnlyError(
                    f"{output.folder}: cannot be written: the dataset is read-only."
                )


@contextmanager
def explain_read_only(inputs: Sequence[str], dataset: DatasetFolder, root: Path) -> Iterator[None]:
    """Add the commands that import `inputs`, which name `dataset`, to a ReadOnlyError."""
    try:
        yield
    except ReadOnlyError as error:
        sources = {name: [str(root / name)] for name in _list_named_datasets(inputs, root)}
        if not sources:
            is_named = len(inputs) == 1 and Path(inputs[0]).exists()
            name = dataset.name if is_named else dataset.root.absolute().name
            sources = {name: [str(dataset.root) if is_list(word) else word for word in inputs]}
        caution = ""
        if any(map(is_list, inputs)):
            caution = "An import also takes the videos that your list leaves out, so select yours "
            caution += "with --video when you write the manifest. "
        raise DataError(
            f"{error} For the flow alone, use vsodpipe flow with --out. "
            f"{caution}To train, first import the dataset into a folder of your own: "
            f"{next_step.propose_import(sources)}"
        ) from error


def _list_named_datasets(inputs: Sequence[str], root: Path) -> list[str]:
    splits = {name for word in inputs for name in catalogue.list_group(word, root)}
    return [name for name in catalogue.list_datasets(root) if name in inputs or name in splits]


def warn_of_given_flow(tasks: Sequence[FlowTask], reporter: Reporter) -> None:
    """Warn if flow is computed beside that of another program, and does not replace it."""
    videos = [
        task.video
        for task in tasks
        if all(output.folder != task.video.flow_folder for output in task.pending_outputs)
    ]

    def lacks_record(video: VideoFiles) -> bool:
        return not folders.locate_flow_record(video.flow_folder, video.name).is_file()

    unrecorded = [video for video in videos if not video.flow_is_elsewhere and lacks_record(video)]
    files = adoption.collect_files_by_video(unrecorded)
    # again, as another job may have published a video meanwhile
    if names := [video.name for video in unrecorded if video.name in files and lacks_record(video)]:
        reporter.warn(
            f"the flow images of {few(names)} are of another program, so they do not show the flow "
            "that is computed now. If that program's vectors are there, stores get those."
        )


def warn_of_gaps(videos: Sequence[VideoFiles], reporter: Reporter) -> None:
    if warning := describe_gaps({v.name: [frame.name for frame in v.frames] for v in videos}):
        reporter.warn(f"{warning} Restore the frames, or split the videos.")
    # For decoded frames, `import` gives this note.
    note_uneven_steps(((v.name, read_exact_times(v.file)) for v in videos if v.file), reporter)


def describe_gaps(frames_by_video: Mapping[str, Sequence[str]]) -> str:
    """Return a warning of missing frame numbers, without a remedy; empty if none are missing."""
    descriptions = []
    for video, names in frames_by_video.items():
        _, gaps = frame_names.find_step_and_gaps(names)
        if gaps:
            first, last = gaps[0]
            rest = f" and {len(gaps) - 1} more gaps" if len(gaps) > 1 else ""
            descriptions.append(f"{video} has none between {first} and {last}{rest}")
    if not descriptions:
        return ""
    gaps_text = few(descriptions)
    return f"frames are missing: {gaps_text}. Flow across a gap goes to the next existing frame."


def announce_duration(
    tasks: Sequence[FlowTask],
    engine: Engine,
    options: FlowOptions,
    cluster: str | None,
    reporter: Reporter,
) -> None:
    """Say how long a long job of RAFT will take on this machine, and what would be faster."""
    local_worker_count = 1 if cluster is None else clusters.parse_local_workers(cluster)
    has_work = any(task.pending_outputs for task in tasks)
    if has_work and local_worker_count and advice.is_raft(engine) and not reporter.quiet:
        work = estimate.describe_workload(tasks, options)
        advice.announce_duration(engine, work, reporter.say, local_worker_count)


def warn_of_results(
    written_flows: Sequence[WrittenFlow],
    summary: FlowSummary,
    options: FlowOptions,
    reporter: Reporter,
) -> None:
    """Warn of damaged video files, frames without motion, and cuts."""
    for written_flow in written_flows:
        if written_flow.damage:
            reporter.warn(written_flow.damage)
    has_images = any(FLOW_FORMATS[form].is_flow_image for form in options.formats)
    if summary.still and options.colour == "frame" and has_images:
        # No remedy fits one dataset alone: a network needs the same --colour on all its data.
        names = {name for flow in written_flows for name, n in flow.still_counts.items() if n}
        reporter.warn(StillFrames(summary.still, summary.computed, names).format_warning())
    if cuts := summary.cuts:
        descriptions = [f"{video} (at frame {few(frames)})" for video, frames in cuts.items()]
        reporter.warn(
            f"there seem to be cuts in {few(descriptions)}, and flow across a cut is meaningless. "
            "Split the videos there, or let vsodpipe pack --engine compute the flow of each shot. "
            f"{shots.advise_no_cuts()}"
        )


def propose_next(inputs: Sequence[str], options: FlowOptions, root: Path) -> str:
    """Return the shell command to suggest after this job; empty if there is no obvious one."""
    if all(map(is_list, inputs)):  # txt lists of frames
        if not options.is_flow_image:
            packs = (shell("vsodpipe", "pack", name, "--flow", "vectors") for name in inputs)
            return " && ".join(packs)
        return manifest_commands.format_conversion(list(map(Path, inputs)))
    names = _list_named_datasets(inputs, root)
    if not names:
        return ""
    return next_step.propose_command([next_step.inspect_folder(name, root) for name in names])
