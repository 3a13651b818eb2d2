"""Reading and validating the arrays that a user passes to `vsodpipe.write_store`.

A `Column` is what one video has under one key, such as `videos["cat"]["gt"]`. That may be an array,
a list, a lazy reader, or a *sparse* mapping from frame number to array. The *role* of a key, such
as image or mask, decides which shapes and values are valid.
"""

import math
import os
import pickle
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from numbers import Integral
from typing import Any, NamedTuple, Self

import cloudpickle
import numpy as np
import zarr
from numpy.typing import NDArray

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.attribute_table import Value
from vsodpipe.datasets import given_flow
from vsodpipe.datasets.masks.objects import MAX_ID
from vsodpipe.datasets.video_frames import FileFrames
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.io import video as video_files
from vsodpipe.io.files import summarise_error
from vsodpipe.io.image_arrays import (
    RANGE_TOLERANCE,
    loses_contrast,
    propose_scaling,
    to_array,
    to_rgb,
)
from vsodpipe.io.images import natural_key
from vsodpipe.manifest.inheritance import find_pixel_ratio
from vsodpipe.pack.sources.memory import attributes
from vsodpipe.store.schema import TIME
from vsodpipe.store.settings import Size

Videos = Mapping[str, Mapping[str, Any]]
"""The argument of `write_store`: video -> key -> frames."""

BUILT_IN_KEYS = ("img", "gt", *given_flow.KEYS, *arrays.MAP_KINDS)
_EXPECTED = {
    "image": "uint8 RGB, or floats in 0..1,",
    "mask": "bool, or 0 and 1,",
    "labels": f"integers from 0 to {MAX_ID}",
    "scalar": "uint8",
    "float": "real numbers",
    "float3": "real numbers",
    "vectors": "finite (u, v) in pixels",
}
"""The values that each role accepts, for error messages."""
USED_ITERATOR = "An iterator can be read only once, so give each key and each call a new one."
"""The likely remedy for a value without frames."""
MAX_BLOCK_BYTES = 2**28
"""Memory for the frames of one key that are read together from a chunked array."""
_user_code_lock = threading.RLock()
"""Held while the user's objects run. They may share a file, and a dask worker has threads."""


def is_mapping(value: object) -> bool:
    """Return whether `value` has keys. A zarr group has them, but is no `Mapping`."""
    return callable(getattr(value, "keys", None))


def is_read_once(value: object) -> bool:
    """Return whether `value` can be iterated, but has no length and index."""
    has_length = hasattr(value, "__len__") or hasattr(value, "shape")
    is_indexed = hasattr(value, "__getitem__") and has_length
    return isinstance(value, Iterable) and not is_indexed and not is_mapping(value)


def list_video_names(videos: Videos) -> list[str]:
    """Return the names in the user's order. A zarr group has none, so its names are sorted."""
    names = list(videos.keys())
    return sorted(names, key=natural_key) if isinstance(videos, zarr.Group) else names


def parse_key(video: str, key: object) -> Array:
    """Return the array for a key of a video, such as `gt` or `edge:mask`. Raises UsageError."""
    if key in BUILT_IN_KEYS:
        return arrays.get_array(str(key))
    name, _, role = str(key).partition(":")
    if not arrays.is_own_key(name) or role not in arrays.OWN_ROLES:
        raise UsageError(
            f"video {video}, key {key!r}: expected one of {', '.join(BUILT_IN_KEYS)}, {TIME}, "
            f"or a map of your own as in 'edge:mask', with one of the roles "
            f"{', '.join(arrays.OWN_ROLES)}. Labels and captions of a whole video go into a "
            f"dict under the key {attributes.KEY}."
        )
    return arrays.get_array(arrays.name_own_map(name, role))


class Block(NamedTuple):
    """Consecutive frames of a chunked array, in memory."""

    video: str
    start: int
    frames: NDArray[Any]


@dataclass(frozen=True)
class Column:
    """The frames `videos[video][key]`, which fill `array`.

    The value is looked up for each pass, so a mapping that loads or opens its videos on access
    never has to hold all of them.
    """

    videos: Videos
    video: str
    key: str
    array: Array
    blocks: dict[str, Block] = field(default_factory=dict, compare=False)
    """The latest block of each key. All columns of a call share it, which bounds its memory."""
    void: Column | None = None
    """For `gt` and `object_ids`: the column `ignore`, whose pixels become background."""
    lacks_end: bool = False
    """Whether it is flow with an item for each pair of frames; see `fit_length`."""
    flat_frames: set[int] = field(default_factory=set, compare=False)
    """The frames that have lost most of their contrast in 8 bits. Only the first is examined."""

    @property
    def is_read_once(self) -> bool:
        return is_read_once(self._look_up())

    @property
    def is_from_pairs(self) -> bool:
        """Whether it is the result of `optical_flow`, which has one item less than its frames."""
        return isinstance(self._look_up(), given_flow.PairFlows)

    def read_pixel_ratio(self) -> float:
        """Return the width / height of a pixel, which only the result of `read_frames` knows."""
        if not isinstance(frames := self._look_up(), FileFrames):
            return 1
        if frames.video.file is not None:
            return video_files.read_pixel_ratio(frames.video.file)
        return find_pixel_ratio(str(frames.video.frames[0].img))

    def read_times(self, length: int) -> NDArray[np.float64] | None:
        """Return the key `time` of the column's video, which has `length` frames; None without it.

        Raises DataError unless it has an ascending number for each frame.
        """
        prefix = f"video {self.video}, key {TIME}"
        with _user_code_lock:
            if TIME not in (video := self.videos[self.video]).keys():
                return None
            try:
                value = video[TIME]
                if is_read_once(value):
                    value = list(islice(value, length + 1))
                times = np.asarray(value.tolist() if hasattr(value, "detach") else value)
            except Exception as error:  # the user's reader may raise anything
                raise DataError(f"{prefix}: cannot be read ({summarise_error(error)}).") from error
        if times.shape != (length,) or times.dtype.kind not in "iuf":
            remedy = f" For a map, name its role, as in '{TIME}:float'." if times.ndim > 2 else ""
            raise DataError(
                f"{prefix}: expected the seconds of each frame, as numbers of shape ({length},), "
                f"got {times.dtype} {times.shape}.{remedy}"
            )
        times = times.astype(np.float64)
        is_wrong = ~np.isfinite(times) | (np.diff(times, prepend=times[0]) < 0)
        if is_wrong.any():
            frame = int(is_wrong.argmax())
            raise DataError(
                f"{prefix}, frame {frame}: expected finite seconds in ascending order, got "
                f"{times[frame]:g}."
            )
        return times

    def read_attributes(self) -> dict[str, Value | None] | None:
        """Return the key `attributes` of the column's video; None without it. Raises DataError."""
        with _user_code_lock:
            if attributes.KEY not in (video := self.videos[self.video]).keys():
                return None
            return attributes.convert_dict(self.video, video[attributes.KEY])

    def describe(self, frame: int | None = None) -> str:
        """Return the start of an error message about the column, or about one of its frames."""
        suffix = "" if frame is None else f", frame {frame}"
        return f"video {self.video}, key {self.key}{suffix}"

    def fit_length(self, length: int) -> Self:
        """Return the column for a video of `length` frames.

        Given flow may have one item less, as from `optical_flow`. The frame at which no vectors
        start then reuses those of its neighbour; see `given_flow.locate_flow`.
        """
        if self.key not in given_flow.KEYS:
            return self
        return replace(self, lacks_end=0 < self._count_frames(self._look_up()) == length - 1)

    def list_frames(self, length: int | None = None) -> Sequence[int]:
        """Return the numbers of the frames that the column has.

        `length` is the length of the video, if known. Raises DataError if the column does not fit
        it.
        """
        value = self._look_up()
        may_be_sparse = self.key not in ("img", *given_flow.KEYS)
        if is_mapping(value) and may_be_sparse and length is not None:
            numbers = sorted(self._index_sparse_frames(value))
            for number in numbers:
                if not 0 <= number < length:
                    raise DataError(f"{self.describe(number)}: expected a frame 0 to {length - 1}.")
            return numbers
        count = self._count_frames(value)
        if self.lacks_end:
            count += 1
        if length is not None and count != length:
            raise self.make_length_error(length, count)
        return range(count)

    def make_length_error(self, length: int, count: int | str) -> DataError:
        remedy = "For some of the frames, pass a dict from frame number to array."
        if count == 0:
            remedy = USED_ITERATOR if length > 1 else "Pass zeros for a single frame."
        elif self.key in given_flow.KEYS:
            remedy = "Pass one for each frame, or one for each pair of consecutive frames."
        return DataError(
            f"{self.describe()}: expected {length} frames like img, got {count}. {remedy}"
        )

    def read_frames(self, numbers: Sequence[int], size: Size | None) -> Iterator[NDArray[Any]]:
        """Yield frames in the type of the store, but flow as float32 (H, W, 2).

        Raises:
            DataError: If a frame does not fit the role, or the `size`, which is by default the
                size of the first frame.
        """
        value = self._look_up()
        indices = self._index_sparse_frames(value) if is_mapping(value) else {}
        if self.lacks_end:
            length = self._count_frames(value) + 1
            indices = {n: given_flow.locate_flow(self.key, n, length) for n in numbers}
        # A lazy reader may reuse its buffer, so always copy. For NumPy, None is "only if needed".
        copy = None if _is_in_memory(value) else True
        block_length = _choose_block_length(value)
        with_void = self.void.select_present(numbers) if self.void else {}
        voids = self.void.read_frames([*with_void], size) if self.void else iter(())
        for number in numbers:
            try:
                with _user_code_lock:
                    index = indices.get(number, number)
                    if block_length > 1:
                        item = self._read_from_block(value, index, block_length)
                    else:
                        item = value[index]
                    frame = np.array(self._to_array(item), order="C", copy=copy)
            except Exception as error:  # the user's reader may raise anything
                raise self._make_read_error(number, error) from error
            frame = self._convert_frame(frame, number, size)
            size = frame.shape[0], frame.shape[1]
            yield frame * (next(voids) == 0) if number in with_void else frame

    def drain_frames(self, size: Size | None, length: int = 0) -> Iterator[NDArray[Any]]:
        """Do the same for all frames of an iterator. `void` needs the `length` of the video."""
        with_void = self.void.select_present(range(length)) if self.void else {}
        voids = self.void.read_frames([*with_void], size) if self.void else iter(())
        number = 0
        try:
            for item in self._look_up():
                # a copy, as the iterator may reuse its buffer
                frame = self._convert_frame(np.array(self._to_array(item), order="C"), number, size)
                size = frame.shape[0], frame.shape[1]
                yield frame * (next(voids) == 0) if number in with_void else frame
                number += 1
        except VsodpipeError:
            raise
        except Exception as error:  # the user's iterator may raise anything
            raise self._make_read_error(number, error) from error

    def _make_read_error(self, number: int, error: Exception) -> DataError:
        reason = f"{type(error).__name__}: {summarise_error(error)}"
        return DataError(f"{self.describe(number)}: cannot be read ({reason}).")

    def _to_array(self, item: Any) -> NDArray[Any]:
        """Return a frame as an array; a tensor (C, H, W) as (H, W, C), or as (H, W) if C is 1."""
        frame = to_array(item)
        channels = self.array.role.channels
        if not hasattr(item, "detach") or frame.ndim != 3 or len(frame) != channels:
            return frame
        if channels == 1:
            return frame[0]
        if self.array.is_vectors and frame.dtype == np.int16:  # of a Store, and not in pixels
            return frame
        return frame if frame.shape[2] == channels else frame.transpose(1, 2, 0)

    def _read_from_block(self, value: Any, number: int, length: int) -> Any:
        """Return a frame of a chunked array, without decompressing its chunks for each frame."""
        start = number - number % length
        if not self._has_block(start):
            self.blocks.pop(self.key, None)  # frees its memory first
            self.blocks[self.key] = Block(
                self.video, start, np.asarray(value[start : start + length])
            )
        return self.blocks[self.key].frames[number - start]

    def _has_block(self, start: int) -> bool:
        block = self.blocks.get(self.key)
        return block is not None and block.video == self.video and block.start == start

    def select_present(self, numbers: Sequence[int]) -> dict[int, None]:
        """Return those of the frames `numbers` that the column has, as an ordered set."""
        value = self._look_up()
        if not is_mapping(value):
            return dict.fromkeys(numbers)
        present = self._index_sparse_frames(value)
        return dict.fromkeys(number for number in numbers if number in present)

    def select_frames(self, numbers: Sequence[int]) -> Self:
        """Return a small copy of the column, to send to a worker.

        Of data in memory, it holds only the frames `numbers`. A lazy reader is passed on whole.
        """
        value = self._look_up()
        lacks_end = self.lacks_end
        if _is_in_memory(value):
            value = dict(zip(numbers, self.read_frames(numbers, None), strict=True))
            lacks_end = False
        void = self.void.select_frames([*self.void.select_present(numbers)]) if self.void else None
        videos = {self.video: {self.key: value}}
        return replace(self, videos=videos, blocks={}, void=void, lacks_end=lacks_end)

    def check_picklable(self) -> None:
        """Raise UsageError unless the column can be sent to the workers of a cluster."""
        try:
            cloudpickle.dumps(self.select_frames(()))
        except (TypeError, ValueError, pickle.PicklingError) as error:
            raise UsageError(
                f"{self.describe()}: cannot be sent to a cluster ({summarise_error(error)}). Leave "
                "out cluster, or pass a reader that opens its file when it is indexed."
            ) from error

    def _look_up(self) -> Any:
        with _user_code_lock:
            return self.videos[self.video][self.key]

    def _count_frames(self, value: Any) -> int:
        """Return the length of an array, list or lazy reader. Raises DataError for other values."""
        is_indexed = hasattr(value, "__getitem__") and not isinstance(value, (str, bytes))
        if is_indexed and not is_mapping(value):
            shape = getattr(value, "shape", None)
            if shape != () and hasattr(value, "__len__"):
                return len(value)
            if shape:  # a zarr array has no len()
                return int(shape[0])
        is_path = isinstance(value, str | os.PathLike)
        remedy = " For a file, pass vp.read_frames(path)." if is_path else ""
        raise DataError(
            f"{self.describe()}: expected all frames in an array, a list, an iterator, or anything "
            f"with a length and an index, got {type(value).__name__}.{remedy}"
        )

    def _index_sparse_frames(self, value: Any) -> dict[int, Any]:
        """Return frame number -> key of a mapping. The keys of an HDF5 group are digits."""
        with _user_code_lock:
            keys = list(value.keys())
        indices: dict[int, Any] = {}
        for key in keys:
            is_number = key.isdecimal() if isinstance(key, str) else isinstance(key, Integral)
            if not is_number or int(key) in indices:
                raise DataError(f"{self.describe()}: expected distinct frame numbers, got {key!r}.")
            indices[int(key)] = key
        return indices

    def _convert_frame(self, frame: NDArray[Any], number: int, size: Size | None) -> NDArray[Any]:
        """Cast a frame to its stored dtype. Raises DataError for a wrong shape or wrong values."""
        if frame.ndim == 0 and frame.dtype == object:
            raise DataError(
                f"{self.describe(number)}: expected an array, got {type(frame.item()).__name__}, "
                "which NumPy cannot convert. Pass a reader that returns NumPy arrays or tensors."
            )
        role = self.array.role
        channels = () if role.channels == 1 else (role.channels,)
        has_dimensions = frame.ndim >= 2 and frame.size > 0 and frame.shape[2:] == channels
        has_shape = has_dimensions and size in (None, frame.shape[:2])
        if has_shape and role.name == "image" and _is_in_unit_range(frame):
            image = to_rgb(frame)
            if number == 0 and loses_contrast(frame, image):
                self.flat_frames.add(number)
            return image
        if has_shape and _has_valid_values(frame, role.name):
            return frame.astype(np.float32 if self.array.is_vectors else role.dtype, copy=False)
        expected_shape = ", ".join(map(str, (*(size or ("H", "W")), *channels)))
        actual = f"{frame.dtype} {frame.shape}"
        remedy = self._propose_layout(frame)
        if has_shape and frame.dtype.kind in "iuf":
            actual += f" with values from {frame.min():g} to {frame.max():g}"
            if role.name == "image" and frame.dtype.kind == "f":
                remedy = f" {propose_scaling(*self._measure_range(frame))}"
        raise DataError(
            f"{self.describe(number)}: expected {_EXPECTED[role.name]} of shape "
            f"({expected_shape}), got {actual}.{remedy}"
        )

    def _measure_range(self, frame: NDArray[Any]) -> tuple[float, float]:
        """Return the extremes of all frames if they are in memory; else those of this `frame`."""
        value = None if self.is_read_once else self._look_up()
        if isinstance(value, list | tuple) and all(isinstance(f, np.ndarray) for f in value):
            return float(min(f.min() for f in value)), float(max(f.max() for f in value))
        values: Any = value if hasattr(value, "min") and hasattr(value, "max") else frame
        return float(values.min()), float(values.max())

    def _propose_layout(self, frame: NDArray[Any]) -> str:
        """Return a sentence on how to pass a frame with other axes, if they are usual ones."""
        channels = self.array.role.channels
        if self.array.is_vectors and frame.ndim == 4 and len(frame) == 2:
            return " Of both directions, pass flow and flow_backward apart: zip(*flows) gives them."
        if frame.ndim != 3 or len(frame) != channels or frame.shape[2] == channels:
            return ""
        if channels == 1:
            return " Pass frames[:, 0]."
        if self.array.is_vectors and frame.dtype == np.int16:  # of a Store, perhaps as a tensor
            return f" Pass np.moveaxis(np.asarray(frames), 1, -1) / {arrays.STEPS}."
        return " Pass np.moveaxis(frames, 1, -1)."


def _choose_block_length(value: Any) -> int:
    """Return how many frames to read at once: a chunk of zarr, HDF5 or dask, or an equal part."""
    chunks = getattr(value, "chunks", None)
    shape = getattr(value, "shape", ())
    dtype = getattr(value, "dtype", None)
    if not (isinstance(chunks, tuple) and isinstance(dtype, np.dtype) and len(shape) > 1):
        return 1
    chunk_length = max(1, int(np.max(chunks[0])))  # dask lists the length of each chunk
    max_length = max(1, MAX_BLOCK_BYTES // max(1, math.prod(shape[1:]) * dtype.itemsize))
    return math.ceil(chunk_length / math.ceil(chunk_length / max_length))


def _is_in_memory(value: Any) -> bool:
    """Return whether a value holds its frames, unlike a lazy reader. Tensors have `__dlpack__`."""
    return type(value) in (list, tuple, dict) or hasattr(value, "__dlpack__")


def _is_in_unit_range(frame: NDArray[Any]) -> bool:
    if frame.dtype.kind != "f":
        return False
    return bool(frame.min() >= -RANGE_TOLERANCE and frame.max() <= 1 + RANGE_TOLERANCE)


def _has_valid_values(frame: NDArray[Any], role: str) -> bool:
    dtype_kind = frame.dtype.kind  # b: bool, i: signed, u: unsigned, f: float
    if role == "mask":
        return dtype_kind == "b" or (
            dtype_kind in "iuf" and bool(((frame == 0) | (frame == 1)).all())
        )
    if role == "labels":
        return dtype_kind in "iu" and 0 <= int(frame.min()) and int(frame.max()) <= MAX_ID
    if role == "vectors":
        return dtype_kind in "iuf" and bool(np.isfinite(frame).all())
    if role in ("float", "float3"):
        return dtype_kind in "iuf"
    return bool(frame.dtype == np.uint8)
