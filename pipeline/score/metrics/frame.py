"""All metrics of a saliency map against its ground-truth mask.

    scores = frame_scores(prediction, gt)          # uint8 (H, W), bool (H, W)
    scores.mae, scores.f_curve, scores.e_adaptive, scores.f_weighted, scores.j, scores.f_boundary

MAE, S, F and E come from `grey_levels`, J and boundary F from `boundary`. `a2s_scores` are those of
the A2S-v2 script, for comparison with its published tables:

    scores = [a2s_scores(prediction, gt) for prediction, gt in dataset]
    precision = np.mean([frame.precision for frame in scores], axis=0)
    recall = np.mean([frame.recall for frame in scores], axis=0)
    a2s_f_curve(precision, recall).max()           # "max F"

There, maps are not stretched, S divides by n, "mean F" and "E" are the adaptive metrics, max F is
computed from mean precision and recall of the dataset, and F is 0 for empty masks.
"""

from collections.abc import Callable
from dataclasses import dataclass, fields
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.score.metrics import grey_levels
from vsodpipe.score.metrics.boundary import binarise, boundary_f, region_similarity
from vsodpipe.score.metrics.weighted_f import weighted_f


@dataclass(frozen=True, eq=False)
class FrameScores:
    """The metrics of one frame, None for those not requested.

    `vsodpipe eval` averages the curves before taking their mean and maximum.
    """

    mae: float | None = None
    """Mean absolute error."""
    s: float | None = None
    """S-measure (structure measure)."""
    f_adaptive: float | None = None
    """F-measure at the adaptive threshold."""
    f_curve: NDArray[np.float64] | None = None
    """(256,) F at each threshold t, with levels >= t as foreground; so are all curves."""
    e_adaptive: float | None = None
    """E-measure (enhanced alignment) at the adaptive threshold."""
    e_curve: NDArray[np.float64] | None = None
    f_weighted: float | None = None
    """Weighted F-measure."""
    precision: NDArray[np.float64] | None = None
    recall: NDArray[np.float64] | None = None
    j: float | None = None
    """Region similarity J of DAVIS: the IoU of the binarised map."""
    f_boundary: float | None = None
    """Boundary accuracy F of DAVIS."""


ALL = frozenset(field.name for field in fields(FrameScores))
"""All metrics that `frame_scores` can compute."""

_LEVEL_METRICS: dict[str, Callable[[grey_levels.LevelCounts], float]] = {
    "mae": grey_levels.mae,
    "s": grey_levels.s_measure,
    "f_adaptive": grey_levels.adaptive_f,
    "e_adaptive": grey_levels.adaptive_e,
}
_CURVE_METRICS: dict[str, Callable[[grey_levels.Thresholded], NDArray[np.float64]]] = {
    "f_curve": grey_levels.f_values,
    "e_curve": grey_levels.e_values,
    "precision": lambda binary: binary.true / np.maximum(binary.predicted, 1),
    "recall": lambda binary: binary.true / max(binary.actual, 1),
}
_A2S_EPS = 1e-8
"""What the A2S-v2 script adds to divisors."""
_MASK_METRICS = {"j": region_similarity, "f_boundary": boundary_f}
OF_MASKS = frozenset(_MASK_METRICS)
"""Metrics of the binarised map."""


def frame_scores(
    prediction: NDArray[np.uint8],
    gt: NDArray[np.bool_],
    wanted: frozenset[str] = ALL,
    void: NDArray[np.bool_] | None = None,
) -> FrameScores:
    """Return the metrics of a map `prediction` uint8 (H, W) against the mask `gt` bool (H, W).

    `wanted` names the fields of `FrameScores` to compute; the others stay None. `void` marks pixels
    to leave out, at which both `prediction` and `gt` must be 0.
    """
    if unknown := wanted - ALL:
        raise DataError(f"scores: expected names of {sorted(ALL)}, got {sorted(unknown)}.")
    grey_levels.check_pair(prediction, gt, np.uint8)
    scores: dict[str, Any] = {}
    if wanted & {*_LEVEL_METRICS, *_CURVE_METRICS}:
        counts = grey_levels.count_levels(prediction, gt, void=void)
        scores |= {name: _LEVEL_METRICS[name](counts) for name in wanted & _LEVEL_METRICS.keys()}
        if curve_names := wanted & _CURVE_METRICS.keys():
            binary = grey_levels.thresholds(counts)
            scores |= {name: _CURVE_METRICS[name](binary) for name in curve_names}
    if mask_names := wanted & OF_MASKS:
        mask = binarise(prediction)
        scores |= {name: _MASK_METRICS[name](mask, gt) for name in mask_names}
    if "f_weighted" in wanted:
        scores["f_weighted"] = weighted_f(prediction, gt, void=void)
    return FrameScores(**scores)


def a2s_scores(
    prediction: NDArray[np.uint8],
    gt: NDArray[np.bool_],
    stretched: bool = False,
    void: NDArray[np.bool_] | None = None,
) -> FrameScores:
    """Return the metrics of a map `prediction` uint8 (H, W) against the mask `gt` bool (H, W).

    Precision and recall have 255 thresholds; J, boundary F, and the curves of F and E stay None.
    Published scores use the maps as they are; A2S-v2's second script, for saved maps, first
    stretches them to 0..1 (`stretched`). Empty blocks, which make its S NaN, count as 0 here.
    """
    counts = grey_levels.count_levels(prediction, gt, stretched, void)
    binary = grey_levels.adaptive(counts)
    curve = grey_levels.thresholds(counts)
    # its histogram has 255 bins, the last for levels 254 and 255
    true = curve.true[:255]
    predicted = curve.predicted[:255]
    return FrameScores(
        mae=grey_levels.mae(counts),
        f_adaptive=float(grey_levels.f_values(binary)[0]),
        e_adaptive=float(grey_levels.e_values(binary, eps=_A2S_EPS)[0]),
        s=grey_levels.s_measure(counts, ddof=0, eps=_A2S_EPS),
        f_weighted=weighted_f(prediction, gt, stretched, eps=1e-6, void=void),
        precision=true / (predicted + _A2S_EPS),
        recall=true / (curve.actual + _A2S_EPS),
    )


def a2s_f_curve(precision: NDArray[np.float64], recall: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return F (255,) from the mean `precision` and `recall` (255,) of a dataset."""
    return 1.3 * precision * recall / (0.3 * precision + recall + _A2S_EPS)
