"""Stream a remote store: know the shard of each sample, and download shards ahead of time.

A shard is a file with many frames. A full shuffle would need all shards at once, so samples are
shuffled only within a *window* of a few shards. `ShardWindow.blocks` is the input for that shuffle,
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
    """Return the position at which each of the numbers in `shards` first occurs."""
    first_uses = np.full(shards.max(initial=0) + 1, len(shards))
    np.minimum.at(first_uses, shards, np.arange(len(shards)))
    return first_uses[first_uses < len(shards)]


class ShardWindow:
    """The shards of a dataset's samples, of which `size` are shuffled together.

    `anchors` has (reader, video, frame) of each sample.
    """

    def __init__(
        self, readers: Sequence[Reader], anchors: NDArray[np.int64], data: Data, size: int
    ) -> None:
        self.size = size
        self._readers = readers
        self._anchors = anchors
        self._data = data
        self.blocks = self._number_shards()
        """The number of each sample's shard, or of its video if files are read."""

    def _number_shards(self) -> NDArray[np.int32]:
        """Return the shard of each sample, numbered across datasets in the order of first use."""
        blocks = np.empty(len(self._anchors), np.int32)
        edges = np.searchsorted(self._anchors[:, 0], np.arange(len(self._readers) + 1))
        count = 0
        for reader, (start, end) in zip(self._readers, pairwise(edges), strict=True):
            shards = reader.number_shards(self._anchors[start:end, 1], self._anchors[start:end, 2])
            used_shards = shards[np.sort(_find_first_uses(shards))]
            numbers = np.zeros(shards.max(initial=0) + 1, np.int32)
            numbers[used_shards] = count + np.arange(len(used_shards))
            blocks[start:end] = numbers[shards]
            count += len(used_shards)
        return blocks

    def download_ahead(
        self, batches: Iterable[list[T]], anchors: NDArray[np.int64], batch: int, world: int
    ) -> Iterator[list[T]]:
        """Yield the `batches` of a rank while the next remote shards are downloaded.

        Args:
            batches: Lists of samples, of which only the number matters here.
            anchors: The anchors of these samples, one after another.
            batch: The batch size with which the epoch was planned; see `order.plan_epoch`.
            world: The number of ranks.
        """
        if not any(reader.is_remote for reader in self._readers):
            yield from batches
            return
        # the position at which each shard is first needed, the earliest last
        first_uses = np.sort(_find_first_uses(self.blocks[anchors]))[::-1]
        pending_shards = list(zip(first_uses.tolist(), anchors[first_uses].tolist(), strict=True))
        shards_ahead = math.ceil(count_lanes(self.size, batch) / world) if batch else self.size
        # how many samples before its first use a shard is requested
        horizon = shards_ahead * len(anchors) // max(1, len(pending_shards))
        position = 0
        with ThreadPoolExecutor(DOWNLOAD_THREADS, "shards-ahead") as pool:
            try:
                for samples in batches:
                    while pending_shards and pending_shards[-1][0] <= position + horizon:
                        _, anchor = pending_shards.pop()
                        pool.submit(self._download, anchor)
                    yield samples
                    position += len(samples)
            finally:
                pool.shutdown(cancel_futures=True)

    def _download(self, anchor: int) -> None:
        """Download the shards of a sample to the cache; errors are raised when it is read."""
        reader, video, frame = self._anchors[anchor].tolist()
        data = self._data
        keys = {key.removeprefix("ref_") for key in ("img", *data.inputs, *data.aux_inputs)}
        if data.labels:
            keys.add("gt")
        self._readers[reader].download(video, frame, keys, data.flow)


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
