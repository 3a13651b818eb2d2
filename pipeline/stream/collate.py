"""Collating samples in torch's DataLoader without a copy.

VideoDataset reads a whole batch and returns its samples as views. If the DataLoader collates
exactly these samples, it gets the original batch.
"""

import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Self

import torch
from torch import Tensor
from torch.utils.data import default_collate

from vsodpipe.errors import DataError, UsageError

Batch = dict[str, Any]
"""Tensors (B, ...), and lists of B names or sizes."""


class MissingKey(DataError, KeyError):
    """A key that is not in a sample or batch."""

    __str__ = DataError.__str__  # KeyError adds quotes


class Fields(dict[str, Any]):
    """A sample or batch: a dict whose keys a v2 transform moves together, unlike a plain one's."""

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
        if key == "flow":
            remedy = "This data has no flow (compute it with vsodpipe flow), or keys excludes it."
        if key == "flow_backward":
            remedy = "Read it with VideoDataset(direction='both')."
        raise MissingKey(f"no {key!r} among {', '.join(self)}. {remedy}")


def _move_tensors(value: Any, device: torch.device | str | int, non_blocking: bool) -> Any:
    """Return a value with its tensors on `device`; a subclass of the dataset may nest them."""
    move = partial(_move_tensors, device=device, non_blocking=non_blocking)
    if isinstance(value, (Tensor, Fields)):
        return value.to(device, non_blocking=non_blocking)
    if isinstance(value, dict):
        return {key: move(part) for key, part in value.items()}
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return type(value)(*map(move, value))
    return type(value)(map(move, value)) if isinstance(value, (list, tuple)) else value


class BatchSample(Fields):
    """One sample of a batch: a dict of views."""

    def __init__(self, batch: Batch, place: int) -> None:
        super().__init__({key: value[place] for key, value in batch.items()})
        self._batch = batch
        self._place = place
        self._views = tuple(self.items())

    def __reduce__(self) -> Any:  # copies lose the connection to the batch
        return Fields, (dict(self),)

    def is_part(self, batch: Batch, place: int) -> bool:
        """Return whether this is the unchanged sample at `place` of `batch`."""
        return (
            self._batch is batch
            and self._place == place
            and len(self) == len(self._views)
            and all(self.get(key) is value for key, value in self._views)
        )


class TupleSample(tuple[Any, ...]):
    """Some values of a sample as a tuple. It is collated through the sample, so without a copy."""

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


def split_batches(batches: Iterable[Batch], tuple_names: Sequence[str] | None) -> list[Any]:
    """Return the samples of `batches` as views: dicts, or tuples of the keys `tuple_names`."""
    samples = [
        BatchSample(batch, place) for batch in batches for place in range(len(batch["video"]))
    ]
    if tuple_names is None:
        return samples
    return [TupleSample.pick(sample, tuple_names) for sample in samples]


def collate(samples: Sequence[Fields], *, collate_fn_map: Any = None) -> Batch:
    """Return samples as one batch. Raises DataError for frames of different sizes."""
    if isinstance(samples[0], BatchSample):
        batch = samples[0]._batch
        if len(batch["video"]) == len(samples) and all(
            isinstance(sample, BatchSample) and sample.is_part(batch, place)
            for place, sample in enumerate(samples)
        ):
            return Fields(batch)
    for key, value in samples[0].items():
        if isinstance(value, Tensor) and len({sample[key].shape for sample in samples}) > 1:
            sizes = sorted({tuple(sample[key].shape[-2:]) for sample in samples})
            listed = ", ".join(f"{width}x{height}" for height, width in sizes)
            raise DataError(
                f"{key}: all samples of a batch need the same size, got {listed}. "
                "Give the dataset a size=(H, W), or use batch_size=1."
            )
    rows = {key: [sample[key] for sample in samples] for key in samples[0]}
    return Fields({k: row if k == "size" else default_collate(row) for k, row in rows.items()})


def collate_tuples(samples: Sequence[TupleSample], *, collate_fn_map: Any = None) -> Any:
    """Return tuples as one tuple of batched values."""
    names = samples[0].names
    # a ConcatDataset may mix them with other tuples
    if not all(isinstance(sample, TupleSample) and sample.names == names for sample in samples):
        return default_collate([tuple(sample) for sample in samples])
    batch = collate([sample.fields for sample in samples])
    return tuple(batch[name] for name in names)


def collate_samples(samples: list[Any]) -> Any:
    """Return samples of any type as one batch; a subclass of VideoDataset may have its own."""
    if isinstance(samples[0], Fields):
        return collate(samples)
    return (collate_tuples if isinstance(samples[0], TupleSample) else default_collate)(samples)


_Layout = list[tuple[str, bool]]
"""The keys of a sample or batch, and whether each holds a plain tensor."""


def _flatten_fields(fields: Batch) -> tuple[list[Any], _Layout]:
    """Return the values of a sample or batch as a v2 transform needs them."""
    layout = [(key, type(value) is Tensor) for key, value in fields.items()]
    if "torchvision.transforms.v2" not in sys.modules:  # it takes seconds to import
        return list(fields.values()), layout
    from vsodpipe.stream.transforms import loaded_types

    return loaded_types.add_types(fields), layout


def _restore_fields(values: Iterable[Any], layout: _Layout) -> Fields:
    return Fields(
        (key, value.as_subclass(Tensor) if is_plain and isinstance(value, Tensor) else value)
        for (key, is_plain), value in zip(layout, values, strict=True)
    )


def _flatten_tuple(sample: TupleSample) -> tuple[list[Any], Any]:
    values, layout = _flatten_fields(sample.fields)
    return values, (layout, sample.names)


def _restore_tuple(values: Iterable[Any], context: Any) -> TupleSample:
    layout, names = context
    return TupleSample.pick(_restore_fields(values, layout), names)


# torch has no public names for these two registries; VideoLoader needs neither
with suppress(ImportError):
    from torch.utils.data._utils.collate import default_collate_fn_map

    default_collate_fn_map[TupleSample] = collate_tuples
    default_collate_fn_map[BatchSample] = collate
    default_collate_fn_map[Fields] = collate
with suppress(ImportError):  # v2 transforms look only into the containers that are listed here
    from torch.utils._pytree import register_pytree_node

    register_pytree_node(TupleSample, _flatten_tuple, _restore_tuple)
    register_pytree_node(BatchSample, _flatten_fields, _restore_fields)
    register_pytree_node(Fields, _flatten_fields, _restore_fields)
