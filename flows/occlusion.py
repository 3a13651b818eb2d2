"""Occlusion by forward-backward consistency (Sundaram, Brox and Keutzer, ECCV 2010)."""

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import Flow, warping

RELATIVE_TOLERANCE = 0.01
"""Allowed squared round-trip error, as a share of the squared lengths of both flows."""
ABSOLUTE_TOLERANCE = 0.5
"""Allowed squared round-trip error in px² on top of that."""


def find_occlusion(flow: Flow, reverse: Flow, scale: float = 1) -> NDArray[np.bool_]:
    """Return where `flow` (H, W, 2) cannot be trusted, bool (H, W).

    `reverse` is the flow from its target frame back. A pixel is occluded if the two do not lead
    back to it, or if it leaves the frame. Both have `scale` times the size of the original frames,
    in whose pixels the tolerance applies.
    """
    flow = np.asarray(flow, np.float32)
    u, v = cv2.split(flow)
    targets = warping.make_pixel_grid(*flow.shape[:2]) + flow
    back_u, back_v = cv2.split(warping.warp_image(reverse, targets))
    error = np.square(u + back_u) + np.square(v + back_v)
    lengths = np.square(u) + np.square(v) + np.square(back_u) + np.square(back_v)
    leaves = ~warping.is_inside(targets, margin=-0.5)
    tolerance = RELATIVE_TOLERANCE * lengths + ABSOLUTE_TOLERANCE * scale**2
    return np.asarray(leaves | (error > tolerance))
