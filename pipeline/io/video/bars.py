"""Letterbox and pillarbox bars, which are no part of the scene.

They stand still while the camera moves, so a network that takes flow would see the whole scene as
the moving object. Two opposite bars of one thickness may have any colour, and hold subtitles or a
logo. A bar on one side only must be black and empty, to tell it from a clear sky.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.io.image_arrays import Image

COLOUR_TOLERANCE = 8
"""Grey levels by which compression lets a bar differ from its colour."""
MAX_BLACK_LEVEL = 24
"""Highest level of black: video levels that are read as full range give 16."""
MIN_THICKNESS = 0.012
"""Share of the frame's side below which a bar does no harm."""
MIN_SCENE_SIDE = 0.2
"""Share of each side that the scene has at least; upright video in 16:9 has 0.32."""
MAX_ASYMMETRY = 0.02
"""Share of the side by which two bars of a pair may differ."""
MAX_TEXT_COVERAGE = 0.35
"""Share of a pair of bars that subtitles may cover."""
MAX_NOISE_COVERAGE = 0.01
"""Share of any line of a single bar that may differ from black."""
MIN_SCENE_COVERAGE = 0.5
"""Share of the scene that differs from the bars' colour; else it is a plain background."""
EDGE_BLUR = 4
"""Pixels over which scaling and compression smear the edge of a bar."""
MACROBLOCK = 16
"""Pixels over which compression spreads faint noise into a bar."""

Profile = NDArray[np.floating[Any]]
"""For each row or column, the share of its pixels that differ from the colour of the bars."""


@dataclass(frozen=True)
class Bars:
    """The thickness of the bar on each side of a frame, in pixels."""

    top: int
    bottom: int
    left: int
    right: int

    def crop(self, image: Image) -> Image:
        """Return the scene of a frame."""
        height, width = image.shape[:2]
        scene = image[self.top : height - self.bottom, self.left : width - self.right]
        return np.ascontiguousarray(scene)

    def pad(self, array: NDArray[Any], value: int = 0, scale: float = 1.0) -> NDArray[Any]:
        """Return a map of the scene with `value` in the bars; it is `scale` times as large."""
        sides = np.rint(scale * np.array([[self.top, self.bottom], [self.left, self.right]]))
        widths = [*sides.astype(int).tolist(), *[(0, 0)] * (array.ndim - 2)]
        return np.pad(array, widths, constant_values=value)

    def __str__(self) -> str:
        return ", ".join(f"{side} {pixels} px" for side, pixels in vars(self).items() if pixels)


def find_bar_colour(image: Image) -> NDArray[np.int16] | None:
    """Return the colour of the bars that a frame may have; None if it surely has none."""
    for lines in (image, image.swapaxes(0, 1)):
        depth = int(MIN_THICKNESS * len(lines) / 2)
        first, last = (_find_uniform_colour(lines[number]) for number in (depth, -1 - depth))
        if (
            first is not None
            and last is not None
            and np.abs(first - last).max() <= COLOUR_TOLERANCE
        ):
            return first
        for colour in (first, last):
            if colour is not None and colour.max() <= MAX_BLACK_LEVEL:
                return colour
    return None


def find_bars(images: Iterable[Image], colour: NDArray[np.int16]) -> Bars | None:
    """Return the bars of this `colour` that all frames have; None if there are none."""
    low, high = ((colour + sign * COLOUR_TOLERANCE).clip(0, 255).tolist() for sign in (-1, 1))
    count = 0
    total: Any = 0
    row_peaks: Any = 0.0
    column_peaks: Any = 0.0
    for image in images:
        if find_bar_colour(image) is None:
            return None
        differs = cv2.inRange(np.ascontiguousarray(image), tuple(low), tuple(high)) == 0
        rows = differs.mean(1, dtype=np.float32)
        if rows.mean() > MAX_NOISE_COVERAGE:  # a fade to black tells nothing
            count += 1
            total = np.add(total, differs, dtype=np.int32)
        row_peaks = np.maximum(row_peaks, rows)
        column_peaks = np.maximum(column_peaks, differs.mean(0, dtype=np.float32))
    if not count:
        return None
    shares = total / count
    is_black = bool(colour.max() <= MAX_BLACK_LEVEL)
    top, bottom = _measure_bars(shares.mean(1), row_peaks, is_black)
    sides = _measure_bars(shares.mean(0), column_peaks, is_black)
    bars = Bars(top, bottom, *sides)
    is_scene = bars.crop(shares).mean() >= MIN_SCENE_COVERAGE
    return bars if is_scene and any((top, bottom, *sides)) else None


def _find_uniform_colour(line: Image) -> NDArray[np.int16] | None:
    """Return the colour of a line of pixels (N, 3) if nearly all of it has one."""
    pixels = line[:: max(1, len(line) // 128)].astype(np.int16)
    colour = np.median(pixels, 0).astype(np.int16)
    is_uniform = (np.abs(pixels - colour).max(1) > COLOUR_TOLERANCE).mean() <= MAX_TEXT_COVERAGE
    return colour if is_uniform else None


def _measure_bars(mean: Profile, peak: Profile, is_black: bool) -> tuple[int, int]:
    """Return the bars at both ends of an axis, given its mean and its peak over the frames."""
    side = len(mean)
    first = _measure_bar(mean)
    last = _measure_bar(mean[::-1])
    if side - first - last < max(MIN_SCENE_SIDE * side, 4 * EDGE_BLUR):
        return 0, 0
    ends = peak[: _count_clean_lines(first)], peak[::-1][: _count_clean_lines(last)]
    if first and last and abs(first - last) <= max(MAX_ASYMMETRY * side, 2):
        return (first, last) if max(end.mean() for end in ends) <= MAX_TEXT_COVERAGE else (0, 0)
    is_empty = [is_black and end.max() <= MAX_NOISE_COVERAGE for end in ends]
    return first * int(is_empty[0]), last * int(is_empty[1])


def _count_clean_lines(thickness: int) -> int:
    """Return the outer lines of a bar, which the compression of the scene does not reach."""
    return max(1, thickness - MACROBLOCK, thickness // 3)


def _measure_bar(mean: Profile) -> int:
    """Return the number of lines before the scene begins with a straight edge, else 0."""
    start = int(np.argmax(mean > 0.5 * mean.max()))
    outside = mean[max(0, start - EDGE_BLUR)]
    inside = mean[start : start + EDGE_BLUR].max()
    return start if start >= max(MIN_THICKNESS * len(mean), 2) and outside < 0.4 * inside else 0
