"""End-point error (EPE) and outliers of optical flow."""

import math
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError

OUTLIER_PIXELS = 3.0
"""KITTI's rule: an outlier has an error above this many pixels, and above `OUTLIER_SHARE`."""
OUTLIER_SHARE = 0.05
"""The error of an outlier is above this share of the true motion."""


@dataclass(frozen=True)
class FlowError:
    """The error of one flow field."""

    epe: float
    """Mean end-point error in pixels; NaN without `pixels`."""
    outliers: int
    pixels: int
    """Pixels with ground truth."""


def measure_flow_error(
    flow: NDArray[np.floating], truth: NDArray[np.floating], valid: NDArray[np.bool_] | None = None
) -> FlowError:
    """Return the EPE in pixels and the outliers of `flow` against `truth`, both (H, W, 2).

    `valid` is bool (H, W); by default, all pixels count. The EPE is NaN if none is valid.
    """
    if flow.shape != truth.shape or flow.ndim != 3 or flow.shape[2] != 2:
        raise DataError(
            f"end-point error: expected two flows of the same size (H, W, 2), "
            f"got {flow.shape} and {truth.shape}."
        )
    if valid is not None and (valid.shape != flow.shape[:2] or valid.dtype != np.bool_):
        raise DataError(
            f"end-point error: expected valid as bool {flow.shape[:2]}, "
            f"got {valid.dtype} {valid.shape}."
        )
    pixels = np.s_[:] if valid is None else valid
    true_flow = truth[pixels].astype(np.float64)
    distance = np.hypot(*np.moveaxis(flow[pixels] - true_flow, -1, 0))
    motion = np.hypot(*np.moveaxis(true_flow, -1, 0))
    outliers = (distance > OUTLIER_PIXELS) & (distance > OUTLIER_SHARE * motion)
    epe = float(distance.mean()) if distance.size else math.nan
    return FlowError(epe, int(outliers.sum()), distance.size)
