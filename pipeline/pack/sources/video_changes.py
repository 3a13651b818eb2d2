"""Comparing a store of decoded videos with their local files and masks.

A video's sources are compared by content once. The user's cache then keeps their sizes and times,
so that later checks take one `stat` for each file, and do not parse the store's list of sources.
"""

import hashlib
import json
import os
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe.datasets import folders
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import fingerprints
from vsodpipe.io.files import read_json, write_bytes
from vsodpipe.pack.sources import file_rows, label_exports, listing, scan
from vsodpipe.pack.sources.relocation import Relocator
from vsodpipe.pack.sources.scanned import ScannedVideo, decompress
from vsodpipe.pack.sources.videos import load_scanned_videos
from vsodpipe.pack.stored import SOURCES
from vsodpipe.store.reader import Store

MIN_CACHED_VIDEOS = 10_000
"""Videos of a store from which the first comparison takes more than a second."""


class ChangedVideo(NamedTuple):
    """A video whose sources have changed."""

    name: str
    url: str
    files: list[str]
    """The files that differ, and folders that have other files."""
    masks: str | None
    """The folder to name with `--masks`, if its masks are not a part of its layout."""


class VideoComparison(NamedTuple):
    """What has become of the videos of a store."""

    urls: list[str]
    """Where each is now."""
    mask_roots: list[str]
    """The folders that have a folder of masks for some of them."""
    changed: list[ChangedVideo]
    converted: Sequence[ScannedVideo] = ()
    """Those whose masks were converted from an export, which has a record of its own."""


def compare_videos(store: Store) -> VideoComparison:
    """Compare the videos of a local store with their sources. Raises DataError if it is corrupt."""
    listed = Path(store.url, SOURCES)
    if not listed.is_file():
        return VideoComparison([], [], [])
    place = hashlib.sha256(os.fsencode(os.path.abspath(listed))).hexdigest()[:32]
    file = fingerprints.locate_cache() / "sources" / f"{place}.json"
    version = [os.getcwd(), store.fingerprint, listed.stat().st_ino, *_read_stamps([str(listed)])]
    with suppress(DataError, KeyError, TypeError, ValueError):
        cached = read_json(file)
        if cached["version"] == version and all(
            _read_stamps(paths) == stamps for paths, stamps in cached["videos"].values()
        ):
            urls = [paths[0] for paths, _ in cached["videos"].values()]
            return VideoComparison(urls, cached["mask_roots"], [])
    comparison, verified = _compare_contents(store, _read_verified(file))
    # the record of an export is found through the list of sources
    entry = {
        "version": None if comparison.converted else version,
        "mask_roots": comparison.mask_roots,
    }
    with suppress(OSError, VsodpipeError):  # it is only a cache
        file.parent.mkdir(parents=True, exist_ok=True)
        write_bytes(file, json.dumps(entry | {"videos": verified}).encode())
    return comparison


def fill_cache(url: str, videos: int) -> None:
    """Compare a large store that was just packed, so that the next command need not wait."""
    if videos >= MIN_CACHED_VIDEOS and "://" not in url:
        with suppress(DataError):  # that command reports it
            compare_videos(Store(url))


def _read_verified(file: Path) -> dict[str, Any]:
    with suppress(DataError, KeyError, TypeError, ValueError):
        return dict(read_json(file)["videos"])
    return {}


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


def _is_settled(stamps: Sequence[int], now_ns: int) -> bool:
    """Return whether another change of these files would give them other stamps."""
    return max(stamps[1::2]) < now_ns - fingerprints.SETTLE_SECONDS * 1e9


def _compare_contents(
    store: Store, earlier: dict[str, Any]
) -> tuple[VideoComparison, dict[str, Any]]:
    """Return the comparison, and for each video its paths and, if unchanged, their stamps."""
    started_ns = time.time_ns()
    scanned = Relocator(store.url).locate_videos(load_scanned_videos(store.url))
    numbers = {name: number for number, name in enumerate(store.videos)}
    videos = [_Sources(video) for video in scanned if video.name in numbers]
    roots = list(dict.fromkeys(filter(None, (video.mask_root for video in videos))))
    changed = []
    verified = {}
    for sources in videos:
        video = sources.video
        key = f"{video.name} {video.frames.content} {video.labels.content}"
        paths = sources.list_paths(roots)
        stamps = _read_stamps(paths)
        change = None
        if earlier.get(key) != [paths, stamps]:
            change = sources.compare(store, numbers[video.name], roots)
        if change is not None:
            changed.append(change)
        is_verified = change is None and _is_settled(stamps, started_ns)
        verified[key] = [paths, stamps if is_verified else None]
    converted = [sources.video for sources in videos if sources.is_converted]
    return VideoComparison([video.url for video in videos], roots, changed, converted), verified


class _Sources:
    """The files of a stored `video`."""

    def __init__(self, video: ScannedVideo) -> None:
        self.video = video
        self.url = video.url
        frames = decompress(video.frames.files) if video.frames.files else ()
        self._frames = [file for _, file in frames]
        self._labels = {
            kind: list(map(_wrap, files)) for kind, files in video.labels.list_files().items()
        }
        self._masks = [file for own in self._labels.get("gt", ()) for file in own]
        self._mask_folders = list(dict.fromkeys(map(os.path.dirname, self._masks)))
        self.is_converted = label_exports.find_converted(video) is not None
        self._has_named_masks = not self.is_converted and "gt" not in dict(
            video.labels.fingerprints
        )

    @cached_property
    def mask_root(self) -> str | None:
        """The folder above that of its masks, if that is named after the video."""
        if not self._has_named_masks:
            return None
        names = (self.video.name, os.path.splitext(os.path.basename(self.url))[0])
        for folder in (folder for folder in self._mask_folders[-1:] if "://" not in folder):
            for path in (Path(folder), Path(folder).parent):  # objects have folders of their own
                if path.name in names:
                    return str(path.parent)
        return None

    def list_paths(self, mask_roots: Sequence[str]) -> list[str]:
        """Return its URL, and the other files and folders whose change concerns it."""
        labels = [file for files in self._labels.values() for own in files for file in own]
        return [self.url, *self._frames, *labels, *self._list_mask_folders(mask_roots)]

    def _list_mask_folders(self, mask_roots: Sequence[str]) -> list[str]:
        return self._mask_folders or [os.path.join(root, self.video.name) for root in mask_roots]

    def compare(self, store: Store, number: int, mask_roots: Sequence[str]) -> ChangedVideo | None:
        """Return how it differs from the video `number` of `store`, if at all."""
        frames = [self.url] if self._has_other_frames() else []
        present = list(map(os.path.isfile, self._masks))
        lost = self._mask_folders[:1] if any(present) and not all(present) else []
        added = list(self._find_added_masks(mask_roots))
        files = [*frames, *self._find_changed_labels(store, number), *lost, *added]
        if not files:
            return None
        masks = self.mask_root
        if not self._masks:
            masks = next(map(os.path.dirname, added), None)
        elif masks is None and self._has_named_masks:
            masks = self._mask_folders[-1]
        return ChangedVideo(self.video.name, self.url, files, masks)

    def _has_other_frames(self) -> bool:
        frames = self.video.frames
        if not self._frames:
            is_touched = (
                os.path.isfile(self.url) and listing.read_stamp(self.url) != self.video.stamp
            )
            return is_touched and scan.hash_file(self.url) != frames.content
        present = list(map(os.path.isfile, self._frames))
        if not all(present):
            return any(present)
        files = {str(position): file for position, file in enumerate(self._frames)}
        return fingerprints.compute_fingerprints([files]) != [frames.content]

    def _find_changed_labels(self, store: Store, number: int) -> Iterator[str]:
        no_vectors = file_rows.VectorFiles(())
        for kind in (kind for kind in self._labels if kind in store.arrays):
            checksums = store.source_crc32c[store.offsets[number] :, store.arrays.index(kind)]
            for files, checksum in zip(self._labels[kind], checksums, strict=False):
                if files and all(map(os.path.isfile, files)):
                    own = files[0] if len(files) == 1 else dict.fromkeys(files, 0)
                    if file_rows.compute_source_crc(kind, own, "", no_vectors) != checksum:
                        yield files[0]

    def _find_added_masks(self, mask_roots: Sequence[str]) -> Iterator[str]:
        """Yield the folders of its own that have more masks than it was packed with."""
        places = [f for f in self._list_mask_folders(mask_roots) if "://" not in f]
        has_objects = any(len(own) > 1 for own in self._labels.get("gt", ()))
        labels = self.video.labels
        left_out = labels.left_out_files or labels.left_out
        is_left_out_known = not (has_objects and left_out) or labels.left_out_files is not None
        # a later folder may have replaced masks of an earlier one, which are still there
        is_countable = is_left_out_known and (len(self._mask_folders) < 2 or has_objects)
        if is_countable and (self.mask_root is not None or not self._masks):
            counts = [len(folders.list_images(Path(folder))) for folder in places]
            if sum(counts) > len(set(self._masks)) + left_out:
                yield from (folder for folder, count in zip(places, counts, strict=True) if count)


def _wrap(files: str | list[str] | None) -> list[str]:
    return [files] if isinstance(files, str) else files or []
