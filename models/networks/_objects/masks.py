"""Masks, their connected components, and boxes and crops around them.

A box is (2, 2): the top left and the bottom right corner as (x, y), in 0..1.
"""

from collections.abc import Sequence

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor

Crop = tuple[slice, slice]
"""Rows and columns of a part of a frame."""

MAX_LOGIT = 6.0
"""Logit of what certainly is the object; its negative is certain background."""
MIN_COMPONENT_AREA = 0.04
"""Connected components are ignored up to this share of the largest one."""
MIN_CROP_SIDE = 0.16
"""Smallest side of a crop, as a share of the frame's longer side."""
MAX_CROP_ASPECT_RATIO = 1.5
"""Largest ratio of the sides of a crop."""


def iou(masks: Tensor, mask: Tensor) -> Tensor:
    """Return the intersection over union of `masks` (..., H, W) with a `mask`; 0 if empty."""
    return (masks & mask).sum((-2, -1)) / (masks | mask).sum((-2, -1)).clamp_min(1)


def connected_components(mask: Tensor) -> list[Tensor]:
    """Return the connected components of `mask` (H, W), largest first; small gaps are bridged."""
    dilated = cv2.dilate(mask.byte().cpu().numpy(), np.ones((3, 3), np.uint8))
    labels = torch.from_numpy(cv2.connectedComponents(dilated)[1]).to(mask.device) * mask
    areas, order = labels.flatten().bincount()[1:].sort(descending=True, stable=True)
    return [labels == label + 1 for label in order[areas > MIN_COMPONENT_AREA * areas[:1]]]


def isolate_component(logits: Tensor, component: Tensor) -> Tensor:
    """Return `logits` that are negative everywhere outside the mask `component`."""
    return torch.where(component, logits, -logits.abs())


def bounding_box(mask: Tensor) -> Tensor:
    """Return the box around `mask` (H, W); the whole image if it is empty."""
    x, y, width, height = cv2.boundingRect(mask.byte().cpu().numpy())
    size = mask.shape[::-1]
    corners = ((x, y), (x + width, y + height)) if width else ((0, 0), size)
    return (torch.tensor(corners) / torch.tensor(size)).to(mask.device)


def crop_around(corners: Tensor, size: Sequence[int], margin: float) -> Crop:
    """Return a crop of a frame of `size`, `margin` times as large as the `corners` (*, 2) span."""
    frame = torch.tensor(size)
    low, high = (corners.cpu().flip(1) * frame).aminmax(dim=0)
    sides = (margin * (high - low)).clamp_min(MIN_CROP_SIDE * max(size))
    sides = sides.clamp_min(sides.max() / MAX_CROP_ASPECT_RATIO).ceil().minimum(frame)
    start = ((low + high - sides) / 2).clamp_min(0).minimum(frame - sides).int()
    rows, cols = map(slice, start.tolist(), (start + sides.int()).tolist(), strict=True)
    return rows, cols


def paste_crop(logits: Tensor, crop: Crop, size: Sequence[int]) -> Tensor:
    """Return the logits of a whole frame of `size`, given the `logits` of a `crop` at any size."""
    frame = logits.new_full(tuple(size), -MAX_LOGIT)
    # bicubic keeps thin parts, whose peaks bilinear upsampling would flatten
    upsampled = F.interpolate(logits[None, None], frame[crop].shape, mode="bicubic")
    frame[crop] = upsampled[0, 0].clamp_(-MAX_LOGIT, MAX_LOGIT)
    return frame
