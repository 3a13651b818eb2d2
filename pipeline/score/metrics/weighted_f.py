"""Weighted F-measure of a saliency map (Margolin, Zelnik-Manor, Tal, CVPR 2014; beta^2 = 1).

    weighted_f(prediction, gt)                     # uint8 (H, W), bool (H, W)

Foreground errors count less if their surroundings are correct, background errors count more with
their distance. Steps and ties are those of PySODMetrics 1.6.2 with scipy's distance transform.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.score.metrics.boxes import find_box, pad_box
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


@contextmanager
def _bypass_ipp() -> Iterator[None]:
    """Turn off Intel's IPP in this thread: its masked copy and distance transform are slower."""
    was_used = cv2.ipp.useIPP()
    cv2.ipp.setUseIPP(False)
    try:
        yield
    finally:
        cv2.ipp.setUseIPP(was_used)


def _spread_foreground(levels: NDArray[np.uint8], mask: NDArray[np.uint8]) -> NDArray[np.uint8]:
    """Return `levels`, with the level of the nearest foreground pixel around the `mask`."""
    height, width = mask.shape
    borders = (_REACH,) * 4
    padded_levels = cv2.copyMakeBorder(levels, *borders, cv2.BORDER_CONSTANT)
    padded_mask = cv2.copyMakeBorder(mask, *borders, cv2.BORDER_CONSTANT)
    spread = levels.copy()
    for top, left in (_STEPS[::-1] + _REACH).tolist():  # nearer pixels overwrite farther ones
        shifted = np.s_[top : top + height, left : left + width]
        cv2.copyTo(padded_levels[shifted], padded_mask[shifted], spread)
    cv2.copyTo(levels, mask, spread)
    return spread


def _sum_misses(
    levels: NDArray[np.uint8], mask: NDArray[np.uint8], table: NDArray[np.float32]
) -> float:
    """Return the weighted error of the foreground; `table` converts `levels` to 0..1."""
    error = cv2.LUT(_spread_foreground(levels, mask), 1 - table)
    smooth = cv2.sepFilter2D(error, -1, _GAUSSIAN, _GAUSSIAN, borderType=cv2.BORDER_CONSTANT)
    return _sum_pixels(cv2.copyTo(cv2.min(smooth, error), mask))


def _sum_discounts(
    levels: NDArray[np.uint8], mask: NDArray[np.uint8], table: NDArray[np.float32], low: int
) -> float:
    """Return the sum of exp(decay * distance) p over the background; p is 0 at the level `low`."""
    box = find_box((levels > low) | mask.view(np.bool_))
    is_background = 1 - mask[box]
    distance = cv2.distanceTransform(is_background, cv2.DIST_L2, cv2.DIST_MASK_PRECISE)
    discounts = cv2.exp(distance * _DECAY) * cv2.LUT(levels[box], table)
    return _sum_pixels(cv2.copyTo(discounts, is_background))


def _sum_pixels(image: NDArray[Any]) -> float:
    """Return the sum of an image with one channel, in double precision."""
    return float(cv2.sumElems(image)[0])


def weighted_f(
    prediction: NDArray[np.uint8],
    gt: NDArray[np.bool_],
    stretched: bool = True,
    eps: float = _EPS,
    void: NDArray[np.bool_] | None = None,
) -> float:
    """Return the weighted F of a map `prediction` uint8 (H, W) against the mask `gt` bool (H, W).

    0..1, and 0 for an empty mask. The map is stretched to 0..1 unless it is constant or `stretched`
    is false (A2S-v2, which also has its own `eps`). `void` pixels are background without an error.
    """
    check_pair(prediction, gt, np.uint8)
    mask = gt.view(np.uint8)
    foreground = int(np.count_nonzero(gt))
    if not foreground:
        return 0.0
    low = int((prediction if void is None else prediction[~void]).min())
    high = int(prediction.max())
    if low == high or not stretched:
        low = 0
        high = 255
    if void is not None:
        prediction = np.where(void, np.uint8(low), prediction)
    table = ((np.arange(256) - low) / (high - low)).astype(np.float32)

    box = find_box(mask)
    near = pad_box(box, _RADIUS)  # all that the Gaussian reaches
    far = pad_box(box, _FAR)
    with _bypass_ipp():
        missed = _sum_misses(prediction[near], mask[near], table)
        discounts = _sum_discounts(prediction[far], mask[far], table, low)

    # the sum of (2 - exp(decay * distance)) p over the background
    background = prediction.size - foreground
    levels = _sum_pixels(prediction) - _sum_pixels(prediction[box] * mask[box])
    false = 2.0 * (levels - background * low) / (high - low) - discounts

    true = foreground - missed
    recall = 1.0 - missed / foreground
    precision = true / (true + false + eps)
    return 2.0 * recall * precision / (recall + precision + eps)
