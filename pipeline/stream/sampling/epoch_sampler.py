"""The sampler of `train` and `VideoLoader`: which samples a rank loads at each step.

`list_visits` turns seed, epoch, step and rank into *visits*; each names a sample and the seed of
its random numbers. So batches do not depend on threads or workers, and the state for resuming is
only a position (epoch, step), which `run_epoch` advances. A *peek*, such as `next(iter(loader))`
during another loop or right after `load_state_dict`, does not use up a batch.
"""

import math
from collections.abc import Callable, Generator, Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass
from typing import Any, TypedDict

import torch

from vsodpipe.errors import DataError, UsageError, check_whole
from vsodpipe.runtime.launcher import read_launch
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.sampling import order
from vsodpipe.stream.sampling.anchor_table import Visit


def is_distributed() -> bool:
    """Return whether this process has joined a process group."""
    return torch.distributed.is_available() and torch.distributed.is_initialized()


@dataclass
class Ranks:
    """Rank and world size: as the user has named them, or else from `torch.distributed`."""

    named_rank: int | None = None
    named_world_size: int | None = None
    batch_name: str = "batch_size"
    """The name of the batch size in error messages."""
    remedy: str = "Use a multiple of {ranks}, or world_size=1 to get all samples in this process."
    """Advice for an indivisible batch; may use `{ranks}`."""

    @property
    def world_size(self) -> int:
        """Number of ranks."""
        if self.named_world_size is not None:
            return self.named_world_size
        return torch.distributed.get_world_size() if is_distributed() else 1

    @property
    def rank(self) -> int:
        """Rank of this process."""
        if self.named_rank is not None:
            return self.named_rank
        return torch.distributed.get_rank() if self.world_size > 1 and is_distributed() else 0

    def check_batch(self, batch_size: int) -> None:
        """Raise UsageError if the ranks cannot share a batch equally, or the rank is invalid."""
        world_size = self.world_size
        if batch_size % world_size:
            remedy = self.remedy.format(ranks=world_size)
            raise UsageError(
                f"{self.batch_name}: {batch_size} samples per step cannot be divided among "
                f"{world_size} ranks. {remedy}"
            )
        if not 0 <= self.rank < world_size:
            raise UsageError(f"rank: expected 0 to {world_size - 1}, got {self.rank}.")

    def find_positions(self, step: int, batch_size: int, epoch_length: int) -> range:
        """Return the positions in the epoch's order that this rank loads at `step`.

        With a batch size of 8 and two ranks, rank 1 gets 4..7 at step 0, and 12..15 at step 1. All
        ranks get equally many, so the last step may pass `epoch_length`; those positions are
        padding.
        """
        start = step * batch_size
        samples_per_rank = math.ceil(min(batch_size, epoch_length - start) / self.world_size)
        return range(
            start + self.rank * samples_per_rank, start + (self.rank + 1) * samples_per_rank
        )

    def check_known(self) -> None:
        """Raise UsageError if neither the user nor a process group tells this process its share."""
        if is_distributed():
            return
        if self.named_rank is None and self.world_size > 1:
            raise UsageError(
                "VideoLoader: world_size is given without a rank. Pass rank, or initialise "
                "torch.distributed before the loop."
            )
        launched_ranks = read_launch().world_size
        if self.named_world_size is None and launched_ranks > 1:
            raise UsageError(
                f"VideoLoader: this process is one of {launched_ranks} ranks, but "
                "torch.distributed is not initialised. Initialise it before the loop, or pass rank "
                "and world_size. With world_size=1, each process gets all samples."
            )


Load = Callable[[Iterable[list[Visit]]], Iterable[Any]]
"""Turns the visits of each step into its batch, in order; it may work ahead."""


class OrderSettings(TypedDict):
    """Everything except the epoch that decides the order of the samples."""

    seed: int
    batch_size: int
    shuffle: bool
    clips_per_video: int | None
    data: str
    """The digest of the dataset."""


@dataclass
class _Loop:
    """A running `for batch in loader`. Loops can nest, as when one peeks at a batch to log it."""

    epoch: int
    step: int
    """Batches of the epoch that it has yielded."""
    inner_loops: int = 0
    """Loops that have started during this one; each takes another epoch."""


class EpochSampler:
    """Divides the epochs of a dataset into the steps of a rank, and keeps the position.

    See `VideoLoader` for the arguments that are not listed here.

    Args:
        min_steps: An epoch with fewer steps makes further *passes* over the dataset, each with
            its own order and random numbers. `max_steps` still applies.
        max_steps: The most steps that an epoch may have; 0 for no limit.
        repeat_after: After this many epochs, order and seeds start again at epoch 0; 0 for never.
    """

    def __init__(
        self,
        dataset: VideoDataset,
        batch_size: int,
        ranks: Ranks,
        *,
        shuffle: bool,
        seed: int,
        drop_last: bool,
        clips_per_video: int = 0,
        min_steps: int = 0,
        max_steps: int = 0,
        repeat_after: int = 0,
    ) -> None:
        self.dataset = dataset
        self.batch_size = batch_size
        self.ranks = ranks
        self.shuffle = shuffle
        self.seed = seed
        self.drop_last = drop_last
        self.clips_per_video = clips_per_video
        self.has_lanes = True
        """Whether each part (*lane*) of a batch reads its own remote shards; see `shard_window.py`.

        False only after resuming a state of an earlier version, whose order had no lanes.
        """
        self._min_steps = min_steps
        self._max_steps = max_steps
        self._repeat_after = repeat_after
        self._epoch = 0
        self._step = 0
        """Batches of the epoch that were yielded."""
        self._has_started = False
        """Whether a loop over this epoch has started."""
        self._is_restored = False
        """Whether the position comes from a state, and no loop has started since."""
        self._is_epoch_set = False
        """Whether `set_epoch` has named the epoch of the next loop."""
        self._loop: _Loop | None = None
        """The open loop that the position belongs to."""
        self._position_before_peek: tuple[int, int] | None = None
        """The restored (epoch, step) to return to, if the only loop since then was a peek."""

    def __len__(self) -> int:
        """Return the number of batches per epoch, which is the same on every rank."""
        steps = max(self.count_pass_steps(), self._min_steps)
        return min(steps, self._max_steps or steps)

    def count_pass_steps(self) -> int:
        """Return the number of batches in one pass over the dataset."""
        sample_count = self.dataset.planner.count_epoch_samples(self.clips_per_video)
        full_batches, rest = divmod(sample_count, self.batch_size)
        return full_batches if self.drop_last or not rest else full_batches + 1

    @property
    def _lane_batch_size(self) -> int:
        """The batch size to divide into lanes (see `shard_window.py`); 0 without lanes."""
        return self.batch_size if self.shuffle and self.has_lanes else 0

    def plan_epoch(self, epoch: int) -> order.EpochPlan:
        """Return the samples of `epoch` in order, over all ranks."""
        return self.dataset.planner.plan_epoch(
            self.seed,
            epoch,
            shuffle=self.shuffle,
            batch_size=self._lane_batch_size,
            clips_per_video=self.clips_per_video,
        )

    def list_visits(self, epoch: int, start: int) -> Generator[list[Visit]]:
        """Yield the visits of this rank for each step of `epoch`, from step `start` on.

        Meanwhile, the remote shards that come next are downloaded to the cache.
        """
        if self._repeat_after:
            epoch %= self._repeat_after
        step_count = len(self)
        pass_steps = max(1, self.count_pass_steps())
        first_steps = range(0, step_count, pass_steps)
        for number, first_step in enumerate(first_steps):
            steps = range(max(0, start - first_step), min(pass_steps, step_count - first_step))
            if steps:
                plan = self.plan_epoch(epoch * len(first_steps) + number)
                yield from self._list_pass_visits(plan, steps, epoch, first_step * self.batch_size)

    def _list_pass_visits(
        self, plan: order.EpochPlan, steps: range, epoch: int, offset: int
    ) -> Generator[list[Visit]]:
        """Yield the visits of `steps` of a pass, which begins at position `offset` of `epoch`."""
        sample_count = len(plan.samples)
        batch_size = self.batch_size
        ranks = self.ranks

        def make_visit(position: int) -> Visit:
            return Visit(
                anchor=int(plan.samples[position % sample_count]),
                seed=(self.seed, epoch, offset + position),
                dataset_index=int(plan.indices[position % sample_count]),
                is_padding=position >= sample_count,
                epoch=epoch,
            )

        visits = (
            [*map(make_visit, ranks.find_positions(step, batch_size, sample_count))]
            for step in steps
        )
        window = self.dataset.shard_window
        if window is None:
            yield from visits
            return
        remaining = plan.samples[steps.start * batch_size : steps.stop * batch_size]
        rank_samples = order.select_share(remaining, batch_size, ranks.rank, ranks.world_size)
        yield from window.download_ahead(
            visits, rank_samples, self._lane_batch_size, ranks.world_size
        )

    def set_epoch(self, epoch: int) -> None:
        """Make the next loop that of `epoch`, counted from 0.

        This is optional, as the loader counts epochs itself. After `load_state_dict`, the epoch in
        which the state was saved keeps its position, so no batch comes twice.

        Args:
            epoch: The number of the epoch, which selects its order and its random numbers.
        """
        check_whole("epoch", epoch, 0)
        self._undo_peek()
        if not (self._is_restored and epoch == self._epoch):
            self._epoch = int(epoch)
            self._step = 0
            self._is_restored = False
        self._has_started = False
        self._is_epoch_set = True
        self._loop = None

    def run_epoch(self, load: Load) -> Generator[Any]:
        """Yield the batches that `load` makes of the next epoch's visits, and advance the position.

        While another loop is open, the first batch counts as a peek, and leaves the position alone.
        So does a single batch after `load_state_dict`: the next loop begins with that batch again.
        """
        self.ranks.check_known()
        self.ranks.check_batch(self.batch_size)
        is_inner = self._loop is not None
        is_first_after_restore = self._is_restored and not is_inner
        loop = self._start_loop()
        first_step = loop.step
        try:
            with closing(self.list_visits(loop.epoch, loop.step)) as visits:
                for batch in load(visits):
                    loop.step += 1
                    may_be_peek = is_inner and loop.step <= 1
                    if not may_be_peek:
                        self._move_to(loop)
                    yield batch
        finally:
            if self._loop is loop:
                self._loop = None
                if is_first_after_restore and loop.step == first_step + 1:
                    self._position_before_peek = (loop.epoch, first_step)
        # Only a loop that ran to its end gets here.
        self._position_before_peek = None
        self._epoch = loop.epoch + 1
        self._step = 0
        self._has_started = False
        self._loop = None

    def _start_loop(self) -> _Loop:
        """Decide at which epoch and step a new loop starts.

        A nested loop gets a later epoch, and leaves the saved position alone. Any other loop starts
        at the saved position, or at the next epoch if the current one was already begun or used up.
        """
        if outer_loop := self._loop:
            outer_loop.inner_loops += 1
            return _Loop(outer_loop.epoch + outer_loop.inner_loops, 0)
        self._undo_peek()
        is_exhausted = self._step >= len(self) > 0
        is_over = self._has_started or (is_exhausted and not self._is_epoch_set)
        loop = _Loop(self._epoch + 1, 0) if is_over else _Loop(self._epoch, self._step)
        self._move_to(loop)
        return loop

    def _undo_peek(self) -> None:
        """Go back to the restored position if only one batch was taken from there."""
        if self._position_before_peek is not None:
            self._epoch, self._step = self._position_before_peek
            self._position_before_peek = None
            self._has_started = False
            self._is_restored = True

    def _move_to(self, loop: _Loop) -> None:
        """Save the epoch and step of `loop` as the position that `state_dict` returns."""
        self._loop = loop
        self._epoch = loop.epoch
        self._step = loop.step
        self._has_started = True
        self._is_restored = False
        self._is_epoch_set = False

    def state_dict(self) -> dict[str, Any]:
        """Return the position of the next batch as plain values, the same on every rank.

        At the last batch of an epoch, that is step 0 of the next epoch.

        Returns:
            A dict with `epoch`, `step`, and everything else that decides the order.
        """
        at_end = self._step >= len(self) > 0
        if at_end:
            position = {"epoch": self._epoch + 1, "step": 0}
        else:
            position = {"epoch": self._epoch, "step": self._step}
        details = {"at_last_batch": at_end, "has_lanes": self.has_lanes}
        return {**self.describe_order(), **position, **details}

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Continue at the position in `state`, with any number of ranks.

        Args:
            state: What `state_dict` has returned.

        Raises:
            DataError: If the data, seed, batch size, shuffling or clips per video differ.
        """
        if not isinstance(state, Mapping):
            raise UsageError(f"state: expected what state_dict() returned, got {state!r}.")
        for name, value in self.describe_order().items():
            if state.get(name) != value:
                raise DataError(
                    f"state: {name} is {state.get(name)!r} in the state, but {value!r} here. "
                    "Create the dataset and the loader with the same arguments."
                )
        for name in ("epoch", "step"):
            check_whole(f"state[{name!r}]", state.get(name), 0)
        self.has_lanes = bool(state.get("has_lanes"))
        self._epoch = int(state["epoch"])
        self._step = int(state["step"])
        if state.get("at_last_batch") and self._epoch and not self._step:
            # the caller's loop may still be in the epoch before, and name it with `set_epoch`
            self._epoch -= 1
            self._step = len(self)
        self._has_started = False
        self._is_restored = True
        self._position_before_peek = None
        self._loop = None
        self._is_epoch_set = False

    def describe_order(self) -> OrderSettings:
        """Return everything except the epoch that decides the order."""
        return {
            "seed": int(self.seed),
            "batch_size": int(self.batch_size),
            "shuffle": bool(self.shuffle),
            "clips_per_video": int(self.clips_per_video) or None,
            "data": self.dataset.planner.hash_order(),
        }
