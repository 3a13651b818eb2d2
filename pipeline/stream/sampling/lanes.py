"""Shuffle samples so that each node needs only its share of the shards (`shuffle_in_lanes`).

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

ShardIds = NDArray[np.integer[Any]]
"""The number of each sample's shard."""

SHARD_GROUP_SIZE = 8
"""Consecutive shards that stay in one lane if samples have several frames.

A clip may reach into the next shard. Only at the end of a group is that a shard of another lane.
"""


def count_lanes(window: int, batch_size: int) -> int:
    """Return the number of lanes: one per shard of the window, but at most one per sample."""
    return min(window, batch_size)


def shuffle_in_lanes(
    shard_ids: ShardIds,
    window: int,
    batch_size: int,
    shard_group_size: int,
    rng: np.random.Generator,
) -> NDArray[np.int64]:
    """Return a permutation of the samples in which each lane reads its own shards.

    Args:
        shard_ids: The shard of each sample.
        window: The recipe's `data.window`. All lanes together use twice as many shards at a time.
        batch_size: The samples of a step, over all ranks.
        shard_group_size: The number of consecutive shards that stay together.
        rng: The generator of the epoch.
    """
    lane_count = count_lanes(window, batch_size)
    shard_count = int(np.count_nonzero(np.bincount(shard_ids)))
    shards_in_use = shard_count if shard_count < 2 * window else math.ceil(2 * window / lane_count)
    samples_by_shard = _order_by_shard(shard_ids, shard_group_size, rng)
    lane_by_position = _assign_lanes(len(shard_ids), batch_size, lane_count)
    order = np.empty_like(samples_by_shard)
    start = 0
    for lane in range(lane_count):
        positions = np.flatnonzero(lane_by_position == lane)
        samples = samples_by_shard[start : start + len(positions)]
        order[positions] = samples[_mix_neighbours(shard_ids[samples], shards_in_use, rng)]
        start += len(positions)
    return order


def _order_by_shard(
    shard_ids: ShardIds, shard_group_size: int, rng: np.random.Generator
) -> NDArray[np.int64]:
    """Return the samples shard by shard, after shuffling the groups and each shard's samples."""
    shards = np.arange(shard_ids.max() + 1)
    group_positions = rng.permutation(shards[-1] // shard_group_size + 1)
    group, position_in_group = np.divmod(shards, shard_group_size)
    shard_positions = group_positions[group] * shard_group_size + position_in_group
    # The integer part of a sort key orders the shards, and its fraction shuffles within a shard.
    sort_keys = rng.random(len(shard_ids))
    sort_keys += shard_positions[shard_ids]
    # The sort is stable because other sorts break ties differently on different CPUs.
    samples_by_shard = np.argsort(sort_keys, kind="stable")
    del sort_keys
    # A random rotation makes every sample as likely to come early, in case the epoch is cut short.
    return np.roll(samples_by_shard, rng.integers(len(samples_by_shard)))


def _assign_lanes(sample_count: int, batch_size: int, lane_count: int) -> NDArray[np.uint8]:
    """Return the lane of each position of the epoch; a short last batch is divided evenly too."""

    def divide_batch(size: int) -> NDArray[np.uint8]:
        return (np.arange(size) * lane_count // max(1, size)).astype(np.uint8)

    steps, rest = divmod(sample_count, batch_size)
    full_batch = divide_batch(min(batch_size, sample_count))
    return np.concatenate([np.tile(full_batch, steps), divide_batch(rest)])


def _mix_neighbours(
    shard_ids: ShardIds, shards_in_use: int, rng: np.random.Generator
) -> NDArray[np.int64]:
    """Return a permutation that mixes a lane's samples, which come shard by shard.

    A window slides over the shards: with 3 shards in use, period 0 reads the shards 0 to 2, period
    1 the shards 1 to 3, and so on. Each sample gets a random time within the periods of its shard.
    """
    starts_new_shard = np.diff(shard_ids, prepend=shard_ids[:1]) != 0
    shard_positions = np.cumsum(starts_new_shard)
    shard_count = shard_positions.max(initial=0) + 1
    period_count = max(1, shard_count - shards_in_use + 1)
    earliest = np.maximum(0, shard_positions + 1 - shards_in_use)
    latest = np.minimum(shard_positions + 1, period_count)
    return np.argsort(rng.uniform(earliest, latest), kind="stable")
