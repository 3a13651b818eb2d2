"""Compute the order of the samples in an epoch; the entry point is `EpochPlanner`.

The order does not depend on the number of ranks, threads or workers: each step takes the next batch
of the order, and the ranks share that batch (`select_share`).

In all functions, `counts` has the number of samples of each dataset, and `weights` says how often
these appear per epoch. *Samples* are numbered across all datasets. An *index* is what
`dataset[index]` takes, and includes the repeats. With counts (2, 3) and weights (2, 1):

    index    0 1 2 3 4 5 6
    sample   0 1 0 1 2 3 4

`find_sample` and `find_indices` convert between the two. Before planning, `balance_weights` can
limit a dataset's share, and `draw_per_video` a video's.
"""

import math
import operator
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe.stream.sampling import shard_window
from vsodpipe.stream.sampling.anchor_table import AnchorTable, Visit
from vsodpipe.stream.sampling.shard_window import ShardIds, create_shard_window
from vsodpipe.stream.spec import DatasetSpec

Indices = NDArray[np.int64]


class EpochPlan(NamedTuple):
    """What comes at each position of an epoch."""

    indices: Indices
    """Indices of the weighted datasets."""
    samples: Indices
    """Numbers of the samples, counted over all datasets."""


class EpochPlanner:
    """Applies weights, `clips_per_video` and the shard window to the samples of a table."""

    def __init__(self, spec: DatasetSpec, table: AnchorTable) -> None:
        self._spec = spec
        self._data = spec.stage.data
        self._table = table
        self.weights = self._balance_weights(table.counts)
        """How often the samples of each dataset come in an epoch."""
        self.length = count_samples(table.counts, self.weights)
        """Samples of an epoch that takes all clips."""
        self.shard_window = create_shard_window(spec.readers, table.anchors, self._data)

    def count_by_dataset(self, clips_per_video: int) -> list[int]:
        """Return the samples per epoch of each dataset; `clips_per_video` 0 takes all clips."""
        counts = (
            self._sum_draws_by_dataset(clips_per_video) if clips_per_video else self._table.counts
        )
        pairs = zip(counts, self._balance_weights(counts), strict=True)
        return [count_samples([count], [weight]) for count, weight in pairs]

    def count_epoch_samples(self, clips_per_video: int) -> int:
        """Return the samples per epoch; `clips_per_video` 0 takes all clips."""
        return sum(self.count_by_dataset(clips_per_video)) if clips_per_video else self.length

    def plan_epoch(
        self, seed: int, epoch: int, *, shuffle: bool, batch_size: int, clips_per_video: int
    ) -> EpochPlan:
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
            plan_epoch,
            seed=seed,
            epoch=epoch,
            shuffle=shuffle,
            window=0 if window is None else window.size,
            batch_size=batch_size,
            shard_group_size=shard_window.SHARD_GROUP_SIZE if has_several_frames else 1,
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
        drawn_samples = draw_per_video(clips.anchors, clips.lengths, draws, rng)
        counts = self._sum_draws_by_dataset(clips_per_video)
        shard_ids = window.shard_ids[drawn_samples] if window else None
        drawn_order = plan_order(counts, self._balance_weights(counts), shard_ids=shard_ids).samples
        samples = drawn_samples[drawn_order]
        indices = find_indices(table.counts, self.weights, samples)
        return EpochPlan(indices, samples)

    def create_visit(self, index: int, epoch: int) -> Visit:
        """Return the sample and the random seed for `dataset[index]`.

        This is for callers other than `VideoLoader`, which bring no seed. So random numbers come
        from torch's global generator.
        """
        index = operator.index(index)
        if not -self.length <= index < self.length:
            raise IndexError(f"sample {index} of {self.length}")
        anchor = find_sample(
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
        return balance_weights(names, counts, weights, self._data.balanced)


def count_samples(counts: Sequence[int], weights: Sequence[float]) -> int:
    """Return the samples per epoch of datasets with `counts` samples."""
    return sum(
        int(weight) * count + _count_fraction(count, weight)
        for count, weight in zip(counts, weights, strict=True)
    )


def _count_fraction(count: int, weight: float) -> int:
    """Return how many of `count` samples the fractional part of `weight` adds to an epoch."""
    return round((weight - int(weight)) * count)


def plan_epoch(
    counts: Sequence[int],
    weights: Sequence[float],
    seed: int,
    epoch: int,
    *,
    shuffle: bool = True,
    shard_ids: ShardIds | None = None,
    window: int = 0,
    batch_size: int = 0,
    shard_group_size: int = 1,
) -> EpochPlan:
    """Return the samples of an epoch in order.

    Args:
        counts: The number of samples of each dataset.
        weights: A dataset of weight w gives each sample floor(w) times, and a random fraction w -
            floor(w) of its samples once more.
        seed: Seeds the order, together with `epoch`.
        epoch: The number of the epoch.
        shuffle: False keeps the order of the indices.
        shard_ids: The shard of each sample; only used with a `window`.
        window: Shuffle so that a reader needs only `window` to twice as many shards at a time. 0
            shuffles all samples together.
        batch_size: The batch size over all ranks. With a `window`, each part of a batch then draws
            on its own shards; see `shard_window.py`. With 0, every rank needs every shard.
        shard_group_size: The number of consecutive shards that go to the same part of the batch.
    """
    rng = np.random.default_rng([seed, epoch])
    sample_by_index = None  # while all weights are 1, an index equals its sample
    if any(weight != 1 for weight in weights):
        sample_by_index = _repeat_samples(counts, weights, rng)
    total = sum(counts) if sample_by_index is None else len(sample_by_index)
    if not shuffle:
        indices = np.arange(total)
    elif window == 0 or shard_ids is None or total == 0:
        indices = rng.permutation(total)
    else:
        shard_by_index = shard_ids if sample_by_index is None else shard_ids[sample_by_index]
        if batch_size:
            indices = shard_window.shuffle_in_lanes(
                shard_by_index, window, batch_size, shard_group_size, rng
            )
        else:
            indices = _shuffle_in_windows(shard_by_index, window, rng)
    return EpochPlan(indices, indices if sample_by_index is None else sample_by_index[indices])


def _repeat_samples(
    counts: Sequence[int], weights: Sequence[float], rng: np.random.Generator
) -> Indices:
    """Return the sample at each index of the weighted datasets."""
    starts = np.cumsum([0, *counts[:-1]])
    parts = []
    for start, count, weight in zip(starts, counts, weights, strict=True):
        parts += [np.arange(start, start + count)] * int(weight)
        parts.append(start + rng.permutation(count)[: _count_fraction(count, weight)])
    return np.concatenate(parts)


def _shuffle_in_windows(shard_ids: ShardIds, window: int, rng: np.random.Generator) -> Indices:
    """Deal the shards into random sets of about `window`, and shuffle the samples of each set."""
    shards, shard_of_sample = np.unique(shard_ids, return_inverse=True)
    shard_positions = rng.permutation(len(shards))
    # windows of equal size: samples of a small last one would be mixed less
    window_count = max(1, len(shards) // window)
    window_of_shard = shard_positions * window_count // len(shards)
    # sort by window, and within a window by a random number
    return np.lexsort((rng.random(len(shard_ids)), window_of_shard[shard_of_sample]))


def balance_weights(
    names: Sequence[str],
    counts: Sequence[int],
    weights: Sequence[float],
    limited_by: Mapping[str, str],
) -> list[float]:
    """Return the weights, lowered so that some datasets give no more samples than others.

    For example, `limited_by={"DUTS": "DAVIS"}` lowers the weight of DUTS until it gives at most as
    many samples per epoch as DAVIS. `names` has the name of each dataset.
    """
    datasets = list(zip(names, counts, weights, strict=True))
    samples_per_epoch = {name: count * weight for name, count, weight in datasets}
    balanced_weights = []
    for name, count, weight in datasets:
        limit = math.inf
        if name in limited_by:
            limit = samples_per_epoch.get(limited_by[name], math.inf)
        balanced_weights.append(weight if count * weight <= limit else limit / count)
    return balanced_weights


def draw_per_video(
    clips: Indices, clip_counts: Indices, draw_counts: Indices, rng: np.random.Generator | None
) -> Indices:
    """Choose evenly spaced clips of each video, such as the clips 1, 4 and 7 of nine.

    A clip is drawn twice only if all clips of its video are drawn.

    Args:
        clips: The sample numbers of all clips, video after video.
        clip_counts: The number of clips that each video has.
        draw_counts: The number of clips to draw from each video.
        rng: Shifts the draws so that all clips of a video are equally likely. None centres them.

    Returns:
        The drawn elements of `clips`.
    """
    shifts = clip_counts // 2 if rng is None else rng.integers(clip_counts)
    # The following arrays have one element per draw.
    video = np.repeat(np.arange(len(clip_counts)), draw_counts)
    draw_in_video = np.arange(len(video)) - _find_starts(draw_counts)[video]
    clip_in_video = (draw_in_video * clip_counts[video] + shifts[video]) // draw_counts[video]
    return np.asarray(clips[_find_starts(clip_counts)[video] + clip_in_video])


def _find_starts(lengths: Indices) -> Indices:
    """Return where consecutive segments start: the lengths (2, 3, 4) give (0, 2, 5)."""
    return np.cumsum(lengths) - lengths


def find_sample(
    counts: Sequence[int], weights: Sequence[float], index: int, draw: Callable[[], float]
) -> int:
    """Return the sample that `dataset[index]` gives.

    A fractional weight has fewer indices than samples: with 0.25, an index stands for four samples.
    `draw` then returns a random number in 0..1 that chooses one, so all are seen over the epochs.
    """
    first_sample = 0
    for count, weight in zip(counts, weights, strict=True):
        repeated_count = int(weight) * count
        if index < repeated_count:
            return first_sample + index % count
        index -= repeated_count
        fraction_count = _count_fraction(count, weight)
        if index < fraction_count:
            sample_in_dataset = int((index + draw()) * count / fraction_count)
            return first_sample + min(count - 1, sample_in_dataset)
        index -= fraction_count
        first_sample += count
    raise IndexError(index)


def find_indices(counts: Sequence[int], weights: Sequence[float], samples: Indices) -> Indices:
    """Return an index that stands for each sample: the inverse of `find_sample`."""
    sample_counts = np.array(counts)
    index_counts = np.array([count_samples([n], [w]) for n, w in zip(counts, weights, strict=True)])
    dataset = np.searchsorted(np.cumsum(sample_counts), samples, "right")
    sample_in_dataset = samples - _find_starts(sample_counts)[dataset]
    # With a weight below 1, several samples share an index. Otherwise this scales by 1.
    usable_counts = np.minimum(index_counts, sample_counts)
    index_in_dataset = sample_in_dataset * usable_counts[dataset] // sample_counts[dataset]
    return np.asarray(_find_starts(index_counts)[dataset] + index_in_dataset)


def select_share(order: Indices, batch_size: int, rank: int, world_size: int) -> Indices:
    """Return the samples of `order` that one rank loads, without an incomplete last batch."""
    steps = len(order) // batch_size
    full_batches = order[: steps * batch_size]
    by_step_and_rank = full_batches.reshape(steps, world_size, batch_size // world_size)
    return by_step_and_rank[:, rank].ravel()
