"""The first pass over the arrays of `write_store`: checking and hashing frames, and finding cuts.

`scan_video` runs before anything is written, so bad input leaves the store unchanged. A *column* is
what one video has under one key, such as `gt`.
"""

import hashlib
from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.left_out import ArrayCount
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import shots
from vsodpipe.io import images
from vsodpipe.io.video.thumbnails import Change
from vsodpipe.pack.sources.decoded.naming import clean_name
from vsodpipe.pack.sources.memory.columns import (
    USED_ITERATOR,
    Block,
    Column,
    Videos,
    is_mapping,
    parse_key,
)
from vsodpipe.pack.writer.rows import StoredRows
from vsodpipe.provenance.records.store_record import MemorySettings
from vsodpipe.store import shards
from vsodpipe.store.settings import MAX_VIDEO_FRAMES, PackSettings, Size

ABSENT = -1
"""The checksum of a frame that a sparse column does not have."""
VOID_ID = 255
"""The label that DAVIS-2017 and PASCAL VOC give to void pixels."""
_FROM_MASKS = "gt:"
"""The prefix of the hash of object IDs that are derived from binary masks."""


@dataclass(frozen=True)
class ScannedColumn:
    """A column with the CRC-32C of each stored frame, or ABSENT."""

    column: Column
    checksums: NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class MemoryVideo:
    """A video of `write_store`, or of a store that it has written; a `PackVideo`."""

    name: str
    size: Size
    numbers: range
    """The frames of the user's video that are stored. It stops at the length of that video."""
    cuts: tuple[int, ...]
    hashes: Mapping[str, str]
    """The hash of the content of each array."""
    present: Mapping[str, NDArray[np.bool_]] = field(compare=False)
    """For each array, which stored frames have it."""
    columns: Mapping[str, ScannedColumn] = field(default_factory=dict, compare=False)
    """The column from which each array is made; empty if only the store has the video."""
    stored_masks: StoredRows | None = field(default=None, compare=False)
    """Where the store has the masks of a video without `columns`."""
    counts: Sequence[ArrayCount] = field(default=(), compare=False)
    may_have_void: bool = field(default=False, compare=False)
    """Whether it has the object `VOID_ID`, and no key `ignore`."""

    @property
    def has_given_ids(self) -> bool:
        """Whether the user has passed `object_ids`, as opposed to none or only binary masks."""
        return not self.hashes.get("object_ids", _FROM_MASKS).startswith(_FROM_MASKS)

    @property
    def count(self) -> int:
        """The number of stored frames."""
        return len(self.numbers)

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        """Return a hash for each array of the video, which changes if its content does."""
        return self.hashes

    def list_names(self) -> list[str]:
        """Return the name of each stored frame."""
        return [f"{number:05d}" for number in self.numbers]

    def list_present(self, array: str) -> list[bool]:
        """Return for each stored frame whether it has `array`."""
        return list(self.present[array].tolist())


def collect_columns(
    videos: Videos, name: str, blocks: dict[str, Block] | None = None
) -> dict[str, Column]:
    """Return the columns of a video by the names of their arrays. Raises UsageError."""
    video = videos[name]
    keys = list(video.keys()) if is_mapping(video) else []
    if "img" not in keys:
        actual = f"the keys {keys}" if is_mapping(video) else type(video).__name__
        raise UsageError(
            f"video {name}: expected a mapping with the key img, as in "
            f"{{'cat': {{'img': frames}}}}, got {actual}."
        )
    shared_blocks = {} if blocks is None else blocks
    # `ignore` comes first, so that it is checked before it is applied
    keys.sort(key=lambda key: key != "ignore")
    columns: dict[str, Column] = {}
    for key in keys:
        array = parse_key(name, key)
        void = columns.get("ignore") if key in ("gt", "object_ids") else None
        columns[array.name] = Column(videos, name, key, array, shared_blocks, void)
    return columns


def measure_video(image_column: Column) -> tuple[int, Size]:
    """Return the length and the frame size of a video. Raises DataError beyond the limits."""
    length = len(image_column.list_frames())
    if not 0 < length <= MAX_VIDEO_FRAMES:
        raise DataError(
            f"{image_column.describe()}: expected 1 to {MAX_VIDEO_FRAMES} frames, got {length}."
            + (f" {USED_ITERATOR}" if length == 0 else "")
        )
    height, width, _ = next(image_column.read_frames([0], size=None)).shape
    images.check_pixels(image_column.describe(0), height, width)
    return length, (height, width)


def scan_video(
    columns: Mapping[str, Column], settings: MemorySettings, max_frames: int = MAX_VIDEO_FRAMES
) -> MemoryVideo:
    """Validate and hash all frames of a video, and find its cuts.

    Args:
        columns: The result of `collect_columns`.
        settings: The settings of the store, with its stride.
        max_frames: Stop after this many stored frames, as a dry run does.

    Raises:
        DataError: If a frame cannot be read, or has a wrong shape or wrong values.
    """
    image_column = columns["img"]
    length, size = measure_video(image_column)
    stride = settings.require_stride()
    numbers = range(0, min(length, max_frames * stride), stride)

    # Cuts are found among all frames: with a stride, every change would look like a cut.
    changes: list[Change] = []  # filled while the checksums consume `all_frames`
    all_frames = shots.record_changes(image_column.read_frames(range(numbers.stop), size), changes)
    scanned_columns = {"img": ScannedColumn(image_column, _compute_checksums(all_frames)[::stride])}
    # Each cut moves to the next stored frame, if there is one.
    positions = {bisect_left(numbers, cut) for cut in shots.find_cuts(changes)}
    cuts = tuple(sorted(positions - {len(numbers)}))

    counts = []
    may_have_void = False
    for array in columns:
        if array == "img":
            continue
        column = columns[array].fit_length(length)
        given_numbers = column.list_frames(length)
        stored_numbers = [number for number in given_numbers if number in numbers]
        if column.array.origin != "engine":
            key = "gt" if array == "object_ids" and "gt" not in columns else column.array.key
            counts.append(ArrayCount(column.video, key, len(given_numbers), len(stored_numbers)))
        if stored_numbers:
            checksums = np.full(len(numbers), ABSENT, np.int64)
            frames = column.read_frames(stored_numbers, size)
            for number, frame in zip(stored_numbers, frames, strict=True):
                checksums[number // stride] = shards.crc32c(frame)
                if array == "object_ids" and column.void is None:
                    may_have_void = may_have_void or VOID_ID in frame
            scanned_columns[array] = ScannedColumn(column, checksums)

    by_array = _assign_columns(scanned_columns, settings)
    return MemoryVideo(
        name=clean_name(image_column.video),
        size=size,
        numbers=numbers,
        cuts=cuts,
        hashes={array: _hash_column(column, cuts) for array, column in by_array.items()},
        present={array: column.checksums != ABSENT for array, column in by_array.items()},
        columns=by_array,
        counts=counts,
        may_have_void=may_have_void,
    )


def complete_object_ids(videos: Sequence[MemoryVideo]) -> list[MemoryVideo]:
    """Return `videos` with the ID 1 for binary masks, if any video has object IDs of its own.

    This is what `pack` does for mask files. If no video has IDs of its own any more, the derived
    IDs are dropped, so that the store does not depend on the order of its updates.
    """
    has_given_ids = any(video.has_given_ids for video in videos)
    completed = []
    for video in videos:
        if "gt" in video.hashes and not video.has_given_ids:
            hashes = dict(video.hashes)
            present = dict(video.present)
            columns = dict(video.columns)
            if has_given_ids:
                hashes["object_ids"] = _FROM_MASKS + hashes["gt"]
                present["object_ids"] = present["gt"]
                if columns:
                    columns["object_ids"] = columns["gt"]
            else:
                hashes.pop("object_ids", None)
                present.pop("object_ids", None)
            video = replace(video, hashes=hashes, present=present, columns=columns)
        completed.append(video)
    return completed


def _compute_checksums(frames: Iterable[NDArray[Any]]) -> NDArray[np.int64]:
    return np.fromiter(map(shards.crc32c, frames), np.int64)


def _assign_columns(
    scanned: Mapping[str, ScannedColumn], settings: MemorySettings
) -> dict[str, ScannedColumn]:
    """Return for each array of the store the column from which it is made.

    Flow arrays come from the column `flow`, or are computed from `img`. Without a column `gt`, the
    masks come from `object_ids`.
    """
    by_array = dict(scanned)
    if "flow" in by_array:
        by_array |= dict.fromkeys(settings.flow_arrays, by_array.pop("flow"))
    by_array |= dict.fromkeys(settings.computed_arrays, scanned["img"])
    if "object_ids" in scanned:
        by_array.setdefault("gt", scanned["object_ids"])
    return by_array


def _hash_column(scanned: ScannedColumn, cuts: Sequence[int]) -> str:
    """Return the hash of the arrays of a column. Computed flow also depends on the `cuts`."""
    key = scanned.column.key
    digest = hashlib.sha256(f"{key} {cuts if key == 'img' else ''}".encode())
    digest.update(scanned.checksums.astype("<i8").tobytes())
    return digest.hexdigest()[:16]
