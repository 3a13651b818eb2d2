"""Occlusion by forward-backward consistency (Sundaram, Brox and Keutzer, ECCV 2010)."""

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import Flow

RELATIVE_TOLERANCE = 0.01
"""Allowed squared round-trip error, as a share of the squared lengths of both flows."""
ABSOLUTE_TOLERANCE = 0.5
"""Allowed squared round-trip error in px² on top of that."""


def find_occlusion(flow: Flow, reverse: Flow) -> NDArray[np.bool_]:
    """Return where `flow` (H, W, 2) cannot be trusted, bool (H, W).

    `reverse` is the flow from its target frame back. A pixel is occluded if the two do not lead
    back to it, or if it leaves the frame.
    """
    height, width = flow.shape[:2]
    u, v = cv2.split(np.asarray(flow, np.float32))
    x = u + np.arange(width, dtype=np.float32)
    y = v + np.arange(height, dtype=np.float32)[:, None]
    warped = cv2.remap(reverse, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    back_u, back_v = cv2.split(warped)
    error = np.square(u + back_u) + np.square(v + back_v)
    lengths = np.square(u) + np.square(v) + np.square(back_u) + np.square(back_v)
    leaves = (x < -0.5) | (x > width - 0.5) | (y < -0.5) | (y > height - 0.5)
    return np.asarray(leaves | (error > RELATIVE_TOLERANCE * lengths + ABSOLUTE_TOLERANCE))
