"""Bounding boxes. Most of a frame is empty background, which the metrics need not visit."""

import cv2
import numpy as np
from numpy.typing import NDArray

Box = tuple[slice, slice]
"""Rows and columns of an image; they may end beyond it."""


def find_box(image: NDArray[np.uint8] | NDArray[np.bool_], margin: int = 0) -> Box:
    """Return the box of the nonzero pixels of `image` (H, W), plus `margin` pixels on each side."""
    left, top, width, height = cv2.boundingRect(image.view(np.uint8))
    return pad_box(np.s_[top : top + height, left : left + width], margin)


def pad_box(box: Box, margin: int) -> Box:
    """Return `box` with `margin` more pixels on each side."""
    rows, columns = (slice(max(side.start - margin, 0), side.stop + margin) for side in box)
    return rows, columns
