"""Speed up torchvision's v2 transforms by running common operations in OpenCV.

Samples are wrapped in the subclasses `Image`, `Video` and `Mask`, for which this module registers
kernels with torchvision. For each call, a `_choose_*` function returns the matching function of
`kernels.py`, or None if the input or arguments are not covered; then torchvision does the work.
`run_functional` is where every call arrives. A *functional* is a function of `v2.functional`.

Shapes: C channels, H W rows and columns.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from inspect import signature
from typing import Any

import cv2
import numpy as np
import torch
from torch import Tensor
from torchvision import tv_tensors
from torchvision.transforms.v2 import functional as F

from vsodpipe.stream.transforms import kernels

Kernel = Callable[..., kernels.Image]
"""Takes an image, and `out` for its result."""
Arguments = Mapping[str, Any]
"""The arguments of a functional, by name."""

MAX_FACTOR = 3.0
"""Largest factor of a colour change in OpenCV; it multiplies the differences of rounding."""
_ROTATION_MODES = ("nearest",) if cv2.getVersionMajor() < 5 else ("nearest", "bilinear")
"""OpenCV 4 interpolates in steps of 1/32 pixel, which is more than a difference of rounding."""


class _EqualToParent(type(Tensor)):  # type: ignore[misc]
    """Metaclass for a subclass that has its own kernels, but equals its parent as a dict key.

    torchvision accepts new kernels only for subclasses of its types. But arguments such as
    `fill={Image: 0}` look up the exact type, and would silently skip a subclass. Hence `__eq__` and
    `__hash__`.

    torchvision's registry of kernels is a dict too, and would now find the parent's kernels. It
    searches along `__mro__`, so that begins with `kernel_type`, under which ours are registered.
    """

    def __eq__(cls, other: object) -> bool:
        return other is cls or other is cls.__base__

    def __hash__(cls) -> int:
        return hash(cls.__base__)

    @property
    def __mro__(cls) -> tuple[type, ...]:
        return (cls.kernel_type, *cls.mro())


class MixingTensor(tv_tensors.TVTensor):
    """A tensor type that can be combined with other types, as in `img * gt`.

    torchvision's own types refuse that; passing no `types` to the parent skips its check.
    """

    @classmethod
    def __torch_function__(
        cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None
    ) -> Any:
        return super().__torch_function__(func, (), args, kwargs)


class _FrameKernels(tv_tensors.TVTensor):
    """The type for which the kernels of frames and clips are registered."""


class _MaskKernels(tv_tensors.TVTensor):
    """The type for which the kernels of masks are registered."""


class Image(tv_tensors.Image, MixingTensor, metaclass=_EqualToParent):
    """A frame."""

    kernel_type = _FrameKernels


class Video(tv_tensors.Video, MixingTensor, metaclass=_EqualToParent):
    """The frames of a clip."""

    kernel_type = _FrameKernels


class Mask(tv_tensors.Mask, MixingTensor, metaclass=_EqualToParent):
    """The masks of a frame or clip."""

    kernel_type = _MaskKernels


def _choose_colour_change(
    name: str, low: float, high: float, images: Tensor, arguments: Arguments
) -> Kernel | None:
    """Return the kernel `adjust_NAME` for uint8 RGB and a factor from `low` to `high`."""
    factor = arguments.get(f"{name}_factor")
    if images.dtype != torch.uint8 or images.shape[-3] != 3:
        return None
    if not isinstance(factor, (int, float)) or not low <= factor <= high:
        return None
    adjust = getattr(kernels, f"adjust_{name}")
    return lambda image, out: adjust(image, factor, out)


def _choose_flip(images: Tensor, arguments: Arguments) -> Kernel | None:
    """Return the kernel for a horizontal flip of channels-last RGB."""
    is_interleaved = images.shape[-3] == 3 and images.stride(-3) == 1  # else torch is as fast
    return (lambda image, out: cv2.flip(image, 1, out)) if is_interleaved else None


def _choose_conversion(images: Tensor, arguments: Arguments) -> Kernel | None:
    """Return the kernel that converts uint8 to float32 in 0..1."""
    is_to_float = (images.dtype, arguments.get("dtype")) == (torch.uint8, torch.float32)
    return kernels.convert_to_float if is_to_float and arguments.get("scale") else None


def _choose_normalisation(images: Tensor, arguments: Arguments) -> Kernel | None:
    """Return the kernel that normalises float32 RGB into new memory."""
    if images.dtype != torch.float32 or images.shape[-3] != 3 or arguments.get("inplace"):
        return None
    mean, std = (_spread_over_channels(arguments.get(name), 3) for name in ("mean", "std"))
    return partial(kernels.normalize, mean=mean, std=std) if mean and std and all(std) else None


def _choose_rotation(images: Tensor, arguments: Arguments) -> Kernel | None:
    """Return the kernel for a rotation about the centre that keeps the size."""
    angle = arguments.get("angle")
    mode = arguments.get("interpolation", "nearest")
    mode = getattr(mode, "value", mode)  # an InterpolationMode becomes its string
    fill = _spread_over_channels(arguments.get("fill"), images.shape[-3])
    # at multiples of 15 degrees, whole lines of pixels can lie midway between two neighbours
    if not isinstance(angle, (int, float)) or angle % 15 == 0:
        return None
    if arguments.get("expand") or arguments.get("center") or mode not in _ROTATION_MODES:
        return None
    if fill is None and arguments.get("fill") is not None:  # a fill of an unsupported form
        return None
    if fill and images.dtype == torch.uint8 and not 0 <= min(fill) <= max(fill) <= 255:
        return None
    return partial(kernels.rotate, angle=angle, fill=fill, nearest=mode == "nearest")


def _spread_over_channels(value: Any, channels: int) -> list[float] | None:
    """Return a number for each channel; None unless `value` is one number, or one for each."""
    numbers = list(value) if isinstance(value, (list, tuple)) else [value]
    if len(numbers) not in (1, channels) or not all(isinstance(n, (int, float)) for n in numbers):
        return None
    return [float(number) for number in numbers] * (channels // len(numbers))


_CHOOSERS: dict[str, Callable[[Tensor, Arguments], Kernel | None]] = {
    "adjust_brightness": partial(_choose_colour_change, "brightness", 0, MAX_FACTOR),
    "adjust_contrast": partial(_choose_colour_change, "contrast", 0, MAX_FACTOR),
    "adjust_saturation": partial(_choose_colour_change, "saturation", 0, MAX_FACTOR),
    "adjust_sharpness": partial(_choose_colour_change, "sharpness", 0, MAX_FACTOR),
    "adjust_hue": partial(_choose_colour_change, "hue", -0.5, 0.5),
    "horizontal_flip": _choose_flip,
    "rotate": _choose_rotation,
    "to_dtype": _choose_conversion,
    "normalize": _choose_normalisation,
}
"""Functional of torchvision -> what returns its kernel for these images and arguments, if any."""


def _is_for_opencv(images: Tensor) -> bool:
    """Return whether OpenCV can process a tensor at all."""
    return (
        images.is_cpu
        and not images.requires_grad
        and images.dtype in (torch.uint8, torch.float32)
        and images.ndim >= 3
        and images.shape[-3] <= 3
        and images.numel() > 0
    )


def run_functional(name: str, images: Tensor, arguments: Arguments, kind: str = "image") -> Tensor:
    """Apply a functional in OpenCV if possible, and otherwise in torchvision.

    Args:
        name: The name of the functional, such as "rotate".
        images: A plain tensor (..., C, H, W).
        arguments: The other arguments of the functional.
        kind: "image" or "mask", which selects torchvision's kernel, such as `rotate_mask`.
    """
    is_covered = name in _CHOOSERS and _is_for_opencv(images)
    kernel = _CHOOSERS[name](images, arguments) if is_covered else None
    if kernel is None:
        result: Tensor = getattr(F, f"{name}_{kind}")(images, **arguments)
        return result
    channels, height, width = images.shape[-3:]
    frames = images.numpy().reshape(-1, channels, height, width)
    dtype = np.float32 if kernel is kernels.convert_to_float else frames.dtype
    array = np.empty((len(frames), height, width, channels), dtype)
    for frame, out in zip(frames, array, strict=True):
        kernel(_interleave(frame), out=out)
    array = array.reshape(*images.shape[:-3], height, width, channels)
    return torch.from_numpy(array).movedim(-1, -3)


def _interleave(frame: kernels.Image) -> kernels.Image:
    """Return (C, H, W) as (H, W, C); OpenCV's own copy of planar memory is slow."""
    is_planar = len(frame) > 1 and frame.strides[0] != frame.itemsize
    return cv2.merge(list(frame)) if is_planar else frame.transpose(1, 2, 0)


def _register_kernel(name: str, kind: str, kernel_type: type) -> None:
    """Make torchvision send the functional `name` to `run_functional` for `kernel_type`."""
    parameters = list(signature(getattr(F, f"{name}_{kind}")).parameters)[1:]

    def kernel(value: Tensor, *args: Any, **options: Any) -> Tensor:
        arguments = {**dict(zip(parameters, args, strict=False)), **options}
        if kind == "mask":  # always by nearest neighbour
            arguments.pop("interpolation", None)
        result = run_functional(name, value.as_subclass(Tensor), arguments, kind)
        return result.as_subclass(type(value))

    F.register_kernel(name, kernel_type)(kernel)


for _name in _CHOOSERS:
    _register_kernel(_name, "image", _FrameKernels)
_register_kernel("rotate", "mask", _MaskKernels)
