"""Recognise the recorded videos among those that a command has found: by content, else by path."""

import os
from collections import defaultdict
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import partial

from vsodpipe.io.images import VIDEO_SUFFIXES
from vsodpipe.updates.record import VideoEntry, get_file_name


def recognise_videos(
    recorded: Sequence[VideoEntry], found: Sequence[VideoEntry], unread: Container[str] = ()
) -> dict[int, VideoEntry]:
    """Return the position of each `recorded` video that was `found` -> its entry there.

    `unread` are recorded paths that still exist, but that the command does not name.
    """
    pairing = _Pairing(recorded, found)
    pairing.match(lambda video: [video.path], has_same_frames)
    pairing.match(lambda video: [(video.content, get_file_name(video.path))], has_same_frames)
    pairing.match(lambda video: [video.content] if video.content else [], has_same_frames)
    # While a folder exists, another one with some of its images is a new video.
    pairing.match(
        lambda video: video.images.items(),
        lambda old, new: old.path not in unread and has_same_frames(old, new),
    )
    pairing.match(lambda video: [video.path], lambda old, new: True)
    # A file of another format finds the same labels, and so is at the same path.
    pairing.match(_list_bare_paths, lambda old, new: old.path not in unread)
    # In a folder that has moved, that path is below the folder's new one.
    moves = _list_moved_folders(recorded, pairing.matches, unread)
    pairing.match(partial(_list_present_paths, moves), lambda old, new: True)
    return pairing.matches


def _list_moved_folders(
    recorded: Sequence[VideoEntry], matches: Mapping[int, VideoEntry], unread: Container[str]
) -> dict[str, str]:
    """Return old -> new path of each folder whose videos have all left it for one new folder."""
    targets: dict[str, set[str]] = defaultdict(set)
    for position, new in matches.items():
        old_path, new_path = recorded[position].path, new.path
        if old_path != new_path and os.path.basename(old_path) == os.path.basename(new_path):
            while old_path and os.path.basename(old_path) == os.path.basename(new_path):
                old_path, new_path = os.path.dirname(old_path), os.path.dirname(new_path)
            targets[old_path].add(new_path)
    if not targets:
        return {}
    present = (*(v.path for v in matches.values()), *(v.path for v in recorded if v.path in unread))
    used_now = {folder for path in present for folder in _list_folders(path)}
    used_before = {folder for video in recorded for folder in _list_folders(video.path)}
    return {
        old: min(new)
        for old, new in targets.items()
        if len(new) == 1 and old not in used_now and used_before.isdisjoint(new)
    }


def _list_folders(path: str) -> Iterator[str]:
    while path != (path := os.path.dirname(path)) and path:
        yield path


def _list_present_paths(moves: Mapping[str, str], video: VideoEntry) -> list[str]:
    folder = next(filter(moves.__contains__, _list_folders(video.path) if moves else ()), None)
    return [moves[folder] + video.path.removeprefix(folder) if folder else video.path]


def _list_bare_paths(video: VideoEntry) -> list[str]:
    path, suffix = os.path.splitext(video.path)
    return [path] if suffix.lower() in VIDEO_SUFFIXES else []


def has_same_frames(old: VideoEntry, new: VideoEntry) -> bool:
    """Return whether two entries have the same content, or are folders whose shared images do."""
    if old.content and old.content == new.content:
        return True
    shared = old.images.keys() & new.images.keys()
    return bool(shared) and all(old.images[name] == new.images[name] for name in shared)


class _Pairing:
    """Gives each found video to at most one recorded path. Removed videos choose last."""

    def __init__(self, recorded: Sequence[VideoEntry], found: Sequence[VideoEntry]) -> None:
        self._recorded = sorted(enumerate(recorded), key=lambda item: item[1].is_removed)
        self._free = {video.path: video for video in found}
        self.matches: dict[int, VideoEntry] = {}

    def match(
        self,
        list_keys: Callable[[VideoEntry], Iterable[Hashable]],
        fits: Callable[[VideoEntry, VideoEntry], bool],
    ) -> None:
        """Pair the remaining videos that share a key and fit each other."""
        remaining = [(n, old) for n, old in self._recorded if n not in self.matches]
        by_key: dict[Hashable, list[VideoEntry]] = defaultdict(list)
        for new in self._free.values() if remaining else ():
            for key in list_keys(new):
                by_key[key].append(new)

        # A store may have one file both as a whole and in segments.
        by_old_path: dict[str, VideoEntry] = {}
        for position, old in remaining:
            twin = by_old_path.get(old.path) if old.path else None
            if twin is not None and fits(old, twin):
                self.matches[position] = twin
                continue
            # A rare key tells most, since many videos have the same black frame.
            groups = sorted(filter(None, map(by_key.get, list_keys(old))), key=len)
            free = (new for group in groups[:1] for new in group if new.path in self._free)
            if match := next((new for new in free if fits(old, new)), None):
                self.matches[position] = by_old_path[old.path] = self._free.pop(match.path)
