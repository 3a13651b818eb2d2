"""Compare the vectors that a user gives to a store with their frames, before anything is written.

`flows.foreign.vector_check` does the comparison. This module reads a few pairs of frames for it.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import STEPS, VECTOR_ARRAYS
from vsodpipe.errors import DataError
from vsodpipe.flows.foreign import vector_check
from vsodpipe.io import images
from vsodpipe.pack.source import PackSource, PackVideo
from vsodpipe.pack.writer.layout import ShardLayout, Span, StoredState
from vsodpipe.pack.writer.rows import StoredRows, fetch_stored_rows, resize_frame, scale_flow
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import shards


@dataclass(frozen=True)
class GivenVectors[V: PackVideo]:
    """The vectors of the videos in `layout`, which an update of the store `stored` will have."""

    source: PackSource[V]
    layout: ShardLayout[V]
    stored: StoredState[V]

    def check(self, name: str, reporter: Reporter) -> None:
        """Raise DataError if the vectors that are new to the store follow another convention."""
        for key in VECTOR_ARRAYS:
            vector_check.check_vectors(name, self.sample_pairs(key), reporter, key)

    def sample_pairs(self, key: str) -> Iterator[vector_check.FramePair]:
        """Yield a few frames with their vectors, at the native size, where axes can be swapped."""
        videos = [video for video in self.layout.videos if self._is_new(video, key)]
        candidates = [
            (video, frame)
            for video in images.sample_evenly(videos, vector_check.SAMPLED_PAIRS)
            for frame in range(video.count - 1)
        ]
        for video, frame in images.sample_evenly(candidates, vector_check.SAMPLED_PAIRS):
            pair = (frame, frame + 1) if key == "flow" else (frame + 1, frame)
            with suppress(DataError):  # the writer reports it
                first, second = (self._read_native(video, number, "img") for number in pair)
                yield vector_check.FramePair(first, second, self._read_native(video, pair[0], key))

    def _is_new(self, video: V, key: str) -> bool:
        copies = self.stored.locate_copies(video, Span(0, 0, video.count), [key])
        return key in copies and copies[key] is None

    def _read_native(self, video: V, frame: int, array: str) -> NDArray[Any]:
        """Return a frame or its vectors as they will be stored, but at the native size."""
        size = self.layout.choose_size(video)
        indices = self.stored.locate_copies(video, Span(0, frame, frame + 1), [array])[array]
        if indices is None:
            readers = self.source.plan_readers(video, frame, frame + 1, [array])
        else:
            part = StoredRows(self.stored.url, self.stored.fingerprint, (array,), indices)
            readers = [*fetch_stored_rows([part]).values()]
        (reader,) = readers
        (read_row,) = reader.read_rows(self.source.context, size, reader.decode_frames())
        values = read_row()[array].value
        if isinstance(values, bytes):
            values = self._decode(values, array, size)
        resized = resize_frame(values, video.size)
        return resized if array == "img" else scale_flow(resized, size)

    def _decode(self, chunk: bytes, array: str, size: tuple[int, int]) -> NDArray[Any]:
        """Return an encoded frame as (H, W, 3), or encoded vectors as (H, W, 2) in pixels."""
        out = np.empty((*size, 3), np.uint8) if array == "img" else np.empty((2, *size), np.int16)
        shards.decode_into(chunk, self.layout.settings.choose_codec(array), out)
        return out if array == "img" else np.dstack(tuple(out)) / np.float32(STEPS)
