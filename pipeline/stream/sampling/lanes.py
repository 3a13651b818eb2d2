"""An order of samples in which each node needs only its share of the shards.

A batch is divided into `data.window` consecutive parts, the lanes, and each lane gets its own
shards for the whole epoch. Ranks take consecutive parts of a batch too. So with 8 lanes and 2, 4 or
8 nodes, every lane belongs to one node, although the order does not depend on their number. The
canonical nodes of MosaicML Streaming serve the same purpose.

    batch of 16     0 0 1 1 2 2 3 3 4 4 5 5 6 6 7 7     the lane of each sample
    4 nodes         ---0--- ---1--- ---2--- ---3---
"""

import math
from typing import Any

import numpy as np
from numpy.typing import NDArray

Blocks = NDArray[np.integer[Any]]
"""The number of each sample's shard."""

CLIP_RUN = 8
"""Consecutive shards that stay together if samples have several frames. A clip may reach into the
next shard, which at the end of a run belongs to another lane."""


def count_lanes(window: int, batch: int) -> int:
    """Return the number of lanes; each needs a shard of the `window` and a sample of a `batch`."""
    return min(window, batch)


def shuffle_in_lanes(
    blocks: Blocks, window: int, batch: int, run: int, rng: np.random.Generator
) -> NDArray[np.int64]:
    """Return an order of the samples in which all lanes together use `2 * window` shards at a time.

    Args:
        blocks: The shard of each sample.
        window: The recipe's `data.window`.
        batch: The samples of a step, over all ranks.
        run: The number of consecutive shards that stay together.
        rng: The generator of the epoch.
    """
    lanes = count_lanes(window, batch)
    shards = int(np.count_nonzero(np.bincount(blocks)))
    span = shards if shards < 2 * window else math.ceil(2 * window / lanes)
    samples_by_shard = _line_up(blocks, run, rng)
    lane_at = _assign_positions(len(blocks), batch, lanes)
    order = np.empty_like(samples_by_shard)
    start = 0
    for lane in range(lanes):
        positions = np.flatnonzero(lane_at == lane)
        samples = samples_by_shard[start : start + len(positions)]
        order[positions] = samples[_mix_neighbours(blocks[samples], span, rng)]
        start += len(positions)
    return order


def _line_up(blocks: Blocks, run: int, rng: np.random.Generator) -> NDArray[np.int64]:
    """Return the samples shard by shard. The runs of shards, and each shard, are shuffled."""
    shards = np.arange(blocks.max() + 1)
    run_order = rng.permutation(shards[-1] // run + 1)
    shard_positions = run_order[shards // run] * run + shards % run
    keys = rng.random(len(blocks))
    keys += shard_positions[blocks]
    samples_by_shard = np.argsort(keys, kind="stable")  # other sorts break ties by the kind of CPU
    del keys
    # so that every sample is as likely to come early, in case the epoch is cut short
    return np.roll(samples_by_shard, rng.integers(len(samples_by_shard)))


def _assign_positions(count: int, batch: int, lanes: int) -> NDArray[np.uint8]:
    """Return the lane of each position of the epoch; a short last batch is divided evenly too."""
    steps, rest = divmod(count, batch)
    full, last = (
        (np.arange(size) * lanes // max(1, size)).astype(np.uint8)
        for size in (min(batch, count), rest)
    )
    return np.concatenate([np.tile(full, steps), last])


def _mix_neighbours(blocks: Blocks, span: int, rng: np.random.Generator) -> NDArray[np.int64]:
    """Return an order of a lane's samples, which come shard by shard, that mixes `span` shards.

    In period p, the shards p to p + span - 1 are in use. Each sample gets a random time within the
    periods of its shard.
    """
    shard_positions = np.cumsum(np.diff(blocks, prepend=blocks[:1]) != 0)
    periods = max(1, shard_positions.max(initial=0) + 2 - span)
    times = rng.uniform(
        np.maximum(0, shard_positions + 1 - span), np.minimum(shard_positions + 1, periods)
    )
    return np.argsort(times, kind="stable")
