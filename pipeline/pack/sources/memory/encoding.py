"""Resize and compress the frames of a video while they are scanned, with the writer's encoder.

Frames are collected in small *blocks*, so the caller's iterator never runs within an engine or in
another thread. A block begins where the writer would begin a group of H.264, which gives the same
pixels as for an array.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import batched, islice
from typing import Any

from numpy.typing import NDArray

from vsodpipe.flows import Image, shots
from vsodpipe.io.video.thumbnails import Change
from vsodpipe.pack.sources.decoded.decode import ComputedRows, plan_shots
from vsodpipe.pack.sources.memory.chunks import VideoChunks
from vsodpipe.pack.sources.memory.columns import Column
from vsodpipe.pack.sources.memory.rows import make_column_row
from vsodpipe.pack.writer.rows import LazyRow, ReadContext, RowReader
from vsodpipe.pack.writer.shard_writer import (
    EncodedRow,
    PendingRows,
    Segment,
    count_still_frames,
    open_encoder,
)
from vsodpipe.runtime.cluster import Cluster
from vsodpipe.store import h264
from vsodpipe.store.settings import Size

BLOCK_PIXELS = 2**21
"""Pixels of a block, unless a group of H.264 has more."""
ENGINE_BLOCK_PIXELS = 2**25
"""The same if an engine computes flow, which starts anew for each block: 100 MB of frames."""
CLUSTER_BLOCKS = 8
"""Blocks whose flow the workers of a cluster compute at once."""


@dataclass(frozen=True, slots=True)
class _HeldImages(ComputedRows):
    images: Sequence[Image]
    numbers: range
    decodes_ahead = False

    def list_decoded(self) -> range:
        return self.numbers

    def decode_frames(self) -> Iterator[Image]:
        return iter(self.images)


@dataclass(frozen=True, slots=True)
class _HeldRows(RowReader):
    rows: Sequence[LazyRow]

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        return iter(self.rows)


@dataclass
class VideoEncoder:
    """Fills `chunks` with the frames of one video; a `scan.FrameSink`."""

    name: str
    context: ReadContext
    chunks: VideoChunks
    cluster: Cluster
    locate_in_shard: Callable[[Size], tuple[int, int]]
    """Returns for a stored size how many frames precede the video, and how many a shard has."""
    advance: Callable[[str, int], None]
    """Is called after each frame, with its key and the frames of that key so far."""
    announce_size: Callable[[Size], None]
    """Is called with the size of the frames, before any is encoded."""
    has_stored_images: bool = False
    """Whether the store has these images and their flow, which then need no encoding."""
    pixel_ratio: float = 1
    _has_warned: bool = field(default=False, init=False)

    def take_images(
        self, images: Iterator[Image], size: Size, changes: Sequence[Change], stride: int
    ) -> None:
        arrays = self.context.settings.computed_arrays
        images = self._count_frames("img", images)
        if self.has_stored_images:
            deque(images, maxlen=0)
            return
        self.announce_size(size)
        has_engine = arrays != ("img",)
        needs_cuts = has_engine and getattr(self.context.settings, "cuts", None) != "none"

        def collect_blocks() -> Iterator[RowReader]:
            held: list[Image] = []
            first = 0  # the number of `held[0]`
            pixels = ENGINE_BLOCK_PIXELS if has_engine else BLOCK_PIXELS
            for start, stop in self._plan_blocks(size, pixels):
                held += islice(images, stop + shots.CUT_CONTEXT * has_engine - first - len(held))
                length = first + len(held)
                if start >= (stop := min(stop, length)):
                    return
                earliest = max(0, (start - 1) * stride - shots.CUT_CONTEXT)
                near_cuts = shots.find_cuts(changes[earliest:]) if needs_cuts else ()
                numbers = range(0, length * stride, stride)
                moved_cuts = shots.move_cuts((earliest + cut for cut in near_cuts), numbers)
                cuts = [cut for cut in moved_cuts if start <= cut <= stop]
                parts = plan_shots(cuts, length, start, stop, arrays)
                begin, end = start - parts[0].has_previous, stop + parts[-1].has_next
                block = held[begin - first : end - first]
                yield _HeldImages(arrays, parts, block, numbers[begin:end], video=self.name)
                del held[: stop - 1 - first]
                first = stop - 1

        is_remote = has_engine and self.cluster.has_workers
        (self._encode_on_cluster if is_remote else self._encode)(collect_blocks(), arrays, size)

    def take_column(
        self,
        column: Column,
        arrays: Sequence[str],
        frames: Iterator[NDArray[Any] | None],
        size: Size,
    ) -> None:
        make_row = partial(make_column_row, column, arrays, self._choose_size(size))
        counted = self._count_frames(column.key, frames)
        rows: Iterator[LazyRow] = (dict if f is None else partial(make_row, f) for f in counted)

        def collect_blocks() -> Iterator[RowReader]:
            for start, stop in self._plan_blocks(size, BLOCK_PIXELS):
                if not (block := list(islice(rows, stop - start))):
                    return
                yield _HeldRows(block)

        self._encode(collect_blocks(), arrays, size)

    def repeat_first(self, array: str) -> None:
        self.chunks.repeat_first(array)

    def _choose_size(self, size: Size) -> Size:
        return self.context.settings.choose_size(size, self.pixel_ratio)

    def _count_frames(self, key: str, frames: Iterator[Any]) -> Iterator[Any]:
        for count, frame in enumerate(frames, 1):
            self.advance(key, count)
            yield frame

    def _plan_blocks(self, size: Size, pixels: int) -> Iterator[tuple[int, int]]:
        """Yield start and stop of each block, without end. No block crosses the end of a shard."""
        stored_size = self._choose_size(size)
        preceding, capacity = self.locate_in_shard(stored_size)
        group = h264.choose_group_frames(stored_size)
        length = group * max(1, pixels // max(map(math.prod, (size, stored_size))) // group)
        start = 0
        while True:
            stop = start + min(length, capacity - (preceding + start) % capacity)
            yield start, stop
            start = stop

    def _encode(self, blocks: Iterable[RowReader], arrays: Sequence[str], size: Size) -> None:
        stored_size = self._choose_size(size)
        waiting: deque[PendingRows] = deque()

        def keep_oldest() -> None:
            pending = waiting.popleft()
            self._keep_rows(pending.wait(), arrays)
            if not self._has_warned and any(limiter.has_shortened for limiter in pending.limiters):
                pending.warn()
                self._has_warned = True

        with open_encoder(self.context, (), [size, stored_size]) as encoder:
            for block in blocks:
                segment = Segment(self.name, size, [block])
                waiting.append(encoder.submit_segments([segment], stored_size, lambda: None))
                while len(waiting) > encoder.threads or (waiting and waiting[0].is_done()):
                    keep_oldest()
            while waiting:
                keep_oldest()

    def _encode_on_cluster(
        self, blocks: Iterable[RowReader], arrays: Sequence[str], size: Size
    ) -> None:
        tasks = enumerate(Segment(self.name, size, [block]) for block in blocks)
        encode = partial(_encode_block, self.context, self._choose_size(size))
        for batch in batched(tasks, CLUSTER_BLOCKS, strict=False):
            results = dict(self.cluster.map_unordered(encode, batch))
            for number in sorted(results):
                self._keep_rows(results[number], arrays)

    def _keep_rows(self, rows: Sequence[EncodedRow], arrays: Sequence[str]) -> None:
        self.chunks.still_frames.add(count_still_frames((self.name, row) for row in rows))
        for array in arrays:
            self.chunks.add_chunks(array, [r[array].data if array in r else None for r in rows])


def _encode_block(
    context: ReadContext, size: Size, task: tuple[int, Segment]
) -> tuple[int, list[EncodedRow]]:
    """On a worker, return the number of a block and its chunks."""
    number, segment = task
    with open_encoder(context, [segment], [size]) as encoder:
        pending = encoder.submit_segments([segment], size, lambda: None)
        rows = pending.wait()
    pending.warn()
    return number, [{a: c._replace(data=bytes(c.data)) for a, c in row.items()} for row in rows]
