"""Crop or resize the flow of other programs to the size of its frames (`fit_flow`)."""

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


def choose_change(flow_size: Size, frame_size: Size) -> Change | None:
    """Return how to bring flow from the size `flow_size` to `frame_size`, both (height, width).

    None means that the sizes are equal, or that neither cropping nor resizing would be right.
    """
    if flow_size == frame_size:
        return None
    if flow_size == tuple(side + -side % PADDING_MULTIPLE for side in frame_size):
        return "crop"
    # the same aspect ratio, if the smaller one may be rounded by a pixel
    is_similar = abs(flow_size[0] * frame_size[1] - flow_size[1] * frame_size[0]) < max(
        *flow_size, *frame_size
    )
    return "resize" if is_similar else None


def fit_flow(file: Path, flow: NDArray[Any], frame_size: Size) -> NDArray[Any]:
    """Crop or resize vectors (H, W, 2) or a flow image (H, W, 3) to `frame_size`.

    Raises DataError, which names `file`, if the flow is neither padded nor of the same aspect
    ratio.
    """
    flow_size = flow.shape[:2]
    change = choose_change(flow_size, frame_size)
    if change is None:
        remedy = "Compute it at the size or the aspect ratio of the frames."
        images.check_size(file, flow_size, frame_size, "like its frame", remedy)
        return flow
    if change == "crop":  # centred; an odd pixel of padding is at the bottom or right
        top, left = (
            (padded - side) // 2 for padded, side in zip(flow_size, frame_size, strict=True)
        )
        return np.ascontiguousarray(flow[top : top + frame_size[0], left : left + frame_size[1]])
    interpolation = cv2.INTER_AREA if flow_size > frame_size else cv2.INTER_LINEAR
    resized = cv2.resize(flow, frame_size[::-1], interpolation=interpolation)
    if flow.shape[2] == 3:  # a flow image; vectors are in pixels, so they must be scaled too
        return resized
    return resized * np.array(
        [frame_size[1] / flow_size[1], frame_size[0] / flow_size[0]], np.float32
    )
