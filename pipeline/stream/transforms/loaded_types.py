"""Support torchvision's v2 transforms on a sample or batch after loading: `transform(batch)`.

Of several plain tensors, torchvision changes only the first, so masks would not move with their
frames. When torchvision flattens a batch, `collate.py` therefore calls `add_types`, which wraps
each tensor as an image, a mask or flow. Operations that cannot be right after loading raise.
"""

from collections.abc import Mapping
from typing import Any, ClassVar

from torch import Tensor
from torchvision import tv_tensors
from torchvision.transforms.v2 import functional as F

from vsodpipe.errors import UsageError
from vsodpipe.stream.transforms import fast_types, special_cases, tensor_types
from vsodpipe.stream.transforms.state import FlowColours, TransformState, use_state
from vsodpipe.stream.transforms.tensor_types import AuxiliaryImage, Flow


class LoadedFlow(Flow):
    """Flow after loading. Each rule for its `colours` has a subclass, which copies keep."""

    colours: ClassVar[FlowColours]


_FLOW_TYPES = {rule: type("LoadedFlow", (LoadedFlow,), {"colours": rule}) for rule in FlowColours}


class Metadata(tv_tensors.TVTensor):
    """A tensor that is no image, such as `valid`, which transforms leave alone."""


def add_types(fields: Mapping[str, Any], colours: FlowColours) -> list[Any]:
    """Return the values of a sample or batch, with each plain tensor wrapped in a tensor type.

    A further value may follow them; see `special_cases.add_size_reference`.
    """
    transform = special_cases.find_calling_transform()
    values = _wrap_plain_tensors(fields, _FLOW_TYPES[colours])
    if isinstance(transform, special_cases.FINDING_LABELS):
        pairs = zip(fields.values(), values, strict=True)
        values = [original if isinstance(typed, Metadata) else typed for original, typed in pairs]
    if isinstance(transform, special_cases.MIXING):
        values = [_wrap_for_mixing(value) for value in values]
    return special_cases.add_size_reference(values, transform)


def _wrap_for_mixing(value: Any) -> Any:
    """Give a batch of frames, flow or depth the type in which MixUp and CutMix blend it."""
    if not isinstance(value, (fast_types.Image, AuxiliaryImage)):
        return value
    has_time_axis = value.ndim == 5
    return value.as_subclass(tv_tensors.Video if has_time_axis else tv_tensors.Image)


def _wrap_plain_tensors(fields: Mapping[str, Any], flow_type: type[Tensor]) -> list[Any]:
    """Return the values of a sample or batch in the types that all transforms can handle.

    A known key, such as `gt`, decides the type. An unknown key of the frame's size is flow if it
    has 2 channels, an image if it has 3, and else a mask. All other tensors are `Metadata`.
    """
    images = {k: v for k, v in fields.items() if isinstance(v, Tensor) and v.ndim >= 3}
    main_key = "img" if "img" in images else next(iter(images), None)

    def choose_type(key: str) -> type[Tensor]:
        if key not in images or main_key is None:
            return Metadata
        named_type = tensor_types.choose_type(
            str(key).removeprefix("ref_"), value=None, clips=False
        )
        if named_type is not Tensor:  # a known key
            return flow_type if named_type is Flow else named_type
        if images[key].shape[-2:] != images[main_key].shape[-2:]:
            return Metadata
        if key == main_key:  # the frame, which a transform has renamed
            return fast_types.Image
        type_by_channels = {2: flow_type, 3: AuxiliaryImage}
        return type_by_channels.get(images[key].shape[-3], fast_types.Mask)

    return [v.as_subclass(choose_type(k)) if type(v) is Tensor else v for k, v in fields.items()]


def _register_kernel(name: str) -> None:
    """Make the functional `name` treat flow as the dataset would that has loaded it."""

    def kernel(value: LoadedFlow, *args: Any, **options: Any) -> Any:
        with use_state(TransformState(value.colours)):
            result = getattr(F, name)(value.as_subclass(Flow), *args, **options)
        return result.as_subclass(type(value))

    F.register_kernel(name, LoadedFlow)(kernel)


def _refuse_subsampling(value: Tensor, num_samples: int) -> Tensor:
    raise UsageError(
        "transform after loading: cannot pick frames. Pass it to VideoDataset(transform=...)."
    )


for _name in (*tensor_types.ADAPTERS, "normalize"):
    _register_kernel(_name)
for _tensor_type in (Metadata, LoadedFlow):
    F.register_kernel(F.uniform_temporal_subsample, _tensor_type)(_refuse_subsampling)
