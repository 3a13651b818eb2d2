"""`VideoLoader`: load batches of a VideoDataset in threads or processes, resumable at any batch.

The base class `EpochSampler` decides the order and keeps the position. For each step it gives a
list of *visits*, each a sample's number with its random seed. This class turns them into batches.
"""

import logging
import time
from collections.abc import Iterable, Iterator
from dataclasses import replace
from multiprocessing.context import BaseContext
from typing import Any, Self

from vsodpipe.errors import UsageError, check_whole
from vsodpipe.stream import arguments
from vsodpipe.stream.batching import buffers
from vsodpipe.stream.batching.workers import Workers
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.sampling.anchor_table import Visit
from vsodpipe.stream.sampling.epoch_sampler import EpochSampler, Ranks, is_distributed

log = logging.getLogger(__name__)

HINT_SECONDS = 1.0
"""Time that a transform has to take in an epoch before workers are proposed."""
HINT_SHARE = 0.25
"""Share of the loop's time that a transform has to take before workers are proposed."""


class VideoLoader(EpochSampler):
    """Batches of a VideoDataset, prefetched by threads or by worker processes.

    Order and augmentation depend only on the seed, the epoch and the position, not on the number of
    threads, workers or ranks; the note below has the exception. Each loop over the loader is the
    next epoch. After `load_state_dict`, loading continues with the next batch. From a remote store
    with a cache, each of up to 8 nodes downloads only its share of a shuffled epoch.

    Args:
        dataset: The samples.
        batch_size: Samples per batch, over all ranks.
        shuffle: Use a new random order in each epoch.
        seed: Seed of the order, of a clip sampler, and of transforms, whether they use the
            generators of torch, numpy and Python or their own. It must be the same on all ranks.
        drop_last: Leave out the last batch of an epoch if it is not full. Otherwise, if the ranks
            cannot share it equally, it is filled with repeated samples whose `valid` is False.
        threads: Without workers, the threads that read ahead; 0 reads on demand.
        rank: Rank of this process in multi-GPU training (DDP); each gets its part of every batch.
            By default that of `torch.distributed`.
        world_size: Number of ranks, by default that of `torch.distributed`. With 1, this
            process gets all samples.
        num_workers: Processes that read and transform, and last across epochs. With 0, the
            transform runs in the caller's thread. Without a transform, 0 is enough.
        multiprocessing_context: How workers start: "fork", "spawn" or "forkserver". By default as
            set in `multiprocessing`.
        clips_per_video: Take so many samples of each video in each epoch, evenly spaced over its
            distinct clips; with `shuffle`, from a random start. By default, all samples, or as in
            the recipe of `VideoDataset.from_recipe`.
        pin_memory: Whether batches are in pinned memory once the process uses a CUDA device; by
            default they are. If the system refuses to pin memory, the loader warns once and goes
            on without it.
        persistent_workers: Accepted as in DataLoader. With False, each epoch starts new workers,
            which see later changes of a transform. By default, workers last.
        **unsupported: Other arguments of torch's DataLoader. Any value but their default raises a
            UsageError with what to use.

    Raises:
        VsodpipeError: In a loop, if a worker dies, or if `/dev/shm` is too small for the workers.

    Note:
        Workers last across epochs, with a copy of the dataset. Assigning `dataset.transform`
        restarts them at the next loop, but other changes do not reach them. They ignore Ctrl-C, so
        a script can catch `KeyboardInterrupt` and go on.

        The loader cannot seed a random generator that is a global variable of an installed package.
        If a transform draws from one, the batches depend on the workers. Make the generator an
        attribute of the transform instead.

    Examples:
        >>> import vsodpipe as vp
        >>> dataset = vp.VideoDataset("DEMO_train", size=64)
        >>> for batch in vp.VideoLoader(dataset, batch_size=8, shuffle=True, drop_last=True):
        ...     batch = batch.to("cpu")
        >>> batch["gt"].shape
        torch.Size([8, 1, 64, 64])
    """

    batch_sampler = None
    """As in a DataLoader without one; Lightning looks for it beside `sampler`."""

    def __init__(
        self,
        dataset: VideoDataset,
        batch_size: int = 1,
        *,
        shuffle: bool | None = False,
        seed: int = 0,
        drop_last: bool = False,
        threads: int = 2,
        rank: int | None = None,
        world_size: int | None = None,
        num_workers: int = 0,
        multiprocessing_context: str | BaseContext | None = None,
        clips_per_video: int | None = None,
        pin_memory: bool | None = None,
        persistent_workers: bool | None = None,
        **unsupported: object,
    ) -> None:
        arguments.refuse_loader_arguments(unsupported)
        _check_dataset(dataset)
        check_whole("batch_size", batch_size, 1)
        check_whole("seed", seed, 0)
        check_whole("threads", threads, 0)
        check_whole("rank", 0 if rank is None else rank, 0)
        check_whole("world_size", 1 if world_size is None else world_size, 1)
        arguments.check_flag("drop_last", drop_last)
        arguments.check_workers(num_workers, multiprocessing_context)
        arguments.check_optional_flags(
            shuffle=shuffle, pin_memory=pin_memory, persistent_workers=persistent_workers
        )
        check_whole("clips_per_video", 1 if clips_per_video is None else clips_per_video, 1)
        if clips_per_video is None:
            recipe_data, _ = dataset.describe_samples()
            clips_per_video = recipe_data.clips_per_video  # 0 means all clips
        super().__init__(
            dataset,
            batch_size,
            Ranks(rank, world_size),
            shuffle=bool(shuffle),
            seed=seed,
            drop_last=drop_last,
            clips_per_video=clips_per_video,
        )
        self.threads = threads
        self.num_workers = num_workers
        self.pin_memory = pin_memory is None or bool(pin_memory)
        self._context = multiprocessing_context
        self._workers: Workers | None = None
        self._keeps_workers = persistent_workers is None or bool(persistent_workers)
        self._has_hinted = False
        if (world_size is not None and rank is not None) or is_distributed():
            self.ranks.check_batch(batch_size)

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_workers": None, "_loop": None}

    @property
    def world_size(self) -> int:
        """Number of ranks. The process group may be initialised after the loader was made."""
        return self.ranks.world_size

    @world_size.setter
    def world_size(self, value: int) -> None:
        self.ranks = replace(self.ranks, named_world_size=value)

    @property
    def rank(self) -> int:
        """Rank of this process."""
        return self.ranks.rank

    @rank.setter
    def rank(self, value: int) -> None:
        self.ranks = replace(self.ranks, named_rank=value)

    @property
    def sampler(self) -> Self:
        """The loader itself, as training loops and Lightning call `loader.sampler.set_epoch`."""
        return self

    def __repr__(self) -> str:
        order = f"shuffled with seed {self.seed}" if self.shuffle else "in order"
        return (
            f"<{type(self).__name__}: batches of {self.batch_size}, {order}, of {self.dataset!r}>"
        )

    def __iter__(self) -> Iterator[Any]:
        """Yield the batches of the next epoch; after `load_state_dict`, the remaining ones."""
        return self.run_epoch(self._load_in_workers if self.num_workers else self._load_in_threads)

    def _load_in_workers(self, visits: Iterable[list[Visit]]) -> Iterator[Any]:
        """Load batches in worker processes, which are restarted if they died or are outdated."""
        if not self._keeps_workers:
            self._workers = None
        if self._workers is None or not self._workers.is_usable(self.dataset, self.num_workers):
            self._workers = Workers(self.dataset, self.num_workers, self._context)
        return self._workers.load_batches(visits, self.pin_memory)

    def _load_in_threads(self, visits: Iterable[list[Visit]]) -> Iterator[Any]:
        """Read batches ahead in threads, and transform each in the caller's thread.

        Transforms cannot run in parallel threads, as they share the global random generators.
        """
        # A subclass may keep its samples, and with them the pinned memory.
        is_pinned = self.pin_memory and not self.dataset.overrides("__getitem__")
        # A transform may keep what it gets, and its results are copied into the batch anyway.
        is_read_pinned = is_pinned and self.dataset.transform is None
        begin_batch = buffers.pin_batches(self.dataset.begin_batch, is_read_pinned)
        finishers = buffers.map_in_order(begin_batch, visits, self.threads, 2 * self.threads)
        loop_start = None
        transform_seconds = 0.0
        for finish in finishers:
            start = time.perf_counter()
            batch = buffers.pin_batches(finish, is_pinned)()
            end = time.perf_counter()
            if loop_start is None:  # the first batch may import libraries
                loop_start = end
            else:
                transform_seconds += end - start
                self._hint_at_workers(transform_seconds, end - loop_start)
            yield batch

    def _hint_at_workers(self, transform_seconds: float, loop_seconds: float) -> None:
        """Propose workers once, if the transform has taken many of the loop's seconds."""
        if self._has_hinted or transform_seconds <= max(HINT_SECONDS, HINT_SHARE * loop_seconds):
            return
        self._has_hinted = True
        if self.rank == 0 and (self.dataset.transform or self.dataset.overrides("__getitem__")):
            log.warning(
                f"VideoLoader: the transform takes {100 * transform_seconds / loop_seconds:.0f} % "
                "of your loop's time. Pass num_workers=2 or more to run it in other processes; "
                "the batches stay the same."
            )


def _check_dataset(dataset: object) -> None:
    """Raise UsageError unless `dataset` is a VideoDataset whose indices the loader knows."""
    name = type(dataset).__name__
    if not isinstance(dataset, VideoDataset):
        raise UsageError(
            f"dataset: expected a VideoDataset, got {name}. "
            "torch's DataLoader takes other datasets."
        )
    if method := next(filter(dataset.overrides, ("__len__", "__getitems__")), None):
        raise UsageError(
            f"dataset: {name} has its own {method}, which VideoLoader would not call. "
            "Override only __getitem__, or use torch's DataLoader."
        )
