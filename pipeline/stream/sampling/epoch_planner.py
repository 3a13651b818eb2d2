"""The length and the order of a dataset's epochs, from its samples and their weights."""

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
        counts = self._count_draws(clips_per_video) if clips_per_video else self._table.counts
        pairs = zip(counts, self._balance_weights(counts), strict=True)
        return [order.count_samples([count], [weight]) for count, weight in pairs]

    def plan_epoch(
        self, seed: int, epoch: int, *, shuffle: bool, batch: int, clips_per_video: int
    ) -> order.EpochPlan:
        """Return the indices of `epoch` in the order that `seed` gives, and their anchors.

        With the size of a `batch` over all ranks, each part of a batch has shards of its own.
        `clips_per_video` is that of `VideoLoader`; 0 takes all samples.
        """
        window = self.shard_window
        has_several_frames = self._spec.clip_length != 1 or self._data.references
        plan = partial(
            order.plan_epoch,
            seed=seed,
            epoch=epoch,
            shuffle=shuffle,
            window=0 if window is None else window.size,
            batch=batch,
            run=lanes.CLIP_RUN if has_several_frames else 1,
        )
        table = self._table
        if not clips_per_video:
            return plan(table.counts, self.weights, blocks=window.blocks if window else None)
        clips = table.distinct_clips
        # a child, whose numbers are independent of those of the order and of the visits
        rng = np.random.default_rng([seed, epoch]).spawn(1)[0] if shuffle else None
        draws = table.count_draws(clips_per_video)
        drawn = order.draw_per_video(clips.anchors, clips.lengths, draws, rng)
        counts = self._count_draws(clips_per_video)
        blocks = window.blocks[drawn] if window else None
        samples = drawn[plan(counts, self._balance_weights(counts), blocks=blocks).samples]
        indices = order.find_indices(table.counts, self.weights, samples)
        return order.EpochPlan(indices, samples)

    def visit_index(self, index: int, epoch: int) -> Visit:
        """Return the sample of a plain index, seeded from torch's global generator."""
        index = operator.index(index)
        if not -self.length <= index < self.length:
            raise IndexError(f"sample {index} of {self.length}")
        anchor = order.find_sample(
            self._table.counts, self.weights, index % self.length, lambda: float(torch.rand(()))
        )
        is_random = len(self._table.frame_steps or ()) != 1 or self._spec.clip_sampler is not None
        seed = int(torch.randint(2**62, ())) if is_random else 0
        return Visit(anchor, (seed,), epoch=epoch)

    def hash_order(self) -> str:
        """Return a hash of the frames in all samples, and of what else decides their order."""
        steps = self._table.frame_steps
        description: tuple[object, ...] = (
            self._table.videos,
            None if self._data.sample == "frame" else self._data.clip,
            steps[0] if steps and len(steps) == 1 else steps,
        )
        if self.shard_window is not None or any(weight != 1 for weight in self.weights):
            description += (self.weights, self.shard_window and self.shard_window.size)
        if self._spec.clip_sampler is not None:
            description += ("clip_sampler",)
        return self._table.hash_anchors(description)

    def _count_draws(self, clips_per_video: int) -> list[int]:
        """Return the samples of each dataset with so many clips of each video."""
        draws = self._table.count_draws(clips_per_video)
        counts = np.bincount(self._table.distinct_clips.readers, draws, len(self._spec.readers))
        return [int(count) for count in counts]

    def _balance_weights(self, counts: Sequence[int]) -> list[float]:
        names = [reader.dataset for reader in self._spec.readers]
        weights = self._spec.weights or [1.0] * len(names)
        return order.balance_weights(names, counts, weights, self._data.balanced)
