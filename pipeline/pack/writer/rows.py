"""The form in which sources hand frames to the writer.

A *row* has the arrays of one frame at the stored size, and a *cell* is one of these arrays. Sources
produce rows through a `RowReader`. Frames that an update keeps are copied from the existing store
without decoding; see `fetch_stored_rows`.
"""

import os
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import SOFT_MASKS
from vsodpipe.errors import DataError
from vsodpipe.flows import Engine, Flow, Image
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.foreign.sparse_flow import Known, resize_known
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, Size


class Cell(NamedTuple):
    """One array of one frame."""

    value: NDArray[Any] | bytes
    """Pixels as in the schema, but flow as float32 (H, W, 2); or a chunk that is encoded."""
    source_crc: int = 0
    """CRC-32C of its source file, if it has one."""
    is_still: bool | None = None
    """For a flow image that the engine has just computed: whether nothing moves in it."""


Row = dict[str, Cell]
"""The cells of a frame by array; those that it lacks are left out."""
LazyRow = Callable[[], Row]
"""A function that returns a row. A thread pool calls it, so it should do most of the work."""


@dataclass(frozen=True)
class ReadContext:
    """What the readers of a job share."""

    settings: PackSettings
    get_engine: Callable[[], Engine] | None = None
    """Returns the engine of the process that calls it; None if no flow is computed."""


class RowReader:
    """Base class that reads some arrays of consecutive frames. It is pickled for the workers."""

    decodes_ahead = True
    """Whether another thread runs `decode_frames`, ahead of `read_rows`."""

    def decode_frames(self) -> Iterator[Image]:
        """Yield the video frames that `read_rows` needs."""
        return iter(())

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield a row at `size` for each frame.

        All readers share `decoded`, so take exactly as many frames as `decode_frames` has yielded.
        """
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class StoredRows:
    """A request to copy `arrays` of the frames at `indices` from the existing store at `url`."""

    url: str
    fingerprint: str
    arrays: tuple[str, ...]
    indices: range


@dataclass(frozen=True, slots=True)
class FetchedRows(RowReader):
    """A reader of the rows that `fetch_stored_rows` has loaded into memory."""

    rows: Sequence[Row]

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield for each frame a function that returns its arrays at `size`."""
        return (row.copy for row in self.rows)


def list_copied_arrays(store: Store, arrays: Collection[str]) -> tuple[str, ...]:
    """Return `arrays`, plus the masks' grey levels if `gt` is among them and `store` has any."""
    has_soft_masks = "gt" in arrays and SOFT_MASKS in store.arrays
    return (*arrays, SOFT_MASKS) if has_soft_masks else tuple(arrays)


def fetch_stored_rows(parts: Sequence[StoredRows]) -> dict[StoredRows, FetchedRows]:
    """Load the encoded frames of all `parts`, and return a reader for each part.

    The parts belong to one store, and are read together to save network requests.
    """
    if not parts:
        return {}
    store = open_unchanged_store(parts[0].url, parts[0].fingerprint)
    indices_by_array: dict[str, set[int]] = {}
    for part in parts:
        for array in list_copied_arrays(store, part.arrays):
            indices_by_array.setdefault(array, set()).update(part.indices)
    chunks = store.read_chunks(
        {array: sorted(indices) for array, indices in indices_by_array.items()}
    )

    def copy_row(index: int, arrays: Sequence[str]) -> Row:
        return {
            array: Cell(chunk, int(store.source_crc32c[index, store.arrays.index(array)]))
            for array in list_copied_arrays(store, arrays)
            if (chunk := chunks.get((array, index))) is not None
        }

    return {p: FetchedRows([copy_row(index, p.arrays) for index in p.indices]) for p in parts}


def open_unchanged_store(url: str, fingerprint: str) -> Store:
    """Open a store. Raises DataError if it has another fingerprint."""
    # A program may change its working folder, and find an equal store under the same name.
    return _open_store(url if "://" in url else os.path.abspath(url), fingerprint)


@lru_cache(maxsize=1)
def _open_store(url: str, fingerprint: str) -> Store:
    store = Store(url, allow_damage=True)  # a repair copies what is intact
    if store.fingerprint != fingerprint:
        raise DataError(f"{url}: another process has packed it meanwhile. Run again.")
    return store


def resize_frame(image: NDArray[Any], size: Size, is_discrete: bool = False) -> NDArray[Any]:
    """Resize an image, a map or flow (H, W, ...) to `size`.

    `is_discrete` selects nearest-neighbour interpolation, for masks and IDs. Flow vectors keep
    their values; `scale_flow` adjusts them.
    """
    if image.shape[:2] == size:
        return image
    smaller = size[0] <= image.shape[0] and size[1] <= image.shape[1]
    interpolation = cv2.INTER_AREA if smaller else cv2.INTER_LINEAR
    if is_discrete:
        interpolation = cv2.INTER_NEAREST_EXACT
    return cv2.resize(image, size[::-1], interpolation=interpolation)


def make_flow_cells(
    flow: Flow, arrays: Collection[str], size: Size, source_crc: int = 0, known: Known = None
) -> Row:
    """Return the `arrays`, vectors or a flow image, that a store of this `size` has of `flow`."""
    resized = resize_known(flow, known, size)
    row = {}
    for array in arrays:
        if array == "flow_picture":  # before scaling, which would change directions
            row[array] = Cell(flow_to_picture(resized), source_crc)
        else:
            row[array] = Cell(scale_flow(resized, flow.shape[:2]), source_crc)
    return row


def scale_flow(resized: Flow, native: Size) -> Flow:
    """Scale the vectors of flow (H, W, 2) that was resized from the size `native`.

    For example, halving the width halves the horizontal component.
    """
    # reversed, because sizes are (height, width) and vectors are (x, y)
    scale = np.divide(resized.shape[:2], native, dtype=np.float64)[::-1].astype(np.float32)
    # a row at a time: broadcasting over the last axis of two is several times slower
    rows = resized.reshape(len(resized), -1) * np.tile(scale, resized.shape[1])
    return rows.reshape(resized.shape)
