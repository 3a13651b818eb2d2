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
    """Return the occluded pixels of a frame, bool (H, W).

    A pixel is occluded if it leaves the frame, or if following `flow` and then `reverse` does not
    lead back to it.

    Args:
        flow: The flow from the frame to its target frame, (H, W, 2).
        reverse: The flow from the target frame back.
        scale: The size of both flows relative to the original frames, such as 0.5. The absolute
            tolerance is scaled to match.
    """
    flow = np.asarray(flow, np.float32)
    u, v = cv2.split(flow)
    targets = warping.make_pixel_grid(*flow.shape[:2]) + flow
    back_u, back_v = cv2.split(warping.warp_image(reverse, targets))
    squared_error = np.square(u + back_u) + np.square(v + back_v)
    squared_lengths = np.square(u) + np.square(v) + np.square(back_u) + np.square(back_v)
    leaves_frame = ~warping.is_inside(targets, margin=-0.5)
    tolerance = RELATIVE_TOLERANCE * squared_lengths + ABSOLUTE_TOLERANCE * scale**2
    return np.asarray(leaves_frame | (squared_error > tolerance))
