"""Bring the flow of other programs to the size of its frames."""

from pathlib import Path
from typing import Any, Literal

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.io import images

Size = tuple[int, ...]
Change = Literal["crop", "resize"]

PADDING_MULTIPLE = 8
"""RAFT's own code pads both sides to a multiple of this many pixels."""
NOTES: dict[Change, str] = {
    "crop": "the flow is padded to a multiple of 8, as by RAFT's code, so it is cropped",
    "resize": "the flow has another size than the frames, so it is resized, and vectors are scaled",
}


def choose_change(actual: Size, size: Size) -> Change | None:
    """Return how to bring flow from the size `actual` to `size`, both (height, width).

    None means that the sizes are equal, or that neither cropping nor resizing would be right.
    """
    if actual == size:
        return None
    if actual == tuple(side + -side % PADDING_MULTIPLE for side in size):
        return "crop"
    # the same aspect ratio, if the smaller one may be rounded by a pixel
    is_similar = abs(actual[0] * size[1] - actual[1] * size[0]) < max(*actual, *size)
    return "resize" if is_similar else None


def fit_flow(file: Path, flow: NDArray[Any], size: Size) -> NDArray[Any]:
    """Return the vectors (H, W, 2) or the flow image (H, W, 3) of `file` at this `size`.

    Raises DataError if it is neither padded, nor has the same aspect ratio.
    """
    actual = flow.shape[:2]
    change = choose_change(actual, size)
    if change is None:
        remedy = "Compute it at the size or the aspect ratio of the frames."
        images.check_size(file, actual, size, "like its frame", remedy)
        return flow
    if change == "crop":  # an odd pixel is at the end
        top, left = ((padded - side) // 2 for padded, side in zip(actual, size, strict=True))
        return np.ascontiguousarray(flow[top : top + size[0], left : left + size[1]])
    interpolation = cv2.INTER_AREA if actual > size else cv2.INTER_LINEAR
    resized = cv2.resize(flow, size[::-1], interpolation=interpolation)
    if flow.shape[2] == 3:
        return resized
    return resized * np.array([size[1] / actual[1], size[0] / actual[0]], np.float32)
