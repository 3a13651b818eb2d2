"""Training augmentation of clips: crop, flip, rotation and colour jitter.

All frames of a clip get the same change. Flow vectors are flipped and rotated with the frame. Flow
colours are not adapted to flips and rotations, as in published training code, unless the recipe
sets `turn_flow`. See `clip_tensors` for the shapes.
"""

from collections.abc import Sequence

import cv2
import numpy as np
import torch

from vsodpipe.arrays import ROLES
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.stream.transforms import kernels
from vsodpipe.stream.transforms.clip_tensors import (
    Change,
    ClipTensors,
    has_exact_values,
    is_binary,
    is_vectors,
)
from vsodpipe.stream.transforms.flow_changes import rotate_colours, rotate_vectors
from vsodpipe.stream.transforms.kernels import Image

_BLACK = (0, 0, 0)
_COLOUR_CHANGES = (
    kernels.adjust_brightness,
    kernels.adjust_contrast,
    kernels.adjust_saturation,
    kernels.adjust_sharpness,
)
"""In the order of `Change.factors`."""


def augment(
    clip: ClipTensors,
    change: Change,
    native: tuple[int, int],
    *,
    soft: bool = False,
    enlarge_to: tuple[int, int] | None = None,
) -> ClipTensors:
    """Return the clip after crop, flip, rotation and colour changes, in this order.

    Crop and rotation are those of the frame at its `native` (H, W): a store may hold it smaller,
    and stretched to another aspect ratio, which a plain rotation would turn into a shear.
    Masks are rotated with nearest-neighbour interpolation, `soft` ones bilinearly. Images that end
    up smaller than `enlarge_to` (H, W) are resized to it in the same way; shrinking needs the
    antialiasing of `clip_tensors.resize`.
    """
    rows, columns = map(_crop_centre, clip["img"].shape[-2:], change.cut, native)
    stretch = clip["img"].shape[-1] * native[0] / (clip["img"].shape[-2] * native[1])
    result = {}
    for key, value in clip.items():
        cropped = value[..., rows, columns]
        if is_vectors(value):
            planes = [_warp(plane, change, stretch) for plane in cropped.flatten(0, 1).numpy()]
            vectors = torch.from_numpy(np.stack(planes)).view(cropped.shape)
            result[key] = rotate_vectors(
                vectors, mirrored=change.flip, angle=change.angle, stretch=stretch
            )
            continue
        # OpenCV takes neither bool nor int64, and float32 holds their values
        images = (
            (cropped.float() if has_exact_values(value) else cropped).permute(0, 2, 3, 1).numpy()
        )
        frames, height, width, channels = images.shape
        if enlarge_to and height <= enlarge_to[0] and width <= enlarge_to[1]:
            height, width = enlarge_to
        nearest = is_binary(key, soft) or has_exact_values(value)
        interpolation = cv2.INTER_NEAREST_EXACT if nearest else cv2.INTER_LINEAR
        out = np.empty((frames, height, width, channels), images.dtype)
        for image, target in zip(images, out, strict=True):
            changed = _augment_image(key, image, change, stretch, nearest)
            cv2.resize(changed, (width, height), target, interpolation=interpolation)
        result[key] = torch.from_numpy(out).permute(0, 3, 1, 2).to(value.dtype)
    return result


def _crop_centre(side: int, cut: int, native_side: int) -> slice:
    length = max(1, side - round(cut * side / native_side))
    start = round((side - length) / 2)
    return slice(start, start + length)


def _augment_image(key: str, image: Image, change: Change, stretch: float, nearest: bool) -> Image:
    fill = (ROLES["flow_image"].fill,) * 3 if key in FLOW_KEYS else _BLACK
    image = _warp(image, change, stretch, fill, nearest=nearest)
    if key in FLOW_KEYS and change.turn_flow:  # colours show native directions at any size
        return rotate_colours(image, mirrored=change.flip, angle=change.angle)
    return _adjust_colours(image, change.factors) if key == "img" else image


def _warp(
    image: Image,
    change: Change,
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
