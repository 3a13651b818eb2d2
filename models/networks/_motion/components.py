"""Masks, the separate things in them, and boxes around them.

A box is (2, 2): the top left and the bottom right corner as (x, y), in shares of the picture.
"""

from collections.abc import Sequence

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor

Crop = tuple[slice, slice]
"""Rows and columns of a part of a frame."""

SURE = 6.0
"""Logit of what surely is the object."""
SMALLEST, LONGEST = 0.16, 1.5
"""Of a crop: its sides as a share of the frame's longer one, and the ratio of its sides."""


def resized(x: Tensor, size: Sequence[int]) -> Tensor:
    """Return (..., H, W) at another size."""
    planes = x.reshape(1, -1, *x.shape[-2:])
    shrinks = size[0] < x.shape[-2] or size[1] < x.shape[-1]
    planes = F.interpolate(planes, tuple(size), mode="bilinear", antialias=shrinks)
    return planes.reshape(*x.shape[:-2], *size)


def iou(masks: Tensor, mask: Tensor) -> Tensor:
    """Return the intersection over union of `masks` (..., H, W) with a mask; 0 if empty."""
    return (masks & mask).sum((-2, -1)) / (masks | mask).sum((-2, -1)).clamp_min(1)


def things(mask: Tensor, least: float) -> list[Tensor]:
    """Return the separate parts of a mask, from the largest down to a share `least` of it."""
    joined = cv2.dilate(mask.byte().cpu().numpy(), np.ones((3, 3), np.uint8))
    labels = torch.from_numpy(cv2.connectedComponents(joined)[1]).to(mask.device) * mask
    areas, order = labels.flatten().bincount()[1:].sort(descending=True, stable=True)
    return [labels == label + 1 for label in order[areas > least * areas[:1]]]


def box(mask: Tensor) -> Tensor:
    """Return the box around a mask (H, W); the whole picture if it is empty."""
    x, y, width, height = cv2.boundingRect(mask.byte().cpu().numpy())
    size = mask.shape[::-1]
    corners = ((x, y), (x + width, y + height)) if width else ((0, 0), size)
    return (torch.tensor(corners) / torch.tensor(size)).to(mask.device)


def crop_around(corners: Tensor, size: Sequence[int], margin: float = 1.5) -> Crop:
    """Return the part of a frame around boxes (*, 2), `margin` times as large as they are."""
    frame = torch.tensor(size)
    low, high = (corners.cpu().flip(1) * frame).aminmax(dim=0)
    sides = (margin * (high - low)).clamp_min(SMALLEST * max(size))
    sides = sides.clamp_min(sides.max() / LONGEST).ceil().minimum(frame)
    start = ((low + high - sides) / 2).clamp_min(0).minimum(frame - sides).int()
    rows, cols = map(slice, start.tolist(), (start + sides.int()).tolist())
    return rows, cols


def pasted(logits: Tensor, crop: Crop, size: Sequence[int]) -> Tensor:
    """Return the logits of a whole frame, given those of a crop at any size."""
    frame = logits.new_full(tuple(size), -SURE)
    # bicubic keeps thin parts, whose peaks a bilinear enlargement would flatten
    levels = F.interpolate(logits[None, None], frame[crop].shape, mode="bicubic")
    frame[crop] = levels[0, 0].clamp_(-SURE, SURE)
    return frame
