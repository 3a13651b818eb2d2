"""The container types of samples and batches, and their collation without a copy.

`VideoDataset` reads a whole batch, and `split_batches` returns its samples as views. If a
DataLoader then collates exactly these samples, `collate` returns the original batch. `Fields` is
the dict form; `TupleSample` and `TupleBatch` are for `VideoDataset(as_tuple=...)`. All are
registered with torch, so that torchvision's v2 transforms change frames, flow and masks together.

A container also tells what a flip does to the colours of its flow images. Libraries rebuild a
container from its type and its values, which would lose an instance attribute. So each rule has a
subclass.
"""

import sys
from collections.abc import Iterable, Sequence
from functools import cache, partial
from typing import Any, ClassVar, NamedTuple, Self

import torch
from torch import Tensor
from torch.utils._pytree import register_pytree_node
from torch.utils.data import default_collate
from torch.utils.data._utils.collate import default_collate_fn_map

from vsodpipe.errors import DataError, UsageError, counted, few
from vsodpipe.stream.transforms.state import FlowColours

Batch = dict[str, Any]
"""Tensors (B, ...), and lists of B names or sizes."""
_LISTED_KEYS = ("size", "frame_names")
"""The keys whose values a batch lists by sample; torch would transpose them."""
_TRANSFORMS = "torchvision.transforms.v2"
"""It takes seconds to import, so only the user does that."""


class MissingKey(DataError, KeyError):
    """A key that is not in a sample or batch."""

    __str__ = DataError.__str__  # KeyError adds quotes


class Fields(dict[str, Any]):
    """A sample or batch as a dict. A v2 transform applies the same geometry to all its images."""

    colours = FlowColours.TURN

    def to(self, device: torch.device | str | int, non_blocking: bool = False) -> Fields:
        """Return a sample or batch with all tensors on `device`; see `Tensor.to`."""
        if not isinstance(device, (torch.device, str, int)):
            raise UsageError(
                f"to: expected a device, such as 'cuda', got {device!r}. To change a dtype, "
                "assign to the key, as in batch['img'] = batch['img'].half()."
            )
        moved = {k: _move_tensors(v, device, non_blocking) for k, v in self.items()}
        return get_fields_type(self.colours)(moved)

    def copy(self) -> Fields:
        """Return a shallow copy; that of `dict` would be a plain one."""
        return get_fields_type(self.colours)(self)

    def __missing__(self, key: str) -> Any:
        remedy = "Choose what to read with VideoDataset(keys=...)."
        if key in ("flow", "flow_valid"):
            remedy = "This data has no flow (compute it with vsodpipe flow), or keys excludes it."
        if key in ("flow_backward", "flow_backward_valid"):
            remedy = "Read it with VideoDataset(direction='both')."
        if key in ("frame_index", "frame_names"):
            remedy = "Only the samples of a clip_sampler and of VideoDataset.read have it."
        raise MissingKey(f"no {key!r} among {', '.join(self)}. {remedy}")


class _KeptFields(Fields):
    colours = FlowColours.KEEP


class _OtherWheelFields(Fields):
    colours = FlowColours.OTHER_WHEEL


class _UnknownWheelFields(Fields):
    colours = FlowColours.UNKNOWN_WHEEL


_FIELDS_TYPES = {
    fields_type.colours: fields_type
    for fields_type in (Fields, _KeptFields, _OtherWheelFields, _UnknownWheelFields)
}


def get_fields_type(colours: FlowColours) -> type[Fields]:
    """Return the type of dict whose flow images follow this rule."""
    return _FIELDS_TYPES[colours]


def _move_tensors(value: Any, device: torch.device | str | int, non_blocking: bool) -> Any:
    """Return a value with its tensors on `device`; a subclass of the dataset may nest them."""
    move = partial(_move_tensors, device=device, non_blocking=non_blocking)
    if isinstance(value, (Tensor, Fields, TupleBatch)):
        return value.to(device, non_blocking=non_blocking)
    if isinstance(value, dict):
        return {key: move(part) for key, part in value.items()}
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return type(value)(*map(move, value))
    return type(value)(map(move, value)) if isinstance(value, (list, tuple)) else value


class BatchSample(Fields):
    """One sample of a batch: a dict of views."""

    def __init__(self, batch: Batch, index: int, colours: FlowColours) -> None:
        super().__init__({key: value[index] for key, value in batch.items()})
        self.colours = colours
        self._batch = batch
        self._index = index
        self._views = tuple(self.items())

    def __reduce__(self) -> Any:  # copies lose the connection to the batch
        return get_fields_type(self.colours), (dict(self),)

    def is_part(self, batch: Batch, index: int) -> bool:
        """Return whether this is the unchanged sample at `index` of `batch`."""
        return (
            self._batch is batch
            and self._index == index
            and len(self) == len(self._views)
            and all(self.get(key) is value for key, value in self._views)
        )


class TupleSample(tuple[Any, ...]):
    """A sample of `as_tuple`. It keeps its dict, `fields`, to be collated without a copy."""

    fields: Fields
    names: Sequence[str]

    @classmethod
    def pick(cls, fields: Fields, names: Sequence[str]) -> Self:
        """Return the values of `fields` with these `names`."""
        sample = cls(fields[name] for name in names)
        sample.fields = fields
        sample.names = names
        return sample

    def __reduce__(self) -> Any:
        return tuple, (tuple(self),)


class TupleBatch(tuple[Any, ...]):
    """A batch of `as_tuple` that knows the key of each part, as v2 transforms need to.

    Each combination of keys gets a subclass, with the keys in `_fields`.
    """

    _fields: ClassVar[tuple[str, ...]]
    colours: ClassVar[FlowColours]

    def __new__(cls, *values: Any) -> Self:
        # torch's pinning calls cls(a, b), as for a namedtuple; others call cls([a, b]).
        return super().__new__(cls, values[0] if len(values) == 1 else values)

    def __reduce__(self) -> Any:
        return _create_tuple_batch, (self._fields, tuple(self), self.colours)

    def name_parts(self) -> Fields:
        """Return the parts of the batch by their keys."""
        return get_fields_type(self.colours)(zip(self._fields, self, strict=True))

    def to(self, device: torch.device | str | int, non_blocking: bool = False) -> Self:
        """Return the batch with all tensors on `device`; see `Tensor.to`."""
        moved = self.name_parts().to(device, non_blocking)
        return type(self)(moved[name] for name in self._fields)


@cache
def _create_batch_type(names: tuple[str, ...], colours: FlowColours) -> type[TupleBatch]:
    """Return the subclass of TupleBatch whose parts have these `names`."""
    batch_type = type("TupleBatch", (TupleBatch,), {"_fields": names, "colours": colours})

    def restore_batch(values: Iterable[Any], layout: _Layout) -> Any:
        fields = _restore_fields(values, layout)
        return batch_type(fields[name] for name in names)

    register_pytree_node(
        batch_type, lambda batch: _flatten_fields(batch.name_parts()), restore_batch
    )
    return batch_type


def _create_tuple_batch(
    names: Sequence[str], values: Iterable[Any], colours: FlowColours
) -> tuple[Any, ...]:
    """Return a `TupleBatch` with the keys `names`; for a single key, a plain tuple."""
    return _create_batch_type(tuple(names), colours)(values) if len(names) > 1 else tuple(values)


def split_batches(
    batches: Iterable[Batch], tuple_names: Sequence[str] | None, colours: FlowColours
) -> list[Any]:
    """Return the samples of `batches` as views: dicts, or tuples of the keys `tuple_names`."""
    if _TRANSFORMS in sys.modules:
        from vsodpipe.stream.transforms import special_cases

        special_cases.check_containers()
    samples = [
        BatchSample(batch, index, colours)
        for batch in batches
        for index in range(len(batch["video"]))
    ]
    if tuple_names is None:
        return samples
    return [TupleSample.pick(sample, tuple_names) for sample in samples]


def collate(samples: Sequence[Fields], *, collate_fn_map: Any = None) -> Fields:
    """Stack dict samples into a batch. Raises DataError if their sizes or lengths differ.

    If they are all the unchanged views of one batch, that batch is returned without a copy.
    `collate_fn_map` is unused; torch passes it to every registered function.
    """
    fields_type = get_fields_type(_combine_colours(samples))
    if isinstance(samples[0], BatchSample):
        batch = samples[0]._batch
        if len(batch["video"]) == len(samples) and all(
            isinstance(sample, BatchSample) and sample.is_part(batch, index)
            for index, sample in enumerate(samples)
        ):
            return fields_type(batch)
    _check_lengths(samples)
    for key, value in samples[0].items():
        if isinstance(value, Tensor) and len({sample[key].shape for sample in samples}) > 1:
            sizes = sorted({tuple(sample[key].shape[-2:]) for sample in samples})
            size_list = ", ".join(f"{width}x{height}" for height, width in sizes)
            raise DataError(
                f"{key}: all samples of a batch need the same size, got {size_list}. "
                "Give the dataset a size=(H, W), or use batch_size=1."
            )
    values_by_key = {key: [sample[key] for sample in samples] for key in samples[0]}
    return fields_type(
        {
            k: values if k in _LISTED_KEYS else default_collate(values)
            for k, values in values_by_key.items()
        }
    )


def _combine_colours(samples: Sequence[Any]) -> FlowColours:
    """Return the rule for a batch, whose samples a ConcatDataset may take from several datasets."""
    rules = (sample.colours for sample in samples if isinstance(sample, Fields))
    return max(rules, key=list(FlowColours).index)


def _check_lengths(samples: Sequence[Fields]) -> None:
    """Raise DataError if a clip sampler has given the samples different numbers of frames."""
    clips = [sample for sample in samples if "frame_names" in sample and "video" in sample]
    video_by_length = {len(clip["frame_names"]): clip["video"] for clip in clips}
    if len(video_by_length) > 1:
        lengths = [f"{counted(n, 'frame')} of {video}" for n, video in video_by_length.items()]
        raise DataError(
            f"clip_sampler: all clips of a batch need the same length, got {few(lengths)}. Return "
            "equally many frames, with repeats if need be, or use batch_size=1."
        )


def collate_tuples(samples: Sequence[TupleSample], *, collate_fn_map: Any = None) -> Any:
    """Return tuples as one tuple of batched values."""
    names = samples[0].names
    # a ConcatDataset may mix them with other tuples
    if not all(isinstance(sample, TupleSample) and sample.names == names for sample in samples):
        return default_collate([tuple(sample) for sample in samples])
    batch = collate([sample.fields for sample in samples])
    return _create_tuple_batch(names, (batch[name] for name in names), batch.colours)


def collate_samples(samples: list[Any]) -> Any:
    """Collate samples with the function for their type; the entry point for `VideoLoader`."""
    if isinstance(samples[0], Fields):
        return collate(samples)
    if isinstance(samples[0], TupleSample):
        return collate_tuples(samples)
    return default_collate(samples)  # a subclass of VideoDataset may return any type


class _Layout(NamedTuple):
    """What is needed to rebuild a sample or batch from its values."""

    types: list[tuple[str, type[Tensor] | None]]
    """The keys, each with the type that its tensor gets back, if any."""
    colours: FlowColours


def _flatten_fields(fields: Fields) -> tuple[list[Any], _Layout]:
    """Return the values, typed as image, mask or flow for v2 transforms, and their layout."""
    values = list(fields.values())
    if _TRANSFORMS in sys.modules:
        from vsodpipe.stream.transforms import loaded_types

        values = loaded_types.add_types(fields, fields.colours)
    types = [
        (key, type(original) if type(original) is Tensor or typed is not original else None)
        for (key, original), typed in zip(fields.items(), values, strict=False)
    ]
    return values, _Layout(types, fields.colours)


def _restore_fields(values: Iterable[Any], layout: _Layout) -> Fields:
    """Undo `_flatten_fields`: rebuild the dict, with the keys and tensor types that it had."""
    return get_fields_type(layout.colours)(
        (key, value.as_subclass(old_type) if old_type and isinstance(value, Tensor) else value)
        for (key, old_type), value in zip(layout.types, values, strict=False)
    )


def _flatten_tuple(sample: TupleSample) -> tuple[list[Any], Any]:
    values, layout = _flatten_fields(sample.fields)
    return values, (layout, sample.names)


def _restore_tuple(values: Iterable[Any], context: Any) -> TupleSample:
    layout, names = context
    return TupleSample.pick(_restore_fields(values, layout), names)


# torch has no public names for these two registries. Without them, samples would be collated and
# transformed wrongly, so their loss has to be an ImportError.
default_collate_fn_map[TupleSample] = collate_tuples
register_pytree_node(TupleSample, _flatten_tuple, _restore_tuple)
for _fields_type in (BatchSample, *_FIELDS_TYPES.values()):
    default_collate_fn_map[_fields_type] = collate
    register_pytree_node(_fields_type, _flatten_fields, _restore_fields)
