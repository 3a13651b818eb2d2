"""From a missing shard to its files.

`plan_task` says for each video in the shard which arrays are copied from the existing store, and
which are read from the source. A task carries nothing else, since a long video has thousands.

`ShardWriter` carries out tasks in four stages that run at the same time. One thread decodes video
frames ahead. The calling thread computes their flow. A pool of threads reads files, resizes and
compresses; with the compression `video`, in *groups* of consecutive H.264 frames. Further threads
write the files of a shard, and then its *note* with sizes and checksums. The note marks the shard
as finished, so that an interrupted job does not write it again.

A *row* is a dict with the arrays of one frame, and a *cell* is one of these arrays; see `rows`.
"""

import math
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import SOFT_MASKS, VECTOR_ARRAYS
from vsodpipe.flows import Image
from vsodpipe.flows.files import quantise_flow
from vsodpipe.flows.output.writers import MotionLimiter
from vsodpipe.flows.still_frames import StillFrames
from vsodpipe.io.video import video_index
from vsodpipe.pack.source import PackSource, PackVideo
from vsodpipe.pack.transaction.journal import PackJournal, ShardNote
from vsodpipe.pack.writer.layout import ShardChange, ShardLayout, Span, StoredState, add_soft_array
from vsodpipe.pack.writer.rows import (
    Cell,
    FetchedRows,
    LazyRow,
    ReadContext,
    Row,
    RowReader,
    StoredRows,
    fetch_stored_rows,
)
from vsodpipe.runtime.background import Submit, read_ahead, run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.python_call import name_option, spell_options
from vsodpipe.store import bounded_flow, h264, schema, shards, zarr_format
from vsodpipe.store.settings import PackSettings, Size

ENCODERS_PER_WRITER = 6
"""Encoding threads per thread that writes shards. Writing is 1/8 of the work for a raw store."""
MAX_WRITERS = 8
"""Maximum shards that are written at once. Each is in memory until then."""
DECODED_AHEAD = 8
"""Maximum decoded frames that wait for the engine."""
TASKS_PER_THREAD = 3
"""Maximum pending tasks for each encoding thread, which bounds the memory."""


# On the client


@dataclass(frozen=True, slots=True)
class Segment:
    """Consecutive frames of one video in a shard."""

    video: str
    native_size: Size
    """The size of its frames before they are resized."""
    readers: Sequence[RowReader]
    stored: Sequence[StoredRows] = ()
    """The arrays that are copied from the existing store; `readers` read the other arrays."""


@dataclass(frozen=True, slots=True)
class ShardTask:
    """The work of writing the files of some `arrays` for one shard."""

    group: schema.SizeGroup
    number: int
    arrays: tuple[str, ...]
    key: str
    """That of its `ShardChange`."""
    is_staged: bool
    """Whether it replaces a shard of the store, and so has to wait for the commit."""
    segments: tuple[Segment, ...]


def plan_task[V: PackVideo](
    source: PackSource[V], layout: ShardLayout[V], stored: StoredState[V], change: ShardChange
) -> ShardTask:
    """Return the task for a `change`. Arrays that the store has are copied, the others are read."""
    shard = change.shard
    segments = tuple(
        _plan_segment(source, stored, layout.videos[span.video], span, change.arrays)
        for span in shard.spans
    )
    is_staged = stored.is_occupied(shard)
    return ShardTask(shard.group, shard.number, change.arrays, change.key, is_staged, segments)


def _plan_segment[V: PackVideo](
    source: PackSource[V], stored: StoredState[V], video: V, span: Span, arrays: Sequence[str]
) -> Segment:
    arrays_by_indices: dict[range | None, list[str]] = {}
    for array, indices in stored.locate_copies(video, span, arrays).items():
        arrays_by_indices.setdefault(indices, []).append(array)
    readers: list[RowReader] = []
    copies = []
    for indices, names in arrays_by_indices.items():
        if indices is None:
            readers += source.plan_readers(video, span.start, span.stop, names)
        else:
            copies.append(StoredRows(stored.url, stored.fingerprint, tuple(names), indices))
    if not arrays_by_indices:  # as for a video without masks, whose rows in their file are empty
        readers.append(FetchedRows([{}] * (span.stop - span.start)))
    return Segment(video.name, video.size, readers, copies)


# On a worker


@dataclass(frozen=True)
class ShardWriter:
    """Writes the shards of tasks to a store, and their notes to its journal."""

    journal: PackJournal
    context: ReadContext
    may_run_twice: bool = True
    """Whether a cluster may repeat a task, because its first worker has died."""

    def __call__(self, tasks: Sequence[ShardTask], advance: Callable[[], None]) -> StillFrames:
        """Write the shards of `tasks`, and count still frames; each frame calls `advance`."""
        if self.may_run_twice and len(tasks) > 1:  # some of them may be finished
            notes = list(self.journal.load_notes(task.key for task in tasks))
            tasks = [task for task, note in zip(tasks, notes, strict=True) if note is None]
        segments = [segment for task in tasks for segment in task.segments]
        sizes = {task.group.size for task in tasks}
        counts: list[Future[StillFrames]] = []
        with open_encoder(self.context, segments, sizes) as encoder:
            writer_threads = min(math.ceil(encoder.threads / ENCODERS_PER_WRITER), MAX_WRITERS)
            with run_behind(writer_threads, writer_threads) as submit_upload:
                for task in tasks:
                    pending = encoder.submit_segments(task.segments, task.group.size, advance)
                    counts.append(submit_upload(partial(self._finish_shard, task, pending)))
        still_frames = StillFrames()
        for count in counts:
            still_frames.add(count.result())
        return still_frames

    def _finish_shard(self, task: ShardTask, pending: PendingRows) -> StillFrames:
        """Wait until a shard is encoded, write its files, and mark it as finished."""
        rows = pending.wait()
        pending.warn()
        self.journal.save_note(task.key, self.write_files(task, rows))
        return count_still_frames(zip(pending.videos, rows, strict=True))

    def write_files(self, task: ShardTask, rows: Sequence[EncodedRow]) -> ShardNote:
        """Write a file for each array of the task, and return their sizes and checksums.

        `rows` has the encoded arrays of each frame. Soft masks (grey levels) get a file only if a
        frame has one. An array that a frame lacks has the checksum 0.
        """
        output = self.journal.staging if task.is_staged else self.journal.output
        note: ShardNote = {"bytes": {}, "stored": {}, "source": {}}
        note["soft_rows"] = [number for number, row in enumerate(rows) if SOFT_MASKS in row]
        arrays = add_soft_array(task.arrays) if note["soft_rows"] else task.arrays
        for array in arrays:
            chunks = [row.get(array) for row in rows]
            frames = [None if chunk is None else chunk.data for chunk in chunks]
            parts = shards.list_shard_parts(frames, task.group.shard)
            output.write(zarr_format.name_shard_file(task.group.named(array), task.number), *parts)
            note["bytes"][array] = sum(map(len, parts))
            note["stored"][array] = [0 if chunk is None else chunk.crc for chunk in chunks]
            note["source"][array] = [0 if chunk is None else chunk.source_crc for chunk in chunks]
        return note


# Encoding


class Chunk(NamedTuple):
    """One array of one frame, encoded."""

    data: shards.Data
    crc: int
    """CRC-32C of the `data`."""
    source_crc: int
    """CRC-32C of its source file."""
    is_still: bool | None = None
    """As in `Cell`."""


EncodedRow = dict[str, Chunk]
"""The chunk of each array that a frame has."""


def count_still_frames(rows: Iterable[tuple[str, EncodedRow]]) -> StillFrames:
    """Count the still frames among `rows`, each of which comes with the name of its video."""
    images = [(video, c) for video, row in rows for c in row.values() if c.is_still is not None]
    videos = [video for video, image in images if image.is_still]
    return StillFrames(len(videos), len(images), set(videos))


@dataclass(frozen=True, slots=True)
class _Frame:
    """The arrays of one frame: those that are `encoded`, and those still `waiting` for H.264."""

    encoded: EncodedRow = field(default_factory=dict)
    waiting: Row = field(default_factory=dict)
    """The images that are encoded as video, together with the others of the group."""


@dataclass(frozen=True)
class PendingRows:
    """The frames of a shard that threads are encoding."""

    frames: list[Future[_Frame]] = field(default_factory=list)
    groups: list[Future[None]] = field(default_factory=list)
    """The H.264 tasks, which complete the `frames`."""
    limiters: list[MotionLimiter] = field(default_factory=list)
    """One for each video. It shortens the flow vectors that are too long to be stored."""
    videos: list[str] = field(default_factory=list)
    """The video of each of the `frames`."""

    def is_done(self) -> bool:
        return all(frame.done() for frame in self.frames) and all(g.done() for g in self.groups)

    def wait(self) -> list[EncodedRow]:
        """Return the encoded frames, or raise the first error."""
        rows = [frame.result().encoded for frame in self.frames]
        for group in self.groups:
            group.result()
        return rows

    def warn(self) -> None:
        """Say which flow vectors were shortened, once the frames are encoded."""
        for limiter in self.limiters:
            limiter.warn(
                f"pack it at a smaller {name_option('size')}, or with "
                f"{spell_options(flow='images')}"
            )


@dataclass(frozen=True)
class Encoder:
    """Encodes shard after shard in one pool, so that threads and GPU stay busy in between."""

    context: ReadContext
    threads: int
    submit: Submit
    """Runs a function in the thread pool, and returns its future."""
    decoded: Iterator[Image]
    """The decoded frames of all segments, which have to be submitted in their order."""

    def submit_segments(
        self, segments: Sequence[Segment], size: Size, advance: Callable[[], None]
    ) -> PendingRows:
        """Start to encode the frames of `segments` at `size`; `advance` is called for each.

        The flow is computed in the calling thread.
        """
        if self.context.settings.compression == "video":
            h264.check_encoder(size)
        pending = PendingRows()
        fetched = fetch_stored_rows([part for segment in segments for part in segment.stored])
        for segment in segments:
            readers = [*segment.readers, *(fetched[part] for part in segment.stored)]
            row_iterators = []
            for reader in readers:
                decoded = self.decoded if reader.decodes_ahead else reader.decode_frames()
                row_iterators.append(reader.read_rows(self.context, size, decoded))
            self._submit_rows(segment.video, row_iterators, size, pending, advance)
        return pending

    def _submit_rows(
        self,
        video: str,
        row_iterators: Sequence[Iterator[LazyRow]],
        size: Size,
        pending: PendingRows,
        advance: Callable[[], None],
    ) -> None:
        """Submit the frames of one segment to the pool, and add their futures to `pending`.

        Each of the `row_iterators` gives some of the arrays of the same frames.
        """
        settings = self.context.settings
        limiter = MotionLimiter(video)
        pending.limiters.append(limiter)
        rows = zip(*row_iterators, strict=True)
        while True:
            group = []
            for partial_rows in islice(rows, h264.choose_group_frames(size)):
                group.append(self.submit(partial(_encode_frame, partial_rows, settings, limiter)))
                advance()
            if not group:
                return
            pending.frames.extend(group)
            pending.videos.extend([video] * len(group))
            if settings.compression == "video":
                # This task waits for its frames. That cannot deadlock, as tasks start in order.
                pending.groups.append(self.submit(partial(_encode_group, group)))


@contextmanager
def open_encoder(
    context: ReadContext, segments: Sequence[Segment], sizes: Iterable[Size]
) -> Iterator[Encoder]:
    """Yield an encoder for `segments`, whose frames are stored at one of the `sizes`."""
    pixels = max(
        map(math.prod, [*sizes, *(segment.native_size for segment in segments)]), default=1
    )
    threads = choose_threads(THREAD_BYTES_PER_PIXEL * pixels)
    with (
        video_index.keep_decoders_open(),
        closing(_decode_frames(segments)) as frames,
        read_ahead(frames, DECODED_AHEAD) as decoded,
        run_behind(threads, TASKS_PER_THREAD * threads) as submit,
    ):
        yield Encoder(context, threads, submit, decoded)


def _decode_frames(segments: Iterable[Segment]) -> Generator[Image]:
    for segment in segments:
        for reader in segment.readers:
            if reader.decodes_ahead:
                yield from reader.decode_frames()


def _encode_frame(
    partial_rows: Iterable[LazyRow], settings: PackSettings, limiter: MotionLimiter
) -> _Frame:
    """Read and encode all arrays of one frame, but leave H.264 arrays to `_encode_group`."""
    frame = _Frame()
    for read_part in partial_rows:
        for array, cell in read_part().items():
            if isinstance(cell.value, bytes):  # encoded already
                frame.encoded[array] = _make_chunk(cell.value, cell)
            elif settings.choose_codec(array) == "h264":
                frame.waiting[array] = cell
            else:
                data = _encode_pixels(cell.value, array, settings, limiter)
                frame.encoded[array] = _make_chunk(data, cell)
    return frame


def _make_chunk(data: shards.Data, cell: Cell) -> Chunk:
    return Chunk(data, shards.crc32c(data), cell.source_crc, cell.is_still)


def _encode_pixels(
    pixels: NDArray[Any], array: str, settings: PackSettings, limiter: MotionLimiter
) -> shards.Data:
    """Compress one array of one frame. Flow (H, W, 2) is stored as (2, H, W)."""
    if array in VECTOR_ARRAYS:
        flow = limiter.limit(pixels)
        # Quantising also refuses NaN, so it is done even if `flow_error` is set.
        pixels = quantise_flow(flow, f"video {limiter.video}").transpose(2, 0, 1)
        if settings.flow_error is not None:
            return bounded_flow.encode_flow(flow.transpose(2, 0, 1), settings.flow_error)
    codec = settings.choose_codec(array)
    if codec == "raw":  # without a copy
        return np.ascontiguousarray(pixels).data.cast("B")
    return shards.encode(pixels, codec)


def _encode_group(futures: Sequence[Future[_Frame]]) -> None:
    """Encode the waiting images of consecutive frames as video."""
    group = [future.result() for future in futures]
    for array in {array for frame in group for array in frame.waiting}:
        frames = [frame for frame in group if array in frame.waiting]
        cells = [frame.waiting.pop(array) for frame in frames]
        chunks = h264.encode_group([np.asarray(cell.value) for cell in cells])
        for frame, cell, data in zip(frames, cells, chunks, strict=True):
            frame.encoded[array] = _make_chunk(data, cell)
