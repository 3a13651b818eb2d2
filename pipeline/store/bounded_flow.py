"""Lossy flow vectors with a guaranteed bound of their error.

A flow field is one 10-bit grey H.264 frame, u above v. The encoder decodes it again, and adds a
correction for each vector that is too far off. H.264 decoding is exact by its standard, and the
rest is integer arithmetic, so every reader gets the vectors that the encoder checked.

A chunk is a `_Header`, the H.264 stream, and the corrections, if any: int32 (3, count) compressed
by blosc, with the distance to the previous corrected pixel and the corrections of u and v.
"""

import math
import struct
from typing import Any, NamedTuple

import av
import cv2
import numcodecs.blosc
import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import STEPS
from vsodpipe.store import h264

DEFAULT_ERROR = 0.25
"""Default bound of the distance between a stored vector and the computed one, in stored pixels."""
MIN_ERROR = 0.02
"""Smallest bound in pixels: vectors are read in steps of 1/64 px."""
RELATIVE_ERROR = 1 / 16
"""A second bound, as a share of the frame's longest vector. Flow images are normalised by that
vector, so in an almost still frame a fixed error would change their colours entirely."""
QUANTISER_PER_BOUND = 1.2
"""Step of the H.264 quantiser as a share of the bound. A larger one needs more corrections."""

_MIN_LONGEST_UNITS = 256
"""Units are halved until the longest vector has this many, so that slow motion has all colours."""
_MAX_SHIFT = 12
"""How often they are halved at most."""
_DEPTH = 10
_MAX_CODE = 2**_DEPTH - 1
_MAX_QP = 63
_ROUNDING_ERROR = 0.71
"""How far a vector moves at most when both of its components are rounded to integers."""
_INT16 = np.iinfo(np.int16)
_HEADER = struct.Struct("<BhhHHII")
_CORRECTIONS = numcodecs.blosc.Blosc("zstd", 5, numcodecs.blosc.SHUFFLE)


class _Header(NamedTuple):
    """A component is `low + step * code + correction_step * correction` units."""

    shift: int
    """A unit is 1 / (64 * 2**shift) px."""
    low_u: int
    low_v: int
    step: int
    correction_step: int
    stream_bytes: int
    corrections: int
    """Number of corrected vectors."""


def encode_flow(flow: NDArray[np.float32], max_error: float) -> bytes:
    """Return the chunk of `flow`, (2, H, W) in pixels; no vector is read over `max_error` px off.

    Raises ValueError for flow beyond the ±512 px of int16, and for a bound below MIN_ERROR.
    """
    if not max_error >= MIN_ERROR:
        raise ValueError(f"expected a bound of at least {MIN_ERROR} px, got {max_error}")
    exact = np.multiply(flow, STEPS, dtype=np.float32, order="C")
    if not _INT16.min <= np.rint(exact.min()) <= np.rint(exact.max()) <= _INT16.max:
        raise ValueError("expected motion within ±512 px")
    longest = math.sqrt(_square_lengths(exact).max())
    shift = 0
    while 0 < longest * 2**shift < _MIN_LONGEST_UNITS and shift < _MAX_SHIFT:
        shift += 1
    exact *= 2**shift
    # finer units are rounded once more when they are read as vectors
    absolute = max_error * STEPS - (_ROUNDING_ERROR if shift else 0)
    bound = max(min(absolute, longest * RELATIVE_ERROR) * 2**shift, _ROUNDING_ERROR)
    header, stream = _encode_frame(exact, shift, bound)
    units = np.empty(exact.shape, np.int16)
    _decode_frame(header, stream, units)
    errors = (exact - units).reshape(2, -1)
    # a margin for the rounding of float32
    pixels = np.flatnonzero(_square_lengths(errors) > 0.9999 * bound**2)
    header = header._replace(corrections=len(pixels))
    chunk = _HEADER.pack(*header) + stream
    if not len(pixels):
        return chunk
    rows = [np.diff(pixels, prepend=0), *np.rint(errors[:, pixels] / header.correction_step)]
    return chunk + bytes(_CORRECTIONS.encode(np.array(rows).astype("<i4")))


def decode_flow(chunk: bytes, out: NDArray[Any]) -> None:
    """Decode into `out`, int16 (2, H, W) in 1/64 px. Raises ValueError if that fails."""
    steps_per_unit = STEPS / decode_units(chunk, out)
    if steps_per_unit != 1:
        for component in out:
            _scale_into(component, steps_per_unit, 0, component)


def decode_units(chunk: bytes, out: NDArray[Any]) -> int:
    """Decode into `out`, int16 (2, H, W), at the full precision; return the units per pixel.

    Raises ValueError if that fails.
    """
    header, stream, corrections = split_chunk(chunk)
    if header.shift > _MAX_SHIFT or header.corrections > out[0].size:
        raise ValueError("invalid header of flow")
    _decode_frame(header, stream, out)
    if header.corrections:
        _apply_corrections(header, corrections, out)
    return STEPS << header.shift


def split_chunk(chunk: bytes) -> tuple[_Header, bytes, bytes]:
    """Return the header, the H.264 stream and the corrections. Raises ValueError."""
    if len(chunk) < _HEADER.size:
        raise ValueError("incomplete header of flow")
    header = _Header(*_HEADER.unpack_from(chunk))
    end = _HEADER.size + header.stream_bytes
    return header, chunk[_HEADER.size : end], chunk[end:]


def _square_lengths(vectors: NDArray[np.number]) -> NDArray[np.float32]:
    """Return the squared lengths of `vectors`, (2, ...)."""
    return np.asarray(np.square(vectors[0]) + np.square(vectors[1]))


def _encode_frame(exact: NDArray[np.float32], shift: int, bound: float) -> tuple[_Header, bytes]:
    """Return the H.264 stream of flow, which is mostly within `bound`; both are in units."""
    low = np.rint(exact.min(axis=(1, 2), keepdims=True))
    above_low = exact - low
    step = max(1, math.ceil(float(above_low.max()) / _MAX_CODE))
    codes = np.rint(above_low / np.float32(step)).astype("<u2")
    frame = av.VideoFrame.from_ndarray(codes.reshape(-1, codes.shape[2]), "gray10le")
    # the quantiser's step is 1 at a QP of 4, and doubles with every 6
    qp = round(4 + 6 * math.log2(QUANTISER_PER_BOUND * bound / step))
    (stream,) = h264.encode_packets([frame], {"qp": str(min(max(qp, 1), _MAX_QP))})
    low_u, low_v = (int(value) for value in low.flat)
    correction_step = max(1, int(bound / _ROUNDING_ERROR))
    return _Header(shift, low_u, low_v, step, correction_step, len(stream), 0), stream


def _decode_frame(header: _Header, stream: bytes, out: NDArray[Any]) -> None:
    """Decode the vectors without their corrections."""
    _, height, width = out.shape
    plane = h264.decode_last_frame(stream, (2 * height, width), _DEPTH).planes[0]
    codes = h264.view_plane(plane, np.int16)  # which OpenCV scales faster than uint16
    _scale_into(codes[:height], header.step, header.low_u, out[0])
    _scale_into(codes[height:], header.step, header.low_v, out[1])


def _scale_into(values: NDArray[Any], scale: float, offset: int, out: NDArray[Any]) -> None:
    """Write `values * scale + offset` to `out`, rounded and clipped to int16, in one pass."""
    cv2.addWeighted(values, scale, values, 0, offset, dst=out, dtype=cv2.CV_16S)


def _apply_corrections(header: _Header, data: bytes, out: NDArray[Any]) -> None:
    table = np.zeros((3, header.corrections), "<i4")
    try:
        numcodecs.blosc.decompress(data, table)
    except RuntimeError as error:
        raise ValueError(str(error)) from error
    pixels = table[0].cumsum()
    if table[0].min() < 0 or pixels[-1] >= out[0].size:
        raise ValueError("corrections outside the frame")
    rows, columns = np.divmod(pixels, out.shape[2])
    corrected = out[:, rows, columns] + table[1:] * header.correction_step
    out[:, rows, columns] = corrected.clip(_INT16.min, _INT16.max)
