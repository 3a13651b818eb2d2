"""Tensor types that let torchvision's v2 transforms handle flow, depth and thermal images.

Geometric and temporal transforms apply to them as to the frame, colour transforms do not.
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from inspect import signature
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torchvision import tv_tensors
from torchvision.transforms.v2 import functional as F

from vsodpipe.errors import UsageError
from vsodpipe.models.recipe import FLOW_KEYS
from vsodpipe.stream.sample_keys import VECTOR_KEYS
from vsodpipe.stream.transforms import fast_types, flow_changes
from vsodpipe.stream.transforms.clip_tensors import is_vectors
from vsodpipe.stream.transforms.state import (
    TransformState,
    current_state,
    trace_operation,
    use_state,
)


class AuxiliaryImage(tv_tensors.TVTensor):
    """A depth or thermal image, uint8 (..., 3, H, W), transformed geometrically with its frame."""


class Flow(AuxiliaryImage):
    """Optical flow that is transformed with its frame by torchvision's v2 transforms.

    Either a colour image, uint8 (..., 3, H, W), or vectors (u, v) in pixels, float32 (..., 2, H,
    W). Flips, resizing, crops, rotations and reflected padding also adapt the vectors. The colours
    of an image are adapted in a `VideoDataset` with `turn_flow=True`; otherwise they stay as they
    are, as in published training code. Colour transforms have no effect, and `Normalize` only has
    one on images in a `VideoDataset` with `normalize_flow=True`.
    """

    is_flow = True

    @classmethod
    def __torch_function__(
        cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None
    ) -> Any:
        result = super().__torch_function__(func, types, args, kwargs)
        return trace_operation(func, args, kwargs or {}, result)


def get_tensor_types(*, clips: bool) -> dict[str, type[tv_tensors.TVTensor]]:
    """Return the type of each key of a sample."""
    image_type = fast_types.Video if clips else fast_types.Image
    sides = dict.fromkeys(("depth", "thermal"), AuxiliaryImage)
    masks = dict.fromkeys(("gt", "occlusion"), fast_types.Mask)
    flows = dict.fromkeys((*FLOW_KEYS, *VECTOR_KEYS), Flow)
    return {"img": image_type, **flows, **masks, **sides}


def is_mask(value: object) -> bool | None:
    """Return whether the type of a tensor is that of a mask; None if it is not an image either."""
    if isinstance(value, (tv_tensors.Image, tv_tensors.Video, AuxiliaryImage)):
        return False
    return True if isinstance(value, tv_tensors.Mask) else None


def transform_context(
    *, turn_colours: bool, normalize: bool = False
) -> AbstractContextManager[TransformState]:
    """Mark the block as the transform of a dataset's sample."""
    return use_state(TransformState(turn_colours, normalize, _mirror if turn_colours else None))


Arguments = dict[str, Any]
Adapt = Callable[[Tensor, Tensor, Arguments], Tensor]
"""Adapts flow; called with the flow before and after a functional, and its arguments."""


def _rotate_flow(flow: Tensor, *, mirrored: bool = False, angle: float = 0.0) -> Tensor:
    """Change the directions of vectors or of a flow image; see `flow_changes.rotate_vectors`."""
    if is_vectors(flow):
        return flow_changes.rotate_vectors(flow, mirrored=mirrored, angle=angle)
    notes = current_state.get()
    if notes is None or not (mirrored or angle % 360) or not flow.numel():
        return flow
    if not notes.turn_colours:
        notes.kept_colours = True
        return flow
    mean, std = _get_mean_and_std()
    is_levels = flow.dtype == torch.uint8
    levels = flow if is_levels else ((flow * std + mean) * 255).round().clamp(0, 255).byte()
    images = levels.reshape(-1, *flow.shape[-3:]).permute(0, 2, 3, 1).contiguous().numpy()
    colours = [
        flow_changes.rotate_colours(image, mirrored=mirrored, angle=angle) for image in images
    ]
    result = torch.from_numpy(np.stack(colours)).permute(0, 3, 1, 2).reshape(flow.shape)
    return result if is_levels else ((result.to(flow.dtype) / 255 - mean) / std).to(flow.dtype)


def _get_mean_and_std() -> tuple[Tensor, Tensor]:
    """Return what the float flow images of this transform are normalised with at this point."""
    notes = current_state.get()
    return (notes and notes.mean_and_std) or (torch.zeros(3, 1, 1), torch.ones(3, 1, 1))


def _normalize_flow(
    value: Flow, mean: Sequence[float], std: Sequence[float], inplace: bool = False
) -> Flow:
    """Normalise a flow image like a frame in 0..1, if the dataset asks for that."""
    notes = current_state.get()
    flow = value.as_subclass(Tensor)
    if notes is None or is_vectors(flow):
        return value
    if not notes.normalize:
        notes.kept_range = True
        return value
    earlier_mean, earlier_std = _get_mean_and_std()
    shift, scale = (torch.as_tensor(numbers).view(-1, 1, 1) for numbers in (mean, std))
    notes.mean_and_std = (earlier_mean + earlier_std * shift, earlier_std * scale)
    if flow.dtype == torch.uint8:  # ToDtype only converts frames
        flow = fast_types.run_functional("to_dtype", flow, {"dtype": torch.float32, "scale": True})
    return fast_types.run_functional("normalize", flow, {"mean": mean, "std": std}).as_subclass(
        Flow
    )


def _mirror(flow: Tensor, axis: int) -> Tensor:
    return _rotate_flow(flow, mirrored=True) if axis == -1 else _mirror_vertically(flow)


def _mirror_vertically(flow: Tensor) -> Tensor:
    return (
        _scale_vectors(flow, 1, -1)
        if is_vectors(flow)
        else _rotate_flow(flow, mirrored=True, angle=180)
    )


def _scale_vectors(flow: Tensor, u: float, v: float) -> Tensor:
    return flow * flow.new_tensor([u, v]).view(2, 1, 1) if is_vectors(flow) else flow


def _adapt_to_resize(before: Tensor, after: Tensor, arguments: Arguments) -> Tensor:
    height = arguments.get("height", before.shape[-2])  # of the crop, if there is one
    width = arguments.get("width", before.shape[-1])
    return _scale_vectors(after, after.shape[-1] / width, after.shape[-2] / height)


def _adapt_to_padding(before: Tensor, after: Tensor, arguments: Arguments) -> Tensor:
    """Mirror the motion where the padding mirrors the image."""
    if arguments.get("padding_mode") not in ("reflect", "symmetric"):
        return after
    notes = current_state.get()
    if not is_vectors(after) and not (notes and notes.turn_colours):
        return after
    padding = arguments["padding"]
    sides = list(padding) if isinstance(padding, Sequence) else [padding]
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


_ADAPTERS: dict[str, Adapt] = {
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
_NOT_FOR_VECTORS = ("affine", "perspective", "elastic")


def _register_kernel(name: str, adapt: Adapt) -> None:
    """Make a torchvision functional support flow, depth and thermal images."""
    parameters = list(signature(getattr(F, f"{name}_image")).parameters)[1:]

    def kernel(value: AuxiliaryImage, *args: Any, **options: Any) -> AuxiliaryImage:
        original = value.as_subclass(Tensor)
        if is_vectors(original) and name in _NOT_FOR_VECTORS:
            raise UsageError(f"transform {name}: cannot change flow vectors. Use flow='images'.")
        arguments = {**dict(zip(parameters, args, strict=False)), **options}
        if "fill" in parameters:
            is_constant = arguments.get("padding_mode", "constant") == "constant"
            arguments["fill"] = _choose_fill(value) if is_constant else None
        after = fast_types.run_functional(name, original, arguments)
        if isinstance(value, Flow):
            after = adapt(original, after, arguments)
        return tv_tensors.wrap(after, like=value)

    F.register_kernel(name, AuxiliaryImage)(kernel)


def _choose_fill(value: AuxiliaryImage) -> list[float] | None:
    """Return the fill value outside the image: no flow (white in a colour image), else black."""
    channels = value.shape[-3]
    if channels == 2:
        return None  # zeros, which torchvision would blend twice at the border if they were given
    if not isinstance(value, Flow):
        return [0.0] * channels
    if value.dtype == torch.uint8:
        return [255.0] * channels
    mean, std = _get_mean_and_std()
    return ((1 - mean) / std).flatten().tolist()


def _subsample_frames(value: tv_tensors.TVTensor, num_samples: int) -> Tensor:
    """Subsample a clip in time, with the frames that torchvision keeps of the video."""
    if value.ndim < 4 or (isinstance(value, tv_tensors.Mask) and current_state.get() is None):
        return value  # outside of a VideoDataset, masks behave as in torchvision
    frames = F.uniform_temporal_subsample_video(value.as_subclass(Tensor), num_samples)
    return tv_tensors.wrap(frames, like=value)


for _name, _adapt in _ADAPTERS.items():
    _register_kernel(_name, _adapt)
F.register_kernel(F.normalize, Flow)(_normalize_flow)
F.register_kernel(F.uniform_temporal_subsample, AuxiliaryImage)(_subsample_frames)
# The public function refuses torchvision's own types, which a transform may make. ValueError: it
# has a kernel of its own. Without either, masks keep all frames, which `runner` refuses.
with suppress(ImportError, TypeError, ValueError):
    from torchvision.transforms.v2.functional._utils import _register_kernel_internal

    _register_kernel_internal(
        F.uniform_temporal_subsample, tv_tensors.Mask, tv_tensor_wrapper=False
    )(_subsample_frames)
