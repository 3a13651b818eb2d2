"""Compute the length of an epoch and the order of its samples, for `VideoDataset`.

`EpochPlanner.plan_epoch` applies the dataset's settings to the functions in `order.py`. A *sample*
is a row of the `AnchorTable`; an *index* is what `dataset[index]` takes. The two differ if datasets
have weights: with weight 3, each sample has three indices. The *shard window* limits shuffling to a
few shards of a remote store at a time.
"""

import operator
from collections.abc import Sequence
from functools import partial

import numpy as np
import torch

from vsodpipe.stream.reading.prefetch import create_shard_window
from vsodpipe.stream.sampling import lanes, order
from vsodpipe.stream.sampling.anchor_table import AnchorTable, Visit
from vsodpipe.stream.spec import DatasetSpec


class EpochPlanner:
    """Applies weights, `clips_per_video` and the shard window to the samples of a table."""

    def __init__(self, spec: DatasetSpec, table: AnchorTable) -> None:
        self._spec = spec
        self._data = spec.stage.data
        self._table = table
        self.weights = self._balance_weights(table.counts)
        """How often the samples of each dataset come in an epoch."""
        self.length = order.count_samples(table.counts, self.weights)
        """Samples of an epoch that takes all clips."""
        self.shard_window = create_shard_window(spec.readers, table.anchors, self._data)

    def count_by_dataset(self, clips_per_video: int) -> list[int]:
        """Return the samples per epoch of each dataset; `clips_per_video` 0 takes all clips."""
        counts = (
            self._sum_draws_by_dataset(clips_per_video) if clips_per_video else self._table.counts
        )
        pairs = zip(counts, self._balance_weights(counts), strict=True)
        return [order.count_samples([count], [weight]) for count, weight in pairs]

    def plan_epoch(
        self, seed: int, epoch: int, *, shuffle: bool, batch_size: int, clips_per_video: int
    ) -> order.EpochPlan:
        """Return the indices and samples of an epoch, in order.

        Args:
            seed: Seeds the order, together with `epoch`.
            epoch: The number of the epoch.
            shuffle: False keeps the order of the indices.
            batch_size: The batch size over all ranks, so that a shard window can give each rank its
                own shards. With 0, every rank needs every shard.
            clips_per_video: The number of samples to draw from each video; 0 takes all samples.
        """
        window = self.shard_window
        has_several_frames = self._spec.clip_length != 1 or bool(self._data.references)
        plan_order = partial(
            order.plan_epoch,
            seed=seed,
            epoch=epoch,
            shuffle=shuffle,
            window=0 if window is None else window.size,
            batch_size=batch_size,
            shard_group_size=lanes.SHARD_GROUP_SIZE if has_several_frames else 1,
        )
        table = self._table
        if not clips_per_video:
            return plan_order(
                table.counts, self.weights, shard_ids=window.shard_ids if window else None
            )

        # Draw some clips of each video, and order them as if they were the whole dataset.
        clips = table.distinct_clips
        # A child generator is independent of the generators of the order and the augmentation.
        rng = np.random.default_rng([seed, epoch]).spawn(1)[0] if shuffle else None
        draws = table.count_draws(clips_per_video)
        drawn_samples = order.draw_per_video(clips.anchors, clips.lengths, draws, rng)
        counts = self._sum_draws_by_dataset(clips_per_video)
        shard_ids = window.shard_ids[drawn_samples] if window else None
        drawn_order = plan_order(counts, self._balance_weights(counts), shard_ids=shard_ids).samples
        samples = drawn_samples[drawn_order]
        indices = order.find_indices(table.counts, self.weights, samples)
        return order.EpochPlan(indices, samples)

    def create_visit(self, index: int, epoch: int) -> Visit:
        """Return the sample and the random seed for `dataset[index]`.

        This is for callers other than `VideoLoader`, which bring no seed. So random numbers come
        from torch's global generator.
        """
        index = operator.index(index)
        if not -self.length <= index < self.length:
            raise IndexError(f"sample {index} of {self.length}")
        anchor = order.find_sample(
            self._table.counts, self.weights, index % self.length, lambda: float(torch.rand(()))
        )
        # Recipes (no `frame_steps`), a choice of steps, and a user's sampler need random numbers.
        has_fixed_step = len(self._table.frame_steps or ()) == 1
        is_random = not has_fixed_step or self._spec.clip_sampler is not None
        seed = int(torch.randint(2**62, ())) if is_random else 0
        return Visit(anchor, (seed,), epoch=epoch)

    def hash_order(self) -> str:
        """Return a hash of the samples, and of the settings that decide their order.

        Saved loader states contain this hash, so the form of the hashed description must not
        change.
        """
        steps = self._table.frame_steps
        description: tuple[object, ...] = (
            self._table.videos,
            None if self._data.sample == "frame" else self._data.clip,
            steps[0] if steps and len(steps) == 1 else steps,
        )
        if self.shard_window is not None or any(weight != 1 for weight in self.weights):
            window_size = None if self.shard_window is None else self.shard_window.size
            description += (self.weights, window_size)
        if self._spec.clip_sampler is not None:
            description += ("clip_sampler",)
        return self._table.hash_anchors(description)

    def _sum_draws_by_dataset(self, clips_per_video: int) -> list[int]:
        """Return the number of samples of each dataset if each video gives `clips_per_video`."""
        draws = self._table.count_draws(clips_per_video)
        counts = np.bincount(self._table.distinct_clips.readers, draws, len(self._spec.readers))
        return [int(count) for count in counts]

    def _balance_weights(self, counts: Sequence[int]) -> list[float]:
        """Return the weight of each dataset, lowered as the recipe's `data.balanced` asks."""
        names = [reader.dataset for reader in self._spec.readers]
        weights = self._spec.weights or [1.0] * len(names)
        return order.balance_weights(names, counts, weights, self._data.balanced)
