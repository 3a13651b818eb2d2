"""Stream a remote store: know the shard of each sample, and download shards ahead of time.

A full shuffle would need all shards at once, so samples are shuffled only within a *window* of a
few shards. Start at `create_shard_window`. `ShardWindow.shard_ids` is the input for that shuffle,
and `ShardWindow.download_ahead` fills the cache while batches are read.

With `shuffle_in_lanes`, each node needs only its share of the shards.
A batch is divided into `data.window` consecutive parts, the lanes, and each lane gets its own
shards for the whole epoch. Ranks take consecutive parts of a batch too. So with 8 lanes and 2, 4 or
8 nodes, every lane belongs to one node, although the order does not depend on their number. The
canonical nodes of MosaicML Streaming serve the same purpose.

    batch of 16     0 0 1 1 2 2 3 3 4 4 5 5 6 6 7 7     the lane of each sample
    4 nodes         ---0--- ---1--- ---2--- ---3---
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.models.recipe import Data
from vsodpipe.stream.reading.readers import Reader

REMOTE_WINDOW = 8
"""Default number of a remote store's shards that are shuffled together."""
DOWNLOAD_THREADS = 2
"""Samples whose shards are prefetched at the same time."""
SHARD_GROUP_SIZE = 8
"""Consecutive shards that stay in one lane if samples have several frames.

A clip may reach into the next shard. Only at the end of a group is that a shard of another lane.
"""


ShardIds = NDArray[np.integer[Any]]
"""The number of each sample's shard."""


def _find_first_uses(shards: NDArray[np.integer[Any]]) -> NDArray[np.intp]:
    """Return the first position of each shard, by shard number: [2, 2, 0] gives [2, 0]."""
    first_uses = np.full(shards.max(initial=0) + 1, len(shards))
    np.minimum.at(first_uses, shards, np.arange(len(shards)))
    return first_uses[first_uses < len(shards)]


class ShardWindow:
    """Knows the shard of each sample, and downloads shards before they are needed.

    Args:
        readers: One reader for each dataset.
        anchors: A row of indices (reader, video, frame) for each sample, sorted by reader.
        data: The recipe's data settings, which say what to download.
        size: The number of shards that are shuffled together.
    """

    def __init__(
        self, readers: Sequence[Reader], anchors: NDArray[np.int64], data: Data, size: int
    ) -> None:
        self.size = size
        self._readers = readers
        self._anchors = anchors
        self._data = data
        self.shard_ids = self._number_shards()
        """The number of each sample's shard, or of its video if files are read."""

    def _number_shards(self) -> NDArray[np.int32]:
        """Return the shard of each sample, numbered across datasets in the order of first use."""
        shard_ids = np.empty(len(self._anchors), np.int32)
        dataset_bounds = np.searchsorted(self._anchors[:, 0], np.arange(len(self._readers) + 1))
        next_id = 0
        for reader, (start, end) in zip(self._readers, pairwise(dataset_bounds), strict=True):
            _, videos, frames = self._anchors[start:end].T
            shards = reader.number_shards(videos, frames)
            used_shards = shards[np.sort(_find_first_uses(shards))]
            id_by_shard = np.zeros(shards.max(initial=0) + 1, np.int32)
            id_by_shard[used_shards] = next_id + np.arange(len(used_shards))
            shard_ids[start:end] = id_by_shard[shards]
            next_id += len(used_shards)
        return shard_ids

    def download_ahead[T](
        self,
        batches: Iterable[list[T]],
        sample_ids: NDArray[np.int64],
        batch_size: int,
        world_size: int,
    ) -> Iterator[list[T]]:
        """Yield the `batches` of a rank unchanged, while threads download the next shards.

        Args:
            batches: Lists of samples; only their lengths are used.
            sample_ids: The numbers of the samples in all these batches, in order.
            batch_size: The batch size over all ranks if the epoch's order gives each rank its own
                shards (see `shuffle_in_lanes`); 0 if every rank needs every shard.
            world_size: The number of ranks.
        """
        if not any(reader.is_remote for reader in self._readers):
            yield from batches
            return
        # A stack with (position, sample) of the first use of each shard, the earliest on top.
        first_uses = np.sort(_find_first_uses(self.shard_ids[sample_ids]))[::-1]
        pending_shards = list(
            zip(first_uses.tolist(), sample_ids[first_uses].tolist(), strict=True)
        )
        shards_ahead = (
            math.ceil(count_lanes(self.size, batch_size) / world_size) if batch_size else self.size
        )
        # how many samples before its first use a shard is requested
        horizon = shards_ahead * len(sample_ids) // max(1, len(pending_shards))
        position = 0
        with ThreadPoolExecutor(DOWNLOAD_THREADS, "shards-ahead") as pool:
            try:
                for samples in batches:
                    while pending_shards and pending_shards[-1][0] <= position + horizon:
                        _, sample_id = pending_shards.pop()
                        pool.submit(self._download, sample_id)
                    yield samples
                    position += len(samples)
            finally:
                pool.shutdown(cancel_futures=True)

    def _download(self, sample_id: int) -> None:
        """Download the shards of a sample to the cache; errors are raised when it is read."""
        reader_index, video, frame = self._anchors[sample_id].tolist()
        data = self._data
        keys = {key.removeprefix("ref_") for key in ("img", *data.inputs, *data.aux_inputs)}
        if data.labels:
            keys.add("gt")
        self._readers[reader_index].download(video, frame, keys, data.flow)


def create_shard_window(
    readers: Sequence[Reader], anchors: NDArray[np.int64], data: Data
) -> ShardWindow | None:
    """Return the window of the recipe's `data`, or None if all samples are shuffled together.

    By default, only remote stores get a window.
    """
    size = data.window
    if size is None:
        size = REMOTE_WINDOW if any(reader.needs_shard_window(data) for reader in readers) else 0
    if not size:
        return None
    for reader in readers:
        reader.warn_of_small_cache(size)
    return ShardWindow(readers, anchors, data, size)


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
    shard_count = int(shard_positions.max(initial=0)) + 1
    period_count = max(1, shard_count - shards_in_use + 1)
    earliest = np.maximum(0, shard_positions + 1 - shards_in_use)
    latest = np.minimum(shard_positions + 1, period_count)
    return np.argsort(rng.uniform(earliest, latest), kind="stable")
