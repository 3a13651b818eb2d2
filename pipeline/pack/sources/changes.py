"""Noticing that the sources of an imported dataset, or of a store, have changed since.

Only local sources are compared, and one that is gone is no change.
"""

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets import catalogue, folders
from vsodpipe.datasets.importing import data_folder
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest.schema import Source
from vsodpipe.pack.remedies import format_commands, shorten_url
from vsodpipe.pack.sources import dataset_changes, file_rows, label_exports, scan
from vsodpipe.pack.sources.scanned import ScannedVideo
from vsodpipe.pack.sources.videos import load_scanned_videos
from vsodpipe.pack.stored import SOURCES
from vsodpipe.store.reader import Store
from vsodpipe.store.zarr_format import ROOT

MAX_COMPARED_VIDEOS = 20_000
"""Videos of a store up to which commands look at their sources; `store --check` always does."""


class Change(NamedTuple):
    """How a dataset or store is outdated."""

    place: str
    reason: str
    commands: list[str]
    """They bring it up to date."""
    is_wrong: bool = False
    """Whether the store contradicts the dataset beside it, so that loading refuses it."""

    def __str__(self) -> str:
        return f"{self.place}: {self.reason}. {format_commands(self.commands)}"


def warn_of_changes(
    source: Source, datasets: Iterable[str] | None, warn: Callable[[str], None]
) -> None:
    """Warn if some `datasets` of a manifest, by default all, are older than their sources."""
    places: dict[str, bool] = {}
    for split in source.manifest.datasets if datasets is None else map(source.split, datasets):
        own = source.of(split)
        places[own.store[0] if own.store else f"{own.root}/{split.original_name}"] = bool(own.store)
    for place, is_store in places.items():
        if "://" not in place:
            with suppress(DataError):  # reading it reports the damage
                change = compare_store(Store(place)) if is_store else compare_dataset(Path(place))
                if change is not None:
                    warn(str(change))


def compare_dataset(folder: Path) -> Change | None:
    """Return how the sources of an imported dataset have changed, if at all."""
    found = data_folder.describe_changes(folder)
    return None if found is None else Change(str(shorten_path(folder)), *found)


def compare_store(store: Store) -> Change | None:
    """Return how the sources of a store have changed since it was packed, if at all."""
    found = dataset_changes.compare_with_folder(store)
    if found is None or not found.differences:
        return _compare_videos(store)
    commands = dataset_changes.propose_update(store, found.differences, found.folder.parent)
    return Change(shorten_url(store.url), str(found.differences[0]), commands, found.is_wrong)


def _compare_videos(store: Store) -> Change | None:
    """Return how the video files and masks that a store was packed from have changed, if at all."""
    path = Path(store.url)
    if "://" in store.url or len(store.videos) > MAX_COMPARED_VIDEOS or not (path / ROOT).is_file():
        return None
    packed_ns = (path / ROOT).stat().st_mtime_ns
    numbers = {name: number for number, name in enumerate(store.videos)}
    changed: dict[str, list[str]] = {}
    scanned = load_scanned_videos(store.url) if (path / SOURCES).is_file() else []
    if commands := label_exports.propose_updates(scanned, path):
        return Change(str(shorten_path(path)), "its labels have changed since packing", commands)
    for video in scanned:
        if video.name in numbers and "://" not in video.url:
            if files := list(_find_changed_files(store, numbers[video.name], video, packed_ns)):
                changed[video.url] = files
    if not changed:
        return None
    names = few([str(shorten_path(Path(file))) for files in changed.values() for file in files])
    videos = [shorten_path(Path(url)) for url in changed]
    has_dataset = folders.is_folder(path.with_name(store.dataset))
    named = [store.dataset, *catalogue.data_option(path.parent)] if has_dataset else videos
    command = shell("vsodpipe", "pack", *named, "--out", shorten_path(path))
    reason = f"its sources have changed since packing: {names}"
    return Change(str(shorten_path(path)), reason, [command])


def _find_changed_files(
    store: Store, number: int, video: ScannedVideo, packed_ns: int
) -> Iterator[str]:
    """Yield the changed sources of a video. Only files written after `packed_ns` are read."""

    def is_newer(file: str | Path) -> bool:
        with suppress(OSError):
            status = os.stat(file)
            return max(status.st_mtime_ns, status.st_ctime_ns) >= packed_ns
        return False

    is_file = not video.frames.files
    if is_file and is_newer(video.url) and scan.hash_file(video.url) != video.frames.content:
        yield video.url
    if "gt" not in store.arrays:
        return
    checksums = store.source_crc32c[store.offsets[number] :, store.arrays.index("gt")]
    known: set[str] = set()
    for own, checksum in zip(video.labels.list_files().get("gt", ()), checksums, strict=False):
        masks = [own] if isinstance(own, str) else own or []
        known.update(masks)
        if all(map(os.path.isfile, masks)) and any(map(is_newer, masks)):
            if file_rows.compute_source_crc("gt", own, "", file_rows.VectorFiles(())) != checksum:
                yield masks[0]
    for folder in {os.path.dirname(mask) for mask in known if not video.labels.left_out}:
        if is_newer(folder) and os.path.basename(folder) == video.name:
            present = set(map(str, folders.list_images(Path(folder))))
            if present and present != known:
                yield folder
