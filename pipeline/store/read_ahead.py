"""Reading many frames of a remote store in a known order, with a few requests for each block."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.io.files import summarise_error
from vsodpipe.store import shards
from vsodpipe.store.reader import Store

BLOCK_FRAMES = 256
"""Frames of a block, at most."""
BLOCK_BYTES = 128 * 2**20
"""Size of the encoded frames of an average block, at most. Two blocks are in memory."""


class ReadAhead:
    """Reads the arrays `keys` of the frames `indices`, which are asked for in about this order.

    The first frame of a block fetches all of it. A frame outside the two latest blocks costs a
    request of its own. It is not thread-safe.
    """

    def __init__(self, store: Store, indices: Sequence[int], keys: Sequence[str]) -> None:
        self.store = store
        self._keys = keys
        length = max(1, min(BLOCK_FRAMES, BLOCK_BYTES * len(store) // store.nbytes))
        blocks = (indices[start : start + length] for start in range(0, len(indices), length))
        self._blocks = {block[0]: block for block in blocks}
        """The blocks by their first frame."""
        self._previous: dict[tuple[str, int], bytes] = {}
        self._latest = self._fetch_block(indices[0])

    def _fetch_block(self, first: int) -> dict[tuple[str, int], bytes]:
        return self.store.read_chunks(dict.fromkeys(self._keys, self._blocks[first]))

    def read(self, index: int, key: str) -> NDArray[Any]:
        """Return a frame of the array `key`. Errors as in `Store.read`."""
        store = self.store
        store.require([index], key)
        chunk = self._latest.get((key, index)) or self._previous.get((key, index))
        if chunk is None and index in self._blocks:
            self._previous = self._latest
            self._latest = self._fetch_block(index)
            chunk = self._latest.get((key, index))
        pixels = np.empty(*store.frame_shape(key, index))
        try:
            shards.decode_into(chunk or store.chunk(index, key) or b"", store.codec(key), pixels)
        except ValueError as error:
            raise shards.corruption_error(store.url, summarise_error(error)) from error
        return pixels
