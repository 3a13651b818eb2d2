"""Finding the videos of a store whose local files have changed.

A video file with the size and time that the store has recorded is unchanged. Other files are
compared by content once. The user's cache then keeps a hash of their sizes and times, so that later
checks take one `stat` for each file.

Millions of masks take minutes even so. A check with a time limit therefore begins with the videos
that are suspect or new, and goes on with those that have waited longest.
"""

import hashlib
import json
import os
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import fingerprints
from vsodpipe.io.files import read_json, write_bytes
from vsodpipe.pack.sources import label_exports, named_places
from vsodpipe.pack.sources.relocation import PROBED_VIDEOS, Relocator
from vsodpipe.pack.sources.source_list import SourceList
from vsodpipe.pack.sources.video_sources import ChangedVideo, VideoSources
from vsodpipe.pack.stored import SOURCES
from vsodpipe.runtime.time_limit import ITEMS_PER_STEP, TimeLimit
from vsodpipe.store.reader import Store

FILL_SHARE = 0.05
"""Share of its own time that `pack` may spend on the first comparison."""


class VideoComparison(NamedTuple):
    """What has become of the videos of a store."""

    mask_roots: Sequence[str] = ()
    """The folders that have a folder of masks for some of them."""
    changed: Sequence[ChangedVideo] = ()
    added: Sequence[str] = ()
    """The video files that have appeared in the folders and globs that it was packed from."""
    export_updates: Sequence[str] = ()
    """The commands for the videos whose masks were converted from an export that has changed."""


def compare_videos(store: Store, limit: TimeLimit) -> VideoComparison:
    """Compare the videos of a local store with their sources. Raises DataError if it is corrupt.

    Each video file gets a `stat`. All other work keeps to the `limit`.
    """
    if not Path(store.url, SOURCES).is_file():
        return VideoComparison()
    return _Check(store, limit).run()


def fill_cache(url: str, videos: int, started: float) -> None:
    """Compare a store whose packing has `started` at that time, to spare the next command that."""
    if videos > ITEMS_PER_STEP and "://" not in url:
        with suppress(DataError):  # that command reports it
            compare_videos(Store(url), TimeLimit(FILL_SHARE * (time.monotonic() - started)))


class _Check:
    """One comparison of a store. Videos are numbered as in the store."""

    def __init__(self, store: Store, limit: TimeLimit) -> None:
        self._store = store
        self._limit = limit
        self._settled_ns = time.time_ns() - fingerprints.SETTLE_SECONDS * 1e9
        self._list = SourceList(store)
        self._with_files = self._list.list_with_files()
        self._relocator = Relocator(store.url)
        probed = (
            *islice(range(len(store.videos)), PROBED_VIDEOS),
            *self._with_files[:PROBED_VIDEOS],
        )
        self._relocator.probe(map(self._list.load_video, dict.fromkeys(probed)))
        self._urls = self._relocator.translate_paths(self._list.urls)
        self._cache = _Cache(store.url)
        self._changed: dict[int, ChangedVideo] = {}
        self._with_masks: set[int] = set()
        self._mask_roots: dict[str, None] = {}
        self._exports = label_exports.ExportChanges()

    def run(self) -> VideoComparison:
        """Return the result."""
        added = named_places.find_added_videos(self._store.url, self._store.attributes, self._urls)
        versions = self._list_pending()
        for number in chain.from_iterable(self._limit.split(list(versions), "of its videos")):
            self._compare_video(number, versions.pop(number))
        if not versions:
            self._find_first_masks()
        self._cache.save(self._store.videos)
        changed = [self._changed[number] for number in sorted(self._changed)]
        updates = self._exports.propose_updates(Path(self._store.url))
        roots = list(self._mask_roots)
        return VideoComparison(roots, changed, added, updates)

    def _list_pending(self) -> dict[int, str]:
        """Return the videos that need more than a `stat`, the most urgent first.

        Each has a version: empty, or the recorded and the present stamp of a file that was touched.
        """
        names = self._store.videos
        verified = self._cache.verified
        suspects = {}
        others = dict.fromkeys(self._with_files, "")
        for number, (url, recorded) in enumerate(zip(self._urls, self._list.stamps, strict=True)):
            if (stamp := fingerprints.read_time_stamp(url)) not in (None, recorded):
                version = f"{recorded} {stamp}"
                if not verified.get(names[number], "").startswith(f"{version}/"):
                    suspects[number] = version
                elif number in others:
                    others[number] = version
        numbers = {names[number]: number for number in others if number not in suspects}
        known = [numbers.pop(name) for name in verified if name in numbers]
        return suspects | {number: others[number] for number in (*numbers.values(), *known)}

    def _load_video(self, number: int) -> VideoSources:
        (video,) = self._relocator.translate_videos([self._list.load_video(number)])
        return VideoSources(video)

    def _compare_video(self, number: int, version: str) -> None:
        video = self._load_video(number)
        if video.has_masks:
            self._with_masks.add(number)
        if video.mask_root is not None:
            self._mask_roots[video.mask_root] = None
        if video.converted is not None:
            self._exports.add_video(video.converted)
        paths = video.list_paths()
        stamps = _read_stamps(paths)
        state = self._list.get_entry(number) + json.dumps([paths, stamps]).encode()
        entry = f"{version}/{hashlib.sha256(state).hexdigest()[:16]}"
        name = self._store.videos[number]
        is_known = self._cache.verified.pop(name, None) == entry
        if not is_known and (change := video.compare(self._store, number)):
            self._changed[number] = change
        elif max(stamps[1::2]) < self._settled_ns:  # else another change may keep these stamps
            self._cache.verified[name] = entry

    def _find_first_masks(self) -> None:
        """Note the videos without masks that have got a folder of masks beside those of others."""
        folders: dict[str, list[str]] = {}
        for root in self._mask_roots:
            with suppress(OSError):  # it is gone
                for name in os.listdir(root):
                    folders.setdefault(name, []).append(os.path.join(root, name))
        names = self._store.videos
        numbers = [
            n for n, name in enumerate(names) if name in folders and n not in self._with_masks
        ]
        for number in chain.from_iterable(self._limit.split(numbers, "of its videos")):
            video = self._load_video(number)
            if added := video.find_added_masks(folders[names[number]]):
                files = self._changed[number].files if number in self._changed else []
                root = os.path.dirname(added[0])
                self._changed[number] = ChangedVideo(names[number], video.url, files + added, root)


class _Cache:
    """The states in which the videos of the store at `url` were found unchanged."""

    def __init__(self, url: str) -> None:
        place = hashlib.sha256(os.fsencode(os.path.abspath(url))).hexdigest()[:32]
        self._file = fingerprints.locate_cache() / "sources" / f"{place}.json"
        self.verified: dict[str, str] = {}
        """By the name of the video, in the order of their last comparison."""
        with suppress(DataError, KeyError, TypeError, AttributeError):
            entries = read_json(self._file)["verified"].items()
            self.verified = {name: entry for name, entry in entries if isinstance(entry, str)}
        self._loaded = list(self.verified.items())

    def save(self, names: Iterable[str]) -> None:
        """Write the entries of the videos with these `names`, if that is possible and needed."""
        if list(self.verified.items()) != self._loaded:
            stored = set(names)
            entries = {name: entry for name, entry in self.verified.items() if name in stored}
            with suppress(OSError, VsodpipeError):  # it is only a cache
                self._file.parent.mkdir(parents=True, exist_ok=True)
                write_bytes(self._file, json.dumps({"verified": entries}).encode())


def _read_stamps(paths: Sequence[str]) -> list[int]:
    """Return the size and the time of the last change of each path; zeros if it is not here."""
    stamps = []
    for path in paths:
        try:
            status = os.stat(path)
            stamps += [status.st_size, max(status.st_mtime_ns, status.st_ctime_ns)]
        except (OSError, ValueError):
            stamps += [0, 0]
    return stamps
