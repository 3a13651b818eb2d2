"""Adapt flow to the augmentation of its clip.

After a flip or rotation, motion has another direction: `rotate_vectors` corrects flow vectors, and
`rotate_colours` corrects flow images, whose hue shows the direction. For a clip that skips frames,
`compose_vectors` chains consecutive flow fields.

Shapes: T frames of a clip, H W rows and columns.
"""

import math
from functools import cache, lru_cache
from typing import Any

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from vsodpipe.errors import UsageError
from vsodpipe.flows.colour import turned
from vsodpipe.runtime import opencv

_LEVELS = 255
"""The largest value of a uint8 channel."""
_HUES = 6 * _LEVELS
"""Number of fully saturated colours in uint8 RGB."""
_TABLE_ENTRIES = 2**16
"""Length that OpenCV requires of a lookup table for uint16."""


def rotate_vectors(
    flow: Tensor, *, mirrored: bool, angle: float = 0.0, stretch: float = 1.0
) -> Tensor:
    """Turn flow vectors as a flip and a rotation of their frame would. Pixels do not move.

    Args:
        flow: The vectors (u, v), (..., 2, H, W).
        mirrored: Whether left and right are swapped first.
        angle: The rotation in degrees, counter-clockwise.
        stretch: The frame's width/height ratio, divided by the ratio before it was resized.
    """
    u, v = flow.unbind(-3)
    if mirrored:
        u = -u
    if angle:  # y points down
        cos = math.cos(math.radians(angle))
        sin = math.sin(math.radians(angle))
        return torch.stack([u * cos + v * (sin * stretch), v * cos - u * (sin / stretch)], -3)
    return torch.stack([u, v], -3) if mirrored else flow


def rotate_colours(image: NDArray[Any], *, mirrored: bool, angle: float = 0.0) -> NDArray[Any]:
    """Recolour a flow image, uint8 (H, W, 3), as if its vectors were mirrored and rotated.

    Each pixel is split as grey + chroma * saturated colour, and only the saturated colour changes.
    Looking that up in a table is several times as fast as `flows.colour.turned` on all pixels.
    """
    if fault := opencv.find_fault():
        raise UsageError(fault)
    red, green, blue = cv2.split(image)
    grey = cv2.min(cv2.min(red, green), blue)
    chroma = cv2.max(cv2.max(red, green), blue) - grey
    # The hue depends only on red - green and green - blue, which index a 2D table.
    column = cv2.addWeighted(red, 1, green, -1, _LEVELS, dtype=cv2.CV_32F)
    row = cv2.addWeighted(green, 1, blue, -1, _LEVELS, dtype=cv2.CV_32F)
    hues = cv2.remap(_tabulate_hues(), column, row, cv2.INTER_NEAREST)
    channels = [
        cv2.add(cv2.multiply(cv2.LUT(hues, saturated), chroma, scale=1 / _LEVELS), grey)
        for saturated in _rotate_hues(mirrored, angle)
    ]
    return cv2.merge(channels)


@cache
def _tabulate_hues() -> NDArray[np.uint16]:
    """Return a table of hue numbers, indexed by [green - blue + 255, red - green + 255]."""
    green, red_minus_green = np.mgrid[-_LEVELS : _LEVELS + 1, -_LEVELS : _LEVELS + 1]
    colours = np.dstack([green + red_minus_green, green, np.zeros_like(green)]).astype(np.float32)
    degrees = cv2.cvtColor(colours - colours.min(2, keepdims=True), cv2.COLOR_RGB2HSV)[..., 0]
    return np.asarray(np.rint(degrees * _HUES / 360) % _HUES, np.uint16)


@cache
def _list_saturated_colours() -> NDArray[np.uint8]:
    """Return the saturated colour of each hue, (1, _HUES, 3)."""
    hsv = np.full((1, _HUES, 3), (0, 1, _LEVELS), np.float32)
    hsv[..., 0] = np.arange(_HUES) * 360 / _HUES
    return np.rint(cv2.cvtColor(hsv, cv2.COLOR_HSV2RGB)).astype(np.uint8)


@lru_cache(16)
def _rotate_hues(mirrored: bool, angle: float) -> NDArray[np.uint8]:
    """Return the saturated colour that each hue becomes: a lookup table for each channel."""
    tables = np.zeros((3, _TABLE_ENTRIES), np.uint8)
    tables[:, :_HUES] = turned(_list_saturated_colours(), mirrored=mirrored, angle=angle)[0].T
    return tables


def compose_vectors(fields: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return the flow (2, H, W) over consecutive flow fields, (T, 2, H, W).

    Each pixel is tracked from field to field. Outside the image, the flow of the border applies.
    """
    height, width = fields.shape[-2:]
    columns = np.arange(width, dtype=np.float32)
    rows = np.arange(height, dtype=np.float32)[:, None]
    total: NDArray[np.float32] = fields[0].copy()
    for field in fields[1:]:
        x = columns + total[0]
        y = rows + total[1]
        for component, plane in zip(total, field, strict=True):
            component += cv2.remap(plane, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    return total
