"""The second pass over the arrays of `write_store`: reading the frames of one shard.

`plan_rows` creates the readers. A *column* is what one video has under one key, such as `gt`, and a
*row* is all arrays of one frame.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import get_array
from vsodpipe.errors import DataError
from vsodpipe.flows import Image
from vsodpipe.pack.sources.decoded.decode import ComputedRows, plan_shots
from vsodpipe.pack.sources.memory.columns import Column
from vsodpipe.pack.sources.memory.scan import ABSENT, MemoryVideo
from vsodpipe.pack.writer.rows import (
    Cell,
    LazyRow,
    ReadContext,
    Row,
    RowReader,
    StoredRows,
    make_flow_cells,
    open_unchanged_store,
    resize_frame,
)
from vsodpipe.store import shards
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import Size

_ID_DTYPE = get_array("object_ids").role.dtype


@dataclass(frozen=True)
class ColumnPart:
    """Consecutive stored frames of a column, with the checksums that they had in the scan."""

    column: Column
    size: Size
    numbers: range
    """The numbers of these frames in the user's video."""
    checksums: NDArray[np.int64]
    """The CRC-32C of each frame from the first pass, or ABSENT if the column lacks the frame."""

    def __reduce__(self) -> tuple[Any, ...]:  # a worker gets these frames, not the whole dataset
        column = self.column.select_frames(self._list_present())
        return ColumnPart, (column, self.size, self.numbers, self.checksums)

    def _list_present(self) -> list[int]:
        return [self.numbers[row] for row in np.flatnonzero(self.checksums != ABSENT)]

    def read_frames(self) -> Iterator[NDArray[Any]]:
        """Yield the frames that are present. Raises DataError if one differs from the scan."""
        numbers = self._list_present()
        frames = self.column.read_frames(numbers, self.size)
        for number, frame in zip(numbers, frames, strict=True):
            if shards.crc32c(frame) != self.checksums[self.numbers.index(number)]:
                raise DataError(
                    f"{self.column.describe(number)}: has changed since it was checked. Frames "
                    "are read twice, so the same index has to give the same values."
                )
            yield frame


@dataclass(frozen=True, slots=True)
class FrameRows(ComputedRows):
    """Reads the frames of a video, and computes their flow if there is an engine."""

    frames: ColumnPart
    decodes_ahead = False  # the user's reader may be tied to its thread, as sqlite3 and decord are

    def list_decoded(self) -> range:
        return self.frames.numbers

    def decode_frames(self) -> Iterator[Image]:
        """Yield the RGB frames at their native size, with the neighbours that the flow needs."""
        return self.frames.read_frames()


@dataclass(frozen=True, slots=True)
class ColumnRows(RowReader):
    """Reads masks, a map or given flow, and makes the `arrays` of the store from them."""

    arrays: tuple[str, ...]
    part: ColumnPart

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield for each frame a function that returns its arrays at `size`."""
        frames = self.part.read_frames()
        for checksum in self.part.checksums:
            if checksum == ABSENT:
                yield lambda: {}
            else:
                yield partial(make_column_row, self.part.column, self.arrays, size, next(frames))


def make_column_row(column: Column, arrays: Sequence[str], size: Size, values: NDArray[Any]) -> Row:
    """Resize one frame of a column, and derive each of the `arrays` from it."""
    if column.array.is_vectors:
        return make_flow_cells(values, arrays, size)
    resized = resize_frame(values, size, get_array(arrays[0]).role.is_discrete)
    row = {}
    for array in arrays:
        if array == "gt" and column.key == "object_ids":
            row[array] = Cell((resized > 0).view(np.uint8))
        elif array == "object_ids" and column.key == "gt":
            row[array] = Cell(resized.astype(_ID_DTYPE))
        else:
            row[array] = Cell(resized)
    return row


@dataclass(frozen=True)
class ChunkRows(RowReader):
    """Reads frames that are encoded already. With `ids_from_masks`, it adds their object IDs."""

    read_chunk: Callable[[str, int], bytes | None]
    arrays: tuple[str, ...]
    rows: range
    ids_from_masks: bool

    def __reduce__(self) -> tuple[Any, ...]:  # a worker cannot open the temporary file
        arrays = {*self.arrays, *["gt"] * self.ids_from_masks}
        chunks = {(a, row): self.read_chunk(a, row) for a in arrays for row in self.rows}
        return ChunkRows, (partial(_get_chunk, chunks), self.arrays, self.rows, self.ids_from_masks)

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        return (partial(self._read_row, context, size, row) for row in self.rows)

    def _read_row(self, context: ReadContext, size: Size, number: int) -> Row:
        chunks = {array: self.read_chunk(array, number) for array in self.arrays}
        row = {array: Cell(chunk) for array, chunk in chunks.items() if chunk is not None}
        if self.ids_from_masks and (chunk := self.read_chunk("gt", number)) is not None:
            mask = np.empty(size, np.uint8)
            shards.decode_into(chunk, context.settings.choose_codec("gt"), mask)
            row["object_ids"] = Cell(mask.astype(_ID_DTYPE))
        return row


def _get_chunk(chunks: dict[tuple[str, int], bytes | None], array: str, row: int) -> bytes | None:
    return chunks[array, row]


@dataclass(frozen=True, slots=True)
class StoredMaskIDs(RowReader):
    """Reads binary masks from the existing store, and yields them as object IDs."""

    masks: StoredRows

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield for each frame a function that returns its IDs. The masks have `size` already."""
        store = open_unchanged_store(self.masks.url, self.masks.fingerprint)
        return (partial(self._read_row, store, index) for index in self.masks.indices)

    def _read_row(self, store: Store, index: int) -> Row:
        if not store.has("gt")[index]:
            return {}
        shape, dtype = store.frame_shape("gt", index)
        masks = np.empty((1, *shape), dtype)
        store.read_into([index], "gt", masks)
        return {"object_ids": Cell(masks[0].astype(_ID_DTYPE))}


def plan_rows(
    video: MemoryVideo, start: int, stop: int, arrays: Collection[str]
) -> list[RowReader]:
    """Return readers for `arrays` of the stored frames `start` to `stop` - 1, one for each column.

    A column may fill several arrays: `img` also gives the computed flow.
    """
    if video.chunks is not None:
        ids_from_masks = "object_ids" in arrays and not video.has_given_ids
        copied = tuple(array for array in arrays if array != "object_ids" or not ids_from_masks)
        return [ChunkRows(video.chunks.read_chunk, copied, range(start, stop), ids_from_masks)]
    arrays_by_key: dict[str, list[str]] = {}
    for array in arrays:
        arrays_by_key.setdefault(video.columns[array].column.key, []).append(array)
    readers: list[RowReader] = []
    for key, names in arrays_by_key.items():
        if key == "img":
            shots = plan_shots(video.cuts, video.count, start, stop, names)
            # The flow may need one neighbouring frame on either side.
            rows = slice(start - shots[0].has_previous, stop + shots[-1].has_next)
            frames = _slice_column(video, "img", rows)
            readers.append(FrameRows(tuple(names), shots, frames, video=video.name))
        else:
            part = _slice_column(video, names[0], slice(start, stop))
            readers.append(ColumnRows(tuple(names), part))
    return readers


def _slice_column(video: MemoryVideo, array: str, rows: slice) -> ColumnPart:
    scanned = video.columns[array]
    return ColumnPart(scanned.column, video.size, video.numbers[rows], scanned.checksums[rows])
