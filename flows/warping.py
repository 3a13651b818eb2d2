"""Warping images along the flow, and the part of the flow that the camera causes.

Both work on targets: the position (x, y) that each pixel moves to, float32 (H, W, 2).
"""

from functools import lru_cache
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

Positions = NDArray[Any]
"""A position (x, y) in pixels for each pixel, float32 (H, W, 2)."""


@lru_cache(maxsize=4)
def make_pixel_grid(height: int, width: int) -> Positions:
    """Return the position of each pixel, read-only. With flow added, these are its targets."""
    grid = np.dstack(np.meshgrid(np.arange(width), np.arange(height))).astype(np.float32)
    grid.flags.writeable = False
    return grid


def warp_image(image: NDArray[Any], targets: Positions) -> NDArray[Any]:
    """Sample `image` at the `targets`; its border is repeated."""
    return cv2.remap(image, targets, None, cv2.INTER_LINEAR, None, cv2.BORDER_REPLICATE)


def is_inside(targets: Positions, margin: float = 0) -> NDArray[np.bool_]:
    """Return which `targets` are at least `margin` pixels inside the frame."""
    height, width = targets.shape[:2]
    return cv2.inRange(targets, (margin, margin), (width - 1 - margin, height - 1 - margin)) > 0


def fit_camera(targets: Positions, points: NDArray[np.bool_], max_residual: float) -> Positions:
    """Fit a homography to the motion, and return the targets that the camera alone would cause.

    If no homography fits, the camera is assumed to be still.

    Args:
        targets: The position that each pixel moves to.
        points: Which pixels to use for the fit, bool (H, W).
        max_residual: RANSAC's threshold for outliers, in pixels.
    """
    grid = make_pixel_grid(*targets.shape[:2])
    homography = cv2.findHomography(grid[points], targets[points], cv2.RANSAC, max_residual)[0]
    return grid if homography is None else cv2.perspectiveTransform(grid, homography)
