"""Loading batches of a VideoDataset with threads, resumable at any batch."""

import logging
import os
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Self

import numpy as np
import torch
from torch.utils.data import default_collate

from vsodpipe.errors import DataError, UsageError, check_whole
from vsodpipe.stream import buffers
from vsodpipe.stream import order as stream_order
from vsodpipe.stream.arguments import check_flag
from vsodpipe.stream.collate import Batch, Fields, TupleSample
from vsodpipe.stream.dataset import SampleIndex, VideoDataset
from vsodpipe.stream.random_state import keep_random_state, seed_generators
from vsodpipe.stream.sample_table import Visit

log = logging.getLogger(__name__)


class VideoLoader:
    """Batches of a VideoDataset, prefetched by threads, without copies between processes.

    Order and augmentation depend only on the seed, the epoch and the position, not on the number of
    threads or ranks. Each loop over the loader is the next epoch. After `load_state_dict`, loading
    continues with the next batch. From a remote store with a cache, each of up to 8 nodes downloads
    only its share of a shuffled epoch.

    Args:
        dataset: The samples.
        batch_size: Samples per batch, over all ranks.
        shuffle: Use a new random order in each epoch.
        seed: Seed of the order, and of transforms that use the global generators of torch,
            numpy or Python. It must be the same on all ranks.
        drop_last: Leave out the last batch of an epoch if it is not full. Otherwise, if the ranks
            cannot share it equally, it is filled with repeated samples whose `valid` is False.
        threads: Threads that read ahead; 0 reads on demand.
        rank: Rank of this process in multi-GPU training (DDP); each gets its part of every batch.
            By default that of `torch.distributed`.
        world_size: Number of ranks, by default that of `torch.distributed`. With 1, this
            process gets all samples.
    """

    batch_sampler = None
    """As in a DataLoader without one; Lightning looks for it beside `sampler`."""

    def __init__(
        self,
        dataset: VideoDataset,
        batch_size: int = 1,
        *,
        shuffle: bool = False,
        seed: int = 0,
        drop_last: bool = False,
        threads: int = 2,
        rank: int | None = None,
        world_size: int | None = None,
    ) -> None:
        if not isinstance(dataset, VideoDataset):
            raise UsageError(
                f"dataset: expected a VideoDataset, got {type(dataset).__name__}. "
                "torch's DataLoader takes other datasets."
            )
        check_whole("batch_size", batch_size, 1)
        check_whole("seed", seed, 0)
        check_whole("threads", threads, 0)
        check_whole("rank", 0 if rank is None else rank, 0)
        check_whole("world_size", 1 if world_size is None else world_size, 1)
        check_flag("shuffle", shuffle)
        check_flag("drop_last", drop_last)
        self.dataset = dataset
        self.batch_size = batch_size
        self.shuffle = shuffle
        self.seed = seed
        self.drop_last = drop_last
        self.threads = threads
        self._rank = rank
        self._world_size = world_size
        self._epoch = 0
        self._step = 0
        """Batches of the epoch that were yielded."""
        self._has_started = False
        """Whether a loop over this epoch has started."""
        self._is_restored = False
        """Whether the position comes from a state, and no loop has started since."""
        self._is_epoch_set = False
        """Whether `set_epoch` has named the epoch of the next loop."""
        self._has_warned = False
        self._has_lanes = True
        """False after a state that was saved without lanes, whose order is kept; see `lanes`."""
        if (world_size is not None and rank is not None) or _is_distributed():
            self._check_ranks()

    @property
    def world_size(self) -> int:
        """Number of ranks. The process group may be initialised after the loader was made."""
        if self._world_size is not None:
            return self._world_size
        return torch.distributed.get_world_size() if _is_distributed() else 1

    @world_size.setter
    def world_size(self, value: int) -> None:
        self._world_size = value

    @property
    def rank(self) -> int:
        """Rank of this process."""
        if self._rank is not None:
            return self._rank
        return torch.distributed.get_rank() if self.world_size > 1 and _is_distributed() else 0

    @rank.setter
    def rank(self, value: int) -> None:
        self._rank = value

    @property
    def sampler(self) -> Self:
        """The loader itself, as training loops and Lightning call `loader.sampler.set_epoch`."""
        return self

    def _check_ranks(self) -> None:
        ranks = self.world_size
        if self.batch_size % ranks:
            raise UsageError(
                f"batch_size: {self.batch_size} samples cannot be divided among {ranks} ranks. "
                f"Use a multiple of {ranks}, or world_size=1 to get all samples in this process."
            )
        if self.rank >= ranks:
            raise UsageError(f"rank: expected 0 to {ranks - 1}, got {self.rank}.")

    def _warn_of_ranks(self) -> None:
        """Warn once of what was assumed about the ranks of a distributed job."""
        if self._has_warned:
            return
        self._has_warned = True
        if _is_distributed():
            if self._world_size is None and self.world_size > 1 and self.rank == 0:
                log.warning(
                    f"VideoLoader: each of the {self.world_size} ranks of torch.distributed gets "
                    f"{self.batch_size // self.world_size} samples of a batch of "
                    f"{self.batch_size}. With world_size=1, a process gets all samples."
                )
        elif self._rank is None and self.world_size > 1:
            log.warning("VideoLoader: world_size is given without a rank, so this is rank 0.")
        elif self._world_size is None and os.environ.get("WORLD_SIZE", "1") not in ("", "1"):
            log.warning(
                "VideoLoader: WORLD_SIZE is set, but torch.distributed is not initialised, so "
                "every process gets all samples. Initialise it, or pass rank and world_size."
            )

    def __repr__(self) -> str:
        order = f"shuffled with seed {self.seed}" if self.shuffle else "in order"
        return (
            f"<{type(self).__name__}: batches of {self.batch_size}, {order}, of {self.dataset!r}>"
        )

    def __len__(self) -> int:
        """Return the number of batches per epoch, which is the same on every rank."""
        full, rest = divmod(len(self.dataset), self.batch_size)
        return full if self.drop_last or not rest else full + 1

    def set_epoch(self, epoch: int) -> None:
        """Make the next loop that of `epoch`, counted from 0.

        This is optional, as the loader counts epochs itself. After `load_state_dict`, the epoch in
        which the state was saved keeps its position, so no batch comes twice.
        """
        check_whole("epoch", epoch, 0)
        if not (self._is_restored and epoch == self._epoch):
            self._epoch = int(epoch)
            self._step = 0
            self._is_restored = False
        self._has_started = False
        self._is_epoch_set = True

    def __iter__(self) -> Iterator[Any]:
        """Yield the batches of the next epoch; after `load_state_dict`, the remaining ones."""
        self._check_ranks()
        self._warn_of_ranks()
        if self._has_started or (self._step >= len(self) > 0 and not self._is_epoch_set):
            self._epoch += 1
            self._step = 0
        self._has_started = True
        self._is_restored = False
        self._is_epoch_set = False
        epoch = self._epoch
        steps = range(self._step, len(self))
        batches = self._plan_batches(epoch, steps)
        ahead = buffers.map_in_order(self._read_batch, batches, self.threads, 2 * self.threads)
        for step, (indices, frames) in zip(steps, ahead, strict=True):
            positions = self._find_positions(step)
            # threads read, but transforms run here, as they share the global random generators
            seeds = [(self.seed, epoch, position) for position in positions]
            batch = self._collate(self._transform_batch(indices, frames, seeds), positions)
            self._step += 1
            yield batch
        self._epoch = epoch + 1
        self._step = 0
        self._has_started = False

    def _find_positions(self, step: int) -> range:
        """Return this rank's positions in the epoch; those past its end stand for padding."""
        start = step * self.batch_size
        count = min(self.batch_size, len(self.dataset) - start)
        share = -(-count // self.world_size)
        return range(start + self.rank * share, start + (self.rank + 1) * share)

    def _plan_batches(self, epoch: int, steps: range) -> Iterable[list[int]]:
        """Return the dataset's indices that this rank takes in each of `steps`."""
        places = map(self._find_positions, steps)
        dataset = self.dataset
        count = len(dataset)
        if dataset.overrides("__len__"):  # the subclass knows what its indices mean
            order = np.arange(count)
            if self.shuffle:
                order = stream_order.shuffle_epoch([count], [1.0], self.seed, epoch)
            return ([int(order[position % count]) for position in part] for part in places)
        lane_batch = self.batch_size if self.shuffle and self._has_lanes else 0
        plan = dataset.plan_epoch(self.seed, epoch, shuffle=self.shuffle, batch=lane_batch)

        def make_index(position: int) -> SampleIndex:
            index = SampleIndex(plan.indices[position % count])
            index.visit = Visit(int(plan.samples[position % count]), (self.seed, epoch, position))
            return index

        batches: Iterable[list[Any]] = ([*map(make_index, part)] for part in places)
        if dataset.shard_window is None:
            return batches
        remaining = plan.samples[steps.start * self.batch_size :]
        own = stream_order.select_share(remaining, self.batch_size, self.rank, self.world_size)
        return dataset.shard_window.download_ahead(batches, own, lane_batch, self.world_size)

    def _read_batch(self, indices: list[int]) -> tuple[list[int], list[Batch] | None]:
        """Read a batch in a thread; return `indices`, and their samples before the transform.

        The samples are None if a subclass has to load them. For its `__getitem__`, each is read
        ahead into its `SampleIndex`.
        """
        dataset = self.dataset
        if dataset.overrides("__getitems__"):
            return indices, None
        if dataset.overrides("__getitem__"):
            for index in indices:
                if isinstance(index, SampleIndex):
                    index.read_ahead = dataset.read([index])
            return indices, None
        # reading a plain index may use the global generator, which a thread must not do
        return indices, None if dataset.overrides("__len__") else dataset.read(indices)

    def _transform_batch(
        self, indices: list[int], frames: list[Batch] | None, seeds: list[tuple[int, int, int]]
    ) -> list[Any]:
        """Return the transformed samples."""
        dataset = self.dataset
        if frames is not None:
            return dataset.finish(frames, seeds)
        with keep_random_state():
            if dataset.overrides("__getitems__"):
                seed_generators(seeds[0])
                return dataset.__getitems__(indices)
            samples = []
            for index, seed in zip(indices, seeds, strict=True):
                seed_generators(seed)
                samples += dataset.__getitems__([index])
            return samples

    def _collate(self, samples: list[Any], positions: range) -> Any:
        """Return the samples as a batch; those that only pad it are marked as not valid."""
        for position, sample in zip(positions, samples, strict=False):
            fields = sample.fields if isinstance(sample, TupleSample) else sample
            if position >= len(self.dataset) and isinstance(fields, Fields) and "valid" in fields:
                fields["valid"] = torch.zeros_like(fields["valid"])
        return default_collate(samples)

    def state_dict(self) -> dict[str, Any]:
        """Return the position of the next batch as plain values, the same on every rank.

        At the last batch of an epoch, that is step 0 of the next epoch.
        """
        at_end = self._step >= len(self) > 0
        position = {"epoch": self._epoch + at_end, "step": 0 if at_end else self._step}
        details = {"at_last_batch": at_end, "has_lanes": self._has_lanes}
        return {**self._describe_order(), **position, **details}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Continue at the position in `state`, with any number of ranks.

        Raises DataError if the data, seed, batch size or shuffling differ.
        """
        if not isinstance(state, Mapping):
            raise UsageError(f"state: expected what state_dict() returned, got {state!r}.")
        own = self._describe_order()
        if changed := [name for name, value in own.items() if state.get(name) != value]:
            name = changed[0]
            raise DataError(
                f"state: {name} is {state.get(name)!r} in the state, but {own[name]!r} here. "
                "Create the dataset and the loader with the same arguments."
            )
        for name in ("epoch", "step"):
            check_whole(f"state[{name!r}]", state.get(name), 0)
        self._has_lanes = bool(state.get("has_lanes"))
        self._epoch = int(state["epoch"])
        self._step = int(state["step"])
        if state.get("at_last_batch") and self._epoch and not self._step:
            # the caller's loop may still be in the epoch before, and name it with `set_epoch`
            self._epoch -= 1
            self._step = len(self)
        self._has_started = False
        self._is_restored = True
        self._is_epoch_set = False

    def _describe_order(self) -> dict[str, Any]:
        """Return everything except the epoch that decides the order."""
        return {
            "seed": int(self.seed),
            "batch_size": int(self.batch_size),
            "shuffle": bool(self.shuffle),
            "data": self.dataset.digest(),
        }


def _is_distributed() -> bool:
    return torch.distributed.is_available() and torch.distributed.is_initialized()
