"""Encoding the frames of shards, in a pipeline of three stages that run at the same time.

One thread decodes video frames ahead. The calling thread computes their flow. A pool of threads
reads files, resizes and compresses. Use `open_encoder`, and then `Encoder.submit_segments` for each
shard. With the compression `video`, images are encoded in *groups* of consecutive H.264 frames.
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

from vsodpipe.arrays import VECTOR_ARRAYS
from vsodpipe.flows import Image
from vsodpipe.flows.files import quantise_flow
from vsodpipe.flows.output.motion_limit import MotionLimiter
from vsodpipe.io.video import video_index
from vsodpipe.pack.writer.rows import (
    Cell,
    LazyRow,
    ReadContext,
    Row,
    RowReader,
    StoredRows,
    fetch_stored_rows,
)
from vsodpipe.runtime.background import Submit, read_ahead, run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.store import bounded_flow, h264, shards
from vsodpipe.store.settings import PackSettings, Size

DECODED_AHEAD = 8
"""Maximum decoded frames that wait for the engine."""
TASKS_PER_THREAD = 3
"""Maximum pending tasks for each encoding thread, which bounds the memory."""


class Chunk(NamedTuple):
    """One array of one frame, encoded."""

    data: shards.Data
    crc: int
    """CRC-32C of the `data`."""
    source_crc: int
    """CRC-32C of its source file."""


EncodedRow = dict[str, Chunk]
"""The chunk of each array that a frame has."""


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

    def wait(self) -> list[EncodedRow]:
        """Return the encoded frames, or raise the first error."""
        rows = [frame.result().encoded for frame in self.frames]
        for group in self.groups:
            group.result()
        return rows

    def warn(self) -> None:
        """Say which flow vectors were shortened, once the frames are encoded."""
        for limiter in self.limiters:
            limiter.warn("pack it at a smaller --size, or with --flow images")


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
            row_iterators = [
                reader.read_rows(self.context, size, self.decoded) for reader in readers
            ]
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


def _decode_frames(segments: Iterable[Segment]) -> Generator[Image, None, None]:
    for segment in segments:
        for reader in segment.readers:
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
    return Chunk(data, shards.crc32c(data), cell.source_crc)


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
