"""Tensor types that let torchvision's v2 transforms handle flow, and maps such as depth.

Geometric and temporal transforms apply to `Flow` and `AuxiliaryImage` as to the frame; colour
transforms do not. Importing this module registers a kernel for each functional in `ADAPTERS`, which
moves the pixels and then corrects the flow: a horizontal flip, for example, negates u.
`choose_types` assigns a type to each key of a sample.

Flow is either *vectors* (2 channels) or a colour *image* (3 channels, white for no motion). Kernels
read the dataset's settings from `current_state`, which is None outside of a dataset's transform.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from inspect import signature
from typing import Any, Self

import numpy as np
import torch
from torch import Tensor
from torchvision import tv_tensors
from torchvision.transforms.v2 import functional as F

from vsodpipe.arrays import STEPS, TABLE, Array
from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.stream.arguments import VECTOR_KEYS
from vsodpipe.stream.transforms import augmentation, fast_types
from vsodpipe.stream.transforms.clip_tensors import is_vectors, resample_vectors
from vsodpipe.stream.transforms.state import FlowColours, TransformState, current_state

_COPYING_METHODS = ("clone", "contiguous", "detach")
_RANGE_MARGIN = 0.25
"""By how much a float flow image may leave 0..1, as after bicubic resizing."""


class AuxiliaryImage(fast_types.MixingTensor):
    """An image (..., C, H, W), such as depth, that is transformed geometrically with its frame."""


class Flow(AuxiliaryImage):
    """Optical flow that is transformed with its frame by torchvision's v2 transforms.

    Either a colour image, uint8 (..., 3, H, W), or vectors (u, v) in pixels, float32 (..., 2, H,
    W). Flips, resizing, crops, rotations and reflected padding also adapt the vectors. Flips and
    rotations adapt the colours of an image, which has to follow the standard colour wheel, unless
    it comes from a `VideoDataset` with `turn_flow=False`. Colour transforms have no effect, and
    `Normalize` only has one on images in a `VideoDataset` with `normalize_flow=True`.

    Padding is white in a flow image, and zero in vectors. Affine, perspective and elastic
    transforms warp flow images, and reject vectors.

    Args:
        data: A flow image or vectors, as a tensor or an array. Channels that come last, as
            `optical_flow` yields them, are moved first.

    Examples:
        >>> import torch
        >>> from torchvision.transforms import v2
        >>> import vsodpipe as vp
        >>> flow = vp.Flow(torch.ones(2, 4, 4))
        >>> v2.functional.horizontal_flip(flow)[:, 0, 0].tolist()
        [-1.0, 1.0]
    """

    def __new__(cls, *arguments: Any, **keywords: Any) -> Self:
        if not arguments and "data" in keywords:
            arguments = (keywords.pop("data"),)
        if len(arguments) == 1:
            if str(getattr(arguments[0], "dtype", "")) in ("int16", "torch.int16"):
                raise UsageError(
                    "Flow: expected floats in pixels, got int16. For the vectors of a Store, pass "
                    f"flow / {STEPS}; for whole pixels, pass flow / 1."
                )
            arguments = (_convert_flow(arguments[0]),)
        return super().__new__(cls, *arguments, **keywords)

    @classmethod
    def __torch_function__(
        cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None
    ) -> Any:
        result = super().__torch_function__(func, types, args, kwargs)
        state = current_state.get()
        if state is None or state.colours is FlowColours.KEEP:
            return result
        name = getattr(func, "__name__", "")
        return _adapt_tensor_method(name, args, kwargs or {}, result, state.flips_vectors)


def _convert_flow(data: Any) -> Any:
    """Return flow with its channels first, in a form that the constructor of `Tensor` takes."""
    if isinstance(data, list) and data and isinstance(data[0], np.ndarray):
        data = np.stack(data)
    shape: Sequence[int] = getattr(data, "shape", ())
    if isinstance(data, np.ndarray) and data.dtype == np.uint8 and shape[-3:-2] == (3,):
        return torch.from_numpy(data.copy())  # the constructor casts arrays to float32
    if len(shape) < 3 or shape[-3] in (2, 3) or shape[-1] not in (2, 3):
        return data
    if isinstance(data, Tensor):
        return data.movedim(-1, -3)
    dtype = np.uint8 if data.dtype == np.uint8 else np.float32
    return torch.from_numpy(np.array(np.moveaxis(data, -1, -3), dtype, order="C"))


def _adapt_tensor_method(
    name: str, args: Sequence[Any], kwargs: Mapping[str, Any], result: Any, with_vectors: bool
) -> Any:
    """Correct the `result` of the tensor method `name`, called on flow with `args` and `kwargs`.

    Copies, crops and flips get the type `Flow` back, and a flip also mirrors the directions. Any
    other result is returned unchanged, as are vectors unless `with_vectors`.
    """
    source = args[0] if args else kwargs.get("input")
    if not isinstance(source, Flow) or type(result) is not Tensor or result.ndim < 3:
        return result
    if not with_vectors and (source.ndim < 3 or is_vectors(source)):
        return result
    options = [*args[1:], *(value for key, value in kwargs.items() if key != "input")]
    if name == "flip":
        dims = options[0] if isinstance(options[0], Sequence) else options
        for dim in dims:
            if dim % result.ndim == result.ndim - 1:
                result = _rotate_flow(result, mirrored=True)
            elif dim % result.ndim == result.ndim - 2:
                result = _mirror_vertically(result)
    elif name == "__getitem__":
        index = options[0] if isinstance(options[0], tuple) else options
        is_crop = all(part is Ellipsis or isinstance(part, slice) for part in index)
        if not is_crop or result.shape[-3] != source.shape[-3]:
            return result
    elif name not in _COPYING_METHODS:
        return result
    return result.as_subclass(Flow)


def choose_array_type(array: Array) -> type[Tensor]:
    """Return the type of a map or mask, by its role."""
    return fast_types.Mask if array.role.is_discrete else AuxiliaryImage


_NAMED_TYPES: dict[str, type[Tensor]] = {
    **{array.key: choose_array_type(array) for array in TABLE.values() if array.key != "img"},
    **dict.fromkeys((*FLOW_KEYS, *VECTOR_KEYS), Flow),
}
"""The keys besides `img` whose name decides their type."""


def choose_type(key: str, value: Tensor | None, *, clips: bool) -> type[Tensor]:
    """Return the tensor type for one key of a sample.

    Args:
        key: A known key, such as `gt` or `flow`, decides the type.
        value: Decides for an unknown key: floats and uint8 RGB are an image, and all else a mask.
            With None, an unknown key gets the plain `Tensor`.
        clips: Whether `img` is a clip, and not a single frame.
    """
    if key == "img":
        return fast_types.Video if clips else fast_types.Image
    if key in _NAMED_TYPES or value is None:
        return _NAMED_TYPES.get(key, Tensor)
    is_rgb = value.dtype == torch.uint8 and value.shape[-3] == 3
    return AuxiliaryImage if is_rgb or value.is_floating_point() else fast_types.Mask


def choose_types(sample: Mapping[str, Tensor], *, clips: bool) -> dict[str, type[Tensor]]:
    """Return `choose_type` of each key."""
    return {key: choose_type(key, value, clips=clips) for key, value in sample.items()}


def is_mask_type(tensor_type: type) -> bool | None:
    """Return True for a mask type, False for an image type, and None for any other type."""
    if issubclass(tensor_type, (tv_tensors.Image, tv_tensors.Video, AuxiliaryImage)):
        return False
    return True if issubclass(tensor_type, tv_tensors.Mask) else None


Arguments = dict[str, Any]
Adapt = Callable[[Tensor, Tensor, Arguments], Tensor]
"""Adapts flow; called with the flow before and after a functional, and its arguments."""


def _rotate_flow(flow: Tensor, *, mirrored: bool = False, angle: float = 0.0) -> Tensor:
    """Mirror the directions of flow, and rotate them by `angle` degrees; pixels do not move.

    Raises UsageError for a flow image whose colours should be adapted, but cannot be.
    """
    if is_vectors(flow):
        return augmentation.rotate_vectors(flow, mirrored=mirrored, angle=angle)
    state = current_state.get() or TransformState()
    if state.colours is FlowColours.KEEP or not (mirrored or angle % 360) or not flow.numel():
        return flow
    if state.colours is not FlowColours.TURN:
        raise UsageError(f"turn_flow: {state.colours.explain_refusal(state.colour_remedy)}")
    if not _has_known_range(flow):
        raise UsageError(
            "turn_flow: a flow image is neither uint8 nor in 0..1, so its colours cannot be "
            "adapted. Flip and rotate it before you change its range. "
            f"{state.colour_remedy or 'To keep the colours, pass VideoDataset(turn_flow=False).'}"
        )
    mean, std = (numbers.to(flow.device) for numbers in _get_mean_and_std())
    is_uint8 = flow.dtype == torch.uint8
    levels = flow if is_uint8 else ((flow * std + mean) * 255).round().clamp(0, 255).byte()
    result = augmentation.rotate_image_colours(levels, mirrored=mirrored, angle=angle)
    return result if is_uint8 else ((result.to(flow.dtype) / 255 - mean) / std).to(flow.dtype)


def _get_mean_and_std() -> tuple[Tensor, Tensor]:
    """Return what the float flow images of this transform are normalised with at this point."""
    state = current_state.get()
    if state is not None and state.mean_and_std is not None:
        return state.mean_and_std
    return torch.zeros(3, 1, 1), torch.ones(3, 1, 1)


def _has_known_range(flow: Tensor) -> bool:
    """Return whether a flow image is uint8, or about 0..1 once any `Normalize` is undone."""
    if flow.dtype == torch.uint8 or not flow.numel():
        return True
    mean, std = _get_mean_and_std()
    lowest = ((-_RANGE_MARGIN - mean) / std).min()
    highest = ((1 + _RANGE_MARGIN - mean) / std).max()
    values = flow.detach()
    return float(lowest) <= float(values.min()) and float(values.max()) <= float(highest)


def _normalize_flow(
    value: Flow, mean: Sequence[float], std: Sequence[float], inplace: bool = False
) -> Flow:
    """Normalise a flow image like a frame in 0..1, if the dataset asks for that."""
    state = current_state.get()
    flow = value.as_subclass(Tensor)
    if state is None or not state.normalize or is_vectors(flow):
        return value
    earlier_mean, earlier_std = _get_mean_and_std()
    shift, scale = (torch.as_tensor(numbers).view(-1, 1, 1) for numbers in (mean, std))
    # Remember the combined normalisation, so that later steps can undo it.
    state.mean_and_std = (earlier_mean + earlier_std * shift, earlier_std * scale)
    if flow.dtype == torch.uint8:  # ToDtype only converts frames
        flow = fast_types.run_functional("to_dtype", flow, {"dtype": torch.float32, "scale": True})
    flow = fast_types.run_functional("normalize", flow, {"mean": mean, "std": std})
    return flow.as_subclass(Flow)


def _mirror_vertically(flow: Tensor) -> Tensor:
    """Swap up and down in the directions of flow."""
    if is_vectors(flow):
        return _scale_vectors(flow, 1, -1)
    return _rotate_flow(flow, mirrored=True, angle=180)


def _scale_vectors(flow: Tensor, u_factor: float, v_factor: float) -> Tensor:
    """Scale the components of flow vectors; a flow image stays unchanged."""
    return flow * flow.new_tensor([u_factor, v_factor]).view(2, 1, 1) if is_vectors(flow) else flow


def _adapt_to_resize(before: Tensor, after: Tensor, arguments: Arguments) -> Tensor:
    """Scale flow vectors to pixels of the new size."""
    height = arguments.get("height", before.shape[-2])  # of the crop, if there is one
    width = arguments.get("width", before.shape[-1])
    return _scale_vectors(after, after.shape[-1] / width, after.shape[-2] / height)


def _adapt_to_padding(before: Tensor, after: Tensor, arguments: Arguments) -> Tensor:
    """Mirror the motion where the padding mirrors the image."""
    if arguments.get("padding_mode") not in ("reflect", "symmetric"):
        return after
    padding = arguments["padding"]
    sides = list(padding) if isinstance(padding, Sequence) else [padding]
    # torchvision takes 1, 2 or 4 numbers; repeating them gives all four sides
    left, top, right, bottom = (max(0, side) for side in (sides * 4)[:4])
    height, width = after.shape[-2:]
    after = after.clone()
    for columns in (slice(left), slice(width - right, width)):
        after[..., columns] = _rotate_flow(after[..., columns], mirrored=True)
    for rows in (slice(top), slice(height - bottom, height)):
        after[..., rows, :] = _mirror_vertically(after[..., rows, :])
    return after


def _keep_flow(before: Tensor, after: Tensor, arguments: Arguments) -> Tensor:
    return after


ADAPTERS: dict[str, Adapt] = {
    "horizontal_flip": lambda before, after, arguments: _rotate_flow(after, mirrored=True),
    "vertical_flip": lambda before, after, arguments: _mirror_vertically(after),
    "crop": _keep_flow,
    "center_crop": _keep_flow,
    "pad": _adapt_to_padding,
    "resize": _adapt_to_resize,
    "resized_crop": _adapt_to_resize,
    "rotate": lambda before, after, arguments: _rotate_flow(after, angle=arguments["angle"]),
    # its angle is clockwise
    "affine": lambda before, after, arguments: _rotate_flow(after, angle=-arguments["angle"]),
    "perspective": _keep_flow,
    "elastic": _keep_flow,
}
"""Functional of torchvision -> how to adapt flow."""
_DISTORTIONS = ("affine", "perspective", "elastic")


def _register_kernel(name: str, adapt: Adapt) -> None:
    """Make a torchvision functional support flow, and maps such as depth."""
    parameters = list(signature(getattr(F, f"{name}_image")).parameters)[1:]

    def kernel(value: AuxiliaryImage, *args: Any, **options: Any) -> AuxiliaryImage:
        original = value.as_subclass(Tensor)
        arguments = {**dict(zip(parameters, args, strict=False)), **options}
        is_flow = isinstance(value, Flow)
        if is_flow and name in _DISTORTIONS:
            _note_distortion(name, original)
        if "fill" in parameters:
            is_constant = arguments.get("padding_mode", "constant") == "constant"
            if not is_constant:
                arguments["fill"] = None
            elif is_flow or not _fits_channels(arguments.get("fill"), original):
                arguments["fill"] = _choose_fill(original, is_flow)
        if is_flow and not is_vectors(original) and _crops_outside(name, original, arguments):
            # Crops pad with black, but flow needs white: invert, crop, and invert again.
            white = original.new_tensor(_choose_fill(original, is_flow)).view(3, 1, 1)
            after = white - fast_types.run_functional(name, white - original, arguments)
        elif is_flow and is_vectors(original) and "interpolation" in parameters:
            resample = partial(fast_types.run_functional, name, arguments=arguments)
            after = resample_vectors(original, resample)
        else:
            after = fast_types.run_functional(name, original, arguments)
        return tv_tensors.wrap(adapt(original, after, arguments) if is_flow else after, like=value)

    F.register_kernel(name, AuxiliaryImage)(kernel)


def _note_distortion(name: str, flow: Tensor) -> None:
    """Note that a flow image is warped. Raises UsageError for vectors."""
    if is_vectors(flow):
        raise UsageError(f"transform {name}: cannot change flow vectors. Use flow='images'.")
    if state := current_state.get():
        state.is_distorted = True


def _crops_outside(name: str, image: Tensor, arguments: Arguments) -> bool:
    """Return whether a functional is a crop that reaches beyond the image."""
    height, width = image.shape[-2:]
    if name == "center_crop":
        return bool((np.asarray(arguments["output_size"]) > (height, width)).any())
    if name not in ("crop", "resized_crop"):
        return False
    top, left = arguments["top"], arguments["left"]
    bottom = top + arguments["height"]
    right = left + arguments["width"]
    return bool(top < 0 or left < 0 or bottom > height or right > width)


def _fits_channels(fill: object, image: Tensor) -> bool:
    """Return whether the user's `fill` can apply to a map; an RGB colour cannot to a scalar one."""
    return len(fill) in (1, image.shape[-3]) if isinstance(fill, Sequence) else fill is not None


def _choose_fill(image: Tensor, is_flow: bool) -> list[float] | None:
    """Return the fill value outside the image: no flow (white in a colour image), else black."""
    channels = image.shape[-3]
    if channels == 2:
        return None  # zeros, which torchvision would blend twice at the border if they were given
    if not is_flow:
        return [0.0] * channels
    if image.dtype == torch.uint8:
        return [255.0] * channels
    if not _has_known_range(image):
        raise UsageError(
            "transform: cannot pad flow images that are neither uint8 nor in 0..1, as their white "
            "is unknown. Pad them before you change their range, or pass the transform to "
            "VideoDataset(transform=..., normalize_flow=True)."
        )
    mean, std = _get_mean_and_std()
    return ((1 - mean) / std).flatten().tolist()


def _subsample_frames(value: tv_tensors.TVTensor, num_samples: int) -> Tensor:
    """Subsample a clip in time, with the frames that torchvision keeps of the video."""
    if value.ndim < 4 or (isinstance(value, tv_tensors.Mask) and current_state.get() is None):
        return value  # outside of a VideoDataset, masks behave as in torchvision
    frames = F.uniform_temporal_subsample_video(value.as_subclass(Tensor), num_samples)
    return tv_tensors.wrap(frames, like=value)


def _crop_five(value: AuxiliaryImage, size: list[int]) -> tuple[Tensor, ...]:
    crops = F.five_crop(value.as_subclass(Tensor), size)
    return tuple(tv_tensors.wrap(crop, like=value) for crop in crops)


def _crop_ten(
    value: AuxiliaryImage, size: list[int], vertical_flip: bool = False
) -> tuple[Tensor, ...]:
    flip = F.vertical_flip if vertical_flip else F.horizontal_flip
    return (*_crop_five(value, size), *_crop_five(flip(value), size))


for _name, _adapt in ADAPTERS.items():
    _register_kernel(_name, _adapt)
F.register_kernel(F.five_crop, AuxiliaryImage)(_crop_five)
F.register_kernel(F.ten_crop, AuxiliaryImage)(_crop_ten)
F.register_kernel(F.normalize, Flow)(_normalize_flow)
F.register_kernel(F.uniform_temporal_subsample, AuxiliaryImage)(_subsample_frames)
# A transform may create torchvision's own `Mask`, for which only a private function can register a
# kernel. ValueError means that torchvision already has one. Without any kernel, masks keep
# all their frames, and `runner.py` raises an error.
with suppress(ImportError, TypeError, ValueError):
    from torchvision.transforms.v2.functional._utils import _register_kernel_internal

    _register_kernel_internal(
        F.uniform_temporal_subsample, tv_tensors.Mask, tv_tensor_wrapper=False
    )(_subsample_frames)
