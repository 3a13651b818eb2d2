"""Training augmentation of clips: crop, flip, rotation and colour jitter (`augment`).

A clip is a dict of tensors (frames, C, H, W), and `AugmentParams` holds the random parameters,
which are the same for all its frames. Flow vectors are flipped and rotated with the frame. If the
recipe has `turn_flow`, `rotate_colours` turns the hue of flow images, which shows the direction.

A store may hold frames at another aspect ratio. `stretch` is the stored width/height ratio divided
by the original one; a rotation that ignored it would shear the scene.
"""

import math
from collections.abc import Sequence
from functools import cache, lru_cache
from typing import Any

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from vsodpipe.arrays import ROLES
from vsodpipe.errors import UsageError
from vsodpipe.flows.colour import turned
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.runtime import opencv
from vsodpipe.stream.transforms import kernels
from vsodpipe.stream.transforms.clip_tensors import (
    AugmentParams,
    ClipTensors,
    has_exact_values,
    is_binary,
    is_vectors,
    resample_vectors,
)
from vsodpipe.stream.transforms.kernels import Image

_BLACK = (0, 0, 0)
_COLOUR_CHANGES = (
    kernels.adjust_brightness,
    kernels.adjust_contrast,
    kernels.adjust_saturation,
    kernels.adjust_sharpness,
)
"""In the order of `AugmentParams.factors`."""
_LEVELS = 255
"""The largest value of a uint8 channel."""
_TABLE_ENTRIES = 2**16
"""Length that OpenCV requires of a lookup table for uint16."""


def augment(
    clip: ClipTensors,
    change: AugmentParams,
    native_size: tuple[int, int],
    *,
    soft: bool = False,
    enlarge_to: tuple[int, int] | None = None,
) -> ClipTensors:
    """Return the clip after crop, flip, rotation and colour changes, in this order.

    Args:
        clip: The tensors of the clip, including `img`.
        change: The parameters of the augmentation.
        native_size: The original (H, W) of the frames, to which crop and rotation refer.
        soft: Whether `gt` has grey levels, and is interpolated bilinearly, unlike other masks.
        enlarge_to: Images that are smaller than this (H, W) after the crop are resized to it.
            Larger ones are not, as shrinking needs the antialiasing of `clip_tensors.resize`.
    """
    height, width = clip["img"].shape[-2:]
    native_height, native_width = native_size
    removed_rows, removed_columns = change.crop
    rows = _crop_centre(height, removed_rows, native_height)
    columns = _crop_centre(width, removed_columns, native_width)
    stretch = width * native_height / (height * native_width)
    result = {}
    for key, value in clip.items():
        cropped = value[..., rows, columns]
        if is_vectors(value):
            result[key] = _augment_vectors(cropped, change, stretch)
        else:
            result[key] = _augment_and_enlarge(key, cropped, change, stretch, soft, enlarge_to)
    return result


def _augment_vectors(flow: torch.Tensor, change: AugmentParams, stretch: float) -> torch.Tensor:
    """Flip and rotate flow: first move its pixels, then turn its vectors."""

    def move_pixels(fields: Tensor) -> Tensor:
        planes = [
            _flip_and_rotate(plane, change, stretch) for plane in fields.flatten(0, 1).numpy()
        ]
        return torch.from_numpy(np.stack(planes)).view(fields.shape)

    vectors = resample_vectors(flow, move_pixels) if change.angle else move_pixels(flow)
    return rotate_vectors(vectors, mirrored=change.flip, angle=change.angle, stretch=stretch)


def _augment_and_enlarge(
    key: str,
    frames: torch.Tensor,
    change: AugmentParams,
    stretch: float,
    soft: bool,
    enlarge_to: tuple[int, int] | None,
) -> torch.Tensor:
    """Augment the cropped images or masks of one key; see `augment` for the arguments."""
    # OpenCV takes neither bool nor int64, and float32 holds their values
    values = frames.float() if has_exact_values(frames) else frames
    images = values.permute(0, 2, 3, 1).numpy()
    frame_count, height, width, channels = images.shape
    if enlarge_to and height <= enlarge_to[0] and width <= enlarge_to[1]:
        height, width = enlarge_to
    nearest = is_binary(key, soft) or has_exact_values(frames)
    interpolation = cv2.INTER_NEAREST_EXACT if nearest else cv2.INTER_LINEAR
    out = np.empty((frame_count, height, width, channels), images.dtype)
    for image, target in zip(images, out, strict=True):
        changed = _augment_image(key, image, change, stretch, nearest)
        cv2.resize(changed, (width, height), target, interpolation=interpolation)
    return torch.from_numpy(out).permute(0, 3, 1, 2).to(frames.dtype)


def _crop_centre(side: int, removed_pixels: int, native_side: int) -> slice:
    """Return the central part of an axis; `removed_pixels` counts in the original resolution."""
    length = max(1, side - round(removed_pixels * side / native_side))
    start = round((side - length) / 2)
    return slice(start, start + length)


def _augment_image(
    key: str, image: Image, change: AugmentParams, stretch: float, nearest: bool
) -> Image:
    """Flip and rotate one image (H, W, C). Only `img` also gets the colour jitter."""
    fill = (ROLES["flow_image"].fill,) * 3 if key in FLOW_KEYS else _BLACK
    image = _flip_and_rotate(image, change, stretch, fill, nearest=nearest)
    if key in FLOW_KEYS and change.turn_flow:  # colours show native directions at any size
        return rotate_colours(image, mirrored=change.flip, angle=change.angle)
    return _adjust_colours(image, change.factors) if key == "img" else image


def _flip_and_rotate(
    image: Image,
    change: AugmentParams,
    stretch: float,
    fill: tuple[int, ...] = _BLACK,
    *,
    nearest: bool = False,
) -> Image:
    """Flip an image and rotate it about its centre, in one pass; see `kernels.make_rotation`."""
    if not change.angle:
        return cv2.flip(image, 1) if change.flip else image
    height, width = image.shape[:2]
    matrix = kernels.make_rotation((height, width), change.angle, stretch)
    if change.flip:
        matrix = matrix @ np.array([[-1, 0, width - 1], [0, 1, 0], [0, 0, 1]])
    return kernels.warp(image, matrix, fill, nearest=nearest)


def _adjust_colours(image: Image, factors: Sequence[float]) -> Image:
    """Change brightness, contrast, saturation and sharpness, each clipped to 0..255."""
    for adjust, factor in zip(_COLOUR_CHANGES, factors, strict=True):
        if factor != 1:
            image = adjust(image, factor)
    return image


_HUES = 6 * _LEVELS
"""Number of fully saturated colours in uint8 RGB."""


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


def rotate_image_colours(images: Tensor, *, mirrored: bool, angle: float = 0.0) -> Tensor:
    """Do the same for flow images as a uint8 tensor (..., 3, H, W), on its device."""
    if not images.is_cpu:
        return rotate_colours_in_torch(images, mirrored=mirrored, angle=angle)
    arrays = images.reshape(-1, *images.shape[-3:]).permute(0, 2, 3, 1).contiguous().numpy()
    colours = [rotate_colours(array, mirrored=mirrored, angle=angle) for array in arrays]
    return torch.from_numpy(np.stack(colours)).permute(0, 3, 1, 2).reshape(images.shape)


def rotate_colours_in_torch(images: Tensor, *, mirrored: bool, angle: float) -> Tensor:
    """Compute `rotate_colours` for a uint8 tensor (..., 3, H, W) without OpenCV."""
    hue_table = torch.from_numpy(_tabulate_hues().astype(np.int32)).to(images.device)
    saturated = torch.from_numpy(_rotate_hues(mirrored, angle)[:, :_HUES]).to(images.device)
    red, green, blue = images.int().unbind(-3)
    hues = hue_table[green - blue + _LEVELS, red - green + _LEVELS]
    grey = images.amin(-3, keepdim=True)
    chroma = images.amax(-3, keepdim=True) - grey
    return (saturated[:, hues].movedim(0, -3) * (chroma / _LEVELS)).round().byte() + grey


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
