"""The DAVIS metrics of a binary mask: region similarity J and boundary accuracy F.

    mask = binarise(prediction)                    # uint8 (H, W) -> bool (H, W)
    region_similarity(mask, gt), boundary_f(mask, gt)
    davis_statistics(values_of_a_video)

The definitions follow the DAVIS-2016 code; see docs/metrics.md.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.score.metrics.boxes import find_box
from vsodpipe.score.metrics.grey_levels import check_pair

CUT = 128
"""Lowest foreground level for J and boundary F; maps are not stretched."""

_TOLERANCE = 0.008
"""Distance within which two boundary pixels match, as a fraction of the image diagonal."""
_STATISTICS_BINS = 4
"""Parts of a video, of which decay compares the first and the last."""


@dataclass(frozen=True)
class Statistics:
    """DAVIS statistics of a video; NaN if undefined."""

    mean: float
    recall: float
    """Fraction of frames above 0.5."""
    decay: float
    """Mean of the first quarter of the video minus mean of the last quarter."""


def binarise(prediction: NDArray[np.uint8]) -> NDArray[np.bool_]:
    """Return the foreground of the saliency map `prediction`, for J and boundary F."""
    return prediction >= CUT


def region_similarity(mask: NDArray[np.bool_], gt: NDArray[np.bool_]) -> float:
    """Return J, the intersection over union (IoU) of `mask` and the ground truth `gt`.

    Both are bool (H, W). J is 1 if both are empty.
    """
    check_pair(mask, gt, np.bool_)
    union = np.count_nonzero(mask | gt)
    return np.count_nonzero(mask & gt) / union if union else 1.0


def extract_boundary(mask: NDArray[Any]) -> NDArray[np.uint8]:
    """Return 1 for pixels that differ from their right, lower or lower right neighbour."""
    edge = np.zeros(mask.shape, dtype=bool)
    edge[:, :-1] = mask[:, :-1] != mask[:, 1:]
    edge[:-1] |= mask[:-1] != mask[1:]
    edge[:-1, :-1] |= mask[:-1, :-1] != mask[1:, 1:]
    return edge.view(np.uint8)


def compute_tolerance(height: int, width: int) -> int:
    """Return the distance in pixels within which boundaries match, in a frame of this size."""
    return math.ceil(_TOLERANCE * math.sqrt(height**2 + width**2))


@lru_cache(maxsize=64)
def _decompose_disk(height: int, width: int) -> list[tuple[int, int]]:
    """Return the half sizes (y, x) of rectangles whose union is the disk of the tolerance.

    They get lower and wider. Dilation with them gives the same result as with the disk, ten times
    faster.
    """
    r = compute_tolerance(height, width)
    widest = {math.isqrt(r * r - x * x): x for x in range(r + 1)}
    return list(widest.items())


def dilate_boundary(edge: NDArray[np.uint8], shape: tuple[int, ...]) -> NDArray[np.uint8]:
    """Return 1 for pixels within the tolerance of `edge`, in a frame of this `shape`."""
    # As in Horner's scheme, each rectangle only adds what it differs by from the one before.
    rectangles = _decompose_disk(*shape)
    near = widened = _dilate(edge, 0, rectangles[0][1])
    for (last_y, last_x), (y, x) in pairwise(rectangles):
        widened = _dilate(widened, 0, x - last_x)
        near = _dilate(near, last_y - y, 0) | widened
    return _dilate(near, rectangles[-1][0], 0)


def _dilate(image: NDArray[np.uint8], y: int, x: int) -> NDArray[np.uint8]:
    """Return `image` dilated by `y` rows and `x` columns on either side."""
    if not (y or x):
        return image
    return np.asarray(cv2.dilate(image, np.ones((2 * y + 1, 2 * x + 1), np.uint8)))


def boundary_f(mask: NDArray[np.bool_], gt: NDArray[np.bool_]) -> float:
    """Return the boundary accuracy in 0..1 of `mask` against the ground truth `gt`, bool (H, W).

    The image border is not a boundary, so a full mask has none and scores 1 against an empty one.
    """
    check_pair(mask, gt, np.bool_)
    # There are no boundaries outside this box; its margin at the bottom and right only provides
    # neighbours.
    box = find_box(mask | gt, margin=1)
    predicted = extract_boundary(mask[box])
    true = extract_boundary(gt[box])
    if not predicted.any() or not true.any():
        # precision and recall are (1, 0), (0, 1) or (1, 1)
        return 0.0 if predicted.any() or true.any() else 1.0
    near_true = dilate_boundary(true, gt.shape)
    near_predicted = dilate_boundary(predicted, gt.shape)
    precision = np.count_nonzero(predicted & near_true) / np.count_nonzero(predicted)
    recall = np.count_nonzero(true & near_predicted) / np.count_nonzero(true)
    total = precision + recall
    return 2.0 * precision * recall / total if total else 0.0


def _nanmean(values: NDArray[np.float64]) -> float:
    """Return the mean without NaN; NaN, without numpy's warning, if there are no values."""
    numbers = values[~np.isnan(values)]
    return float(numbers.mean()) if numbers.size else math.nan


def davis_statistics(values: Iterable[float]) -> Statistics:
    """Return mean, recall and decay of a video's `values`, in frame order.

    NaN values are ignored, but keep their position for decay. (In recall, the official code counts
    them as misses.) The four bins of decay overlap by one frame. All results are NaN without
    values, and decay is 0 for a single frame.
    """
    series = np.fromiter(values, dtype=np.float64)
    if not series.size:
        return Statistics(math.nan, math.nan, math.nan)
    # 64-bit, as the 8-bit edges of the official code are wrong for more than 256 frames. floor(x +
    # 0.5) rounds half away from zero.
    edges = np.floor(np.linspace(1, series.size, _STATISTICS_BINS + 1) + 0.5).astype(np.int64)
    first = series[: edges[1]]
    last = series[edges[-2] - 1 :]
    above = np.where(np.isnan(series), math.nan, series > 0.5)
    return Statistics(_nanmean(series), _nanmean(above), _nanmean(first) - _nanmean(last))
