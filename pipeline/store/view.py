"""Finding in a store what a manifest lists: a part, read like a store of its own, or one frame."""

import os
from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Any
from weakref import WeakValueDictionary

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import get_file_array
from vsodpipe.errors import DataError
from vsodpipe.manifest.schema import REWRITE, Split, Video
from vsodpipe.store.reader import Indices, Store
from vsodpipe.store.stored_frames import StoredFrames
from vsodpipe.store.tables import FrameNames

_opened: WeakValueDictionary[tuple[str, str], Store] = WeakValueDictionary()
"""The stores from `open_once`, by their URL and the fingerprint that they turned out to have."""


def select_frames(store: Store, split: Split) -> Store:
    """Return `store` with the name, videos, frames and cuts of `split`; no pixel is copied.

    Cached features have to be opened before. Raises DataError for a frame that is not in the store.
    """
    indices = locate_frames(store, split)
    if store.is_newer_than_manifest:
        return StoreView(store, split, indices)
    is_whole = len(indices) == len(store) and bool((indices[1:] > indices[:-1]).all())
    is_same = is_whole and store.dataset == split.dataset and split.weight is None
    return store if is_same and not lacks_cuts(store, split) else StoreView(store, split, indices)


def lacks_cuts(store: Store, split: Split) -> bool:
    """Return whether a whole video of `split` has a cut that it does not have in `store`."""
    numbers = {name: number for number, name in enumerate(store.videos)}
    for video in (video for video in split.videos if video.cuts):
        number = numbers[video.name]
        is_whole = store.offsets[number + 1] - store.offsets[number] == len(video.frames)
        if is_whole and not set(video.cuts or ()) <= set(store.cuts(number)):
            return True
    return False


def locate_frames(store: Store, split: Split) -> NDArray[np.int64]:
    """Return the index in `store` of every frame of `split`. Raises DataError if one is missing."""
    video_numbers = {name: number for number, name in enumerate(store.videos)}
    indices = np.empty(split.frames, np.int64)
    row = 0
    for video in split.videos:
        try:
            video_indices = _locate_in_video(store, video_numbers[video.name], video)
        except KeyError as error:
            raise DataError(
                f"{store.url}: lacks frames of {split.dataset}/{video.name}. {REWRITE}"
            ) from error
        indices[row : row + len(video_indices)] = video_indices
        row += len(video_indices)
    return indices


def _locate_in_video(store: Store, number: int, video: Video) -> Indices:
    """Return the indices of the frames of `video`, the store's `number`. Raises KeyError."""
    start = int(store.offsets[number])
    names = store.slice_names(number)
    frames = video.frames
    if isinstance(frames, StoredFrames) and np.array_equal(frames.names.table, names.table):
        return np.arange(start, start + len(names))
    index_of = {name: index for index, name in enumerate(names, start)}
    return [index_of[name] for name in video.list_names()]


class StoreView(Store):
    """Some frames of a store, numbered from 0. It has its own tables, and reads through `whole`.

    Args:
        whole: The open store.
        split: The videos and frames of the view.
        indices: Their indices in `whole`.
    """

    def __init__(self, whole: Store, split: Split, indices: NDArray[np.int64]) -> None:
        vars(self).update(vars(whole))
        vars(self).pop("video_numbers", None)
        self.whole = whole
        self.split = split
        self._indices = indices
        self.dataset = split.dataset
        self.videos = [video.name for video in split.videos]
        self.offsets = np.cumsum([0, *(len(v.frames) for v in split.videos)], dtype=np.int64)
        self.source_crc32c = whole.source_crc32c[indices]
        self.features = whole.features and whole.features.select(indices)
        first_frames = indices[self.offsets[:-1]]
        self._sizes = whole._sizes[np.searchsorted(whole.offsets, first_frames, "right") - 1]
        self._names = FrameNames(whole._names.table[indices])
        self._has = {key: has[indices] for key, has in whole._has.items()}
        self._facts = {name: table[indices] for name, table in whole._facts.items()}
        self._numbers = whole._numbers[indices]
        self._group = whole._group[indices]
        self._row = whole._row[indices]
        if whole.is_newer_than_manifest:
            self._restore_listed_state()

    def _restore_listed_state(self) -> None:
        """Give the view the arrays and the shards that it had when its manifest was written.

        The arrays decide the keys of a sample, and the shards the shuffle of a remote store.
        """
        whole = self.whole
        self.arrays = tuple(a for a in whole.arrays if a in (self.split.arrays or whole.arrays))
        self.maps = {key: array for key, array in whole.maps.items() if array.name in self.arrays}
        self.source_crc32c = self.source_crc32c[:, [*map(whole.arrays.index, self.arrays)]]
        _, first_rows = whole.locate_videos()
        for video, (start, stop) in zip(self.split.videos, pairwise(self.offsets), strict=True):
            if video.row is not None:
                self._row[start:stop] += video.row - first_rows[whole.video_numbers[video.name]]

    def cuts(self, video: int) -> list[int]:
        """Return the frames of a video that begin a new shot, as the manifest lists them."""
        return list(self.split.videos[video].cuts or ())

    def locate_in_whole(self, video: int) -> tuple[int, list[int]]:
        """Return the number of a video in `whole`, and the positions of its frames there."""
        indices = self._indices[self.offsets[video] : self.offsets[video + 1]]
        number = self.whole._find_video(int(indices[0]))
        return number, (indices - self.whole.offsets[number]).tolist()

    def fingerprint_videos(
        self, videos: Sequence[int], arrays: Collection[str] | None = None
    ) -> list[str]:
        """Return the hashes of the whole videos, also if the view has only some of their frames."""
        numbers = [self.whole.video_numbers[self.videos[video]] for video in videos]
        return self.whole.fingerprint_videos(numbers, arrays)

    def checksums(self, key: str) -> NDArray[np.uint32]:
        """Return the CRC-32C of each stored frame of array `key`."""
        return self.whole.checksums(key)[self._indices]

    def read_arrays(self, indices: Indices, outs: Mapping[str, NDArray[Any]]) -> None:
        """Read several arrays of the same frames; see `Store.read_arrays`."""
        self.whole.read_arrays(self._indices[np.asarray(indices, np.int64)], outs)

    def read_chunks(self, wanted: Mapping[str, Indices]) -> dict[tuple[str, int], bytes]:
        """Return encoded frames; see `Store.read_chunks`."""
        in_whole = {
            key: self._indices[np.asarray(indices, np.int64)] for key, indices in wanted.items()
        }
        chunks = self.whole.read_chunks(in_whole)
        return {
            (key, int(index)): chunk
            for key, indices in wanted.items()
            for index in indices
            if (chunk := chunks.get((key, self._indices[index]))) is not None
        }

    def prefetch(self, indices: Sequence[int], keys: Sequence[str]) -> None:
        """Download the shards with these frames to the cache, if there is one."""
        self.whole.prefetch(self._indices[list(indices)].tolist(), keys)


def open_once(url: str, fingerprint: str) -> Store:
    """Open a store once in each process, for all who know it by the same `fingerprint`."""
    return _open_cached(url, _locate_store(url), fingerprint)


def forget_stores() -> None:
    """Let `open_once` open each store again."""
    _open_cached.cache_clear()


@lru_cache(maxsize=8)
def _open_cached(url: str, place: str, fingerprint: str) -> Store:
    store = Store(url)
    _opened[place, store.fingerprint] = store
    return store


def _locate_store(url: str) -> str:
    """Return a key that tells equal stores of the same name in two working folders apart."""
    return url if "://" in url else os.path.abspath(url)


def open_shared(url: str, fingerprint: str) -> Store:
    """Open a store once in each process. Raises DataError unless it has the `fingerprint`."""
    store = _opened.get((_locate_store(url), fingerprint)) or open_once(url, fingerprint)
    if store.fingerprint != fingerprint:
        forget_stores()
        raise DataError(f"{url}: has changed since its manifest was written. {REWRITE}")
    return store


def locate_listed(store: Store, relative: str) -> tuple[int, int, str]:
    """Return video, frame and array of what a manifest lists as VIDEO/KIND/FRAME.png."""
    try:
        video_name, kind, file = relative.split("/")
        array = get_file_array(kind)
    except (ValueError, KeyError) as error:
        raise _make_missing_error(store, relative) from error
    video, (position,) = locate_names(store, video_name, [file.removesuffix(".png")])
    return video, position, array.name


def locate_names(store: Store, video_name: str, names: Sequence[str]) -> tuple[int, list[int]]:
    """Return the number of a video in a store, and the positions of some of its frames."""
    video = locate_video(store, video_name)
    positions = _number_frames(store, video)
    try:
        return video, [positions[name] for name in names]
    except KeyError as error:
        raise _make_missing_error(store, f"{video_name}/{error.args[0]}") from error


def locate_video(store: Store, name: str) -> int:
    number = store.video_numbers.get(name)
    if number is None:
        raise _make_missing_error(store, name)
    return number


@lru_cache(maxsize=8)
def _number_frames(store: Store, video: int) -> dict[str, int]:
    return {name: number for number, name in enumerate(store.frames(video))}


def _make_missing_error(store: Store, name: str) -> DataError:
    return DataError(f"{store.url}: has no {name}. {REWRITE}")
