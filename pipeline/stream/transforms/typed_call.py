"""Call a transform with each tensor wrapped as an image, a mask or flow (`call_with_types`).

torchvision's v2 transforms dispatch on these types, and skip plain tensors. But any ordinary
operation, such as `gt * 2` in a user's step, returns a plain tensor. So each step of a `Compose` is
wrapped to restore the types first.
"""

import copy
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._pytree import register_pytree_node
from torchvision import transforms as v1
from torchvision import tv_tensors
from torchvision.transforms import v2

from vsodpipe.errors import UsageError
from vsodpipe.runtime.own_code import call_in_loop
from vsodpipe.stream.transforms import fast_types, special_cases, tensor_types
from vsodpipe.stream.transforms.state import TransformState, use_state
from vsodpipe.stream.transforms.tensor_types import AuxiliaryImage, Flow

Step = Callable[[Any], Any]

_CONTAINERS = (
    *(v2.Compose, v2.RandomApply, v2.RandomChoice, v2.RandomOrder),
    *(v1.Compose, v1.RandomApply, v1.RandomChoice, v1.RandomOrder),
    nn.Sequential,
)
"""The transforms that only call other transforms."""
_MAY_MISALIGN_KEYS = (v2.Lambda, v2.AutoAugment, v2.RandAugment, v2.TrivialAugmentWide, v2.AugMix)
"""The v2 transforms that may move a frame without its flow and its mask."""


def follows_types(transform: Any) -> bool:
    """Return whether `transform` is known to move frames, flow and masks together.

    That holds if all its steps are torchvision's v2 transforms, except `_MAY_MISALIGN_KEYS`.
    """
    if _is_container(transform):
        steps = transform if isinstance(transform, nn.Sequential) else transform.transforms
        return all(map(follows_types, steps))
    is_v2 = type(transform).__module__.startswith(f"{v2.__name__}.")
    return is_v2 and not isinstance(transform, _MAY_MISALIGN_KEYS)


def call_with_types(
    transform: Step,
    sample: Mapping[str, Tensor],
    types: Mapping[str, type[Tensor]],
    state: TransformState,
) -> dict[str, Tensor]:
    """Wrap the tensors of a sample in their types, and call the transform.

    Args:
        transform: The user's transform, which must return a dict; else UsageError is raised.
        sample: Plain tensors, by key.
        types: The tensor type of each key.
        state: The settings for flow. The flow kernels also note in it what they have done.
    """
    typed_sample = {key: value.as_subclass(types[key]) for key, value in sample.items()}
    typed_sample |= {
        key: value.clone().as_subclass(_Attribute) if isinstance(value, Tensor) else value
        for key, value in state.attributes.items()
    }
    typed_transform = _wrap_steps(transform, _KeyTypes(types))
    try:
        with use_state(state):
            result = call_in_loop("transform", typed_transform, _mark_frameless(typed_sample))
    except TypeError as error:
        if "img" in sample or not str(error).startswith("No image"):  # the words of torchvision
            raise
        raise UsageError(
            "transform: one of its steps needs frames, but the samples have none. Add 'img' to "
            "VideoDataset(keys=...)."
        ) from error
    if not isinstance(result, dict):
        raise UsageError(
            f"transform: expected it to return a dict, got {type(result).__name__}. "
            "Return the modified input; for tuples, pass VideoDataset(as_tuple=...)."
        )
    if key := next((key for key in sample if _is_several_images(result.get(key))), None):
        raise UsageError(
            f"transform: returns several tensors for {key!r}, as FiveCrop and TenCrop do. Apply "
            "such a step to the batch instead."
        )
    state.attributes = {
        key: _remove_type(result.get(key, value)) for key, value in state.attributes.items()
    }
    return {k: torch.as_tensor(value) for k, value in result.items() if k not in state.attributes}


def _is_several_images(value: object) -> bool:
    return isinstance(value, tuple) and any(getattr(item, "ndim", 0) >= 2 for item in value)


class _FramelessSample(dict[str, Any]):
    """A sample without `img`, which tells its size to the transforms that ask for it."""


def _mark_frameless(sample: dict[str, Any]) -> dict[str, Any]:
    return sample if "img" in sample else _FramelessSample(sample)


def _flatten_frameless(sample: _FramelessSample) -> tuple[list[Any], list[str]]:
    transform = special_cases.find_calling_transform()
    return special_cases.add_size_reference(list(sample.values()), transform), list(sample)


def _restore_frameless(values: Iterable[Any], keys: list[str]) -> _FramelessSample:
    return _FramelessSample(zip(keys, values, strict=False))


register_pytree_node(_FramelessSample, _flatten_frameless, _restore_frameless)


class _Attribute(tv_tensors.TVTensor):
    """A number of a sample. torchvision could take a plain tensor for the image."""


def _remove_type(value: Any) -> Any:
    return value.as_subclass(Tensor) if isinstance(value, Tensor) else value


class _KeyTypes:
    """Remembers the tensor type of each key between the steps of one call of a transform."""

    def __init__(self, types: Mapping[str, type[Tensor]]) -> None:
        self._types = dict(types)
        self._passed_types = dict(types)
        """The types that the last step received, after `_fit_type` has adjusted them."""

    def call_step(self, step: Step, sample: Any) -> Any:
        """Call `step` on the sample with its types restored."""
        if isinstance(sample, dict):
            sample = self._restore_types(sample)
        return step(_mark_frameless(sample) if type(sample) is dict else sample)

    def _restore_types(self, sample: dict[str, Any]) -> dict[str, Any]:
        """Wrap plain tensors in their remembered types, and remember types that a step has set."""
        restored = {}
        for key, value in sample.items():
            if type(value) is Tensor and key in self._types:
                if tensor_type := _fit_type(self._types[key], value, sample):
                    restored[key] = value.as_subclass(tensor_type)
                    self._passed_types[key] = tensor_type
            elif tensor_types.is_mask_type(type(value)) is not None:  # a mask or an image
                if type(value) is not self._passed_types.get(key):
                    self._types[key] = self._passed_types[key] = type(value)
        return {**sample, **restored} if restored else sample


def _fit_type(
    previous_type: type[Tensor], value: Tensor, sample: dict[str, Any]
) -> type[Tensor] | None:
    """Return the type for a tensor that has lost its `previous_type`; None if it is no image.

    That is the previous type, unless the shape no longer fits: a tensor (H, W) becomes a mask, and
    flow with other channels, such as its magnitude, becomes an `AuxiliaryImage`.
    """
    if value.ndim < 3:  # a map without channels, or else a table such as boxes
        images = (item for item in sample.values() if isinstance(item, Tensor))
        is_map = any(image.ndim >= 3 and image.shape[-2:] == value.shape for image in images)
        return fast_types.Mask if is_map else None
    is_flow = value.shape[-3] == 3 or (value.shape[-3] == 2 and value.is_floating_point())
    return AuxiliaryImage if previous_type is Flow and not is_flow else previous_type


def _wrap_steps(transform: Step, types: _KeyTypes) -> Step:
    """Return a copy of a container, such as `Compose`, that restores the types before each step.

    Any other transform is returned unchanged.
    """
    if not _is_container(transform):
        return transform

    def wrap(step: Step) -> Step:
        return partial(types.call_step, _wrap_steps(step, types))

    container: Any = copy.copy(transform)
    # through `vars`, as a module takes only modules for its children
    if isinstance(container, nn.Sequential):
        vars(container)["_modules"] = {str(n): wrap(step) for n, step in enumerate(container)}
    else:
        vars(container)["transforms"] = [*map(wrap, container.transforms)]
    return container


def _is_container(transform: Step) -> bool:
    """Return whether a transform is one of `_CONTAINERS`, with its call not overridden."""
    method = "forward" if isinstance(transform, nn.Module) else "__call__"
    implementation = getattr(type(transform), method, None)
    return any(
        isinstance(transform, container_type) and implementation is getattr(container_type, method)
        for container_type in _CONTAINERS
    )
