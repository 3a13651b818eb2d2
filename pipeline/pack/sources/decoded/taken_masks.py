"""Masks that a renamed or deleted video was packed with, and that another video reads now.

If the files are still the old video's, the other video must not get them. If the user has replaced
them, the old video keeps its stored masks, and forgets the files.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from vsodpipe.datasets import removal
from vsodpipe.datasets.discovery import locations, recognition
from vsodpipe.datasets.discovery.found import FoundVideo, derive_video_name
from vsodpipe.errors import DataError
from vsodpipe.pack.sources.decoded.label_arrays import to_file_list
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo, compress
from vsodpipe.provenance.source_checksums import VectorFiles, compute_source_crc
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store


def settle_taken_masks(
    videos: Sequence[ScannedVideo],
    stored_videos: Sequence[ScannedVideo],
    discovered_by_url: Mapping[str, FoundVideo],
    store_url: str,
) -> list[ScannedVideo]:
    """Return `videos` without the paths of masks that are another's now. Raises DataError."""
    stored_labels = {video.name: video.labels for video in stored_videos}
    changed = [v for v in videos if v.labels.files and v.labels != stored_labels.get(v.name)]

    def keeps_only_stored_masks(video: ScannedVideo) -> bool:
        if not video.labels.files or video.labels != stored_labels.get(video.name):
            return False
        if source := discovered_by_url.get(video.url):
            return bool(video.former_urls) and not (source.masks or source.has_masks)
        return "://" not in video.url and not os.path.exists(video.url)

    keepers = list(filter(keeps_only_stored_masks, videos)) if changed else []
    readers = {path: video for video in changed for path in _list_paths(video)} if keepers else {}
    released = set()
    for keeper in keepers:
        reader = next(filter(None, map(readers.get, sorted(_list_paths(keeper)))), None)
        if reader is None or reader.frames.content == keeper.frames.content:
            continue
        # Two segments may have different frames of the same folder.
        owner = keeper if keeper.segment else reader
        if _has_masks_of(owner, keeper.name, Store(store_url, allow_damage=True)):
            renamed_url = keeper.url if keeper.url in discovered_by_url else None
            raise recognition.refuse_masks_of_namesake(reader.url, renamed_url)
        released.add(keeper.name)
    return [_forget_files(video) if video.name in released else video for video in videos]


def check_renamed_videos(
    videos: Sequence[ScannedVideo], stored_videos: Sequence[ScannedVideo], store_url: str
) -> None:
    """Raise DataError if a renamed video would give up its masks for those under a newer name."""
    stored_by_name = {video.name: video for video in stored_videos if video.labels.files}
    for video in videos:
        old = stored_by_name.get(video.name)
        if old is None or not video.labels.files or old.labels == video.labels:
            continue
        if "://" in video.url or not _list_files(old).isdisjoint(_list_files(video)):
            continue
        if (old_name := _name_left_masks(old, video)) is None:
            continue
        store = Store(store_url, allow_damage=True)
        if _has_masks_of(old, old.name, store) and not _has_masks_of(video, old.name, store):
            raise recognition.refuse_other_masks(video.url, old_name)


def _name_left_masks(old: ScannedVideo, video: ScannedVideo) -> str | None:
    """Return the former name under which a video has had its masks, unless it has not moved."""
    urls = [*video.former_urls, video.url] if old.url != video.url else video.former_urls
    old_folders = {locations.to_path(file).parent for file in _list_files(old)}
    for folder in sorted({locations.to_path(file).parent for file in _list_files(video)}):
        for former, name in recognition.list_former_mask_folders(folder, urls).items():
            if former in old_folders:
                return name
    old_name = derive_video_name(old.url)
    return old_name if old_name != derive_video_name(video.url) else None


def check_edited_videos(
    videos: Sequence[ScannedVideo], stored_videos: Sequence[ScannedVideo], store_url: str
) -> None:
    """Raise DataError if a video was renamed and edited, and another one would get its masks."""
    stored_by_name = {video.name: video for video in stored_videos if video.labels.files}
    edited = [
        (old, video)
        for video in videos
        if (old := stored_by_name.get(video.name))
        and old.url != video.url
        and old.frames.content != video.frames.content
    ]
    readers = {path: video for video in videos for path in _list_paths(video)} if edited else {}
    for old, video in edited:
        others = (readers[path] for path in sorted(_list_paths(old) & readers.keys()))
        if reader := next((other for other in others if other.url != video.url), None):
            store = Store(store_url, allow_damage=True)
            owner = old if old.segment else reader
            if _has_masks_of(owner, old.name, store) and not _has_masks_of(video, old.name, store):
                raise recognition.refuse_masks_of_namesake(reader.url, video.url)


def sample_masks(video: ScannedVideo) -> str:
    """Return `removal.sample_masks` of a video."""
    return removal.sample_masks(_list_masks(video))


def warn_of_removed_masks(
    videos: Sequence[ScannedVideo], removed: Iterable[RemovedVideo], reporter: Reporter
) -> None:
    """Warn of new `videos` that have the name and the masks of a `removed` one."""
    by_stem = {derive_video_name(video.url): video for video in sorted(removed) if video.mask}
    names = [
        video.name
        for video in videos
        if (old := by_stem.get(derive_video_name(video.url)))
        and old.url != video.url
        and old.content != video.frames.content
        and removal.has_mask(_list_masks(video), old.mask)
    ]
    removal.warn_of_inherited_masks(names, reporter)


def _list_masks(video: ScannedVideo) -> list[str]:
    entries = filter(None, video.labels.list_files().get("gt", ()))
    return [file for entry in entries for file in to_file_list(entry)]


def _list_files(video: ScannedVideo) -> set[str]:
    entries = (entry for files in video.labels.list_files().values() for entry in files if entry)
    return {file for entry in entries for file in to_file_list(entry)}


def _list_paths(video: ScannedVideo) -> set[str]:
    """Return the masks and maps of a video, and those of their folders that have its name."""
    files = _list_files(video)
    urls = map(recognition.undo_vacating, (video.url, *video.former_urls))
    names = {video.name, *map(derive_video_name, urls)}
    folders = set(map(locations.get_folder, files))
    return files | {f for f in folders if names.intersection(locations.to_path(f).parts[-2:])}


def _has_masks_of(video: ScannedVideo, name: str, store: Store) -> bool:
    """Return whether `video` has most of the masks that the `store` has of the video `name`.

    The user may have corrected the others.
    """
    if "gt" not in store.arrays:
        return False
    number = store.video_numbers[name]
    rows = slice(store.offsets[number], store.offsets[number + 1])
    stored = set(store.source_crc32c[rows, store.arrays.index("gt")].tolist()) - {0}
    masks = filter(None, video.labels.list_files().get("gt", ()))
    found = set()
    for mask in masks:
        with suppress(DataError):  # it was deleted
            found.add(compute_source_crc("gt", mask, "", VectorFiles(())))
    return 2 * len(stored & found) > len(stored)


def _forget_files(video: ScannedVideo) -> ScannedVideo:
    def vacate_files(files: Any) -> Any:
        if isinstance(files, list):
            return list(map(vacate_files, files))
        return files and recognition.vacate_path(files, video.name)

    files = {kind: vacate_files(files) for kind, files in video.labels.list_files().items()}
    return replace(video, labels=replace(video.labels, files=compress(files)))
