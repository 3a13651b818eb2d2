"""Compute the flow of one video, and write it to its output folders (`compute_video_flow`).

There is an output folder per file format (`form`) and direction (`way`), with an *entry* per frame.
Each folder is written as a temporary *draft*, and appears only when complete. A journal in the
draft has checkpoints, at which an interrupted run resumes. The *tail rule* decides the flow of
frames without a target frame, such as the last frame.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, groupby
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows import Engine, IterationTally, shots
from vsodpipe.flows.colour import longest_motion
from vsodpipe.flows.compute import pairs as flow_pairs
from vsodpipe.flows.compute.video_plan import (
    FlowTask,
    Output,
    check_length,
    count_entries,
    hash_sources,
    is_intact,
    list_flow_files,
)
from vsodpipe.flows.engines.resized import unwrap_engine
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output import shared_folder
from vsodpipe.flows.output.formats import OCCLUSION, SIXTEEN_BIT_FORMATS, Entry, FlowWriter
from vsodpipe.flows.output.motion_limit import MotionLimiter
from vsodpipe.flows.output.writers import create_writer
from vsodpipe.flows.records import integrity
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.journal import Checkpoint, Journal
from vsodpipe.io import derived
from vsodpipe.io.files import remove
from vsodpipe.io.fingerprints import read_fingerprint
from vsodpipe.io.images import MAX_PIXELS
from vsodpipe.io.video.thumbnails import Change
from vsodpipe.runtime.background import Submit, read_ahead, run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads

MIN_QUEUED_FLOWS = 8
"""Flow fields that may wait for the writing threads, at least: a GPU delivers a batch at once."""
PREFETCHED_FRAMES = 4
"""Frames decoded in advance."""
CHECKPOINT_PAIRS = 24
"""Frame pairs between checkpoints. Usual batch sizes divide it, so that an engine that starts at a
checkpoint forms the same batches, and rounds alike."""
MIN_MOTION = 1.0
"""A frame whose largest motion is below this (px) counts as still."""


@dataclass(frozen=True)
class WrittenFlow:
    """Result of `compute_video_flow`."""

    entries: int
    """Entries per folder."""
    largest: float
    """The largest motion of any frame, in pixels."""
    still: int
    """Frames with less than 1 px of motion, which colour rule `frame` turns into noise."""
    damage: str = ""
    """Description of corrupt parts of the video file."""
    kept: bool = False
    """Whether another process had already written all folders."""
    resumed: int = 0
    """Entries that an interrupted run had computed."""
    cuts: Mapping[str, list[str]] = field(default_factory=dict)
    """The name of the video -> the names of the frames that begin a new shot, if there are any."""
    iterations: tuple[int, int] = (0, 0)
    """(flow fields, total iterations) that an iterative engine such as RAFT has computed."""


@dataclass(frozen=True)
class _OpenOutput:
    """An output folder that this process writes."""

    output: Output
    draft: Path
    """Where its files are until it is complete."""
    record: derived.Record
    journal: Journal
    writer: FlowWriter
    start: Checkpoint
    """The checkpoint that an interrupted run has left; empty for a new folder."""

    def needs(self, result: flow_pairs.FrameFlow) -> bool:
        """Return whether `result` has to be written to this folder."""
        is_new = result.pair is None or result.pair >= self.start.pairs
        return is_new and result.way == self.output.way


def compute_video_flow(
    engine: Engine,
    options: FlowOptions,
    say: Callable[[str], None],
    task: FlowTask,
    advance: Callable[[], None],
) -> WrittenFlow:
    """Compute the flow of a video once and write it to all unfinished folders, with metadata.

    The folders appear when all are complete; those that another process is writing are awaited and
    kept. `advance` is called per entry of the first direction. Decoding, colouring and writing run
    in separate threads. Under colour rule `video`, the flow waits in a temporary file (8 bytes per
    pixel) until the largest motion is known. Raises DataError for corrupt frames, videos too short
    for the tail rule and NaN in 16-bit flow; VsodpipeError if some are missing.
    A DataError deletes the unfinished folders; after others, the next call continues.
    """
    with ExitStack() as stack:
        open_outputs = _open_outputs(task.video, options, task.todo, stack, say)
        if not open_outputs:
            return WrittenFlow(task.entries, largest=0.0, still=0, kept=True)
        unfinished_outputs = [folder for folder in open_outputs if folder.start.entries is None]
        if unfinished_outputs:
            written_flow = _fill_outputs(
                engine, options, task.video, unfinished_outputs, say, advance
            )
        else:  # an interrupted run has written all entries, but has not published the folders
            count = open_outputs[0].start.entries or 0
            cut_frames = find_video_cuts(task.video)
            cuts = {task.video.name: cut_frames} if cut_frames else {}
            written_flow = WrittenFlow(
                count,
                largest=0.0,
                still=0,
                damage=open_outputs[0].start.damage,
                resumed=count,
                cuts=cuts,
            )
            for _ in range(count):
                advance()
        for folder in open_outputs:
            if written_flow.entries:
                folder.record.made["entries"] = written_flow.entries
            folder.record.made[flow_record.CUTS] = written_flow.cuts.get(task.video.name, [])
            files = list_flow_files(task.video, folder.output.form, folder.draft)
            folder.record.made[integrity.CONTENT] = read_fingerprint(files)
    return written_flow


def find_video_cuts(video: VideoFiles) -> list[str]:
    """Read all frames of a video, and return the names of those that begin a new shot."""
    changes: list[Change] = []
    for _ in shots.record_changes(video.images(lambda _: None), changes):
        pass
    return [_name_frame(video, frame) for frame in shots.find_cuts(changes)]


def _fill_outputs(
    engine: Engine,
    options: FlowOptions,
    video: VideoFiles,
    open_outputs: Sequence[_OpenOutput],
    say: Callable[[str], None],
    advance: Callable[[], None],
) -> WrittenFlow:
    """Compute and write the missing entries of the folders, with regular checkpoints."""
    needed_ways = {folder.output.way for folder in open_outputs}
    ways = tuple(way for way in options.directions if way in needed_ways)
    # the flow of a stateful engine depends on earlier pairs, so a run cannot resume
    has_checkpoints = not getattr(unwrap_engine(engine), "stateful", False)
    first_pair = min(folder.start.pairs for folder in open_outputs)
    motions: dict[int, float] = {}
    damage: list[str] = []
    changes: list[Change] = []
    limiter = MotionLimiter(video.name)
    has_16_bits = any(folder.output.form in SIXTEEN_BIT_FORMATS for folder in open_outputs)
    frame_count = 0
    pixels = 0

    def check_frame_count(frames: int) -> None:
        nonlocal frame_count
        frame_count = frames
        check_length(video, frames, options)

    def write_entry(result: flow_pairs.FrameFlow) -> None:
        frame = result.frame
        name = _name_frame(video, frame)
        motion = longest_motion(result.flow)
        if result.way == ways[0]:
            motions[frame] = motion
        number = frame
        if result.way == "backward" and options.tail == "none":
            number -= options.gap  # the first frames have no entry
        where = f"video {video.name}, frame {name}"
        entry = Entry(number, name, result.flow, motion, where, result.reverse)
        limited_entry = replace(entry, flow=limiter.limit(entry.flow)) if has_16_bits else entry
        for folder in open_outputs:
            if folder.needs(result):
                folder.writer.put(
                    limited_entry if folder.output.form in SIXTEEN_BIT_FORMATS else entry
                )

    if first_pair:
        say(f"video {video.name}: continuing after {first_pair} frames of an interrupted run")
        for _ in range(first_pair):
            advance()
    _take_iterations(engine)  # reset the count
    frames = shots.record_changes(video.images(damage.append), changes)
    with read_ahead(frames, PREFETCHED_FRAMES) as images:
        results = flow_pairs.compute_frame_flows(
            engine,
            images,
            ways,
            options.gap,
            options.tail,
            check_frame_count,
            with_reverse=any(folder.output.form == OCCLUSION for folder in open_outputs),
            first_pair=first_pair,
        )
        for pairs_done, section in groupby(results, _find_last_checkpoint):
            # No checkpoint after the last pair: a resumed run needs its flow for tail `repeat`.
            if has_checkpoints and pairs_done is not None:
                _save_checkpoints(open_outputs, pairs_done)
            head = next(section)
            pixels = math.prod(head.flow.shape[:2])
            with _start_writers(pixels) as run:
                for result in chain([head], section):  # noqa: B031
                    run(partial(write_entry, result))
                    if result.way == ways[0]:
                        advance()
    entry_count = count_entries(frame_count, options)
    _finish_outputs(open_outputs, entry_count, "".join(damage), pixels)
    limiter.warn("save it with --format flo")
    resumed = entry_count - len(motions)
    if options.tail == "zero":  # not a measured motion
        first, last = flow_pairs.get_frame_range(frame_count, ways[0], options.gap, "none")
        motions = {frame: motion for frame, motion in motions.items() if first <= frame < last}
    still = sum(motion < MIN_MOTION for motion in motions.values())
    largest = max(motions.values(), default=0.0)
    cuts = [_name_frame(video, frame) for frame in shots.find_cuts(changes)]
    return WrittenFlow(
        entry_count,
        largest,
        still,
        "".join(damage),
        resumed=resumed,
        cuts={video.name: cuts} if cuts else {},
        iterations=_take_iterations(engine),
    )


def _name_frame(video: VideoFiles, frame: int) -> str:
    return video.frames[frame].name if video.frames else f"{frame:05d}"


def _take_iterations(engine: Engine) -> tuple[int, int]:
    """Return the flow fields and iterations since the last call, if `engine` counts them."""
    tally = getattr(unwrap_engine(engine), "tally", None)
    return tally.take() if isinstance(tally, IterationTally) else (0, 0)


def _find_last_checkpoint(result: flow_pairs.FrameFlow) -> int | None:
    """Return the number of pairs at the checkpoint before `result`; None for the tail."""
    return None if result.pair is None else result.pair - result.pair % CHECKPOINT_PAIRS


def _save_checkpoints(open_outputs: Sequence[_OpenOutput], pairs: int) -> None:
    for folder in open_outputs:
        if pairs > folder.start.pairs:
            folder.journal.commit(Checkpoint(pairs, folder.writer.save_state()))


def _start_writers(pixels: int) -> AbstractContextManager[Submit]:
    """Start the writing threads. `pixels` is the size of a flow field, or 0 if unknown."""
    threads = choose_threads(THREAD_BYTES_PER_PIXEL * (pixels or MAX_PIXELS))
    return run_behind(threads, max(MIN_QUEUED_FLOWS, 2 * threads))


def _finish_outputs(
    open_outputs: Sequence[_OpenOutput], entry_count: int, damage: str, pixels: int
) -> None:
    """Write the rest and mark the folders complete. Raises VsodpipeError for missing entries."""
    with _start_writers(pixels) as run:
        for folder in open_outputs:
            folder.writer.finish(run)
    for folder in open_outputs:
        if (count := folder.writer.count()) != entry_count:
            raise VsodpipeError(
                f"{folder.output.folder}: expected {entry_count} entries of flow, got {count}. "
                "Run vsodpipe flow again."
            )
    for folder in open_outputs:
        folder.journal.commit(Checkpoint(entries=entry_count, damage=damage))


def _open_outputs(
    video: VideoFiles,
    options: FlowOptions,
    todo: Sequence[Output],
    stack: ExitStack,
    say: Callable[[str], None],
) -> list[_OpenOutput]:
    """Open a draft of each folder still to be written. Closing `stack` publishes the drafts."""
    source_digests = hash_sources(video)
    open_outputs = []
    # in the same order in all processes, or they could deadlock
    for output in sorted(todo, key=lambda output: output.folder):
        record = flow_record.make_derived_record({**output.record, "source": source_digests})
        if options.engine_files:
            record.made[flow_hints.FILES] = options.engine_files
        inputs = partial(hash_sources, video)
        is_whole = partial(is_intact, video, output, force=True)
        file = output.record_file
        if output.shared_as:
            draft = shared_folder.build_result(
                file, output.shared_as, record, inputs, is_whole, say
            )
        else:  # with force, since `plan_tasks` has checked the existing flow
            draft = derived.build_result(
                file, record, inputs, force=True, resume=True, is_whole=is_whole, say=say
            )
        if (folder := stack.enter_context(draft)) is None:
            continue
        stack.enter_context(_remove_unless_resumable(folder))
        journal = Journal(folder)
        if damaged_file := journal.restore():
            say(
                f"{output.folder}: starting again, as {damaged_file} of the interrupted run is "
                "damaged."
            )
        relation = f"t -> t{'+' if output.way == 'forward' else '-'}{options.gap}"
        writer = create_writer(
            output.form,
            folder,
            options.colour,
            options.parse_radius(),
            relation,
            options.tail,
            journal,
        )
        if journal.last.pairs:
            writer.load_state(journal.last.state)
        open_outputs.append(_OpenOutput(output, folder, record, journal, writer, journal.last))
    return open_outputs


@contextmanager
def _remove_unless_resumable(folder: Path) -> Iterator[None]:
    """Delete an unfinished folder after an error before its first checkpoint."""
    try:
        yield
    except DataError:  # `derived.build_result` deletes it
        raise
    except BaseException:
        with suppress(OSError):  # after two Ctrl-C, threads may still write
            if not (folder / record_files.JOURNAL).exists():
                remove(folder)
        raise
