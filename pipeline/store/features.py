"""Cached features of a frozen encoder: an optional array of a zarr store.

The array `features_ID` is float16 (frame, channel, row, column), with one frame per chunk and a
CRC-32C behind each chunk. Its attribute `provenance` says which encoder computed it from which
images, and ID is a hash of that. A store can have the features of several encoders. The array's
`zarr.json` is written last, so an unfinished array has none.
"""

import hashlib
import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.store import shards, zarr_format
from vsodpipe.store.fetch import Files, ReplacedError
from vsodpipe.store.schema import SHARD_BYTES

PREFIX = "features_"
_NAME = re.compile(PREFIX + "[0-9a-f]{8}")
DTYPE = np.dtype("<f2")
MAX_SHARD_FRAMES = 32
"""Maximum frames per shard. Encoders are slow, and an interruption loses unfinished shards."""

MovedReader = Callable[[Sequence[int], NDArray[np.float16]], bool]
"""Does what `FeatureArray.read_into` does, or returns False if the store was not updated."""


@dataclass(frozen=True)
class FeatureLayout:
    """Name, shape and shards of a feature array."""

    provenance: Mapping[str, Any]
    frames: int
    shape: tuple[int, ...]
    """(channels, rows, columns) of one frame."""

    @property
    def name(self) -> str:
        """Name of the array in the store."""
        text = json.dumps([self.provenance, self.frames, self.shape], sort_keys=True)
        return PREFIX + hashlib.sha256(text.encode()).hexdigest()[:8]

    @property
    def frame_bytes(self) -> int:
        """Size of the features of one frame."""
        return math.prod(self.shape) * DTYPE.itemsize

    @property
    def shard_frames(self) -> int:
        """Frames per shard."""
        return max(1, min(MAX_SHARD_FRAMES, SHARD_BYTES // self.frame_bytes))

    def count_shard_bytes(self, frame_count: int) -> int:
        """Return the file size of a shard with the features of `frame_count` frames."""
        chunk_bytes = self.frame_bytes + shards.CRC_BYTES
        return frame_count * chunk_bytes + shards.count_index_bytes(self.shard_frames)

    def shard_file(self, number: int) -> str:
        """Return the file name of a shard, relative to the store."""
        return f"{self.name}/c/{number}/0/0/0"

    def encode_metadata(self) -> bytes:
        """Return the `zarr.json` of the array."""
        from zarr.codecs import Crc32cCodec

        # xarray wants dimensions of different lengths to have different names
        dimensions = (f"{self.name}_{axis}" for axis in ("channel", "row", "column"))
        return zarr_format.encode_array_metadata(
            shape=(self.frames, *self.shape),
            chunks=(1, *self.shape),
            shards=(self.shard_frames, *self.shape),
            dtype=DTYPE,
            compressors=Crc32cCodec(),
            dimension_names=("frame", *dimensions),
            attributes={"provenance": dict(self.provenance)},
        )


def is_array_name(name: str) -> bool:
    """Return whether a name has the form of `FeatureLayout.name`."""
    return _NAME.fullmatch(name) is not None


def read_layout(name: str, node: Any) -> FeatureLayout | None:
    """Return the layout in the `zarr.json` of an array; None if it is no array of cached features.

    A user may give an array any name, so the metadata has to confirm it.
    """
    with suppress(LookupError, TypeError, ValueError):
        frames, *shape = map(int, node["shape"])
        provenance = dict(node["attributes"]["provenance"])
        if is_array_name(name) and {"encoder", "images", "frames"} <= provenance.keys():
            return FeatureLayout(provenance, frames, tuple(shape))
    return None


def encode_chunk(features: NDArray[Any]) -> bytes:
    """Return the features of one frame as a chunk with its checksum."""
    data = np.ascontiguousarray(features, DTYPE).tobytes()
    return data + shards.crc32c(data).to_bytes(shards.CRC_BYTES, "little")


def decode_chunk(chunk: shards.Data) -> NDArray[np.float16] | None:
    """Return the values of a chunk as a flat array; None if its checksum does not match."""
    values = np.frombuffer(chunk[: -shards.CRC_BYTES], DTYPE)
    checksum = int.from_bytes(chunk[-shards.CRC_BYTES :], "little")
    return values if shards.crc32c(values) == checksum else None


class FeatureArray:
    """Reads a feature array; thread-safe.

    `sizes` has the size in bytes of each shard that holds a frame, by its number.
    """

    def __init__(self, files: Files, layout: FeatureLayout, sizes: Mapping[int, int]) -> None:
        self.layout = layout
        self._files = files
        self._sizes = sizes
        self._indices: dict[int, NDArray[np.uint64]] = {}
        self._selection: NDArray[np.int64] | None = None
        self.read_moved: MovedReader | None = None
        """Reads the features once an update of the store has taken this array away."""
        self._has_moved = False

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "read_moved": None}  # which holds the encoder

    def select(self, frames: NDArray[np.int64]) -> FeatureArray:
        """Return an array of only these `frames`, numbered from 0."""
        selected = FeatureArray(self._files, self.layout, self._sizes)
        selected._selection = frames
        selected.read_moved = self.read_moved
        return selected

    def read_into(self, frames: Sequence[int], out: NDArray[np.float16]) -> None:
        """Read the features of `frames[i]` into `out[i]`. Raises DataError if they are damaged."""
        if self._selection is not None:
            frames = self._selection[list(frames)].tolist()
        if self._has_moved and self.read_moved and self.read_moved(frames, out):
            return
        discarded: set[str] = set()
        while True:
            try:
                return self._read_frames(frames, out)
            except ReplacedError:  # a repaired shard has the same index
                self._files = Files(self._files.location, None, 0)
            except DataError as error:
                if self._files.discard_copy(error, discarded):
                    continue
                if not (self.read_moved and self.read_moved(frames, out)):
                    raise
                self._has_moved = True
                return None

    def is_intact(self, frames: Sequence[int]) -> bool:
        """Return whether the features of `frames` match their checksums."""
        try:
            self.read_into(frames, np.empty((len(frames), *self.layout.shape), np.float16))
        except shards.CorruptError:
            return False
        return True

    def _read_frames(self, frames: Sequence[int], out: NDArray[np.float16]) -> None:
        ranges = [self._locate_chunk(frame) for frame in frames]
        for (file, _, _), chunk, slot in zip(
            ranges, self._files.read_ranges(ranges), out, strict=True
        ):
            values = decode_chunk(chunk)
            if values is None:
                raise self._corruption_error(file, "checksum mismatch")
            slot[...] = values.reshape(slot.shape)

    def _locate_chunk(self, frame: int) -> tuple[str, int, int]:
        """Return the file of a frame's chunk, its first byte and the byte after its last."""
        number, row = divmod(frame, self.layout.shard_frames)
        file = self.layout.shard_file(number)
        if number not in self._sizes:
            raise self._corruption_error(file, "a frame is missing")
        index = self._indices.get(number)
        if index is None:
            size = self._sizes[number]
            start = size - shards.count_index_bytes(self.layout.shard_frames)
            (data,) = self._files.read_ranges([(file, start, size)])
            index = self._indices[number] = shards.parse_index(data, self._files.path(file), size)
        start, length = index[row].tolist()
        if length != self.layout.frame_bytes + shards.CRC_BYTES:
            raise self._corruption_error(file, "a frame is missing")
        return file, start, start + length

    def _corruption_error(self, file: str, reason: str) -> DataError:
        remedy = "Delete this file and run again: it is computed anew."
        return shards.corruption_error(self._files.path(file), reason, remedy)
