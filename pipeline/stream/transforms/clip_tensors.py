"""Basic operations on clips, which are dicts of tensors (T, C, H, W) with T frames.

- `resize` resizes each tensor with the interpolation that suits its content.
- `to_float` converts uint8 to the normalised floats of a network. `write_floats` does the same into
  existing memory, and `normalise` starts from floats in 0..1.
- `sample_change` samples the parameters of an augmentation, which `augmentation.py` applies.
"""

from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any, NamedTuple

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from numpy.typing import NDArray
from PIL import Image
from torch import Tensor

from vsodpipe import arrays
from vsodpipe.flows.foreign import sparse_flow
from vsodpipe.models.recipe import FLOW_KEYS, Augment, Data

ClipTensors = dict[str, Tensor]
"""Tensors (T, C, H, W) by key. Images and scalar maps are uint8, and so are the MASKS: 0 and 1, or
0 to 255 if soft. Flow vectors are float32 (T, 2, H, W), x then y in pixels of that size. The other
maps tell their role by their dtype: bool, int64 for labels, or float32 of one or three channels.
"""

MASKS = tuple(a.key for a in arrays.TABLE.values() if a.role.name == "mask" and not a.is_sparse)
"""The keys that are uint8 with one channel of 0 and 1."""
ZERO_FLOW = "has_zero_flow"
"""The key of a uint8 batch, shaped like `valid`, that flags the samples whose flow image must be 0
after normalisation. No uint8 value gives that."""


def has_exact_values(value: Tensor) -> bool:
    """Return whether a tensor holds a map of labels or flags, which must not be interpolated."""
    return value.dtype in (torch.bool, torch.int64)


def resize_exactly(value: Tensor, size: tuple[int, int]) -> Tensor:
    """Return labels or flags (T, 1, H, W) at `size`, by nearest neighbour."""
    return F.interpolate(value.float(), size, mode="nearest-exact").to(value.dtype)


def is_binary(key: str, soft: bool) -> bool:
    """Return whether `key` is a mask of 0 and 1; `soft` ground truth has grey levels."""
    return key in MASKS and not (soft and key == "gt")


def has_augmentation(options: Augment) -> bool:
    """Return whether these options change anything."""
    rotates = options.rotate and options.rotate_probability
    jitters = any(bounds != (1.0, 1.0) for bounds in _list_jitter_ranges(options))
    return bool(options.crop or options.flip or rotates) or jitters


def _list_jitter_ranges(options: Augment) -> tuple[tuple[float, float], ...]:
    return options.brightness, options.contrast, options.saturation, options.sharpness


class AugmentParams(NamedTuple):
    """The parameters of one random augmentation."""

    crop: tuple[int, int]
    """Rows and columns that the centre crop removes, in pixels of the original frame."""
    flip: bool
    angle: float
    """Degrees, counter-clockwise."""
    factors: tuple[float, ...]
    """Brightness, contrast, saturation and sharpness."""
    turn_flow: bool = False
    """Whether to adapt the colours of flow images."""

    @property
    def only_flips(self) -> bool:
        """Whether this is at most a flip."""
        return self == NO_CHANGE._replace(flip=self.flip)


NO_CHANGE = AugmentParams((0, 0), False, 0.0, (1.0, 1.0, 1.0, 1.0))
"""The augmentation that changes nothing."""


def sample_change(options: Augment, rng: np.random.Generator) -> AugmentParams:
    """Sample the parameters of an augmentation from the ranges in `options`."""
    crop = rng.integers(0, options.crop + 1, 2).tolist() if options.crop else (0, 0)
    flip = bool(rng.random() < options.flip)
    is_rotated = options.rotate and rng.random() < options.rotate_probability
    angle = float(rng.uniform(-options.rotate, options.rotate)) if is_rotated else 0.0
    factors = (
        float(rng.uniform(*bounds)) if bounds != (1.0, 1.0) else 1.0
        for bounds in _list_jitter_ranges(options)
    )
    turn_flow = options.turn_flow and (flip or bool(angle))
    return AugmentParams((crop[0], crop[1]), flip, angle, tuple(factors), turn_flow)


def flip_in_place(frames: NDArray[Any]) -> None:
    """Flip uint8 (T, H, W, C), or vectors or other maps (T, C, H, W), as `augment` does.

    This is ten times faster than with tensors.
    """
    if frames.dtype != np.uint8 and frames.shape[1] != 2:
        frames[...] = frames[..., ::-1]
        return
    are_vectors = frames.dtype == np.float32
    planes = frames.reshape(-1, *frames.shape[2:]) if are_vectors else frames
    for plane in planes:
        cv2.flip(plane, 1, plane)
    if are_vectors:
        np.negative(frames[:, 0], out=frames[:, 0])


def resize(
    clip: ClipTensors, size: tuple[int, int], rule: str = "bilinear", *, soft: bool = False
) -> ClipTensors:
    """Return the clip at `size` (H, W).

    Masks and labels are resized by nearest neighbour; flow vectors and scalar maps bilinearly.

    Args:
        clip: The tensors, by key.
        size: The new height and width.
        rule: The interpolation of RGB images, "bilinear" or "bicubic"; antialiased as in Pillow.
        soft: Whether `gt` has grey levels, and is resized bilinearly.
    """
    return {key: _resize_tensor(key, value, size, rule, soft) for key, value in clip.items()}


def _resize_tensor(key: str, value: Tensor, size: tuple[int, int], rule: str, soft: bool) -> Tensor:
    height, width = value.shape[-2:]
    if (height, width) == size:
        return value
    if has_exact_values(value):
        return resize_exactly(value, size)
    if is_binary(key, soft):
        return F.interpolate(value, size, mode="nearest-exact")
    if rule == "bicubic" and value.shape[-3] == 3 and value.dtype == torch.uint8:
        return torch.stack([_resize_bicubic(image, size) for image in value])
    interpolate = partial(F.interpolate, size=size, mode="bilinear", antialias=True)
    if not is_vectors(value):
        return interpolate(value)
    # contiguous is three times as fast as with x and y side by side in memory
    resized = resample_vectors(value.contiguous(), interpolate)
    resized *= torch.tensor((size[1] / width, size[0] / height)).view(2, 1, 1)  # in new pixels
    return resized


def resample_vectors(flow: Tensor, resample: Callable[[Tensor], Tensor]) -> Tensor:
    """Return `resample(flow)` for vectors (..., 2, H, W), without averaging unknown ones in.

    These are the zeros of sparse flow, such as the ground truth of KITTI.
    """
    resampled = resample(flow)
    if not flow.numel() or flow.is_meta:
        return resampled
    first_field = flow.detach()[(0,) * (flow.ndim - 3)].float().cpu().numpy()
    if not sparse_flow.is_sparse(first_field.transpose(1, 2, 0)):
        return resampled
    weights = resample(flow.ne(0).any(-3, keepdim=True).expand_as(flow).to(flow.dtype))
    is_known = weights > sparse_flow.MIN_KNOWN_WEIGHT
    return resampled * is_known / weights.clamp_min(sparse_flow.MIN_KNOWN_WEIGHT)


def _resize_bicubic(image: Tensor, size: tuple[int, int]) -> Tensor:
    # with Pillow, as in published code: torch differs by a grey level in 0.5 % of the pixels
    pillow_image = Image.fromarray(image.permute(1, 2, 0).numpy())
    resized = np.array(pillow_image.resize(size[::-1], Image.Resampling.BICUBIC))
    return torch.from_numpy(resized).permute(2, 0, 1)


def is_vectors(value: Tensor) -> bool:
    """Return whether a tensor (..., C, H, W) holds flow vectors rather than an image."""
    return value.shape[-3] == 2


def to_float(clip: ClipTensors, data: Data) -> ClipTensors:
    """Convert a clip or batch to the float32 tensors that a network takes.

    Images become 0..1. `img` and `ref_img` are then normalised with the recipe's `data.mean` and
    `data.std`, and so are flow images with `data.normalise_flow`. Floats and labels stay as they
    are. The result is the same on every device.
    """
    floats = {key: _convert_tensor(key, value, data) for key, value in clip.items()}
    if ZERO_FLOW in clip:
        is_zero = clip[ZERO_FLOW].reshape(len(clip[ZERO_FLOW]), -1)[:, 0]
        for key in floats.keys() & {"flow", "ref_flow"}:
            floats[key].masked_fill_(is_zero.view(-1, *[1] * (floats[key].ndim - 1)), 0)
    return floats


def _is_normalised(key: str, data: Data) -> bool:
    """Return whether the recipe's mean and std apply to a key, and change it at all."""
    name = key.removeprefix("ref_")
    applies = name == "img" or (data.normalise_flow and name in FLOW_KEYS)
    has_effect = any(data.mean) or any(std != 1 for std in data.std)
    return applies and has_effect


def normalise(key: str, value: Tensor, data: Data) -> Tensor:
    """Apply the recipe's mean and std to floats (..., C, H, W) in 0..1, if `key` needs that."""
    if not _is_normalised(key, data) or is_vectors(value):
        return value
    mean, std = (value.new_tensor(numbers).view(3, 1, 1) for numbers in (data.mean, data.std))
    return (value - mean).div_(std)


def _convert_tensor(key: str, value: Tensor, data: Data) -> Tensor:
    """Do what `to_float` does for a single key."""
    if value.dtype == torch.bool and value.ndim >= 3:  # a mask, and not flags such as `valid`
        return value.float()
    if value.dtype != torch.uint8:
        return value
    if is_binary(key, data.masks == "soft"):
        return value.float()
    if not _is_normalised(key, data):
        # a tensor, as CUDA would replace division by a number with a multiplication
        return value.float().div_(torch.full((), 255.0, device=value.device))
    scale, shift = _compute_scale_and_shift(data.mean, data.std, 1, value.device)
    return value.float() * scale[:, None, None] + shift[:, None, None]


@lru_cache
def _compute_scale_and_shift(
    mean: tuple[float, ...], std: tuple[float, ...], pixels: int, device: torch.device
) -> tuple[Tensor, Tensor]:
    """Return `a` and `b` such that x * a + b is (x / 255 - mean) / std, for a row of pixels.

    Two operations instead of three, with the same rounding on every device. Cached, because copies
    to a GPU would wait for its pending work.
    """
    std64 = torch.tensor(std, dtype=torch.float64)
    scale = 1 / (255 * std64)
    shift = -torch.tensor(mean, dtype=torch.float64) / std64
    return scale.float().repeat(pixels).to(device), shift.float().repeat(pixels).to(device)


def write_floats(key: str, image: Tensor, out: Tensor, data: Data) -> None:
    """Write a uint8 `image` (H, W, C) to the float32 `out` (H, W, C), converted as by `to_float`.

    It works on whole rows, which is faster than pixels of three channels.
    """
    rows = out.view(len(out), -1)
    rows.copy_(image.view(len(out), -1))
    if is_binary(key, data.masks == "soft"):
        return
    if _is_normalised(key, data):
        scale, shift = _compute_scale_and_shift(data.mean, data.std, out.shape[1], out.device)
        rows.mul_(scale).add_(shift)
    else:
        rows.div_(255.0)
