"""Grey-level metrics of a saliency map from a histogram: MAE, S, F, E, precision and recall.

    counts = count_levels(prediction, gt)          # uint8 (H, W), bool (H, W): the only pass
    mae(counts), s_measure(counts)
    f_values(thresholds(counts)), e_values(thresholds(counts))     # curves
    f_values(adaptive(counts)), e_values(adaptive(counts))         # one value each

The definitions follow PySODMetrics 1.6.2; see docs/metrics.md.

Notation: H W rows and columns; a level is a grey value 0..255; p is the prediction and g the mask
in 0..1; "stretched" means scaled so that the frame's minimum and maximum become 0 and 1.
Curves have one value per threshold t = 0..255, with levels >= t as foreground, where the level is
(value - minimum) * 255 // (maximum - minimum), in integers.
"""

import math
from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.score.metrics.boxes import find_box

_EPS = 2.0**-52
"""The machine epsilon of float64, which the reference adds to divisors."""
_LEVELS = np.arange(256, dtype=np.int64)
_MAX_EXACT_COUNT = 2**24
"""Pixels up to which a histogram of OpenCV, which has float32, is exact."""

Counts = NDArray[np.int64]
"""Numbers of pixels."""


@dataclass(frozen=True, eq=False)
class LevelCounts:
    """Histogram of a frame's stretched levels, for background and foreground.

    MAE, S and F are computed from these integers without rounding errors.
    """

    blocks: NDArray[np.int64]
    """(4, 2, 256): upper left, upper right, lower left and lower right block, split at the centre
    of the mask; background, foreground; value - offset."""
    offset: int
    """The value that becomes 0: the frame's minimum, or 0 for a constant map."""
    span: int
    """p = (value - offset) / span: maximum - minimum, or 255 for a constant map."""

    @property
    def background(self) -> NDArray[np.int64]:
        """(256,) background pixels by value - offset."""
        return self.blocks[:, 0].sum(axis=0)

    @property
    def foreground(self) -> NDArray[np.int64]:
        """(256,) foreground pixels by value - offset."""
        return self.blocks[:, 1].sum(axis=0)


def check_pair(prediction: NDArray[np.generic], gt: NDArray[np.generic], dtype: type) -> None:
    """Raise DataError unless `prediction` is of `dtype` and `gt` is bool, both of one size."""
    has_types = prediction.dtype == dtype and gt.dtype == np.bool_
    if has_types and prediction.ndim == 2 and prediction.shape == gt.shape and prediction.size:
        return
    raise DataError(
        f"scores of a map: expected {np.dtype(dtype)} prediction and bool mask of the same size "
        f"(H, W), got {prediction.dtype} {prediction.shape} and {gt.dtype} {gt.shape}. "
        "Resize the map first."
    )


def _find_centroid(gt: NDArray[np.bool_]) -> tuple[int, int]:
    """Return the numbers of rows and columns in the upper left block of a mask."""
    mask = gt.view(np.uint8)
    rows, columns = (
        cv2.reduce(mask, axis, cv2.REDUCE_SUM, dtype=cv2.CV_32S).ravel().astype(np.int64)
        for axis in (1, 0)
    )
    total = int(rows.sum())
    if total == 0:
        return gt.shape[0], gt.shape[1]
    # rounds half to even, like numpy in the reference
    y, x = (round(int(n @ np.arange(n.size)) / total) + 1 for n in (rows, columns))
    return y, x


def _count_values(image: NDArray[np.uint8]) -> Counts:
    """Return the histogram (256,) of an image, which may have no pixels."""
    counts = np.zeros(256, np.int64)
    if image.size:
        nonzero = image[find_box(image)].ravel()
        for start in range(0, nonzero.size, _MAX_EXACT_COUNT):
            part = nonzero[None, start : start + _MAX_EXACT_COUNT]
            counts += cv2.calcHist([part], [0], None, [256], [0, 256]).ravel().astype(np.int64)
        counts[0] += image.size - nonzero.size
    return counts


def _count_block(prediction: NDArray[np.uint8], gt: NDArray[np.bool_]) -> Counts:
    """Return the histograms (2, 256) of background and foreground."""
    foreground = _count_values(prediction * gt.view(np.uint8))
    foreground[0] -= gt.size - np.count_nonzero(gt)
    return np.stack([_count_values(prediction) - foreground, foreground])


def count_levels(
    prediction: NDArray[np.uint8],
    gt: NDArray[np.bool_],
    stretched: bool = True,
    void: NDArray[np.bool_] | None = None,
) -> LevelCounts:
    """Count the levels of a map `prediction` uint8 (H, W) under the mask `gt` bool (H, W).

    The map is stretched to 0..1 unless it is constant or `stretched` is false (A2S-v2). The `void`
    pixels, at which map and mask must be 0, are not counted.
    """
    check_pair(prediction, gt, np.uint8)
    cy, cx = _find_centroid(gt)
    parts = (np.s_[:cy, :cx], np.s_[:cy, cx:], np.s_[cy:, :cx], np.s_[cy:, cx:])
    raw = np.stack([_count_block(prediction[part], gt[part]) for part in parts])
    if void is not None:
        raw[:, 0, 0] -= [np.count_nonzero(void[part]) for part in parts]
    present = np.flatnonzero(raw.sum(axis=(0, 1)))
    low = int(present[0])
    high = int(present[-1])
    if low == high or not stretched:
        return LevelCounts(raw, offset=0, span=255)
    blocks = np.zeros_like(raw)
    blocks[:, :, : high - low + 1] = raw[:, :, low : high + 1]
    return LevelCounts(blocks, offset=low, span=high - low)


def mae(counts: LevelCounts) -> float:
    """Return the mean absolute error |p - g| over the stretched frame, 0..1."""
    back = counts.background
    fore = counts.foreground
    total = int(back.sum() + fore.sum())
    error = int(back @ _LEVELS + fore @ (counts.span - _LEVELS))
    return error / (total * counts.span)


def _compute_moments(histogram: NDArray[np.int64]) -> tuple[int, int, int]:
    """Return the number of pixels, the sum and the sum of squares of their levels."""
    return int(histogram.sum()), int(histogram @ _LEVELS), int(histogram @ _LEVELS**2)


def _compute_object_score(
    histogram: Counts, span: int, inverse: bool, ddof: int, eps: float
) -> float:
    """Return the object score of Fan et al. (2017) for x = p, or x = 1 - p if `inverse`."""
    n, total, squares = _compute_moments(histogram)
    mean = total / (n * span)
    mean = 1.0 - mean if inverse else mean
    # Python integers, as n * squares can exceed 2^63 for a large frame
    spread = n * squares - total * total
    deviation = math.sqrt(spread / (n * (n - ddof))) / span if n > 1 else 0.0
    return 2.0 * mean / (mean * mean + 1.0 + deviation + eps)


def _compute_block_ssim(block: Counts, span: int, ddof: int, eps: float) -> float:
    """Return the structural similarity of p and g in one block (2, 256)."""
    n, total, squares = _compute_moments(block.sum(axis=0))
    g, total_fore, _ = _compute_moments(block[1])
    # Integers, as a = 0 and b = 0 need exact comparison: rounding errors in the variance of a
    # constant block would change its score from 1 to 0.
    covariance = n * total_fore - total * g
    spread_x = n * squares - total**2
    spread_y = g * (n - g)
    if total == 0 or g == 0 or covariance == 0:  # a = 0
        b_is_zero = (total == 0 and g == 0) or (spread_x == 0 and spread_y == 0)
        return 1.0 if b_is_zero else 0.0
    x = total / (n * span)
    y = g / n
    a = 4.0 * x * y * (covariance / span) / (n * (n - 1 + _EPS))
    b = (x * x + y * y) * (spread_x / span**2 + spread_y) / (n * (n - ddof + _EPS))
    return a / (b + eps)


def s_measure(counts: LevelCounts, ddof: int = 1, eps: float = _EPS) -> float:
    """Return the S-measure (structure measure) with alpha = 0.5.

    A block without pixels (if the centre of the mask is in the last row or column) contributes 0;
    the reference returns NaN. `ddof` is subtracted from the divisor of variances. A2S-v2 uses ddof
    0 and eps 1e-8, and its S may be negative.
    """
    back = counts.background
    fore = counts.foreground
    span = counts.span
    background = int(back.sum())
    foreground = int(fore.sum())
    total = background + foreground
    if foreground == 0:
        return 1.0 - int(back @ _LEVELS) / (total * span)
    if background == 0:
        return int(fore @ _LEVELS) / (total * span)
    share = foreground / total
    objects = share * _compute_object_score(fore, span, False, ddof, eps)
    objects += (1.0 - share) * _compute_object_score(back, span, True, ddof, eps)
    sizes = counts.blocks.sum(axis=(1, 2)).tolist()
    regions = sum(
        n / total * _compute_block_ssim(block, span, ddof, eps)
        for n, block in zip(sizes, counts.blocks, strict=True)
        if n
    )
    score = 0.5 * objects + 0.5 * regions
    return max(0.0, score) if ddof else score


@dataclass(frozen=True, eq=False)
class Thresholded:
    """Pixel counts of a map binarised at one or more thresholds."""

    true: Counts
    """True positives."""
    predicted: Counts
    """Predicted foreground."""
    actual: int
    """Foreground of the mask."""
    total: int
    """All pixels."""


def thresholds(counts: LevelCounts) -> Thresholded:
    """Return the counts for the 256 thresholds of a curve."""
    level = np.minimum(_LEVELS * 255 // counts.span, 255)  # past the span there are no pixels
    back = np.bincount(level, weights=counts.background, minlength=256)
    fore = np.bincount(level, weights=counts.foreground, minlength=256)
    true = np.cumsum(fore[::-1])[::-1].astype(np.int64)
    false = np.cumsum(back[::-1])[::-1].astype(np.int64)
    return Thresholded(true, true + false, int(true[0]), int(true[0] + false[0]))


def adaptive(counts: LevelCounts) -> Thresholded:
    """Return the counts at the threshold min(2 * mean(p), 1); a zero map is all foreground."""
    back = counts.background
    fore = counts.foreground
    total = int(back.sum() + fore.sum())
    # p >= t as integers, without rounding: value * total >= min(2 * sum, span * total)
    limit = min(2 * int((back + fore) @ _LEVELS), counts.span * total)
    above = _LEVELS * total >= limit
    true = fore[above].sum(keepdims=True)
    false = back[above].sum(keepdims=True)
    return Thresholded(true, true + false, int(fore.sum()), total)


def f_values(binary: Thresholded) -> NDArray[np.float64]:
    """Return the F-measure with beta^2 = 0.3; 0 without true positives.

    Average curves over frames and videos before taking their mean (mean F) or maximum (max F).
    """
    # 1.3 P R / (0.3 P + R) with P = true / predicted and R = true / actual
    divisor = 0.3 * binary.actual + binary.predicted
    return np.where(binary.true > 0, 1.3 * binary.true / np.maximum(divisor, _EPS), 0.0)


def adaptive_f(counts: LevelCounts) -> float:
    """Return F at the adaptive threshold."""
    return float(f_values(adaptive(counts))[0])


def e_values(binary: Thresholded, eps: float = _EPS) -> NDArray[np.float64]:
    """Return the E-measure (enhanced alignment) of binarised maps.

    A perfect map of N pixels scores N / (N - 1), as in the reference.
    """
    n = binary.total
    actual = binary.actual
    true = binary.true
    false = binary.predicted - binary.true
    if actual == 0:
        enhanced = (n - binary.predicted).astype(np.float64)
    elif actual == n:
        enhanced = binary.predicted.astype(np.float64)
    else:
        enhanced = np.zeros(true.shape)
        # map and mask are binary, so there are only four cases
        mean_b = binary.predicted / n
        mean_g = actual / n
        cases = ((1, 1, true), (1, 0, false), (0, 1, actual - true), (0, 0, n - actual - false))
        for b, g, pixels in cases:
            x = b - mean_b
            y = g - mean_g
            align = 2.0 * x * y / (x * x + y * y + eps)
            enhanced += pixels * (align + 1.0) ** 2 / 4.0
    return enhanced / (n - 1 + eps)


def adaptive_e(counts: LevelCounts) -> float:
    """Return E at the adaptive threshold."""
    return float(e_values(adaptive(counts))[0])
