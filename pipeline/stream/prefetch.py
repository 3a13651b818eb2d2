"""Reading remote stores shard by shard: which shard a sample needs, and downloading it ahead."""

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TypeVar

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, RemoteError
from vsodpipe.models.recipe import Data
from vsodpipe.redaction import redact
from vsodpipe.store.reader import Store
from vsodpipe.stream.order import REMOTE_WINDOW
from vsodpipe.stream.readers import Reader, name_stored_array

log = logging.getLogger(__name__)

T = TypeVar("T")

DOWNLOAD_THREADS = 2
"""Samples whose shards are prefetched at the same time."""


def is_remote(reader: Reader) -> bool:
    """Return whether this is a store at a URL."""
    return isinstance(reader, Store) and "://" in reader.url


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

    def _number_shards(self) -> NDArray[np.int64]:
        numbers: dict[tuple[int, ...], int] = {}
        blocks = []
        for number, video, frame in self._anchors.tolist():
            reader = self._readers[number]
            place: tuple[int, ...] = (video,)
            if isinstance(reader, Store):
                place = reader.shard_of(int(reader.offsets[video]) + frame)
            blocks.append(numbers.setdefault((number, *place), len(numbers)))
        return np.array(blocks)

    def warn_of_small_cache(self) -> None:
        """Warn if the cache is so small that shards will be downloaded several times."""
        for reader in self._readers:
            if not isinstance(reader, Store) or reader.cache_bytes is None:
                continue
            count = sum(group.shards for group in reader.groups)
            needed = reader.nbytes * min(2 * self.size, count) // count / 2**30
            limit = reader.cache_bytes / 2**30
            if limit < needed:
                log.warning(
                    f"{redact(reader.url)}: the cache of {limit:.1f} GB is smaller than two "
                    f"windows of shards ({needed:.1f} GB), which will be downloaded several times. "
                    f"Use --cache-size {needed + 0.1:.1f} or more."
                )

    def download_ahead(
        self, batches: Iterable[list[T]], anchor_of: Callable[[T], int]
    ) -> Iterator[list[T]]:
        """Yield `batches` while their remote shards are downloaded, one window ahead."""
        if not any(map(is_remote, self._readers)):
            yield from batches
            return
        rest = list(batches)
        used = np.array([anchor_of(item) for batch in rest for item in batch], np.int64)
        blocks, first = np.unique(self.blocks[used], return_index=True)
        # the position at which each shard is first needed, the earliest last
        waiting = sorted(first.tolist(), reverse=True)
        horizon = self.size * len(used) // max(1, len(blocks))  # samples per window
        place = 0
        with ThreadPoolExecutor(DOWNLOAD_THREADS, "shards-ahead") as pool:
            try:
                for batch in rest:
                    while waiting and waiting[-1] <= place + horizon:
                        pool.submit(self._download, int(used[waiting.pop()]))
                    yield batch
                    place += len(batch)
            finally:
                pool.shutdown(cancel_futures=True)

    def _download(self, anchor: int) -> None:
        """Download the shards of a sample to the cache; errors are raised when it is read."""
        reader, video, frame = self._anchors[anchor].tolist()
        store = self._readers[reader]
        data = self._data
        if isinstance(store, Store) and is_remote(store):
            inputs = ("img", *data.inputs, *data.aux_inputs, *(("gt",) if data.labels else ()))
            keys = {name_stored_array(key.removeprefix("ref_"), data.flow) for key in inputs}
            keys = set(map(store.name_source, keys)) & set(store.arrays)
            with suppress(DataError, RemoteError):
                store.prefetch([int(store.offsets[video]) + frame], sorted(keys))


def create_shard_window(
    readers: Sequence[Reader], anchors: NDArray[np.int64], data: Data
) -> ShardWindow | None:
    """Return the window of the recipe's `data`, or None if all samples are shuffled together.

    By default, only remote stores get a window.
    """
    size = data.window
    if size is None:
        size = REMOTE_WINDOW if any(map(is_remote, readers)) else 0
    if not size:
        return None
    window = ShardWindow(readers, anchors, data, size)
    window.warn_of_small_cache()
    return window
