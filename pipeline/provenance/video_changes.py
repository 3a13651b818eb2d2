"""Finding the videos of a store whose local files have changed; see `compare_videos`.

A video file whose stamp (size and modification time) equals the recorded stamp is unchanged. Other
files are compared by content once, in `video_comparison`. The user's cache then keeps a hash of
their stamps, so that later checks take one `stat` for each file.

Millions of masks take minutes even so. A check with a time limit therefore begins with the videos
whose stamp differs or that were never checked, and then continues where the last check has stopped.
"""

import hashlib
import json
import os
import time
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import archive, fingerprints
from vsodpipe.io.files import read_json, write_bytes
from vsodpipe.provenance.records import converted_labels, source_arguments
from vsodpipe.provenance.records.relocation import PROBED_VIDEOS, Relocator
from vsodpipe.provenance.records.source_list import SourceList
from vsodpipe.provenance.rediscovery import Rediscovery
from vsodpipe.provenance.video_comparison import ChangedVideo, VideoSources
from vsodpipe.runtime.time_limit import ITEMS_PER_STEP, TimeLimit
from vsodpipe.store.reader import Store

FILL_SHARE = 0.05
"""The time limit of `fill_cache`, as a fraction of the time that packing took."""
STAMPS_PER_STEP = 10_000
"""Video files that get their `stat` between two looks at the clock."""


class VideoComparison(NamedTuple):
    """What has become of the videos of a store."""

    mask_roots: Sequence[str] = ()
    """The folders that contain the mask folders of videos, as `masks` for `masks/cat`."""
    changed: Sequence[ChangedVideo] = ()
    added: Sequence[str] = ()
    """The video files that have appeared in the folders and globs of earlier `pack` commands."""
    outdated_exports: Mapping[str | None, Sequence[str]] = {}
    """Value of `--masks` -> the videos whose export from a labelling tool has changed."""


def compare_videos(store: Store, limit: TimeLimit) -> VideoComparison:
    """Compare the videos of a local store with their sources. Raises DataError if it is corrupt.

    Within the `limit`, each video file first gets a `stat`, and then masks are compared.
    """
    if not Path(store.url, record_files.SOURCE_LIST).is_file():
        return VideoComparison()
    return _StoreCheck(store, limit).run()


def fill_cache(url: str, video_count: int, started: float) -> None:
    """Run the first comparison of a large store after packing, so that the next command is fast.

    `started` is the `time.monotonic()` at which packing began.
    """
    if video_count > ITEMS_PER_STEP and "://" not in url:
        with suppress(DataError):  # the next command that reads the store reports the damage
            compare_videos(Store(url), TimeLimit(FILL_SHARE * (time.monotonic() - started)))


class _StoreCheck:
    """One comparison of a store. Videos are numbered as in the store."""

    def __init__(self, store: Store, limit: TimeLimit) -> None:
        self._store = store
        self._limit = limit
        self._cacheable_before_ns = time.time_ns() - fingerprints.SETTLE_SECONDS * 1e9
        self._source_list = SourceList(store.url, store.videos)
        self._videos_with_images = self._source_list.list_with_files()
        """The numbers of the videos that have image files: frames, masks or maps."""

        # The project folder may have moved since packing. A few videos suffice to detect that.
        self._relocator = Relocator(store.url)
        probed_numbers = (
            *islice(range(len(store.videos)), PROBED_VIDEOS),
            *self._videos_with_images[:PROBED_VIDEOS],
        )
        self._relocator.detect_move(
            map(self._source_list.load_video, dict.fromkeys(probed_numbers))
        )
        self._urls = self._relocator.translate_paths(self._source_list.urls)
        self._cache = _VerifiedCache(store)

        # `_compare_video` collects its results here.
        self._changed: dict[int, ChangedVideo] = {}
        self._compared_count = 0
        self._videos_with_masks: set[int] = set()
        self._mask_roots: dict[str, None] = {}  # an ordered set
        self._exports = converted_labels.ExportChanges()

    def run(self) -> VideoComparison:
        """Compare the recorded files, and search for added files if the time limit allows."""
        added = source_arguments.find_added_videos(
            self._store.url, self._store.metadata, self._urls
        )
        stamp_changes = self._find_changed_stamps()
        pending = self._list_pending(stamp_changes)
        for number in chain.from_iterable(self._limit.split(pending, "of its videos")):
            self._compare_video(number, stamp_changes.get(number, ""))
        finished_in_time = self._compared_count == len(pending)
        if finished_in_time:
            self._note_newly_labelled_videos()
        self._cache.save()
        changed = [self._changed[number] for number in sorted(self._changed)]
        changed += self._find_changed_archives()
        if finished_in_time:
            rediscovery = Rediscovery(self._store, self._urls, self._load_video, self._limit)
            changed += rediscovery.compare_patterns()
            changed += rediscovery.compare_frames(added, self._choose_masks)
            handled_videos = self._videos_with_masks | self._changed.keys()
            changed += rediscovery.find_nearby_masks(handled_videos, self._mask_roots)
        return VideoComparison(list(self._mask_roots), changed, added, self._exports.outdated)

    def _find_changed_archives(self) -> list[ChangedVideo]:
        """Return a change for each archive that is newer than the unpacked videos."""
        examples = {}  # a video of each archive, if possible one with masks
        for number in (*range(len(self._urls)), *sorted(self._videos_with_masks)):
            if archive.UNPACKED_SUFFIX in self._urls[number]:
                examples[self._urls[number].partition(archive.UNPACKED_SUFFIX)[0]] = number
        return [
            self._load_video(number).describe_change([file])._replace(name="", argument=file)
            for number in examples.values()
            if (file := archive.find_enclosing(self._urls[number]))
            and archive.has_changed(Path(file))
        ]

    def _choose_masks(self, name: str) -> str | None:
        """Return `--masks` for a new video: a known mask root with a subfolder `name`, or None."""
        roots = (root for root in self._mask_roots if os.path.isdir(os.path.join(root, name)))
        return next(roots, None)

    def _find_changed_stamps(self) -> dict[int, str]:
        """Return video number -> "RECORDED CURRENT" stamps, for video files whose stamp differs."""
        stamp_changes = {}
        recorded = self._source_list.stamps
        parts = self._limit.split(range(len(recorded)), "video files", STAMPS_PER_STEP)
        for number in chain.from_iterable(parts):
            stamp = fingerprints.read_time_stamp(self._urls[number])
            if stamp is not None and stamp != recorded[number]:
                stamp_changes[number] = f"{recorded[number]} {stamp}"
        return stamp_changes

    def _list_pending(self, stamp_changes: dict[int, str]) -> list[int]:
        """Return the numbers of the videos to compare, in the order of urgency.

        First come video files with a new stamp that the cache has not verified. Then come the
        videos with image files: those that were never verified, and finally all others.
        """
        names = self._store.videos
        verified = self._cache.verified
        suspects = {
            number: None
            for number, stamp_change in stamp_changes.items()
            if not verified.get(names[number], "").startswith(f"{stamp_change}/")
        }
        # Rotate the list, so that it begins after the video at which the last check stopped.
        start = bisect_right(self._videos_with_images, self._cache.last)
        unverified_videos = []
        verified_videos = []
        for number in self._videos_with_images[start:] + self._videos_with_images[:start]:
            if number in suspects:
                continue
            if names[number] in verified:
                verified_videos.append(number)
            else:
                unverified_videos.append(number)
        return [*suspects, *unverified_videos, *verified_videos]

    def _load_video(self, number: int) -> VideoSources:
        """Return the recorded files of a video, at their current paths."""
        (video,) = self._relocator.translate_videos([self._source_list.load_video(number)])
        return VideoSources(video)

    def _compare_video(self, number: int, stamp_change: str) -> None:
        """Compare a video by content, unless the cache has verified its files with these stamps.

        `stamp_change` is the video's entry from `_find_changed_stamps`, or empty.
        """
        self._compared_count += 1
        video = self._load_video(number)
        if video.has_masks:
            self._videos_with_masks.add(number)
        if video.mask_root is not None:
            self._mask_roots[video.mask_root] = None
        if video.converted is not None:
            self._exports.check_video(video.converted)

        # The cache entry changes if the video is packed again, or if any of its files is modified.
        paths = video.list_paths()
        stamps = _read_stamps(paths)
        state = self._source_list.get_entry(number) + json.dumps([paths, stamps]).encode()
        cache_entry = f"{stamp_change}/{hashlib.sha256(state).hexdigest()[:16]}"
        name = self._store.videos[number]
        is_verified = self._cache.verified.pop(name, None) == cache_entry
        if is_verified:
            self._cache.last = number
        change = None if is_verified else video.compare(self._store, number)
        change_times = stamps[1::2]
        if change:
            self._changed[number] = change
        elif max(change_times) < self._cacheable_before_ns:
            # Fresh files are not cached: an edit within the same clock tick would keep the stamp.
            self._cache.verified[name] = cache_entry

    def _note_newly_labelled_videos(self) -> None:
        """Mark videos as changed that had no masks, but now have a folder in a known mask root."""
        folders_by_video: dict[str, list[str]] = {}
        for root in self._mask_roots:
            with suppress(OSError):  # it is gone
                for name in os.listdir(root):
                    folders_by_video.setdefault(name, []).append(os.path.join(root, name))
        names = self._store.videos
        numbers = [
            n
            for n, name in enumerate(names)
            if name in folders_by_video and n not in self._videos_with_masks
        ]
        for number in chain.from_iterable(self._limit.split(numbers, "of its videos")):
            video = self._load_video(number)
            if new_folders := video.find_added_masks(folders_by_video[names[number]]):
                files = self._changed[number].files if number in self._changed else []
                root = os.path.dirname(new_folders[0])
                self._changed[number] = ChangedVideo(
                    names[number], video.argument, files + new_folders, root
                )


class _VerifiedCache:
    """A file in the user's cache that remembers which videos of a store were found unchanged."""

    def __init__(self, store: Store) -> None:
        path_hash = hashlib.sha256(os.fsencode(os.path.abspath(store.url))).hexdigest()[:32]
        self._file = fingerprints.locate_cache() / record_files.SOURCE_CACHE / f"{path_hash}.json"
        self._names = store.videos
        self.verified: dict[str, str] = {}
        """Video name -> its state when it was found unchanged; see `_compare_video`."""
        self.last = -1
        """The number of the video after which the next check resumes; -1 to start at the first."""
        with suppress(DataError, KeyError, TypeError, ValueError):
            content = read_json(self._file)
            self.last = int(content["last"])
            self.verified = dict(zip(content["names"], map(str, content["states"]), strict=True))
        self._loaded = self.last, self.verified.copy()

    def save(self) -> None:
        """Write the cache file if its content has changed. Write errors are ignored."""
        states = self.verified
        if (self.last, states) == self._loaded:
            return
        if len(states) > len(self._names):  # videos were removed
            states = {name: states[name] for name in self._names if name in states}
        # two lists take a fraction of the time of one object
        content = {"last": self.last, "names": [*states], "states": [*states.values()]}
        with suppress(OSError, VsodpipeError):  # it is only a cache
            self._file.parent.mkdir(parents=True, exist_ok=True)
            write_bytes(self._file, json.dumps(content).encode())


def _read_stamps(paths: Sequence[str]) -> list[int]:
    """Return a flat list [size, change time, size, ...] for `paths`; zeros for a missing path."""
    stamps = []
    for path in paths:
        try:
            status = os.stat(path)
            stamps += [status.st_size, max(status.st_mtime_ns, status.st_ctime_ns)]
        except (OSError, ValueError):
            stamps += [0, 0]
    return stamps
