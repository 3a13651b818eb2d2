"""The first pass over the arrays of `write_store`: checking and hashing frames, and finding cuts.

`scan_video` runs before anything is written, so bad input leaves the store unchanged. A *column* is
what one video has under one key, such as `gt`.
"""

import hashlib
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import Any, NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from vsodpipe.attribute_table import Value
from vsodpipe.datasets import given_flow
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.datasets.left_out import ArrayCount
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import Image, shot_ends, shots
from vsodpipe.io import images
from vsodpipe.io.video.thumbnails import Change
from vsodpipe.pack.sources.memory import attributes
from vsodpipe.pack.sources.memory.chunks import VideoChunks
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
from vsodpipe.store.frame_facts import FrameFacts, encode_ends, encode_times
from vsodpipe.store.schema import TIME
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
    facts: FrameFacts = FrameFacts()
    columns: Mapping[str, ScannedColumn] = field(default_factory=dict, compare=False)
    """The column from which each array is made; empty if only the store has the video."""
    stored_masks: StoredRows | None = field(default=None, compare=False)
    """Where the store has the masks of a video without `columns`."""
    chunks: VideoChunks | None = field(default=None, compare=False)
    """In place of `columns`: its frames, which are encoded already."""
    attributes: Mapping[str, Value | None] | None = field(default=None, compare=False)
    """None leaves those of the store as they are."""
    counts: Sequence[ArrayCount] = field(default=(), compare=False)
    has_lost_contrast: bool = field(default=False, compare=False)
    """Whether its images are floats in a range that is too narrow for 8 bits."""
    pixel_ratio: float = 1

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


class FrameSink(Protocol):
    """Takes the stored frames of a video during its scan, and reads each iterator to its end."""

    pixel_ratio: float
    """The width / height of a pixel, which is set before the first frame."""

    def take_images(
        self, images: Iterator[Image], size: Size, changes: Sequence[Change], stride: int
    ) -> None:
        """`changes` grows with `images`, and also covers the frames that the stride skips."""

    def take_column(
        self,
        column: Column,
        arrays: Sequence[str],
        frames: Iterator[NDArray[Any] | None],
        size: Size,
    ) -> None:
        """Take the `frames` from which `arrays` are made; None where the column has none."""

    def repeat_first(self, array: str) -> None:
        """Complete backward flow that has turned out to begin at the second frame."""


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
        if key in (TIME, attributes.KEY):  # they have no pixels
            continue
        array = parse_key(name, key)
        if array.key == TIME and TIME in keys:
            raise UsageError(f"video {name}, key {key}: would hide the key {TIME}. Rename the map.")
        void = columns.get("ignore") if key in ("gt", "object_ids") else None
        columns[array.name] = Column(videos, name, key, array, shared_blocks, void)
    return columns


def measure_video(image_column: Column) -> tuple[int, Size]:
    """Return the length and the frame size of a video. Raises DataError beyond the limits."""
    length = len(image_column.list_frames())
    _check_length(image_column, length)
    height, width, _ = next(image_column.read_frames([0], size=None)).shape
    images.check_pixels(image_column.describe(0), height, width)
    return length, (height, width)


def _check_length(image_column: Column, length: int) -> None:
    if not 0 < length <= MAX_VIDEO_FRAMES:
        raise DataError(
            f"{image_column.describe()}: expected 1 to {MAX_VIDEO_FRAMES} frames, got {length}."
            + (f" {USED_ITERATOR}" if length == 0 else "")
        )


def scan_video(
    columns: Mapping[str, Column],
    settings: MemorySettings,
    max_frames: int = MAX_VIDEO_FRAMES,
    sink: FrameSink | None = None,
) -> MemoryVideo:
    """Validate and hash all frames of a video, and find its cuts.

    Args:
        columns: The result of `collect_columns`.
        settings: The settings of the store, with its stride.
        max_frames: Stop after this many stored frames, as a dry run does.
        sink: Receives the frames of a video that cannot be read again.

    Raises:
        DataError: If a frame cannot be read, or has a wrong shape or wrong values.
    """
    image_column = columns["img"]
    image_column.read_attributes()  # refuses a bad value before any frame is recorded
    stride = settings.require_stride()
    pixel_ratio = image_column.read_pixel_ratio()
    if sink is not None:
        sink.pixel_ratio = pixel_ratio
    scanned_images, size, length, numbers, cuts = _scan_images(
        image_column, settings, max_frames, sink
    )
    scanned_columns = {"img": scanned_images}

    others = {name: column for name, column in columns.items() if name != "img"}
    counts = []
    complete_keys: set[str] = set()
    end_statuses: dict[str, int] = {}
    for name in sorted(others, key=lambda name: name == "object_ids"):  # which may stand in for gt
        column = others[name]
        given_numbers: Sequence[int] = range(length)
        frames: Iterator[Any]
        if column.is_read_once:
            frames = islice(_drain_column(column, length, size, complete_keys), 0, None, stride)
        else:
            column = column.fit_length(length)
            given_numbers = column.list_frames(length)
            if not column.lacks_end:
                complete_keys.add(name)
            frames = _read_column(column, given_numbers, numbers, size)
        if name == "object_ids" and column.void is None:
            frames = _refuse_void_id(frames, column.video)
        end_frames: dict[int, Any] = {}
        if column.array.is_vectors:
            end_frames = dict.fromkeys(shot_ends.list_end_frames(name, len(numbers), cuts))
            frames = _record_frames(frames, end_frames)
        checksums: list[int] = []
        frames = _record_checksums(frames, checksums)
        if sink is not None and any(number in numbers for number in given_numbers):
            sources = assign_columns([*scanned_columns, name], settings)
            sink.take_column(column, [a for a in sources if sources[a] == name], frames, size)
            if len(checksums) < len(numbers):
                sink.repeat_first(name)
                checksums[:0] = checksums[:1]
        deque(frames, maxlen=0)
        if end_frames and name in complete_keys:
            end_statuses[name] = shot_ends.classify_supplied_end(*end_frames.values())
        if stored_count := len(checksums) - checksums.count(ABSENT):
            scanned_columns[name] = ScannedColumn(column, np.array(checksums, np.int64))
        if column.array.origin != "engine":
            key = "gt" if name == "object_ids" and "gt" not in columns else column.array.key
            counts.append(ArrayCount(column.video, key, len(given_numbers), stored_count))

    sources = assign_columns(scanned_columns, settings)
    times = image_column.read_times(length)
    facts = FrameFacts(
        encode_times(None if times is None else times[numbers]),
        encode_ends(end_statuses, len(numbers)),
    )
    by_array = {array: scanned_columns[name] for array, name in sources.items()}
    return MemoryVideo(
        name=clean_name(image_column.video),
        size=size,
        numbers=numbers,
        cuts=cuts,
        hashes={array: _hash_column(column, cuts) for array, column in by_array.items()},
        present={array: column.checksums != ABSENT for array, column in by_array.items()},
        facts=facts,
        columns=by_array,
        attributes=image_column.read_attributes(),  # which an episode may have filled in since
        counts=counts,
        has_lost_contrast=bool(image_column.flat_frames),
        pixel_ratio=pixel_ratio,
    )


class _ImageScan(NamedTuple):
    column: ScannedColumn
    size: Size
    length: int
    """The frames of the video, including those that are not stored."""
    numbers: range
    """The numbers of the stored frames."""
    cuts: tuple[int, ...]


def _scan_images(
    image_column: Column, settings: MemorySettings, max_frames: int, sink: FrameSink | None
) -> _ImageScan:
    """Read the images of a video, which decide the length and the size of its other columns."""
    stride = settings.require_stride()
    if image_column.is_read_once:
        all_frames: Iterator[Image] = islice(image_column.drain_frames(None), MAX_VIDEO_FRAMES + 1)
        first = list(islice(all_frames, 1))
        _check_length(image_column, len(first))
        length, size = 0, (first[0].shape[0], first[0].shape[1])
        images.check_pixels(image_column.describe(0), *size)
        all_frames = chain(first, all_frames)
    else:
        length, size = measure_video(image_column)
        all_frames = image_column.read_frames(range(min(length, max_frames * stride)), size)

    # Cuts are found among all frames: with a stride, every change would look like a cut.
    changes: list[Change] = []
    checksums: list[int] = []
    stored_frames = islice(shots.record_changes(all_frames, changes), 0, None, stride)
    frames = _record_checksums(stored_frames, checksums)
    if sink is not None:
        sink.take_images(frames, size, changes, stride)
    deque(frames, maxlen=0)
    numbers = range(0, len(changes) + 1, stride)
    _check_length(image_column, length := length or numbers.stop)
    scanned = ScannedColumn(image_column, np.array(checksums, np.int64))
    cuts = () if settings.cuts == "none" else shots.move_cuts(shots.find_cuts(changes), numbers)
    return _ImageScan(scanned, size, length, numbers, cuts)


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


def _read_column(
    column: Column, given_numbers: Sequence[int], numbers: range, size: Size
) -> Iterator[NDArray[Any] | None]:
    """Yield the frames `numbers` of a column, and None for those that it lacks."""
    present = dict.fromkeys(number for number in given_numbers if number in numbers)
    frames = column.read_frames([*present], size)
    return (next(frames) if number in present else None for number in numbers)


def _drain_column(
    column: Column, length: int, size: Size, complete_keys: set[str]
) -> Iterator[NDArray[Any]]:
    """Yield the `length` frames of an iterator; see `Column.fit_length` for flow with one less.

    Only the end shows whether backward flow lacks its first frame, so the caller completes that.
    If the iterator has an item for each frame, its key is added to `complete_keys`.
    """
    count = 0
    is_from_pairs = column.is_from_pairs
    for count, frame in enumerate(column.drain_frames(size, length), 1):
        if count == length and is_from_pairs:
            raise DataError(
                f"{column.describe()}: optical_flow has read more frames than the {length} of img, "
                "so frames would get the flow of others. An iterator loses each frame that "
                "next() takes: call read_frames again, or pass engine in place of the key flow."
            )
        if count > length:
            raise column.make_length_error(length, "more")
        yield frame
    if count == length:
        complete_keys.add(column.key)
    elif column.key not in given_flow.KEYS or not 0 < count == length - 1:
        raise column.make_length_error(length, count)
    elif column.key != "flow_backward":
        yield frame


def _record_checksums(frames: Iterable[Any], checksums: list[int]) -> Iterator[Any]:
    for frame in frames:
        checksums.append(ABSENT if frame is None else shards.crc32c(frame))
        yield frame


def _record_frames(frames: Iterable[Any], wanted: dict[int, Any]) -> Iterator[Any]:
    for position, frame in enumerate(frames):
        if position in wanted:
            wanted[position] = frame
        yield frame


def _refuse_void_id(frames: Iterable[Any], video: str) -> Iterator[Any]:
    """Yield the object IDs of a video without `ignore`. Raises DataError if they may have void."""
    for frame in frames:
        if frame is not None and VOID_ID in frame:
            raise DataError(
                f"{video}: the ID {VOID_ID} may be void, as in DAVIS-2017, or an object. For void, "
                f"add the key 'ignore': ids == {VOID_ID}; for an object, 'ignore': ids < 0."
            )
        yield frame


def assign_columns(names: Collection[str], settings: MemorySettings) -> dict[str, str]:
    """Return for each array of the store the name of the column from which it is made.

    Flow arrays come from the column `flow`, or are computed from `img`. Without a column `gt`, the
    masks come from `object_ids`.
    """
    sources = {name: name for name in names}
    if "flow" in sources:
        sources |= dict.fromkeys(settings.flow_arrays, sources.pop("flow"))
    sources |= dict.fromkeys(settings.computed_arrays, "img")
    if "object_ids" in names:
        sources.setdefault("gt", "object_ids")
    return sources


def _hash_column(scanned: ScannedColumn, cuts: Sequence[int]) -> str:
    """Return the hash of the arrays of a column. Computed flow also depends on the `cuts`."""
    key = scanned.column.key
    digest = hashlib.sha256(f"{key} {cuts if key == 'img' else ''}".encode())
    digest.update(scanned.checksums.astype("<i8").tobytes())
    return digest.hexdigest()[:16]
