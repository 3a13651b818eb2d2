"""Flow files: Middlebury `.flo`, with float32, and KITTI's 16-bit PNG in steps of 1/64 px.

`.flo`, all little-endian: the float 202021.25 (its bytes spell PIEH), width and height as int32,
then (u, v) pixel by pixel, row by row.

KITTI's PNG has three channels of 16 bits, R, G, B: 64 u + 2^15, 64 v + 2^15, and 1 if valid.
"""

import os
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import STEPS
from vsodpipe.errors import DataError
from vsodpipe.flows import Flow
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import MAX_PIXELS

_MAGIC = b"PIEH"
_HEADER_BYTES = len(_MAGIC) + 2 * 4
_MAX_SIDE = 99_999
"""The limit of Middlebury's own reader, in pixels."""

_REMEDY = "Replace the file, or delete it and run vsodpipe flow again."

_KITTI_ZERO = 2**15
"""Zero flow in KITTI's unsigned numbers."""


def read_flo(path: str | Path, *, allow_half: bool = False) -> Flow:
    """Return the flow in the `.flo` file `path`: float32 (H, W, 2), (u, v) in pixels.

    With `allow_half`, the file may have float16 after the usual header, as ProPainter writes it.
    """
    try:
        with open(path, "rb") as file:
            height, width = _parse_flo_header(file.read(_HEADER_BYTES), path)
            size = os.fstat(file.fileno()).st_size
            count = height * width * 2
            if size == _HEADER_BYTES + 4 * count:
                values = np.fromfile(file, "<f4", count)
                return values.reshape(height, width, 2).astype(np.float32, copy=False)
            if allow_half and size == _HEADER_BYTES + 2 * count:
                flow = np.fromfile(file, "<f2", count).reshape(height, width, 2).astype(np.float32)
                if _is_real_float16(flow):
                    return flow
    except OSError as error:
        raise DataError(f"{path}: flow file cannot be read: {error.strerror}.") from error
    expected = _HEADER_BYTES + 4 * count
    raise DataError(
        f"{path}: expected {expected} bytes for {width}x{height}, got {size}. {_REMEDY}"
    )


def _is_real_float16(flow: Flow) -> bool:
    """Tell float16 flow from a float32 file that was truncated to exactly half its size.

    If float32 is misread as float16, u holds the low bits of each number. Then u is either huge in
    places, or always 0 while v is not.
    """
    is_bounded = (np.abs(flow) <= max(flow.shape)).all()
    return bool(is_bounded and (flow[..., 0].any() or not flow.any()))


def _parse_flo_header(header: bytes, path: str | Path) -> tuple[int, int]:
    """Return height and width. Raises DataError for another header."""
    if len(header) < _HEADER_BYTES or not header.startswith(_MAGIC):
        raise DataError(
            f"{path}: expected Middlebury's header (PIEH, width, height), got {header!r}. {_REMEDY}"
        )
    width, height = (int(side) for side in np.frombuffer(header, "<i4", 2, len(_MAGIC)))
    if not (1 <= width <= _MAX_SIDE and 1 <= height <= _MAX_SIDE):
        raise DataError(
            f"{path}: expected sides of 1 to {_MAX_SIDE} px, got {width}x{height}. {_REMEDY}"
        )
    return height, width


def write_flo(path: str | Path, flow: Flow) -> None:
    """Write `flow`, (H, W, 2), to the `.flo` file `path` by atomic rename."""
    path = Path(path)
    if flow.ndim != 3 or flow.shape[2] != 2 or not flow.size or max(flow.shape) > _MAX_SIDE:
        raise DataError(
            f"{path}: expected flow (H, W, 2) with sides of 1 to {_MAX_SIDE} px, got {flow.shape}."
        )
    height, width = flow.shape[:2]
    header = _MAGIC + np.array([width, height], "<i4").tobytes()
    write_bytes(path, header + np.ascontiguousarray(flow, "<f4").tobytes())


def read_kitti(path: str | Path) -> tuple[Flow, NDArray[np.bool_]]:
    """Return the flow in the KITTI PNG `path`, float32 (H, W, 2) in pixels, and its valid mask.

    Flow is 0 where it is not valid.
    """
    try:
        data = np.fromfile(path, np.uint8)
    except OSError as error:
        raise DataError(f"{path}: cannot be read: {error.strerror}. {_REMEDY}") from error
    image = _decode_png(data)
    if image is None or image.dtype != np.uint16 or image.ndim != 3 or image.shape[2] != 3:
        actual = "no image" if image is None else f"{image.dtype} {image.shape}"
        raise DataError(
            f"{path}: expected KITTI's flow PNG with 3 channels of 16 bits, got {actual}. {_REMEDY}"
        )
    valid = image[..., 0] != 0  # OpenCV's order is B, G, R
    red_green = image[..., :0:-1]
    flow = np.asarray((red_green.astype(np.float32) - _KITTI_ZERO) / STEPS, np.float32)
    flow[~valid] = 0
    return flow, valid


def _decode_png(data: NDArray[np.uint8]) -> NDArray[Any] | None:
    """Return the image in the bytes of a PNG, None for anything else."""
    sides = data[16:24].tobytes()  # width and height are in the first chunk
    if data[:8].tobytes() != b"\x89PNG\r\n\x1a\n" or len(sides) < 8:
        return None
    if int.from_bytes(sides[:4], "big") * int.from_bytes(sides[4:], "big") > MAX_PIXELS:
        return None
    try:
        return cv2.imdecode(data, cv2.IMREAD_UNCHANGED)
    except cv2.error:
        return None


def write_kitti(path: str | Path, flow: Flow, where: str = "") -> None:
    """Write `flow`, (H, W, 2), to `path` as a KITTI PNG by atomic rename, all pixels valid.

    Raises DataError for motion outside the 16-bit range. `where` replaces the path in that message.
    """
    steps = quantise_flow(flow, where or str(path))
    bgr = np.empty((*flow.shape[:2], 3), np.uint16)
    bgr[..., 0] = 1
    # int16 to uint16 with zero in the middle: the highest bit changes
    bgr[..., :0:-1] = steps.view(np.uint16) ^ np.uint16(_KITTI_ZERO)
    is_encoded, encoded = cv2.imencode(".png", bgr, [cv2.IMWRITE_PNG_COMPRESSION, 1])
    if not is_encoded:
        raise DataError(f"{path}: flow of shape {flow.shape} cannot be written as PNG.")
    write_bytes(Path(path), encoded.tobytes())


def quantise_flow(flow: Flow, where: str) -> NDArray[np.int16]:
    """Quantise `flow`, (H, W, 2) in pixels, to int16 in steps of 1/64 px.

    Raises DataError for values outside [-512, 512) px. `where` starts that message, as in "video
    bear, frame 00003".
    """
    if flow.ndim != 3 or flow.shape[2] != 2 or not flow.size:
        raise DataError(f"{where}: expected flow (H, W, 2), got {flow.shape}.")
    steps = np.rint(np.multiply(flow, STEPS, dtype=np.float32))
    low = float(steps.min())
    high = float(steps.max())
    if not np.isfinite([low, high]).all():
        raise DataError(
            f"{where}: expected motion within ±512 px, got NaN or infinity. Compute that flow "
            "again, with another engine or --precision."
        )
    if low < -_KITTI_ZERO or high >= _KITTI_ZERO:
        raise DataError(
            f"{where}: expected motion within ±512 px, the range of 16-bit flow, got "
            f"{low / STEPS:.0f} to {high / STEPS:.0f} px. Save it as .flo."
        )
    return steps.astype(np.int16)
