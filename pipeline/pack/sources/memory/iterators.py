"""The argument `videos` of `write_store`, and which of its videos can be read only once.

These are all videos of an iterator of pairs, since the next one may overwrite their arrays, and
those with an iterator of frames.

The iterators of a video are read in turn, `img` first. Read side by side, two that share a source
would each get every other frame, and nothing would tell. In turn, the second one is empty.
"""

import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, islice
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import get_array
from vsodpipe.datasets.discovery.recognition import clean_name
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.text import make_name_key
from vsodpipe.pack.sources.memory.chunks import ChunkFile
from vsodpipe.pack.sources.memory.columns import (
    Column,
    Videos,
    is_mapping,
    is_read_once,
    list_video_names,
)
from vsodpipe.pack.sources.memory.scan import collect_columns
from vsodpipe.store.schema import TIME
from vsodpipe.store.settings import MAX_VIDEO_FRAMES, check_video_count

NamedVideos = Iterable[tuple[str, Mapping[str, Any]]]
"""The name of each video, and its frames by key."""
SAMPLED_FRAMES = 16
"""Frames of an iterator that a dry run keeps."""
_EXPECTED = "videos: expected a mapping, as in {'cat': {'img': frames}}, or (name, video) pairs"


class GivenVideos:
    """Yields the name and the keys of each video. Raises UsageError for a bad name or form.

    Attributes:
        mapping: The videos, unless they come from an iterator.
        names: The names in `mapping`.
    """

    def __init__(self, videos: Any) -> None:
        self._pairs: Iterator[tuple[str, Any]] | None = None
        self.mapping: Videos = {}
        if is_mapping(videos):
            self.mapping = videos
            check_video_count(len(list(videos.keys())))
            seen: set[str] = set()
            for name in videos.keys():
                _check_name(name, seen)
        elif not isinstance(videos, Iterable) or isinstance(videos, str):
            raise UsageError(f"{_EXPECTED}, got {type(videos).__name__}.")
        elif isinstance(videos, Collection):  # which holds its videos anyway
            self.mapping = dict(_check_pairs(videos))
        else:
            self._pairs = _check_pairs(videos)
        self.names = list_video_names(self.mapping)

    def __iter__(self) -> Iterator[tuple[str, Any]]:
        return self._pairs or ((name, self.mapping[name]) for name in self.names)

    @property
    def is_iterator(self) -> bool:
        return self._pairs is not None

    @cached_property
    def has_iterators(self) -> bool:
        return self.is_iterator or any(map(self.is_read_once, self.names))

    def is_read_once(self, name: str) -> bool:
        if self.is_iterator:
            return True
        columns = collect_columns(self.mapping, name).values()
        video = self.mapping[name]
        has_time_iterator = TIME in video.keys() and is_read_once(video[TIME])
        return has_time_iterator or any(column.is_read_once for column in columns)

    def find_given_flow(self) -> str | None:
        """Return the name of the first video if it has the key `flow`. This draws that video."""
        first = dict(islice(self, 1))
        if self._pairs is not None:
            self._pairs = chain(iter([*first.items()]), self._pairs)
        return next((name for name in first if "flow" in collect_columns(first, name)), None)

    def sample_videos(self, skip_bad: bool) -> Videos:
        """Return stand-ins for a dry run, which have the lengths and the first frames."""
        samples: dict[str, Any] = {}
        for name, video in self:
            columns = collect_columns({name: video}, name)
            values: dict[str, Any] = {}
            try:
                for column in sorted(columns.values(), key=lambda column: column.key != "img"):
                    if column.key == "img" or (column.is_read_once and not samples):
                        values[column.key] = _sample_column(column, is_first=not samples)
                    else:  # of later videos, only the length and the size count
                        values[column.key] = () if samples else video[column.key]
            except DataError:
                if not skip_bad:
                    raise
                continue
            samples[name] = values
        return samples


def _check_pairs(pairs: Iterable[Any]) -> Iterator[tuple[str, Any]]:
    seen: set[str] = set()
    for pair in pairs:
        if not isinstance(pair, tuple | list) or len(pair) != 2:
            raise UsageError(f"{_EXPECTED}, got {type(pairs).__name__} of {type(pair).__name__}.")
        name, video = pair
        if not isinstance(name, str):
            raise UsageError(f"videos: expected a name as text, got {type(name).__name__}.")
        _check_name(name, seen)
        check_video_count(len(seen))
        yield name, video


def _check_name(name: object, seen: set[str]) -> None:
    """Add a name to `seen`. Raises UsageError unless a store can have it beside these."""
    cleaned = clean_name(str(name))
    if not isinstance(name, str) or cleaned != make_name_key(name):
        raise UsageError(f"video {name!r}: expected a file name as text, such as {cleaned!r}.")
    if cleaned in seen:
        forms = "" if name.isascii() else ", perhaps in two Unicode forms"
        raise UsageError(f"video {name!r}: is given twice{forms}. Rename one.")
    seen.add(cleaned)


@dataclass(frozen=True)
class _RepeatedFrames:
    frames: Sequence[NDArray[Any]]
    length: int

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> NDArray[Any]:
        return self.frames[index % len(self.frames)]


def _sample_column(column: Column, is_first: bool) -> _RepeatedFrames:
    count = SAMPLED_FRAMES if is_first else 1
    if column.is_read_once:
        frames = column.drain_frames(None)
        kept = list(islice(frames, count))
        length = len(kept) + sum(1 for _ in islice(frames, MAX_VIDEO_FRAMES))
    else:
        length = len(column.list_frames())
        kept = [frame.copy() for frame in column.read_frames(range(min(count, length)), None)]
    if not is_first:  # which takes no memory
        kept = [np.broadcast_to(np.uint8(0), frame.shape) for frame in kept]
    return _RepeatedFrames(kept, length)


class KeptMasks:
    """An iterator of `ignore`, with a length and an index: other keys need it at its own size."""

    def __init__(self, video: str, masks: Iterable[Any], file: ChunkFile) -> None:
        self._column = Column({video: {"ignore": masks}}, video, "ignore", get_array("ignore"))
        self._file = file

    @cached_property
    def _entries(self) -> list[tuple[int, int, tuple[int, ...]]]:
        entries = []
        for mask in islice(self._column.drain_frames(None), MAX_VIDEO_FRAMES + 1):
            data = zlib.compress(np.packbits(mask).tobytes(), 1)
            entries.append((self._file.append(data), len(data), mask.shape))
        return entries

    def __len__(self) -> int:
        return len(self._entries)

    def __getitem__(self, index: int) -> NDArray[np.bool_]:
        offset, length, (height, width) = self._entries[index]
        bits = np.frombuffer(zlib.decompress(self._file.read(offset, length)), np.uint8)
        return np.unpackbits(bits, count=height * width).reshape(height, width).view(bool)
