"""Stream a remote store: know the shard of each sample, and download shards ahead of time.

A full shuffle would need all shards at once, so samples are shuffled only within a *window* of a
few shards. Start at `create_shard_window`. `ShardWindow.shard_ids` is the input for that shuffle,
and `ShardWindow.download_ahead` fills the cache while batches are read.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import Any, TypeVar

import numpy as np
from numpy.typing import NDArray

from vsodpipe.models.recipe import Data
from vsodpipe.stream.reading.readers import Reader
from vsodpipe.stream.sampling.lanes import count_lanes
from vsodpipe.stream.sampling.order import REMOTE_WINDOW

T = TypeVar("T")

DOWNLOAD_THREADS = 2
"""Samples whose shards are prefetched at the same time."""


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

    def download_ahead(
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
                shards (see `lanes.py`); 0 if every rank needs every shard.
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
