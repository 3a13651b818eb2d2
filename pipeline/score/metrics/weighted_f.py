"""Weighted F-measure of a saliency map (Margolin, Zelnik-Manor, Tal, CVPR 2014; beta^2 = 1).

    weighted_f(prediction, gt)                     # uint8 (H, W), bool (H, W)

Foreground errors count less if their surroundings are correct, background errors count more with
their distance. Steps and ties are those of PySODMetrics 1.6.2 with scipy's distance transform.
"""

import math

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.score.metrics.grey_levels import check_pair

_EPS = 2.0**-52
"""The machine epsilon of float64, which the reference adds to divisors."""
_RADIUS = 3
"""Radius of the 7x7 Gaussian."""
_SIGMA = 5.0
"""Standard deviation of the Gaussian, in pixels."""
_DECAY = math.log(0.5) / 5.0
"""Decay per pixel of distance: half of the extra weight is reached after 5 pixels."""
_FAR = 128
"""Distance beyond which the weight of the background is 2, up to 2e-8."""


def _make_gaussian() -> NDArray[np.float64]:
    """Return one axis of the normalised Gaussian."""
    weights = np.exp(-(np.arange(-_RADIUS, _RADIUS + 1) ** 2) / (2.0 * _SIGMA**2))
    return weights / weights.sum()


def _list_search_steps() -> NDArray[np.int64]:
    """Return (row, column) steps for finding the nearest foreground pixel, nearest first.

    Background pixels within the Gaussian of a foreground pixel have foreground within (3, 3). Among
    equally near pixels, scipy chooses the left column, then the upper row.
    """
    reach = math.isqrt(2 * _RADIUS**2)
    sides = range(-reach, reach + 1)
    every = [(y * y + x * x, x, y) for y in sides for x in sides]
    return np.array([(y, x) for square, x, y in sorted(every) if 0 < square <= 2 * _RADIUS**2])


_GAUSSIAN = _make_gaussian()
_STEPS = _list_search_steps()
_REACH = int(_STEPS.max())
"""The longest step along one axis, in pixels."""


def _spread_nearest_error(
    error: NDArray[np.float32], gt: NDArray[np.bool_], in_reach: NDArray[np.bool_]
) -> None:
    """Give the background pixels `in_reach` the `error` of the nearest foreground pixel."""
    padded = np.pad(gt, _REACH).ravel()
    width = gt.shape[1] + 2 * _REACH
    rows, columns = np.nonzero(in_reach)
    indices = (rows + _REACH) * width + columns + _REACH
    steps = _STEPS @ np.array([width, 1])
    nearest = np.empty_like(indices)
    remaining = np.arange(indices.size)
    for step in steps:  # most pixels are found in the first steps
        target = indices[remaining] + step
        hit = padded[target]
        nearest[remaining[hit]] = target[hit]
        remaining = remaining[~hit]
        if not remaining.size:
            break
    sources = np.divmod(nearest, width)
    error[rows, columns] = error[sources[0] - _REACH, sources[1] - _REACH]


def weighted_f(
    prediction: NDArray[np.uint8], gt: NDArray[np.bool_], stretched: bool = True, eps: float = _EPS
) -> float:
    """Return the weighted F of a map `prediction` uint8 (H, W) against the mask `gt` bool (H, W).

    0..1, and 0 for an empty mask. The map is stretched to 0..1 unless it is constant or `stretched`
    is false (A2S-v2, which also has its own `eps`).
    """
    check_pair(prediction, gt, np.uint8)
    mask = gt.view(np.uint8)
    x, y, width, height = cv2.boundingRect(mask)
    if not width:
        return 0.0
    low = int(prediction.min())
    high = int(prediction.max())
    if low == high or not stretched:
        low = 0
        high = 255
    table = ((np.arange(256) - low) / (high - low)).astype(np.float32)

    def pad_box(margin: int) -> tuple[slice, slice]:
        """Return the box of the foreground with a margin."""
        top = max(y - margin, 0)
        start = max(x - margin, 0)
        return np.s_[top : y + height + margin, start : x + width + margin]

    # Foreground: only the surrounding box that the Gaussian reaches
    box = pad_box(_RADIUS)
    inside = gt[box]
    error = 1.0 - cv2.LUT(prediction[box], table)
    side = 2 * _RADIUS + 1
    in_reach = cv2.dilate(mask[box], np.ones((side, side), np.uint8)).view(np.bool_) & ~inside
    _spread_nearest_error(error, inside, in_reach)
    smooth = cv2.sepFilter2D(error, -1, _GAUSSIAN, _GAUSSIAN, borderType=cv2.BORDER_CONSTANT)
    foreground = int(np.count_nonzero(inside))
    missed = float(np.minimum(smooth, error)[inside].sum(dtype=np.float64))

    # Background: the sum of (2 - exp(decay * distance)) p; the exponential only matters near
    # foreground
    background = prediction.size - foreground
    levels = int(prediction.sum(dtype=np.int64)) - int(prediction[box][inside].sum(dtype=np.int64))
    box = pad_box(_FAR)
    distance = cv2.distanceTransform(1 - mask[box], cv2.DIST_L2, cv2.DIST_MASK_PRECISE)
    spared = cv2.exp(distance * _DECAY) * cv2.LUT(prediction[box], table)
    spared[gt[box]] = 0.0
    false = 2.0 * (levels - background * low) / (high - low)
    false -= float(spared.sum(dtype=np.float64))

    true = foreground - missed
    recall = 1.0 - missed / foreground
    precision = true / (true + false + eps)
    return 2.0 * recall * precision / (recall + precision + eps)
