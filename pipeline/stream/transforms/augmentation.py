"""Training augmentation of clips: crop, flip, rotation and colour jitter (`augment`).

A clip is a dict of tensors (frames, C, H, W), and `AugmentParams` holds the random parameters,
which are the same for all its frames. Flow vectors are flipped and rotated with the frame. The
colours of flow images are not adapted, as in published training code, unless the recipe sets
`turn_flow`.

A store may hold frames at another aspect ratio. `stretch` is the stored width/height ratio divided
by the original one; a rotation that ignored it would shear the scene.
"""

from collections.abc import Sequence

import cv2
import numpy as np
import torch

from vsodpipe.arrays import ROLES
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.stream.transforms import kernels
from vsodpipe.stream.transforms.clip_tensors import (
    AugmentParams,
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
"""In the order of `AugmentParams.factors`."""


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
    planes = [_flip_and_rotate(plane, change, stretch) for plane in flow.flatten(0, 1).numpy()]
    vectors = torch.from_numpy(np.stack(planes)).view(flow.shape)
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
