"""Compute and write the flow of one video. Folders appear only when complete.

An interrupted run continues at the last checkpoint in their journals.

Flow forward leads from frame t to t+gap, flow backward from t to t-gap. The frames without such a
partner, the last ones forward and the first ones backward, follow the tail rule.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any, get_args

from vsodpipe.datasets import flow_hints, folders
from vsodpipe.datasets.catalogue import Dataset, VideoFiles
from vsodpipe.errors import DataError, UsageError, VsodpipeError, unknown
from vsodpipe.flows import DIRECTIONS, Engine
from vsodpipe.flows import pairs as flow_pairs
from vsodpipe.flows import record as flow_record
from vsodpipe.flows.colour import longest_motion
from vsodpipe.flows.formats import FORMS, OCCLUSION, OUTPUT_FORMS, Entry, FlowWriter, writer
from vsodpipe.flows.journal import Checkpoint, Journal
from vsodpipe.io import derived
from vsodpipe.io import video as video_files
from vsodpipe.io.files import remove
from vsodpipe.io.fingerprints import digests
from vsodpipe.runtime.background import read_ahead, run_behind

THREADS = 2
"""Threads for colouring, encoding and writing."""
IN_FLIGHT = 8
DECODED = 4
"""Frames decoded in advance."""
CHECKPOINT_PAIRS = 24
"""Frame pairs between checkpoints. Usual batch sizes divide it, so that an engine that starts at a
checkpoint forms the same batches, and rounds alike."""


@dataclass(frozen=True)
class FlowOptions:
    """What to compute and how to write it. Raises UsageError for invalid values."""

    tail: flow_pairs.Tail = "backward"
    """Flow of frames without a partner: `backward` (to the previous frame), `repeat` (the nearest
    flow), `zero` or `none`."""
    colour: str = "frame"
    """Motion with full colour: the largest of the `frame` or `video`, or `radius:N` pixels."""
    formats: tuple[str, ...] = ("jpg",)
    """File formats: `jpg` or `png` (the colour picture), `flo`, `kitti`, `raw`."""
    direction: str = "forward"
    """`forward` (t to t+gap), `backward` (t to t-gap) or `both`."""
    gap: int = 1
    """Distance between the two frames of a pair."""
    occlusion: bool = False
    """Whether to write occlusion masks, too."""

    def __post_init__(self) -> None:
        for kind, name, known in (
            ("tail rule", self.tail, get_args(flow_pairs.Tail)),
            ("flow direction", self.direction, DIRECTIONS),
            *(("flow format", form, FORMS) for form in self.formats),
        ):
            if name not in known:
                raise unknown(kind, name, known)
        self.radius()
        if not self.formats or len(set(self.formats)) < len(self.formats):
            formats = ", ".join(self.formats)
            raise UsageError(f"expected one or more flow formats, none twice, got {formats!r}.")
        if sum(FORMS[form].is_picture for form in self.formats) > 1:
            raise UsageError("flow pictures are either jpg or png. Choose one.")
        if self.gap < 1:
            raise UsageError(f"expected a gap of 1 frame or more, got {self.gap}.")

    def radius(self) -> float | None:
        """Return N of `radius:N`; None for the other rules."""
        if self.colour in ("frame", "video"):
            return None
        rule, _, number = self.colour.partition(":")
        try:
            radius = float(number)
        except ValueError:
            radius = 0.0
        if rule != "radius" or not 0 < radius < float("inf"):
            raise UsageError(
                f"unknown colour rule {self.colour!r}. Known: frame, video, radius:N (px)."
            )
        return radius

    @property
    def engine_files(self) -> dict[str, str]:
        """The options that name a file, such as `weights`; a record keeps them for hints."""
        return {}

    @property
    def is_picture(self) -> bool:
        """Whether the first format is a colour picture, not vectors."""
        return FORMS[self.formats[0]].is_picture

    @property
    def output_forms(self) -> tuple[str, ...]:
        """What is written per direction: flow images, vectors, occlusion masks."""
        forms = sorted(self.formats, key=lambda form: not FORMS[form].is_picture)
        return (*forms, OCCLUSION) if self.occlusion else tuple(forms)

    @property
    def ways(self) -> tuple[flow_pairs.Way, ...]:
        """The directions to compute."""
        ways: tuple[flow_pairs.Way, ...] = get_args(flow_pairs.Way)
        return tuple(way for way in ways if self.direction in (way, "both"))


@dataclass(frozen=True)
class Output:
    """One flow folder of a video: one format and direction, with its record."""

    form: str
    way: flow_pairs.Way
    folder: Path
    record: dict[str, Any]


@dataclass(frozen=True)
class FlowTask:
    """One video with its output folders, the unfinished ones, and the number of entries."""

    video: VideoFiles
    outputs: tuple[Output, ...]
    todo: tuple[Output, ...]
    entries: int
    """An estimate for video files."""


@dataclass(frozen=True)
class WrittenFlow:
    """Result of `write`."""

    entries: int
    """Entries per folder."""
    largest: float
    """The largest motion of any frame, in pixels."""
    still: int
    """Frames with less than 1 px of motion, which colour rule `frame` turns into noise."""
    damage: str = ""
    """Description of corrupt parts of the video file."""
    kept: bool = False
    """Whether another process had already written them."""
    resumed: int = 0
    """Entries that an interrupted run had computed."""


@dataclass(frozen=True)
class _OpenOutput:
    """An output folder that this process writes."""

    output: Output
    record: derived.Record
    journal: Journal
    writer: FlowWriter
    start: Checkpoint
    """What the folder had from an interrupted run."""

    def lacks(self, result: flow_pairs.FrameFlow) -> bool:
        """Return whether `result` has to be written to this folder."""
        is_new = result.pair is None or result.pair >= self.start.pairs
        return is_new and result.way == self.output.way


def outputs(
    video: VideoFiles, engine_fingerprint: Mapping[str, Any], options: FlowOptions
) -> tuple[Output, ...]:
    """Return the output folders for `options`, colour pictures first."""
    folders_to_write = []
    for way in options.ways:
        for form in options.output_forms:
            settings = {
                "version": 1,
                "engine": dict(engine_fingerprint),
                "direction": way,
                "gap": options.gap,
                "tail": options.tail,
                "colour": options.colour,
                "format": OUTPUT_FORMS[form].words,
            }
            if not OUTPUT_FORMS[form].is_picture:
                del settings["colour"]
            suffix = ("_BACKWARD" if way == "backward" else "") + OUTPUT_FORMS[form].folder
            record = flow_record.make(settings)
            folders_to_write.append(Output(form, way, video.flow_beside(suffix), record))
    return tuple(folders_to_write)


def with_flow_in(dataset: Dataset, out: Path, several: bool = False) -> Dataset:
    """Return `dataset` with its flow in folder `out`.

    A single format goes to `out`/VIDEO, `several` go to `out`/FLOW/VIDEO, `out`/FLOW_FLO/VIDEO and
    so on. A single video needs no folder of its own.
    """
    videos = (
        replace(
            video,
            flow_base=out / "FLOW" if several else out,
            flow_inner=video.name if len(dataset.videos) > 1 else "",
            flow_is_here=not several,
            flow_is_elsewhere=True,
        )
        for video in dataset.videos
    )
    return replace(dataset, videos=tuple(videos))


def entries(frames: int, options: FlowOptions) -> int:
    """Return the number of entries per folder for a video with so many frames."""
    return max(0, frames - (options.gap if options.tail == "none" else 0))


def check_length(video: VideoFiles, frames: int, options: FlowOptions) -> None:
    """Raise DataError if a video with this many `frames` is too short for the tail rule."""
    least = {"backward": 2 * options.gap, "repeat": options.gap + 1}.get(options.tail, 0)
    if frames < least:
        gap = f" at a gap of {options.gap}" if options.gap > 1 else ""
        raise DataError(
            f"video {video.name}: expected at least {least} frames for flow{gap}, got {frames}. "
            "Remove the video, or use --tail zero (zero flow)."
        )


def sources(videos: Sequence[VideoFiles]) -> list[dict[str, str]]:
    """Return, for each video, the digests of its frames, or of its file, by name."""
    files = [
        {v.file.name: v.file} if v.file else {frame.name: frame.img for frame in v.frames}
        for v in videos
    ]
    results = iter(digests([file for by_name in files for file in by_name.values()]))
    return [{name: next(results) for name in by_name} for by_name in files]


def source(video: VideoFiles) -> dict[str, str]:
    """Return the digests of the source files of `video`."""
    return sources([video])[0]


def survey(
    dataset: Dataset,
    engine: Engine,
    options: FlowOptions,
    *,
    force: bool,
    say: Callable[[str], None] = lambda _: None,
) -> list[FlowTask]:
    """Return the tasks of all videos; see `job.compute` for the errors.

    `say` is called with the reason when existing flow is computed again.
    """
    tasks = []
    for video, digests_by_name in zip(dataset.videos, sources(dataset.videos), strict=True):
        folders = outputs(video, engine.fingerprint, options)
        fits = partial(is_done, video, force=force, made_from=digests_by_name, say=say)
        todo = tuple(output for output in folders if not fits(output))
        frames = video_files.length(video.file) if video.file else len(video.frames)
        tasks.append(FlowTask(video, folders, todo, entries(frames, options)))
    for task in tasks:
        if task.todo and task.video.file is None:  # only reading a video file tells its length
            check_length(task.video, len(task.video.frames), options)
    return tasks


def is_done(
    video: VideoFiles,
    output: Output,
    *,
    force: bool = False,
    made_from: Mapping[str, str] | None = None,
    say: Callable[[str], None] = lambda _: None,
) -> bool:
    """Return whether the folder of `output` has complete flow of the current frames.

    `made_from` is the `source` of the video, if known. See `derived.keeps` for the rest.
    """
    made_from = source(video) if made_from is None else made_from
    return derived.keeps(
        output.folder / folders.FLOW_RECORD,
        flow_record.note({**output.record, "source": made_from}),
        force=force,
        chosen=video.flow_is_elsewhere,
        is_whole=partial(_is_whole, video, output),
        say=say,
    )


def _is_whole(video: VideoFiles, output: Output, found: derived.Record) -> bool:
    if output.form == "raw" and found.made:
        from vsodpipe.flows import raw  # for its zarr, which takes half a second to import

        return raw.is_whole(output.folder)
    stems = {file.stem for file in output.folder.glob(f"*{OUTPUT_FORMS[output.form].suffix}")}
    if video.file:
        return len(stems) >= found.made.get("entries", 0)
    first, last = flow_pairs.window(
        len(video.frames), output.way, output.record["gap"], output.record["tail"]
    )
    return {frame.name for frame in video.frames[first:last]} <= stems


def write(
    engine: Engine,
    options: FlowOptions,
    say: Callable[[str], None],
    task: FlowTask,
    advance: Callable[[], None],
) -> WrittenFlow:
    """Compute the flow of a video once and write it to all unfinished folders, with their records.

    The folders appear when all are complete; those that another process is writing are awaited and
    kept. `advance` is called per entry of the first direction. Decoding, colouring and writing run
    in separate threads. Under colour rule `video`, the flow waits in a temporary file (8 bytes per
    pixel) until the largest motion is known. Raises DataError for corrupt frames, videos too short
    for the tail rule and motion outside the range of a format; VsodpipeError if some are missing.
    A DataError deletes the unfinished folders; after others, the next call continues.
    """
    with ExitStack() as stack:
        opened = _open_outputs(task.video, options, task.todo, stack, say)
        if not opened:
            return WrittenFlow(task.entries, 0.0, 0, kept=True)
        if unfinished := [folder for folder in opened if folder.start.entries is None]:
            written = _fill_outputs(engine, options, task.video, unfinished, say, advance)
        else:
            count = opened[0].start.entries or 0
            written = WrittenFlow(count, 0.0, 0, opened[0].start.damage, resumed=count)
            for _ in range(count):
                advance()
        for folder in opened:
            folder.record.made.update({"entries": written.entries} if written.entries else {})
    return written


def _fill_outputs(
    engine: Engine,
    options: FlowOptions,
    video: VideoFiles,
    opened: Sequence[_OpenOutput],
    say: Callable[[str], None],
    advance: Callable[[], None],
) -> WrittenFlow:
    """Compute and write what the `opened` folders lack, with a checkpoint now and then."""
    ways = tuple(way for way in options.ways if any(way == o.output.way for o in opened))
    has_checkpoints = not _is_stateful(engine)
    first_pair = min(folder.start.pairs for folder in opened)
    motions: dict[int, float] = {}
    damage: list[str] = []
    length = 0

    def check(frames: int) -> None:
        nonlocal length
        length = frames
        check_length(video, frames, options)

    def put(result: flow_pairs.FrameFlow) -> None:
        frame = result.frame
        name = video.frames[frame].name if video.frames else f"{frame:05d}"
        motion = longest_motion(result.flow)
        if result.way == ways[0]:
            motions[frame] = motion
        number = frame - (options.gap if result.way == "backward" and options.tail == "none" else 0)
        where = f"video {video.name}, frame {name}"
        entry = Entry(number, name, result.flow, motion, where, result.reverse)
        for folder in opened:
            if folder.lacks(result):
                folder.writer.put(entry)

    if first_pair:
        say(f"video {video.name}: continuing after {first_pair} frames of an interrupted run")
        for _ in range(first_pair):
            advance()
    with read_ahead(video.images(damage.append), DECODED) as images:
        results = flow_pairs.compute_frame_flows(
            *(engine, images, ways, options.gap, options.tail, check),
            with_reverse=any(folder.output.form == OCCLUSION for folder in opened),
            first_pair=first_pair,
        )
        for pairs_done, section in groupby(results, _find_last_checkpoint):
            # before a further pair only, as tail `repeat` needs the flow of the last one
            if has_checkpoints and pairs_done is not None:
                _save_checkpoints(opened, pairs_done)
            with run_behind(THREADS, IN_FLIGHT) as run:
                for result in section:
                    run(partial(put, result))
                    if result.way == ways[0]:
                        advance()
    expected = entries(length, options)
    _finish_outputs(opened, expected, "".join(damage))
    resumed = expected - len(motions)
    if options.tail == "zero":  # not a measured motion
        first, last = flow_pairs.window(length, ways[0], options.gap, "none")
        motions = {frame: motion for frame, motion in motions.items() if first <= frame < last}
    still = sum(motion < 1 for motion in motions.values())
    largest = max(motions.values(), default=0.0)
    return WrittenFlow(expected, largest, still, "".join(damage), resumed=resumed)


def _is_stateful(engine: Engine) -> bool:
    """Return whether the flow of a pair depends on earlier pairs, so that no run can continue."""
    inner = getattr(engine, "engine", None)  # of `Resized`
    return any(getattr(candidate, "stateful", False) for candidate in (engine, inner))


def _find_last_checkpoint(result: flow_pairs.FrameFlow) -> int | None:
    """Return the number of pairs at the checkpoint before `result`; None for the tail."""
    return None if result.pair is None else result.pair - result.pair % CHECKPOINT_PAIRS


def _save_checkpoints(opened: Sequence[_OpenOutput], pairs: int) -> None:
    for folder in opened:
        if pairs > folder.start.pairs:
            folder.journal.commit(Checkpoint(pairs, folder.writer.save_state()))


def _finish_outputs(opened: Sequence[_OpenOutput], expected: int, damage: str) -> None:
    """Write the rest and note the folders as complete. Raises VsodpipeError if entries lack."""
    with run_behind(THREADS, IN_FLIGHT) as run:
        for folder in opened:
            folder.writer.finish(run)
    for folder in opened:
        if (count := folder.writer.count()) != expected:
            raise VsodpipeError(
                f"{folder.output.folder}: expected {expected} entries of flow, got {count}. "
                "Run vsodpipe flow again."
            )
    for folder in opened:
        folder.journal.commit(Checkpoint(entries=expected, damage=damage))


def _open_outputs(
    video: VideoFiles,
    options: FlowOptions,
    todo: Sequence[Output],
    stack: ExitStack,
    say: Callable[[str], None],
) -> list[_OpenOutput]:
    """Open the folders that are still to be written; `stack` closes and seals them."""
    made_from = source(video)
    opened = []
    # in the same order in all processes, which would else wait for each other forever
    for output in sorted(todo, key=lambda output: output.folder):
        record = flow_record.note({**output.record, "source": made_from})
        if options.engine_files:
            record.made[flow_hints.FILES] = options.engine_files
        draft = derived.draft(
            output.folder / folders.FLOW_RECORD,
            record,
            partial(source, video),
            force=True,  # `survey` has asked before
            resume=True,
            is_whole=partial(_is_whole, video, output),
            say=say,
        )
        if (folder := stack.enter_context(draft)) is None:
            continue
        stack.enter_context(_remove_unless_resumable(folder))
        journal = Journal(folder)
        if damaged := journal.restore():
            say(f"{output.folder}: starting again, as {damaged} of the interrupted run is damaged.")
        relation = f"t -> t{'+' if output.way == 'forward' else '-'}{options.gap}"
        target = writer(
            output.form, folder, options.colour, options.radius(), relation, options.tail, journal
        )
        if journal.last.pairs:
            target.load_state(journal.last.state)
        opened.append(_OpenOutput(output, record, journal, target, journal.last))
    return opened


@contextmanager
def _remove_unless_resumable(folder: Path) -> Iterator[None]:
    """Delete an unfinished folder after an error before its first checkpoint."""
    try:
        yield
    except DataError:  # `derived.draft` deletes it
        raise
    except BaseException:
        with suppress(OSError):  # after two Ctrl-C, threads may still write
            if not (folder / derived.JOURNAL).exists():
                remove(folder)
        raise
