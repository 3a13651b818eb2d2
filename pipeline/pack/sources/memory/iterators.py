"""The argument `videos` of `write_store` as a mapping whose values can be read twice.

What can be read only once is copied to a `Spool`: an iterator of frames when it is first needed,
and all frames of an iterator of videos at once, since the plan needs their names.

The iterators of a video are read in turn, `img` first. Read side by side, two that share a source
would each get every other frame, and nothing would tell. In turn, the second one is empty.
"""

import os
import tempfile
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError, UsageError
from vsodpipe.pack.sources.memory.columns import (
    Column,
    Videos,
    is_mapping,
    list_video_names,
    parse_key,
)
from vsodpipe.pack.sources.memory.scan import collect_columns, measure_video
from vsodpipe.pack.sources.memory.spool import SparseFrames, Spool, SpooledFrames
from vsodpipe.store.settings import check_video_count

NamedVideos = Iterable[tuple[str, Mapping[str, Any]]]
"""The name of each video, and its frames by key."""


@contextmanager
def make_rereadable(videos: Videos | NamedVideos, url: str, skip_bad: bool) -> Iterator[Videos]:
    """Yield `videos` as a mapping for the store at `url`.

    Raises UsageError unless they are a mapping or pairs. With `skip_bad`, the DataError of a video
    is raised when its values are looked up.
    """
    with closing(Spool(_choose_folder(url))) as spool:
        given: Any = videos
        if is_mapping(given):
            yield _RereadableVideos(given, spool)
        elif isinstance(given, Collection):  # which holds its videos anyway
            yield _RereadableVideos(dict(_check_pairs(given)), spool)
        else:
            yield {name: _copy_video(name, v, spool, skip_bad) for name, v in _check_pairs(given)}


def _choose_folder(url: str) -> Path:
    """Return the folder of the spool. That of a local store has room, while /tmp may be memory."""
    if "://" in url:
        return Path(tempfile.gettempdir())
    store = Path(os.path.abspath(url))
    for folder in (store.parent, store, *store.parents):
        if os.path.isdir(folder) and os.access(folder, os.W_OK):
            return folder
    return store.parent


def _check_pairs(pairs: Any) -> Iterator[tuple[str, Any]]:
    """Yield `pairs`. Raises UsageError unless each is a new name and a video."""
    expected = "videos: expected a mapping, as in {'cat': {'img': frames}}, or (name, video) pairs"
    if not isinstance(pairs, Iterable) or isinstance(pairs, str):
        raise UsageError(f"{expected}, got {type(pairs).__name__}.")
    names: set[str] = set()
    for pair in pairs:
        if not isinstance(pair, tuple | list) or len(pair) != 2:
            raise UsageError(f"{expected}, got {type(pairs).__name__} of {type(pair).__name__}.")
        name, video = pair
        if not isinstance(name, str):
            raise UsageError(f"videos: expected a name as text, got {type(name).__name__}.")
        if name in names:
            raise UsageError(f"video {name}: is given twice. Rename one.")
        names.add(name)
        check_video_count(len(names))
        yield name, video


def _copy_video(name: str, video: Any, spool: Spool, skip_bad: bool) -> Mapping[str, Any]:
    """Copy all frames of a video to `spool`: the next video may free or overwrite them."""
    columns = collect_columns(_RereadableVideos({name: video}, spool), name)
    copies: dict[str, Any] = {}
    try:
        length, size = measure_video(columns["img"])
        for column in columns.values():
            value = column.videos[name][column.key]
            fitted = replace(column.fit_length(length), void=None)
            numbers = fitted.list_frames(length)
            if isinstance(value, SpooledFrames):
                copies[column.key] = value
                continue
            copies[column.key] = spool.add_frames(fitted.read_frames(numbers, size))
            if len(numbers) < length:
                positions = {number: position for position, number in enumerate(numbers)}
                copies[column.key] = SparseFrames(positions, copies[column.key])
    except DataError as error:
        if not skip_bad:
            raise
        copies = {column.key: DataError(str(error)) for column in columns.values()}
    return _RereadableVideo(name, copies, spool, copies)


@dataclass(frozen=True, eq=False)
class _RereadableVideos(Mapping[str, Mapping[str, Any]]):
    """The user's `videos`, which are looked up anew for each pass."""

    videos: Videos
    spool: Spool
    drained: dict[str, dict[str, Any]] = field(default_factory=dict)
    """`_RereadableVideo.drained` of each video."""

    def __len__(self) -> int:
        return len(list_video_names(self.videos))

    def __iter__(self) -> Iterator[str]:
        return iter(list_video_names(self.videos))

    def __getitem__(self, name: str) -> Mapping[str, Any]:
        video = self.videos[name]
        if not is_mapping(video):  # `collect_columns` refuses it
            return video
        return _RereadableVideo(name, video, self.spool, self.drained.setdefault(name, {}))


@dataclass(frozen=True, eq=False)
class _RereadableVideo(Mapping[str, Any]):
    """A `video` whose iterators are replaced by their frames."""

    name: str
    video: Mapping[str, Any]
    spool: Spool
    drained: dict[str, Any]
    """By key, the frames of an iterator, or its DataError: its remaining frames are no video."""

    def __len__(self) -> int:
        return len(list(self.video.keys()))

    def __iter__(self) -> Iterator[str]:
        return iter(self.video.keys())

    def __getitem__(self, key: str) -> Any:
        if key not in self.drained:
            value = self.video[key]
            if not _is_read_once(value):
                return value
            column = Column({}, self.name, key, parse_key(self.name, key))
            try:
                if key != "img":
                    self["img"]  # is read first
                self.drained[key] = self.spool.add_frames(column.drain_frames(value))
            except DataError as error:
                self.drained[key] = error
        if isinstance(self.drained[key], DataError):
            raise self.drained[key]
        return self.drained[key]


def _is_read_once(value: object) -> bool:
    """Return whether `value` can be iterated, but has no length and index."""
    has_length = hasattr(value, "__len__") or hasattr(value, "shape")
    is_indexed = hasattr(value, "__getitem__") and has_length
    return isinstance(value, Iterable) and not is_indexed and not is_mapping(value)
