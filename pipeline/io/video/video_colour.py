"""Conversion of video frames to upright RGB images with the colours that their tags specify."""

import functools
import math
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import av
import cv2
import numpy as np
from av.sidedata.sidedata import Type as SideData
from av.video.frame import VideoFrame
from av.video.reformatter import (
    ColorPrimaries,
    ColorRange,
    Colorspace,
    ColorTrc,
    Interpolation,
    VideoReformatter,
)
from numpy.typing import NDArray

from vsodpipe.errors import DataError, shell
from vsodpipe.io import images
from vsodpipe.io.files import summarise_error
from vsodpipe.io.images.bit_depth import LevelRange

GAMMA = 2.4
"""Display gamma of BT.1886."""
REFERENCE_WHITE = 203.0
"""Reference white of HDR video in cd/m2, from BT.2408."""
HIGHLIGHT_KNEE = 0.7
"""Fraction of white above which HDR highlights are compressed."""

_UNTAGGED = frozenset({0, 2, 3})
"""AVColorSpace values that do not specify a YUV matrix: RGB, unspecified, reserved."""
_TO_BT709: dict[int, tuple[tuple[float, float, float], ...]] = {
    ColorPrimaries.BT2020: (
        (1.660491, -0.587641, -0.072850),
        (-0.124550, 1.132900, -0.008349),
        (-0.018151, -0.100579, 1.118730),
    ),
    ColorPrimaries.SMPTE432: (
        (1.224940, -0.224940, 0.0),
        (-0.042057, 1.042057, 0.0),
        (-0.019638, -0.078636, 1.098274),
    ),
}
"""Linear RGB in BT.2020 or Display P3 primaries -> linear RGB in BT.709 primaries."""
_HDR = frozenset({ColorTrc.SMPTE2084, ColorTrc.ARIB_STD_B67})
"""Transfer functions of HDR video: PQ and HLG."""
_TO_LUMINANCE = np.array([[0.2627, 0.6780, 0.0593]], np.float32)
_SHRINKING = Interpolation.AREA | Interpolation.FULL_CHR_H_INT
"""Without the second flag, two neighbouring pixels of the small frame would share their colour."""
MIN_SHRUNK_PIXELS = 320**2
"""HDR frames keep this many pixels until they are tone-mapped, or their colours would change."""
_BAND_PIXELS = 2**15
"""Pixels that are converted at once, so that all steps work in the cache of the processor."""

_Rotation = Callable[[NDArray[np.uint8]], NDArray[np.uint8]]


class RgbConverter:
    """Converts the frames of one video to uint8 RGB (H, W, 3), with the size of the first.

    `levels` is the range of frames that `read_deep_grey` reads. If the caller shrinks the upright
    frames to `needed_size`, HDR frames may come smaller, since their tone mapping is expensive.
    """

    def __init__(
        self,
        path: str | Path,
        first: VideoFrame,
        levels: LevelRange | None = None,
        needed_size: tuple[int, int] | None = None,
    ) -> None:
        self._path = path
        self._size = first.height, first.width
        images.check_pixels(path, *self._size)
        self._rotate = make_rotation(first)
        self._reformatter = VideoReformatter()
        is_yuv = not first.format.is_rgb
        # untagged video: choose the matrix as players do
        is_hd = first.height > 576 or first.width >= 1280
        self._matrix = None
        if is_yuv and first.colorspace in _UNTAGGED:
            self._matrix = Colorspace.ITU709 if is_hd else Colorspace.ITU601
        self._is_wide_gamut = first.color_primaries in _TO_BT709 or first.color_trc in _HDR
        self._needed_size = None
        if needed_size and first.color_trc in _HDR:
            is_turned = self._rotate(np.empty((1, 2, 1), np.uint8)).shape[0] == 2
            height, width = needed_size[::-1] if is_turned else needed_size
            factor = math.ceil(math.sqrt(MIN_SHRUNK_PIXELS / (height * width)))
            height, width = height * factor, width * factor
            if height * width < first.height * first.width / 2:
                self._needed_size = min(height, first.height), min(width, first.width)
        self._levels = None if self._is_wide_gamut else levels

    def __call__(self, frame: VideoFrame) -> NDArray[np.uint8]:
        """Return the image. Raises DataError if FFmpeg cannot convert the frame."""
        height, width = self._needed_size or self._size
        if self._levels and (deep := read_deep_grey(frame)) is not None:
            frame = VideoFrame.from_ndarray(self._levels.to_8_bits(deep), "gray")
        try:
            converted = self._reformatter.reformat(
                frame,
                width,
                height,
                "rgb48le" if self._is_wide_gamut else "rgb24",
                src_colorspace=self._matrix,
                dst_color_range=ColorRange.JPEG,
                interpolation=_SHRINKING if self._needed_size else None,
                threads=1,
            )
        except (av.FFmpegError, ValueError) as error:
            raise DataError(
                f"{self._path}: its colours cannot be converted ({summarise_error(error)}). "
                f"Convert it: {shell('ffmpeg', '-i', self._path, '-pix_fmt', 'yuv420p', 'out.mp4')}"
            ) from error
        image: Any = converted.to_ndarray()
        if self._is_wide_gamut:
            image = _convert_to_bt709(image, frame.color_primaries, frame.color_trc)
        return np.ascontiguousarray(self._rotate(image))


def read_deep_grey(frame: VideoFrame) -> NDArray[np.uint16] | None:
    """Return the levels (H, W) of a grey frame of 9 to 16 bits, None for other frames."""
    is_deep = re.fullmatch(r"gray(9|1\d)[bl]e", frame.format.name)
    return frame.to_ndarray().astype(np.uint16, copy=False) if is_deep else None


def make_rotation(frame: VideoFrame) -> _Rotation:
    """Return the function that rotates an image by the display matrix of the video."""
    data = frame.side_data.get(SideData.DISPLAYMATRIX)
    if data is None:
        return lambda image: image
    a, b, _, c, d = np.sign(np.rint(np.frombuffer(bytes(data), np.int32)[:5] / 2**16)).astype(int)
    if a and d and not b and not c:
        return lambda image: image[::d, ::a]
    if b and c and not a and not d:
        return lambda image: image.transpose(1, 0, 2)[::b, ::c]
    return lambda image: image  # other angles are not corrected


def _convert_to_bt709(
    image: NDArray[np.uint16], primaries: int, transfer: int
) -> NDArray[np.uint8]:
    """Convert RGB (H, W, 3) in wide primaries or HDR to BT.709, compressing highlights."""
    converted = np.empty(image.shape, np.uint8)
    rows = max(1, _BAND_PIXELS // image.shape[1])
    for top in range(0, len(image), rows):
        light = _make_linear_light_table(transfer).take(image[top : top + rows])
        _encode_light(light, primaries, transfer, converted[top : top + rows])
    return converted


def _encode_light(
    light: NDArray[np.float32], primaries: int, transfer: int, out: NDArray[np.uint8]
) -> None:
    """Write the levels of BT.709 for linear `light` (H, W, 3) into `out`."""
    gain: Any = np.ones(light.shape[:2], np.float32)
    if transfer == ColorTrc.ARIB_STD_B67:  # system gamma of BT.2100 for a 1000 cd/m2 display
        gain = cv2.pow(cv2.transform(light, _TO_LUMINANCE), 0.2) * (1000 / REFERENCE_WHITE)
    matrix = _TO_BT709.get(primaries)
    channels: Any = cv2.split(
        cv2.transform(light, np.array(matrix, np.float32)) if matrix else light
    )
    if transfer in _HDR:
        brightest = np.maximum(functools.reduce(np.maximum, channels) * gain, HIGHLIGHT_KNEE)
        headroom = 1 - HIGHLIGHT_KNEE
        # Beyond 20, the result is 1 anyway, and denormal numbers are slow.
        excess = np.minimum((brightest - HIGHLIGHT_KNEE) / headroom, 20)
        gain *= (1 - headroom * np.exp(-excess)) / brightest
    # The square root spreads the dark levels over the table.
    roots = [np.sqrt(np.maximum(channel * gain, 0)) for channel in channels]
    indices = cv2.multiply(cv2.merge(roots), (65535.0,) * 3, dtype=cv2.CV_16U)
    _make_level_table().take(indices, out=out, mode="clip")


@functools.cache
def _make_level_table() -> NDArray[np.uint8]:
    """Return the 8-bit level for the square root of linear light, from 0 to 1 in 16 bits."""
    return np.rint(np.linspace(0, 1, 2**16) ** (2 / GAMMA) * 255).astype(np.uint8)


@functools.lru_cache(maxsize=2)
def _make_linear_light_table(transfer: int) -> NDArray[np.float32]:
    """Return the linear light of each 16-bit level; 1 is white (scene light for HLG)."""
    level = np.linspace(0, 1, 2**16)
    if transfer == ColorTrc.SMPTE2084:
        root = level ** (32 / 2523)
        ratio = (root - 3424 / 4096).clip(0) / (2413 / 128 - 2392 / 128 * root)
        light = 10_000 / REFERENCE_WHITE * ratio ** (16384 / 2610)
    elif transfer == ColorTrc.ARIB_STD_B67:
        bright = (np.exp((level - 0.55991073) / 0.17883277) + 0.28466892) / 12
        light = np.where(level <= 0.5, level**2 / 3, bright)
    else:
        light = level**GAMMA
    return light.astype(np.float32)
