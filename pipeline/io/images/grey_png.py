"""Plain PNG files of 8-bit grey, as most masks are, read without Pillow.

Pillow parses and copies under the GIL, which keeps many threads from decoding at once. Any other
file, and any damaged one, is left to it: these functions then return None.
"""

import struct
import zlib

import cv2
import numpy as np
from numpy.typing import NDArray

_START = b"\x89PNG\r\n\x1a\n\0\0\0\x0dIHDR"
_SIGNATURE_BYTES = 8
_GREY_8_BITS = b"\x08\0\0\0\0"
"""The end of the header: bit depth, colour type, compression, filter, no interlacing."""
_PLAIN_CHUNKS = (b"IHDR", b"IDAT", b"IEND")
_MAX_SIDE = 10_000
"""Larger images are left to Pillow, for the limits of `images`."""


def parse_size(data: bytes) -> tuple[int, int] | None:
    """Return (height, width) if `data` is such a file, whole and without metadata."""
    if not data.startswith(_START) or data[24:29] != _GREY_8_BITS:
        return None
    width, height = struct.unpack_from(">II", data, len(_START))
    if not (0 < width <= _MAX_SIDE and 0 < height <= _MAX_SIDE):
        return None
    start = _SIGNATURE_BYTES
    while (kind := data[start + 4 : start + 8]) in _PLAIN_CHUNKS:
        end = start + 8 + int.from_bytes(data[start : start + 4], "big")
        if data[end : end + 4] != zlib.crc32(data[start + 4 : end]).to_bytes(4, "big"):
            return None
        if kind == b"IEND":
            return height, width
        start = end + 4
    return None


def decode_levels(data: bytes) -> NDArray[np.uint8] | None:
    """Return the grey levels (H, W) if `data` is such a file."""
    if parse_size(data) is None:
        return None
    levels = cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_UNCHANGED)
    return None if levels is None else np.asarray(levels, np.uint8)
