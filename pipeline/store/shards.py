"""Shards in the zarr 3 format: encoded frames, followed by an index.

The index holds the offset and length of each frame as little-endian uint64 (both 2^64-1 if the
frame is absent), then the CRC-32C of these bytes. Frames that are encoded as video overlap.
"""

import hashlib
import os
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple

import google_crc32c
import numcodecs.blosc
import numpy as np
import simplejpeg
from numcodecs import Blosc, Zlib
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.io.remote import is_web_url
from vsodpipe.store import bounded_flow, h264

Codec = Literal[
    "raw", "lz4hc", "lz4hc-shuffle", "zstd", "jpeg", "jpeg-small", "h264", "bounded-flow", "zlib"
]
"""Encoding of a frame; only HDF5 stores use `zlib`."""
BLOSC_SETTINGS: dict[Codec, tuple[Literal["lz4hc", "zstd"], int, bool]] = {
    "lz4hc": ("lz4hc", 3, False),
    "lz4hc-shuffle": ("lz4hc", 3, True),
    "zstd": ("zstd", 5, False),
}
"""Compressor, level, and whether the two bytes of int16 are shuffled, of the blosc codecs."""
UNUSED_FILL_VALUE = 173
"""The fill value of an array that lacks no frame. When xarray writes an array back, zarr drops the
frames that have only the fill value, which with 0 would be black frames and empty masks."""
READ_ONLY = (
    "the lossy arrays of a store are read-only, since encoding them again would change their "
    "values. With xarray, append only your new variables, as in "
    'dataset[["score"]].to_zarr(STORE, mode="a"), and then run vsodpipe store STORE --check.'
)
"""What the lossy codecs say if zarr asks them to write."""
JPEG_SETTINGS: dict[Codec, tuple[int, str]] = {"jpeg": (95, "444"), "jpeg-small": (90, "420")}
"""Quality and chroma subsampling of the JPEG codecs."""
LOSSY_CODECS = (*JPEG_SETTINGS, "h264", "bounded-flow")
Data = bytes | memoryview
ABSENT = 2**64 - 1
"""Offset and length of a frame that a shard does not have."""
CRC_BYTES = 4
"""Size of a CRC-32C."""
INDEX_ENTRY_BYTES = 16
"""Size of a frame's offset and length in the index."""

numcodecs.blosc.use_threads = False  # its threads do not survive a fork, and frames are small

_COMPRESSORS: dict[str, Any] = {
    codec: Blosc(name, level, Blosc.SHUFFLE if shuffle else Blosc.NOSHUFFLE)
    for codec, (name, level, shuffle) in BLOSC_SETTINGS.items()
} | {"zlib": Zlib(level=1)}


def encode(frame: NDArray[Any], codec: Codec) -> bytes:
    """Encode one frame; `h264` and `bounded-flow` have their own encoders."""
    frame = np.ascontiguousarray(frame)
    if codec == "raw":
        return frame.tobytes()
    if codec in JPEG_SETTINGS:
        quality, sampling = JPEG_SETTINGS[codec]
        return simplejpeg.encode_jpeg(frame, quality=quality, colorsubsampling=sampling)
    return bytes(_COMPRESSORS[codec].encode(frame))


def decode_into(chunk: Data, codec: Codec, out: NDArray[Any]) -> None:
    """Decode a frame into `out`. Raises ValueError if that fails."""
    if codec == "raw":
        if len(chunk) != out.nbytes:
            raise ValueError(f"expected {out.nbytes} bytes, got {len(chunk)}")
        out[...] = np.frombuffer(chunk, out.dtype).reshape(out.shape)
    elif codec in JPEG_SETTINGS:
        height, width, *_ = simplejpeg.decode_jpeg_header(chunk)
        if (height, width) != out.shape[:2]:
            raise ValueError(f"expected {out.shape[1]}x{out.shape[0]}, got {width}x{height}")
        simplejpeg.decode_jpeg(chunk, buffer=out)
    elif codec == "zlib":
        _inflate_into(chunk, out)
    elif codec == "h264":
        h264.decode_image(bytes(chunk), out)
    elif codec == "bounded-flow":
        bounded_flow.decode_flow(bytes(chunk), out)
    else:
        try:
            numcodecs.blosc.decompress(chunk, out)
        except RuntimeError as error:
            raise ValueError(str(error)) from error


def is_plausible_length(length: int, codec: Codec, frame_bytes: int) -> bool:
    """Return whether a chunk of `length` bytes can hold a frame that decodes to `frame_bytes`."""
    if codec == "raw":
        return length == frame_bytes
    # encoding may enlarge a frame; video has a whole group in a chunk, or corrections of all flow
    factor = h264.MAX_GROUP_FRAMES if codec in ("h264", "bounded-flow") else 1
    return length <= factor * (2 * frame_bytes + 2**16)


def _inflate_into(chunk: Data, out: NDArray[Any]) -> None:
    """Decompress zlib data into `out`, without allocating more if it expands to more."""
    try:
        data = zlib.decompressobj().decompress(chunk, out.nbytes + 1)
    except zlib.error as error:
        raise ValueError(str(error)) from error
    if len(data) != out.nbytes:
        raise ValueError(f"expected {out.nbytes} bytes, got {len(data)} or more")
    out[...] = np.frombuffer(data, out.dtype).reshape(out.shape)


def crc32c(data: Any) -> int:
    """Return the CRC-32C of bytes or a contiguous array."""
    if isinstance(data, memoryview | bytearray):  # which google-crc32c up to 1.9.0 refuses
        data = np.frombuffer(data, np.uint8)
    return int(google_crc32c.value(data))


def build_shard(chunks: Sequence[Data | None], capacity: int) -> bytes:
    """Return a shard of up to `capacity` encoded frames, None for absent ones."""
    return b"".join(list_shard_parts(chunks, capacity))


def list_shard_parts(chunks: Sequence[Data | None], capacity: int) -> list[Data]:
    """Return the consecutive parts of the result of `build_shard`, without copying them.

    A chunk that extends the one before it, as in a group of `h264`, shares its bytes.
    """
    index = np.full((capacity, 2), ABSENT, "<u8")
    parts: list[Data] = []
    start = 0
    for row, chunk in zip(index, chunks, strict=False):
        if chunk is None:
            continue
        if parts and len(chunk) > len(parts[-1]) and bytes(chunk).startswith(parts[-1]):
            parts.pop()
        elif parts:
            start += len(parts[-1])
        parts.append(chunk)
        row[:] = start, len(chunk)
    table = index.tobytes()
    return [*parts, table, crc32c(table).to_bytes(CRC_BYTES, "little")]


def count_index_bytes(capacity: int) -> int:
    """Return the size in bytes of the index of a shard with `capacity` frames."""
    return INDEX_ENTRY_BYTES * capacity + CRC_BYTES


def parse_index(data: Data, where: str, size: int | None = None) -> NDArray[np.uint64]:
    """Return the offset and length of each frame, (capacity, 2), from the index of a shard.

    Raises DataError, naming `where`, if the checksum does not match or a frame lies outside the
    shard's `size` in bytes (if known).
    """
    table = data[:-CRC_BYTES]
    index = (
        np.frombuffer(table, "<u8").reshape(-1, 2) if len(table) % INDEX_ENTRY_BYTES == 0 else None
    )
    if index is None or crc32c(table) != int.from_bytes(data[-CRC_BYTES:], "little"):
        raise corruption_error(where, "index checksum mismatch")
    present = index[index[:, 0] != ABSENT]
    limit = 2**62 if size is None else size - len(data)
    if (present > limit).any() or (present.sum(axis=1) > limit).any():
        raise corruption_error(where, "index points outside the file")
    return index


class ShardContent(NamedTuple):
    """What the tables of a store say of one of its shards."""

    capacity: int
    checksums: NDArray[np.uint32]
    """The CRC-32C of each of its frames; 0 for an absent one."""

    def hash_frames(self) -> str:
        """Return a hash that is the same for all shards with this content."""
        return f"{self.capacity} {hashlib.sha256(self.checksums.tobytes()).hexdigest()}"

    def read_actual(self, path: Path) -> ShardContent:
        """Return the content of a file that is meant to be this shard. Raises CorruptError."""
        checksums = np.zeros_like(self.checksums)
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - count_index_bytes(self.capacity)))
            index = parse_index(file.read(), str(path), size)
            if (index[len(checksums) :, 0] != ABSENT).any():
                raise corruption_error(str(path), "it has further frames")
            for row, (start, length) in enumerate(index.tolist()):
                if start != ABSENT:
                    file.seek(start)
                    checksums[row] = crc32c(file.read(length))
        return ShardContent(self.capacity, checksums)

    def complete_shard(self, data: bytes | None, empty_chunk: bytes) -> bytes | None:
        """Return this shard, given a file that lacks its empty frames; None if it lacks more.

        `data` is None if the file does not exist. Raises CorruptError for a damaged index.
        """
        index = np.full((self.capacity, 2), ABSENT, "<u8")
        if data is not None:
            index = parse_index(data[-count_index_bytes(self.capacity) :], "a shard", len(data))
        frames: list[Data | None] = []
        for checksum, (start, length) in zip(self.checksums.tolist(), index.tolist(), strict=False):
            chunk = data[start : start + length] if data and start != ABSENT else empty_chunk
            if checksum and crc32c(chunk) != checksum:
                return None
            frames.append(chunk if checksum else None)
        return build_shard(frames, self.capacity)


class CorruptError(DataError):
    """A file of a store does not hold what the store's metadata says."""

    file = ""
    """Its path or URL."""


def corruption_error(where: str, reason: str, remedy: str = "") -> CorruptError:
    """Return the error for a damaged file of a store."""
    remedy = remedy or "Copy the store again, or run vsodpipe store --check on it and re-pack it."
    if is_web_url(where):
        remedy += " If the server is behind a cache or a CDN, purge that first."
    error = CorruptError(f"{where}: corrupt: {reason}. {remedy}")
    error.file = where
    return error
