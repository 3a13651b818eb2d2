"""Make a batch for `VideoLoader` in two steps: read it in any thread, then transform it.

`begin_batch` reads, and returns a function for the second step. If the user has subclassed
`VideoDataset`, the samples still go through the overridden `__getitem__` or `__getitems__`. A
`Visit` is one use of a sample in an epoch: which sample, and the seed of its random numbers.
"""

from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, Protocol, Self

import torch

from vsodpipe.stream.batching.collate import Batch, Fields, TupleSample, collate_samples
from vsodpipe.stream.sampling.anchor_table import Visit
from vsodpipe.stream.transforms.random_state import keep_random_state, seed_generators

current_epoch: ContextVar[int] = ContextVar("loader_epoch", default=0)
"""The epoch of the batch in progress, for samples that a subclass requests by a plain int."""


class SampleIndex(int):
    """A dataset index that carries its visit through the `__getitem__` of a subclass."""

    visit: Visit
    read_ahead: list[Batch] | None = None
    """The result of `dataset.read([index])`, if a thread has read the sample already.

    `VideoDataset` then uses this result, and does not read the sample again.
    """

    @classmethod
    def of(cls, visit: Visit) -> Self:
        """Return the index of a visit."""
        index = cls(visit.dataset_index)
        index.visit = visit
        return index


class TwoStepDataset(Protocol):
    """The methods of `VideoDataset` that make a batch."""

    def __getitems__(self, indices: Sequence[int]) -> list[Any]:
        """Read and transform samples: both steps at once."""

    def overrides(self, method: str) -> bool:
        """Return whether the user's subclass has its own version of `method`."""

    def read(self, indices: Sequence[int], /) -> list[Batch]:
        """Read samples without transforming them: the first step."""

    def finish(
        self, batches: Sequence[Batch], seeds: Iterable[Sequence[int]] | None = None
    ) -> list[Any]:
        """Transform the result of `read`, with a seed per sample, and return the samples."""


def begin_batch(dataset: TwoStepDataset, visits: Sequence[Visit]) -> Callable[[], Any]:
    """Read the samples of `visits`; return a function that transforms them into their batch.

    Reading is thread-safe. The returned function seeds the global random generators, so only one
    thread at a time may call it.
    """
    indices = [*map(SampleIndex.of, visits)]
    # Each branch defines `make_samples(seeds)`, which returns the transformed samples. In the
    # first two, the subclass decides what to read, so nothing can be read ahead.
    if dataset.overrides("__len__"):  # its indices have another meaning: pass plain ints
        make_samples = partial(_call_subclass, dataset, [visit.dataset_index for visit in visits])
    elif dataset.overrides("__getitems__"):
        make_samples = partial(_call_subclass, dataset, indices)
    elif dataset.overrides("__getitem__"):
        for index in indices:
            index.read_ahead = dataset.read([index])
        make_samples = partial(_call_subclass, dataset, indices)
    else:
        make_samples = partial(dataset.finish, dataset.read(indices))

    def finish_batch() -> Any:
        token = current_epoch.set(visits[0].epoch)
        try:
            return _collate_visits(make_samples([visit.seed for visit in visits]), visits)
        finally:
            current_epoch.reset(token)

    return finish_batch


def _call_subclass(
    dataset: TwoStepDataset, indices: Sequence[int], seeds: Sequence[Sequence[int]]
) -> list[Any]:
    """Return the samples from the methods of a subclass, with seeded global generators."""
    with keep_random_state():
        if dataset.overrides("__getitems__"):
            seed_generators(seeds[0])
            return dataset.__getitems__(indices)
        samples = []
        for index, seed in zip(indices, seeds, strict=True):
            seed_generators(seed)
            samples += dataset.__getitems__([index])
        return samples


def _collate_visits(samples: list[Any], visits: Sequence[Visit]) -> Any:
    """Return the samples as a batch; those that only pad it are marked as not valid."""
    for visit, sample in zip(visits, samples, strict=False):
        fields = sample.fields if isinstance(sample, TupleSample) else sample
        if visit.is_padding and isinstance(fields, Fields) and "valid" in fields:
            fields["valid"] = torch.zeros_like(fields["valid"])
    return collate_samples(samples)
