"""The container types of samples and batches, and their collation without a copy.

`VideoDataset` reads a whole batch, and `split_batches` returns its samples as views. If a
DataLoader then collates exactly these samples, `collate` returns the original batch. `Fields` is
the dict form; `TupleSample` and `TupleBatch` are for `VideoDataset(as_tuple=...)`. All are
registered with torch, so that torchvision's v2 transforms change frames, flow and masks together.
"""

import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any, ClassVar, Self

import torch
from torch import Tensor
from torch.utils.data import default_collate

from vsodpipe.errors import DataError, UsageError, counted, few

Batch = dict[str, Any]
"""Tensors (B, ...), and lists of B names or sizes."""
_LISTED_KEYS = ("size", "frame_names")
"""The keys whose values a batch lists by sample; torch would transpose them."""


class MissingKey(DataError, KeyError):
    """A key that is not in a sample or batch."""

    __str__ = DataError.__str__  # KeyError adds quotes


class Fields(dict[str, Any]):
    """A sample or batch as a dict. A v2 transform applies the same geometry to all its images."""

    def to(self, device: torch.device | str | int, non_blocking: bool = False) -> "Fields":
        """Return a sample or batch with all tensors on `device`; see `Tensor.to`."""
        if not isinstance(device, (torch.device, str, int)):
            raise UsageError(
                f"to: expected a device, such as 'cuda', got {device!r}. To change a dtype, "
                "assign to the key, as in batch['img'] = batch['img'].half()."
            )
        return Fields({k: _move_tensors(v, device, non_blocking) for k, v in self.items()})

    def copy(self) -> "Fields":
        """Return a shallow copy; that of `dict` would be a plain one."""
        return Fields(self)

    def __missing__(self, key: str) -> Any:
        remedy = "Choose what to read with VideoDataset(keys=...)."
        if key in ("flow", "flow_valid"):
            remedy = "This data has no flow (compute it with vsodpipe flow), or keys excludes it."
        if key in ("flow_backward", "flow_backward_valid"):
            remedy = "Read it with VideoDataset(direction='both')."
        if key in ("frame_index", "frame_names"):
            remedy = "Only the samples of a clip_sampler and of VideoDataset.read have it."
        raise MissingKey(f"no {key!r} among {', '.join(self)}. {remedy}")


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

    def __init__(self, batch: Batch, index: int) -> None:
        super().__init__({key: value[index] for key, value in batch.items()})
        self._batch = batch
        self._index = index
        self._views = tuple(self.items())

    def __reduce__(self) -> Any:  # copies lose the connection to the batch
        return Fields, (dict(self),)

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

    Libraries rebuild a tuple from its type and its values, which would lose an instance attribute.
    So each combination of keys gets a subclass, with the keys in `_fields`.
    """

    _fields: ClassVar[tuple[str, ...]]

    def __new__(cls, *values: Any) -> Self:
        # torch's pinning calls cls(a, b), as for a namedtuple; others call cls([a, b]).
        return super().__new__(cls, values[0] if len(values) == 1 else values)

    def __reduce__(self) -> Any:
        return _create_tuple_batch, (self._fields, tuple(self))

    def name_parts(self) -> Fields:
        """Return the parts of the batch by their keys."""
        return Fields(zip(self._fields, self, strict=True))

    def to(self, device: torch.device | str | int, non_blocking: bool = False) -> Self:
        """Return the batch with all tensors on `device`; see `Tensor.to`."""
        moved = self.name_parts().to(device, non_blocking)
        return type(self)(moved[name] for name in self._fields)


@cache
def _create_batch_type(names: tuple[str, ...]) -> type[TupleBatch]:
    """Return the subclass of TupleBatch whose parts have these `names`."""
    batch_type = type("TupleBatch", (TupleBatch,), {"_fields": names})

    def restore_batch(values: Iterable[Any], layout: _Layout) -> Any:
        fields = _restore_fields(values, layout)
        return batch_type(fields[name] for name in names)

    register_container(batch_type, lambda batch: _flatten_fields(batch.name_parts()), restore_batch)
    return batch_type


def _create_tuple_batch(names: Sequence[str], values: Iterable[Any]) -> tuple[Any, ...]:
    """Return a `TupleBatch` with the keys `names`; for a single key, a plain tuple."""
    return _create_batch_type(tuple(names))(values) if len(names) > 1 else tuple(values)


def split_batches(batches: Iterable[Batch], tuple_names: Sequence[str] | None) -> list[Any]:
    """Return the samples of `batches` as views: dicts, or tuples of the keys `tuple_names`."""
    samples = [
        BatchSample(batch, index) for batch in batches for index in range(len(batch["video"]))
    ]
    if tuple_names is None:
        return samples
    return [TupleSample.pick(sample, tuple_names) for sample in samples]


def collate(samples: Sequence[Fields], *, collate_fn_map: Any = None) -> Batch:
    """Stack dict samples into a batch. Raises DataError if their sizes or lengths differ.

    If they are all the unchanged views of one batch, that batch is returned without a copy.
    `collate_fn_map` is unused; torch passes it to every registered function.
    """
    if isinstance(samples[0], BatchSample):
        batch = samples[0]._batch
        if len(batch["video"]) == len(samples) and all(
            isinstance(sample, BatchSample) and sample.is_part(batch, index)
            for index, sample in enumerate(samples)
        ):
            return Fields(batch)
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
    return Fields(
        {
            k: values if k in _LISTED_KEYS else default_collate(values)
            for k, values in values_by_key.items()
        }
    )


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
    return _create_tuple_batch(names, (batch[name] for name in names))


def collate_samples(samples: list[Any]) -> Any:
    """Collate samples with the function for their type; the entry point for `VideoLoader`."""
    if isinstance(samples[0], Fields):
        return collate(samples)
    if isinstance(samples[0], TupleSample):
        return collate_tuples(samples)
    return default_collate(samples)  # a subclass of VideoDataset may return any type


_Layout = list[tuple[str, type[Tensor] | None]]
"""The keys of a sample or batch, each with the type that its tensor gets back, if any."""


def _flatten_fields(fields: Batch) -> tuple[list[Any], _Layout]:
    """Return the values, typed as image, mask or flow for v2 transforms, and their layout."""
    values = list(fields.values())
    if "torchvision.transforms.v2" in sys.modules:  # it takes seconds to import
        from vsodpipe.stream.transforms import loaded_types

        values = loaded_types.add_types(fields)
    layout: _Layout = [
        (key, type(original) if type(original) is Tensor or typed is not original else None)
        for (key, original), typed in zip(fields.items(), values, strict=False)
    ]
    return values, layout


def _restore_fields(values: Iterable[Any], layout: _Layout) -> Fields:
    """Undo `_flatten_fields`: rebuild the dict, with the keys and tensor types that it had."""
    return Fields(
        (key, value.as_subclass(old_type) if old_type and isinstance(value, Tensor) else value)
        for (key, old_type), value in zip(layout, values, strict=False)
    )


def _flatten_tuple(sample: TupleSample) -> tuple[list[Any], Any]:
    values, layout = _flatten_fields(sample.fields)
    return values, (layout, sample.names)


def _restore_tuple(values: Iterable[Any], context: Any) -> TupleSample:
    layout, names = context
    return TupleSample.pick(_restore_fields(values, layout), names)


def register_container(
    container_type: type, flatten: Callable[..., Any], restore: Callable[..., Any]
) -> None:
    """Let v2 transforms look into a type of container, through a private registry of torch."""
    with suppress(ImportError):
        from torch.utils._pytree import register_pytree_node

        register_pytree_node(container_type, flatten, restore)


# torch has no public name for this registry; VideoLoader does not need it
with suppress(ImportError):
    from torch.utils.data._utils.collate import default_collate_fn_map

    default_collate_fn_map[TupleSample] = collate_tuples
    default_collate_fn_map[BatchSample] = collate
    default_collate_fn_map[Fields] = collate
register_container(TupleSample, _flatten_tuple, _restore_tuple)
register_container(BatchSample, _flatten_fields, _restore_fields)
register_container(Fields, _flatten_fields, _restore_fields)
