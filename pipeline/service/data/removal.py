"""Taking an uploaded video out of its dataset: the store, its manifests, and the upload.

A job of `pack --remove` changes the store. Only then do the manifests lose the video, and the
upload goes last, so a job that fails or is cancelled loses nothing. The manifests are edited, not
selected again: that would move quantiles, and with them other frames and the sides of a split.
"""

import json
import os
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.removal import Removal
from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io.files import remove, remove_atomically, write_bytes
from vsodpipe.manifest import schema
from vsodpipe.manifest.schema import CompactSplit, Outline, Split, Video
from vsodpipe.manifest.source import read_outline
from vsodpipe.provenance.records.source_list import find_origin
from vsodpipe.resolve.compact import locate_store
from vsodpipe.resolve.stores import describe_videos
from vsodpipe.runtime import locks
from vsodpipe.service.data.sorting import LABEL_SUFFIXES, get_stem
from vsodpipe.service.server.settings import MASKS, VIDEOS, Settings
from vsodpipe.store.reader import Store


@dataclass(frozen=True)
class UploadRemoval:
    """What belongs to an uploaded video."""

    dataset: str
    upload: str
    """The name of its file."""
    masks: Sequence[str]
    """Files, relative to the dataset's folder of masks."""
    video: str | None = None
    """Its name in the store; None if it is not packed."""
    fingerprint: str | None = None
    """That of the store with the video."""
    is_last: bool = False
    """Whether the store has no other video. A store cannot be empty, so it is deleted."""

    @property
    def store_name(self) -> str:
        """The store in the data root."""
        return f"{self.dataset}.zarr"


def plan_removal(dataset: str, upload: str, settings: Settings) -> UploadRemoval:
    """Return what belongs to an upload. Raises DataError and UsageError if it cannot be removed."""
    folder = settings.sources / dataset
    path = settings.data / f"{dataset}.zarr"
    store = Store(str(path)) if path.exists() else None
    place = (record_files.SOURCES_FOLDER, dataset, VIDEOS, upload)  # the data root may have moved
    video = None
    if store is not None:
        video = find_origin(store, lambda url: PurePath(url).parts[-4:] == place)
    masks = _list_masks(folder, upload, video.masks if video else ())
    if store is None or video is None:
        return UploadRemoval(dataset, upload, masks)
    is_removed = Removal([video.name]).is_removed
    if others := [name for name in store.videos if name != video.name and is_removed(name)]:
        raise UsageError(
            f"{upload}: the * in its name would also remove {few(others)}. Leave it out with a "
            f"selection instead: video != {video.name!r}"
        )
    return UploadRemoval(
        dataset, upload, masks, video.name, store.fingerprint, len(store.videos) == 1
    )


def _list_masks(folder: Path, upload: str, packed: Sequence[str]) -> list[str]:
    """Return the uploaded masks of a video; `pack` might give those that stay to another one."""
    masks = folder / MASKS
    own = masks / get_stem(folder / VIDEOS / upload)
    files = {*own.rglob("*"), *map(Path, packed)}
    if len(folders.list_entries(folder / VIDEOS)) == 1:  # whose masks need no folder
        files.update(folders.list_entries(masks))
    else:  # an export may also have the labels of other videos
        files = {f for f in files if f.suffix.lower() not in LABEL_SUFFIXES or own in f.parents}
    root = masks.resolve()
    existing = {file.resolve() for file in files if file.is_file()}
    return sorted(str(file.relative_to(root)) for file in existing if file.is_relative_to(root))


def describe_removal(removal: UploadRemoval, settings: Settings) -> dict[str, Any]:
    """Return what a removal would do, with the manifests that have the video."""
    manifests = []
    for file, outline, splits in _find_manifests(removal, settings):
        if losing := [s for s in splits if any(v.name == removal.video for v in s.videos)]:
            emptied = [split.dataset for split in losing if len(split.videos) == 1]
            is_deleted = len(emptied) == len(outline.datasets)
            manifests.append({"name": file.name, "emptied": emptied, "is_deleted": is_deleted})
    return {
        "masks": len(removal.masks),
        "is_stored": removal.video is not None,
        "is_last": removal.is_last,
        "manifests": manifests,
    }


def remove_without_job(removal: UploadRemoval, settings: Settings) -> None:
    """Remove a video that is not packed, or the last one with its store."""
    if removal.is_last:
        path = settings.data / removal.store_name
        with locks.hold_lock_or_raise(
            path, lambda holder: UsageError(f"{path}: is in use by {holder}. Wait for it.")
        ):
            _update_manifests(removal, None, settings)
        remove_atomically(path)  # NFS and Windows delete no folder whose lock file is open
    _delete_upload(removal, settings)


def finish_removal(removal: UploadRemoval, settings: Settings) -> bool:
    """Do what follows the job, if the video has left the store; return whether it has.

    After an interruption, it can be called again.
    """
    try:
        store = Store(str(settings.data / removal.store_name))
    except DataError:  # which the job has reported
        return False
    if removal.video in store.videos:
        return False
    _update_manifests(removal, store, settings)
    _delete_upload(removal, settings)
    return True


def _find_manifests(
    removal: UploadRemoval, settings: Settings
) -> Iterator[tuple[Path, Outline, list[Split | CompactSplit]]]:
    """Yield the manifests that a removal would outdate, and their datasets in the store."""
    path = os.path.realpath(settings.data / removal.store_name)

    def is_own(outline: Outline, split: Split | CompactSplit, file: Path) -> bool:
        place = locate_store(outline, split, file)
        if place is None or os.path.realpath(place[0]) != path:
            return False
        if _is_snapshot(split):
            return any(video.name == removal.video for video in split.videos)
        return place[1] == removal.fingerprint

    names = [
        json.dumps(Path(path).name, ensure_ascii=is_ascii)[1:].encode()
        for is_ascii in (True, False)
    ]
    for file in sorted(settings.manifests.glob("*.json")) if removal.fingerprint else ():
        try:
            # parsing the large manifests of other datasets would take seconds
            data = file.read_bytes()
            if not any(name in data for name in names):
                continue
            outline = read_outline(file)
        except (OSError, DataError):  # no command reads it either
            continue
        if splits := [s for s in outline.datasets if is_own(outline, s, file)]:
            yield file, outline, splits


def _is_snapshot(split: Split | CompactSplit) -> bool:
    """Return whether a dataset outlasts updates of other videos, unlike in earlier releases."""
    return all(video.fingerprint for video in split.videos)


def _update_manifests(removal: UploadRemoval, store: Store | None, settings: Settings) -> None:
    """Take the video out of the manifests. Those of earlier releases get the `store` as it is."""
    contents = {} if store is None else {v.name: v.contents for v in describe_videos(store)}
    fingerprint = removal.fingerprint if store is None else store.fingerprint

    def update_split(split: Split | CompactSplit) -> Split | CompactSplit:
        if _is_snapshot(split):
            others = tuple(video for video in split.videos if video.name != removal.video)
            return split.model_copy(update={"videos": others})
        videos = tuple(
            video.model_copy(update={"contents": contents[video.name]})
            if isinstance(video, Video)
            else video
            for video in split.videos
            if video.name in contents
        )
        return split.model_copy(update={"videos": videos, "store": split.store and fingerprint})

    # the page shows the newest manifest, so they keep their order
    manifests = sorted(_find_manifests(removal, settings), key=lambda m: m[0].stat().st_mtime_ns)
    for file, outline, own in manifests:
        splits = (update_split(split) if split in own else split for split in outline.datasets)
        values: dict[str, Any] = {"datasets": tuple(split for split in splits if split.videos)}
        if any(split.root is None and not _is_snapshot(split) for split in own):
            values["store"] = fingerprint
        if values["datasets"]:
            write_bytes(file, schema.dump(outline.model_copy(update=values)))
            os.utime(file, ns=(time.time_ns(),) * 2)  # finer than the file system's own clock
        else:
            remove(file)


def _delete_upload(removal: UploadRemoval, settings: Settings) -> None:
    folder = settings.sources / removal.dataset
    for mask in removal.masks:
        remove(folder / MASKS / mask)
    remove(folder / VIDEOS / removal.upload)
    for inner, _, _ in os.walk(folder, topdown=False):
        with suppress(OSError):  # it is not empty
            os.rmdir(inner)
