"""The order of samples in an epoch, which depends on the seed, the epoch, the data and the batch.

Each step takes the next `batch` samples, which the ranks share. So steps are the same with any
number of ranks, threads or workers, and a position in the epoch is a single number.

The entry point is `plan_epoch`. `counts` has the number of samples of each dataset, and `weights`
how often they appear per epoch. *Samples* are numbered across all datasets. *Indices* number the
weighted datasets, in which a sample of weight 3 has three indices.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.stream.sampling import lanes
from vsodpipe.stream.sampling.lanes import Blocks

Indices = NDArray[np.int64]

REMOTE_WINDOW = 8
"""Default number of a remote store's shards that are shuffled together."""


def count_samples(counts: Sequence[int], weights: Sequence[float]) -> int:
    """Return the samples per epoch of datasets with `counts` samples."""
    return sum(
        int(weight) * count + _count_fraction(count, weight)
        for count, weight in zip(counts, weights, strict=True)
    )


def _count_fraction(count: int, weight: float) -> int:
    """Return how many of `count` samples the fractional part of `weight` adds to an epoch."""
    return round((weight - int(weight)) * count)


def balance_weights(
    names: Sequence[str], counts: Sequence[int], weights: Sequence[float], to: Mapping[str, str]
) -> list[float]:
    """Lower the weights so that no dataset `name` gives more samples than the dataset
    `to[name]`.
    """
    samples = {name: n * w for name, n, w in zip(names, counts, weights, strict=True)}
    bounds = [samples.get(to.get(name, ""), math.inf) for name in names]
    return [
        weight if count * weight <= bound else bound / count
        for count, weight, bound in zip(counts, weights, bounds, strict=True)
    ]


def find_sample(
    counts: Sequence[int], weights: Sequence[float], index: int, draw: Callable[[], float]
) -> int:
    """Return the sample at an index of the weighted datasets, which lie one after another.

    Each index for the fractional part of a weight stands for an equal part of the dataset. `draw`
    returns a random number in 0..1 that picks a sample from it, so all are seen over the epochs.
    """
    start = 0
    for count, weight in zip(counts, weights, strict=True):
        if index < int(weight) * count:
            return start + index % count
        index -= int(weight) * count
        share = _count_fraction(count, weight)
        if index < share:
            return start + min(count - 1, int((index + draw()) * count / share))
        index -= share
        start += count
    raise IndexError(index)


class EpochPlan(NamedTuple):
    """What comes at each position of an epoch."""

    indices: Indices
    """Indices of the weighted datasets."""
    samples: Indices
    """Numbers of the samples, counted over all datasets."""


def plan_epoch(
    counts: Sequence[int],
    weights: Sequence[float],
    seed: int,
    epoch: int,
    *,
    shuffle: bool = True,
    blocks: Blocks | None = None,
    window: int = 0,
    batch: int = 0,
    run: int = 1,
) -> EpochPlan:
    """Return the samples of an epoch in order.

    Args:
        counts: The number of samples of each dataset.
        weights: A dataset of weight w gives each sample floor(w) times, and a random fraction w -
            floor(w) of its samples once more.
        seed: Seeds the order, together with `epoch`.
        epoch: The number of the epoch.
        shuffle: False keeps the order of the indices.
        blocks: The shard of each sample; only used with a `window`.
        window: Shuffle so that a reader needs only `window` to twice as many shards at a time. 0
            shuffles all samples together.
        batch: The batch size over all ranks, which `lanes.py` divides so that ranks need different
            shards. With 0, every rank needs every shard, as in states saved without lanes.
        run: The number of consecutive shards that stay in one lane.
    """
    rng = np.random.default_rng([seed, epoch])
    sample_by_index = None
    if any(weight != 1 for weight in weights):
        sample_by_index = _repeat_samples(counts, weights, rng)
    total = sum(counts) if sample_by_index is None else len(sample_by_index)
    if not shuffle:
        indices = np.arange(total)
    elif window == 0 or blocks is None or total == 0:
        indices = rng.permutation(total)
    else:
        block_by_index = blocks if sample_by_index is None else blocks[sample_by_index]
        if batch:
            indices = lanes.shuffle_in_lanes(block_by_index, window, batch, run, rng)
        else:
            indices = _shuffle_in_windows(block_by_index, window, rng)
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


def _shuffle_in_windows(blocks: Blocks, window: int, rng: np.random.Generator) -> Indices:
    """Return an order of the samples in which all of a batch come from the same `window` blocks."""
    used_blocks, block = np.unique(blocks, return_inverse=True)
    block_positions = rng.permutation(len(used_blocks))
    # windows of equal size: samples of a small last one would be mixed less
    windows = max(1, len(used_blocks) // window)
    window_of_block = block_positions * windows // len(used_blocks)
    return np.lexsort((rng.random(len(blocks)), window_of_block[block]))


def draw_per_video(
    clips: Indices, lengths: Indices, draws: Indices, rng: np.random.Generator | None
) -> Indices:
    """Return `draws[v]` evenly spaced clips of each video v; `clips` has `lengths[v]` of each.

    With `rng`, the start is random, and every clip of a video is as likely. A clip comes twice only
    if all of its video come once.
    """
    phases = lengths // 2 if rng is None else rng.integers(lengths)
    video = np.repeat(np.arange(len(lengths)), draws)
    turn = np.arange(len(video)) - (np.cumsum(draws) - draws)[video]
    offsets = (turn * lengths[video] + phases[video]) // draws[video]
    return np.asarray(clips[(np.cumsum(lengths) - lengths)[video] + offsets])


def find_indices(counts: Sequence[int], weights: Sequence[float], samples: Indices) -> Indices:
    """Return an index of the weighted datasets that stands for each sample; see `find_sample`."""
    sizes = np.array(counts)
    lengths = np.array([count_samples([n], [w]) for n, w in zip(counts, weights, strict=True)])
    dataset = np.searchsorted(np.cumsum(sizes), samples, "right")
    offsets = samples - (np.cumsum(sizes) - sizes)[dataset]
    offsets = offsets * np.minimum(lengths, sizes)[dataset] // sizes[dataset]
    return np.asarray((np.cumsum(lengths) - lengths)[dataset] + offsets)


def select_share(order: Indices, batch: int, rank: int, world: int) -> Indices:
    """Return what `rank` takes of the full batches in `order`, one step after another."""
    steps = len(order) // batch
    return order[: steps * batch].reshape(steps, world, batch // world)[:, rank].ravel()
