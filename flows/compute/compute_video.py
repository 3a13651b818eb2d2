"""Compute the flow of one video, and write it to its output folders (`compute_video_flow`).

There is an output folder per file format and direction (`way`), with an *entry* per frame.
Each folder is written as a temporary *draft*, and appears only when complete. A journal in the
draft has checkpoints, at which an interrupted run resumes. The *tail rule* decides the flow of
frames without a target frame, such as the last frame.

The calling thread only runs the engine. A thread for each video has the flow written, saves the
checkpoints and publishes the folders, so the engine can go on to the next video meanwhile.
"""

import math
import os
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, ExitStack, closing
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, groupby
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.importing.download_flow import has_linked_flow
from vsodpipe.errors import VsodpipeError
from vsodpipe.flows import Engine, Image, IterationTally, shots
from vsodpipe.flows.colour import measure_largest_motion
from vsodpipe.flows.compute import pairs as flow_pairs
from vsodpipe.flows.compute.engine_errors import FramePlace
from vsodpipe.flows.compute.video_plan import (
    FlowTask,
    Output,
    RecordStamp,
    Trust,
    check_length,
    count_entries,
    hash_sources,
    index_video_flow_files,
    is_done,
)
from vsodpipe.flows.engines.resized import unwrap_engine
from vsodpipe.flows.flow_options import (
    OCCLUSION,
    OUTPUT_FORMATS,
    SIXTEEN_BIT_FORMATS,
    FlowOptions,
    Way,
)
from vsodpipe.flows.output import shared_folder
from vsodpipe.flows.output.draft import Draft, DraftLostError, discard_drafts, open_draft
from vsodpipe.flows.output.writers import (
    Entry,
    FlowWriter,
    FrameFileWriter,
    MotionLimiter,
    SpoolingWriter,
)
from vsodpipe.flows.pipeline import decode_ahead
from vsodpipe.flows.records.journal import Checkpoint, Journal
from vsodpipe.flows.records.record import get_details, make_derived_record, set_cuts
from vsodpipe.flows.still_frames import MIN_MOTION
from vsodpipe.io import derived
from vsodpipe.io.files import get_partial_path, lock_path, shorten_path
from vsodpipe.io.fingerprints import combine_digests, read_digests
from vsodpipe.io.images import MAX_PIXELS
from vsodpipe.io.inventory import FileInventory, index_files
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.io.video.thumbnails import Change
from vsodpipe.runtime.background import Consumer, Submit, check_cancelled, run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads

QUEUED_FLOWS = 8
"""Flow fields that may wait for the writing threads: a GPU delivers a batch at once, and goes on
during a checkpoint."""
CHECKPOINT_PAIRS = 24
"""Frame pairs between checkpoints. Usual batch sizes divide it, so that an engine that starts at a
checkpoint forms the same batches, and rounds alike."""
MAX_ATTEMPTS = 100
"""Drafts of one video that a job may lose. Without locks, each other job can take one or two."""


@dataclass(frozen=True)
class WrittenFlow:
    """Result of `compute_video_flow`."""

    entry_count: int
    """Entries per folder."""
    largest_motion: float
    """The largest motion of any frame, in pixels."""
    still_counts: Mapping[str, int] = field(default_factory=dict)
    """The name of the video -> its frames with less than 1 px of motion."""
    damage: str = ""
    """Description of corrupt parts of the video file."""
    was_up_to_date: bool = False
    """Whether another process had already written all folders."""
    resumed_count: int = 0
    """Entries that an interrupted run had computed."""
    cuts: Mapping[str, list[str]] = field(default_factory=dict)
    """The name of the video -> the names of the frames that begin a new shot, if there are any."""
    iterations: tuple[int, int] = (0, 0)
    """(flow fields, total iterations) that an iterative engine such as RAFT has computed."""


@dataclass(frozen=True)
class OpenOutput:
    """An output folder that this process writes."""

    output: Output
    draft: Draft
    """Where its files are until it is complete."""
    replaced_stamp: RecordStamp
    """The stamp of the record that was found outdated."""
    record: derived.Record
    journal: Journal
    writer: FlowWriter
    start: Checkpoint
    """The checkpoint that an interrupted run has left; empty for a new folder."""

    def needs(self, result: flow_pairs.FrameFlow) -> bool:
        """Return whether `result` has to be written to this folder."""
        is_new = result.pair is None or result.pair >= self.start.pairs
        return is_new and result.way == self.output.way


class VideoReader:
    """A thread that hashes the sources of a video, and then decodes its frames, until `close`."""

    def __init__(self, video: VideoFiles) -> None:
        self.damage: list[str] = []
        self.changes: list[Change] = []
        """These two lists grow with the frames."""
        self._thread = ExitStack()
        self._items = self._thread.enter_context(decode_ahead(self._read_items(video)))

    def _read_items(self, video: VideoFiles) -> Iterator[Any]:
        yield hash_sources(video)  # first, so that any later change of a frame is noticed
        yield from shots.record_changes(video.images(self.damage.append), self.changes)

    def start_frames(self) -> tuple[dict[str, str], Iterator[Image]]:
        """Return the result of `hash_sources`, and the frames. Call this once."""
        return next(self._items), self._items

    def close(self) -> None:
        self._thread.close()


VideoWriter = Consumer[flow_pairs.FrameFlow, WrittenFlow]
"""The thread that writes and publishes the flow of a video. It holds the locks and the drafts."""


def compute_video_flow(
    engine: Engine,
    options: FlowOptions,
    say: Callable[[str], None],
    task: FlowTask,
    advance: Callable[[], None],
    *,
    wait: bool = True,
    takes_over: bool = True,
) -> WrittenFlow:
    """Compute the flow of a video once, and write it to all its unfinished folders.

    The folders appear when all are complete. A folder that another process is writing is awaited
    and kept. `advance` counts a frame. With `takes_over`, existing drafts are continued.

    Raises:
        BusyError: Without `wait`, if another process is writing a folder.
        DataError: For corrupt frames, a video too short for the tail rule, or NaN in 16-bit flow.
            The drafts are then deleted; after other errors, the next call resumes them.
        VsodpipeError: If entries are missing at the end.
    """
    for _ in range(MAX_ATTEMPTS):
        try:
            return launch_video_flow(
                engine, options, say, task, advance, wait=wait, takes_over=takes_over
            ).wait()
        except DraftLostError as error:
            if takes_over:
                say(explain_lost_draft(error))
            takes_over = False  # If jobs took their drafts back from each other, none would finish.
    raise VsodpipeError(
        f"video {task.video.name}: its unfinished flow keeps disappearing. Stop the other programs "
        "that change its folder, and run again."
    )


def explain_lost_draft(error: DraftLostError) -> str:
    return (
        f"note: another job has taken over {error}, so work may be repeated. The file system seems "
        "to have no locks across nodes."
    )


def keep_video_flow(task: FlowTask) -> WrittenFlow:
    """Return the result for a video that another process has finished."""
    return WrittenFlow(task.entry_count, largest_motion=0.0, was_up_to_date=True)


def launch_video_flow(
    engine: Engine,
    options: FlowOptions,
    say: Callable[[str], None],
    task: FlowTask,
    advance: Callable[[], None],
    *,
    wait: bool,
    takes_over: bool,
    reader: VideoReader | None = None,
) -> VideoWriter:
    """Make one attempt at `compute_video_flow`, and return as soon as the engine is free.

    `reader` has begun the video in advance. This function or the writer raises as
    `compute_video_flow` does, or else DraftLostError.
    """

    def write_video(results: Iterator[flow_pairs.FrameFlow]) -> WrittenFlow:
        with locks_and_drafts:
            return work.write_folders(results)

    with ExitStack() as reading:
        with ExitStack() as stack:
            # in the same order in all processes, or they could deadlock
            for target in sorted({output.target for output in task.pending_outputs}):
                if os.path.abspath(target) == os.getcwd():
                    raise derived.refuse_working_folder(shorten_path(target))
                stack.enter_context(lock_path(target, say, wait=wait))
            reader = reader or reading.enter_context(closing(VideoReader(task.video)))
            digests, images = reader.start_frames()
            open_outputs = _open_drafts(engine, task, digests, options, stack, say, takes_over)
            work = _VideoWork(task, options, open_outputs, reader)
            writer = Consumer(write_video, QUEUED_FLOWS)
            results = reading.enter_context(
                closing(work.launch_flows(engine, images, say, advance))
            )
            locks_and_drafts = stack.pop_all()
        writer.feed(results)
    return writer


def _open_drafts(
    engine: Engine,
    task: FlowTask,
    source_digests: dict[str, str],
    options: FlowOptions,
    stack: ExitStack,
    say: Callable[[str], None],
    takes_over: bool,
) -> list[OpenOutput]:
    """Open a draft of each folder still to be written. The drafts end with `stack`."""
    video = task.video
    open_outputs = []
    for output in sorted(task.pending_outputs, key=lambda output: output.folder):
        # Another job may have written the folder since `plan_tasks` has checked it.
        stamp = output.read_stamp()
        trust: Trust = "record" if task.has_new_record(output) else "content"
        if is_done(video, output, force=task.force, made_from=source_digests, trust=trust):
            discard_drafts(output.target, output.plan_record(source_digests))
            continue
        # A worker's engine may have another precision than the one that was planned with.
        metadata = {**output.metadata, "engine": dict(engine.fingerprint)}
        record = make_derived_record({**metadata, "source": source_digests})
        if options.engine_files:
            get_details(record)["files"] = options.engine_files
        is_continued = takes_over and get_partial_path(output.target).exists()
        draft = stack.enter_context(open_draft(output.target, record, takes_over=takes_over))
        if is_continued and output.shared_video_name and not output.record_file.exists():
            # the interrupted run may have moved some images in
            shared_folder.retire_images(draft, output.shared_video_name)
        journal = Journal(draft.folder)
        if damaged_file := journal.restore():
            say(
                f"{output.folder}: starting again, as {damaged_file} of the interrupted run is "
                "damaged."
            )
        writer = _create_writer(output, draft.folder, options, journal)
        if journal.last.pairs:
            writer.load_state(journal.last.state)
        open_outputs.append(OpenOutput(output, draft, stamp, record, journal, writer, journal.last))
    return open_outputs


def _create_writer(
    output: Output, draft: Path, options: FlowOptions, journal: Journal
) -> FlowWriter:
    form = output.format_name
    if form == "raw":
        from vsodpipe.flows.output.raw import RawFlowWriter  # zarr takes half a second to import

        relation = f"t -> t{'+' if output.way == 'forward' else '-'}{options.gap}"
        return RawFlowWriter(draft, relation, options.tail, journal)
    if OUTPUT_FORMATS[form].is_flow_image and options.colour == "video":
        return SpoolingWriter(form, draft, journal)
    return FrameFileWriter(form, draft, options.parse_radius(), journal)


def _publish_draft(folder: OpenOutput, task: FlowTask) -> None:
    """Replace the output with its draft, unless a job that the lock did not stop was faster."""
    output = folder.output
    derived.check_unchanged(output.target, folder.record, partial(hash_sources, task.video))
    folder.draft.exclude_others()
    stamp = output.read_stamp()
    if stamp is None or stamp != folder.replaced_stamp:
        digests = folder.record.inputs
        if is_done(task.video, output, force=task.force, made_from=digests, trust="record"):
            return
    with FileKeeper(output.folder) as keeper:
        if output.shared_video_name:
            shared_folder.publish_images(folder.draft, output.shared_video_name, keeper)
        else:
            if has_linked_flow(task.video, output.folder):
                folder.draft.retire(output.folder)
            folder.draft.replace_target(keeper, keeps_edits=not task.force)


def _summarise_finished_draft(video: VideoFiles, checkpoint: Checkpoint) -> WrittenFlow:
    """Return the result for a video whose entries were all written by an earlier run."""
    count = checkpoint.entries or 0
    cut_frames = find_video_cuts(video)
    cuts = {video.name: cut_frames} if cut_frames else {}
    return WrittenFlow(
        count,
        largest_motion=0.0,
        damage=checkpoint.damage,
        resumed_count=count,
        cuts=cuts,
    )


def _complete_record(
    folder: OpenOutput, video: VideoFiles, written_flow: WrittenFlow, cut_rule: str
) -> None:
    """Add the number of entries, the cuts and hashes of the files to the folder's flow.json."""
    facts = get_details(folder.record)
    if written_flow.entry_count:
        facts["entries"] = written_flow.entry_count
    set_cuts(folder.record, written_flow.cuts.get(video.name, []), cut_rule)
    files = index_video_flow_files(video, folder.output.format_name, folder.draft.folder)
    all_files = index_files(folder.draft.folder, record_files.FLOW)
    digests = dict(zip(all_files, read_digests([*all_files.values()]), strict=True))
    facts["content"] = combine_digests({name: digests[name] for name in files})
    facts["written"] = FileInventory.take(all_files, digests).dump()
    (folder.draft.folder / record_files.FLOW).write_bytes(folder.record.dump())


def find_video_cuts(video: VideoFiles) -> list[str]:
    """Read all frames of a video, and return the names of those that begin a new shot."""
    changes: list[Change] = []
    for _ in shots.record_changes(video.images(lambda _: None), changes):
        check_cancelled()
    return [_get_frame_name(video, frame) for frame in shots.find_cuts(changes)]


class _VideoWork:
    """The two halves of the work on a video, which run in two threads.

    `write_folders` reads what `launch_flows` has found out only after the last flow.
    """

    def __init__(
        self,
        task: FlowTask,
        options: FlowOptions,
        open_outputs: Sequence[OpenOutput],
        reader: VideoReader,
    ) -> None:
        self._task = task
        self._reader = reader
        self._options = options
        self._open_outputs = open_outputs
        self._unfinished = [folder for folder in open_outputs if folder.start.entries is None]
        needed_ways = {folder.output.way for folder in self._unfinished}
        self._ways = tuple(way for way in options.directions if way in needed_ways)
        """Progress and statistics count each frame only in the first of these directions."""
        self._has_checkpoints = True
        self._frame_count = 0
        self._iterations = (0, 0)

    def launch_flows(
        self,
        engine: Engine,
        images: Iterator[Image],
        say: Callable[[str], None],
        advance: Callable[[], None],
    ) -> Generator[flow_pairs.FrameFlow]:
        """Yield the flow of the missing entries."""
        video = self._task.video
        options = self._options
        if not self._unfinished:
            for _ in range(self._task.entry_count if self._open_outputs else 0):
                advance()
            return
        # the flow of a stateful engine depends on earlier pairs, so a run cannot resume
        self._has_checkpoints = not getattr(unwrap_engine(engine), "stateful", False)
        first_pair = min(folder.start.pairs for folder in self._unfinished)
        if first_pair:
            say(f"video {video.name}: continuing after {first_pair} frames of an interrupted run")
            for _ in range(first_pair):
                advance()
        _take_iterations(engine)  # reset the count
        results = flow_pairs.compute_frame_flows(
            engine,
            images,
            self._ways,
            options.gap,
            options.tail,
            self._check_frame_count,
            locate_frames(video),
            with_reverse=any(folder.output.format_name == OCCLUSION for folder in self._unfinished),
            first_pair=first_pair,
        )
        with closing(results):
            for result in results:
                yield result
                if result.way == self._ways[0]:
                    advance()
        self._iterations = _take_iterations(engine)

    def _check_frame_count(self, count: int) -> None:
        self._frame_count = count
        check_length(self._task.video, count, self._options)

    def write_folders(self, results: Iterator[flow_pairs.FrameFlow]) -> WrittenFlow:
        """Fill the drafts with the `results` of `launch_flows`, and publish them."""
        video = self._task.video
        if not self._open_outputs:
            return keep_video_flow(self._task)
        if self._unfinished:
            written_flow = self._fill_drafts(results)
        else:  # an interrupted run has written all entries, but has not published the folders
            written_flow = _summarise_finished_draft(video, self._open_outputs[0].start)
        cut_rule = self._options.cuts or "auto"
        if cut_rule == "none":
            written_flow = replace(written_flow, cuts={})
        for folder in self._open_outputs:
            _complete_record(folder, video, written_flow, cut_rule)
        for folder in reversed(self._open_outputs):  # flow images last, as they stand for the video
            _publish_draft(folder, self._task)
        return written_flow

    def _fill_drafts(self, results: Iterator[flow_pairs.FrameFlow]) -> WrittenFlow:
        """Write the missing entries of the folders, with regular checkpoints."""
        video = self._task.video
        writer = _EntryWriter(video, self._options, self._unfinished, counted_way=self._ways[0])
        pixel_count = 0
        # A section is the flow between two checkpoints. Its writing threads finish before the next
        # checkpoint is saved.
        for pairs_done, section in groupby(results, _find_last_checkpoint):
            # No checkpoint after the last pair: a resumed run needs its flow for tail `repeat`.
            if self._has_checkpoints and pairs_done is not None:
                _save_checkpoints(self._unfinished, pairs_done)
            first_result = next(section)
            pixel_count = pixel_count or math.prod(first_result.flow.shape[:2])
            with _start_writers(pixel_count) as submit:
                for result in chain([first_result], section):  # noqa: B031
                    submit(partial(writer.write, result))
        entry_count = count_entries(self._frame_count, self._options)
        damage = " ".join(self._reader.damage)
        _finish_outputs(self._unfinished, entry_count, damage, pixel_count)
        writer.limiter.warn("save it with --format flo")
        motions = writer.list_measured_motions(self._frame_count)
        cuts = [_get_frame_name(video, frame) for frame in shots.find_cuts(self._reader.changes)]
        return WrittenFlow(
            entry_count,
            largest_motion=max(motions, default=0.0),
            still_counts={video.name: sum(motion < MIN_MOTION for motion in motions)},
            damage=damage,
            resumed_count=entry_count - len(writer.motions),
            cuts={video.name: cuts} if cuts else {},
            iterations=self._iterations,
        )


class _EntryWriter:
    """Passes the flow of each frame to the folders that need it, and measures its motion."""

    def __init__(
        self,
        video: VideoFiles,
        options: FlowOptions,
        open_outputs: Sequence[OpenOutput],
        counted_way: Way,
    ) -> None:
        self._video = video
        self._options = options
        self._open_outputs = open_outputs
        self._counted_way = counted_way
        self._has_16_bits = any(
            folder.output.format_name in SIXTEEN_BIT_FORMATS for folder in open_outputs
        )
        self.limiter = MotionLimiter(video.name)
        self.motions: dict[int, float] = {}
        """Frame index -> its largest motion in pixels, in the direction `counted_way`."""

    def write(self, result: flow_pairs.FrameFlow) -> None:
        """Write the flow of one frame. Several threads may call this at once."""
        frame = result.frame
        name = _get_frame_name(self._video, frame)
        motion = measure_largest_motion(result.flow)
        if result.way == self._counted_way:
            self.motions[frame] = motion
        number = frame
        if result.way == "backward" and self._options.tail == "none":
            number -= self._options.gap  # the first frames have no entry
        error_context = f"video {self._video.name}, frame {name}"
        entry = Entry(number, name, result.flow, motion, error_context, result.reverse)
        limited_entry = entry
        if self._has_16_bits:
            limited_entry = replace(entry, flow=self.limiter.limit(entry.flow))
        for folder in self._open_outputs:
            if folder.needs(result):
                is_16_bit = folder.output.format_name in SIXTEEN_BIT_FORMATS
                folder.writer.put(limited_entry if is_16_bit else entry)

    def list_measured_motions(self, frame_count: int) -> list[float]:
        """Return the values of `motions`, without those that the tail rule `zero` has filled in."""
        if self._options.tail != "zero":
            return list(self.motions.values())
        first, last = flow_pairs.get_frame_range(
            frame_count, self._counted_way, self._options.gap, tail="none"
        )
        return [motion for frame, motion in self.motions.items() if first <= frame < last]


def locate_frames(video: VideoFiles) -> FramePlace:
    """Return how the errors of an engine name the frames of a whole video."""
    return FramePlace(video.name, lambda frame: _get_frame_name(video, frame))


def _get_frame_name(video: VideoFiles, frame: int) -> str:
    return video.frames[frame].name if frame < len(video.frames) else f"{frame:05d}"


def _take_iterations(engine: Engine) -> tuple[int, int]:
    """Return and reset the engine's counts of (flow fields, iterations); zeros if it has none."""
    tally = getattr(unwrap_engine(engine), "tally", None)
    return tally.take() if isinstance(tally, IterationTally) else (0, 0)


def _find_last_checkpoint(result: flow_pairs.FrameFlow) -> int | None:
    """Return the number of pairs at the checkpoint before `result`; None for the tail."""
    return None if result.pair is None else result.pair - result.pair % CHECKPOINT_PAIRS


def _save_checkpoints(open_outputs: Sequence[OpenOutput], pairs_done: int) -> None:
    """Save a checkpoint in each folder, unless an earlier run had already got this far."""
    for folder in open_outputs:
        if pairs_done > folder.start.pairs:
            folder.journal.commit(Checkpoint(pairs_done, folder.writer.save_state()))


def _start_writers(pixel_count: int) -> AbstractContextManager[Submit]:
    """Start the writing threads. `pixel_count` is the size of a flow field, or 0 if unknown."""
    threads = choose_threads(THREAD_BYTES_PER_PIXEL * (pixel_count or MAX_PIXELS))
    return run_behind(threads, threads + 1)


def _finish_outputs(
    open_outputs: Sequence[OpenOutput], entry_count: int, damage: str, pixel_count: int
) -> None:
    """Write the rest and mark the folders complete. Raises VsodpipeError for missing entries."""
    with _start_writers(pixel_count) as submit:

        def submit_unless_cancelled(task: Callable[[], Any]) -> Future[Any]:
            check_cancelled()
            return submit(task)

        for folder in open_outputs:
            folder.writer.finish(submit_unless_cancelled)
    for folder in open_outputs:
        if (count := folder.writer.count()) != entry_count:
            raise VsodpipeError(
                f"{folder.output.folder}: expected {entry_count} entries of flow, got {count}. "
                "Run vsodpipe flow again."
            )
    for folder in open_outputs:
        folder.journal.commit(Checkpoint(entries=entry_count, damage=damage))
