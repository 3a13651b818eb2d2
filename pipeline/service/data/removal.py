"""Taking an uploaded video or its masks out of a dataset: the store, manifests, and the upload.

A job of `pack --remove` changes the store. Only then do the manifests lose the video, and the
upload goes last, so a job that fails or is cancelled loses nothing. The manifests are edited, not
selected again: that would move quantiles, and with them other frames and the sides of a split.

A video that loses its masks leaves the store too, until the next `pack`.
"""

import json
import os
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError, UsageError, few
from vsodpipe.io.files import remove, remove_atomically, write_bytes
from vsodpipe.manifest import schema
from vsodpipe.manifest.schema import CompactSplit, Outline, Split, Video
from vsodpipe.manifest.source import read_outline
from vsodpipe.provenance.records.converted_labels import CONVERTED_FOLDER
from vsodpipe.resolve.compact import locate_store
from vsodpipe.resolve.stores import describe_videos
from vsodpipe.runtime import locks
from vsodpipe.service.data import exports, runs
from vsodpipe.service.data.pairing import (
    PackedUpload,
    index_packed_uploads,
    list_mask_names,
    list_videos,
)
from vsodpipe.service.data.pairing_process import Pairing
from vsodpipe.service.data.sorting import get_stem, is_class_list, list_files
from vsodpipe.service.replacing import describe_run_loss
from vsodpipe.service.server.settings import MASKS, VIDEOS, Settings
from vsodpipe.store.reader import Store
from vsodpipe.updates.name_patterns import NamePatterns


@dataclass(frozen=True)
class UploadRemoval:
    """What belongs to an uploaded video, to its masks, or to one export."""

    dataset: str
    upload: str
    """The name of its file."""
    masks: Sequence[str]
    """Files, relative to the dataset's folder of masks."""
    video: str | None = None
    """Its name in the store; None if the store stays as it is."""
    fingerprint: str | None = None
    """That of the store with the video."""
    is_last: bool = False
    """Whether the store has no other video. A store cannot be empty, so it is deleted."""
    keeps_video: bool = False
    """Whether only the masks go. The upload and the manifests then stay for the next `pack`."""
    others: Sequence[str] = ()
    """Further uploads that lose their masks, as these are in the same export."""
    other_videos: Sequence[str] = ()
    """Further videos that leave the store for that reason."""
    drawn: Sequence[str] = ()
    """The folders with the masks that `pack` has drawn from labels, relative to the data root."""
    kept_exports: Sequence[str] = ()
    """The files with its labels that stay, as they also label other videos."""

    @property
    def store_name(self) -> str:
        """The store in the data root."""
        return f"{self.dataset}.zarr"

    @property
    def stored_videos(self) -> list[str]:
        """The videos that leave the store."""
        return [] if self.video is None else [self.video, *self.other_videos]

    @property
    def outcome(self) -> str:
        """The message of the job that has finished it."""
        if self.keeps_video:
            return f"removed the masks of {self.upload}. Prepare packs the video again."
        return f"removed {self.upload} from the store, its manifests and the uploads"


def plan_removal(
    dataset: str, upload: str, pairing: Pairing, settings: Settings, *, keeps_video: bool = False
) -> UploadRemoval:
    """Return what belongs to an upload. Raises DataError and UsageError if it cannot be removed."""
    folder = settings.sources / dataset
    stored = index_packed_uploads(dataset, settings)
    stem = get_stem(folder / VIDEOS / upload)
    files_of = _index_files(folder, pairing)
    files = files_of.pop(upload)
    files.update(list_files(folder / MASKS / stem))
    files.update(stored[upload].files if upload in stored else ())
    files = {file for file in files if not (files_of and is_class_list(file))}
    shared = set() if keeps_video else files & set[Path]().union(*files_of.values())
    files -= shared
    others = sorted(name for name in files_of if files & files_of[name])
    removal = UploadRemoval(
        dataset,
        upload,
        list_mask_names(files, folder),
        keeps_video=keeps_video,
        others=[name for name in others if (folder / VIDEOS / name).exists()],
        kept_exports=list_mask_names(shared, folder),
    )
    return _add_stored_videos(removal, stored, settings)


def plan_export_removal(
    dataset: str, export: str, pairing: Pairing, settings: Settings
) -> UploadRemoval:
    """Return the removal of one export. A video that has other labels too stays in the store."""
    folder = settings.sources / dataset
    files_of = _index_files(folder, pairing)
    uploads = (upload.name for upload in list_videos(folder))
    others = [name for name in uploads if files_of[name] == {folder / MASKS / export}]
    removal = UploadRemoval(dataset, export, [export], keeps_video=True, others=others)
    return _add_stored_videos(removal, index_packed_uploads(dataset, settings), settings)


def _index_files(folder: Path, pairing: Pairing) -> dict[str, set[Path]]:
    """Return the masks and labels of each upload, and of each video that has only labels so far.

    Exports are also read by themselves, since a pairing that has stopped lists no files.
    """
    uploads = {get_stem(upload): upload.name for upload in list_videos(folder)}
    files_of = {name: set[Path]() for name in uploads.values()}
    files_of |= {video.path.name: set(video.files) for video in pairing.videos}
    paired = set[Path]().union(*files_of.values())
    orphans = exports.read_orphans(folder)
    for file in filter(exports.is_export, list_files(folder / MASKS)):
        removed = orphans.get(file.relative_to(folder / MASKS).as_posix(), {})
        videos = exports.index_labels({file: file}, folder, [*uploads, *removed])
        if len(videos) == 1 and file in paired:  # which may know the video under another name
            continue
        for video in videos.keys() - removed.keys():
            files_of.setdefault(uploads.get(video, video), set()).add(file)
    return files_of


def _add_stored_videos(
    removal: UploadRemoval, stored: dict[str, PackedUpload], settings: Settings
) -> UploadRemoval:
    """Return `removal` with the videos that have to leave the store."""
    leaving = [stored[name] for name in (removal.upload, *removal.others) if name in stored]
    if removal.keeps_video:  # `pack` never takes masks from a stored video
        leaving = [video for video in leaving if video.masks]
    if not leaving:
        return removal
    store = Store(str(settings.data / removal.store_name))
    names = [video.name for video in leaving]
    is_removed = NamePatterns(names).matches
    if matching := [name for name in store.videos if name not in names and is_removed(name)]:
        raise UsageError(
            f"{removal.upload}: the * in its name would also remove {few(matching)}. Leave it out "
            f"with a selection instead: video != {names[0]!r}"
        )
    return replace(
        removal,
        video=names[0],
        other_videos=names[1:],
        fingerprint=store.fingerprint,
        is_last=len(store.videos) == len(names),
        drawn=_list_drawn_folders(leaving, settings),
    )


def _list_drawn_folders(videos: Sequence[PackedUpload], settings: Settings) -> list[str]:
    """Return the folders of converted masks, by which `pack` would still miss a video's labels."""
    parents = {file.parent.parent for video in videos for file in video.files}
    drawn = (path for path in parents if path.parent.parent == settings.data / CONVERTED_FOLDER)
    return sorted(path.relative_to(settings.data).as_posix() for path in drawn)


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
        "losses": _describe_losses(removal, settings),
        "others": removal.others,
        "is_stored": removal.video is not None,
        "is_last": removal.is_last,
        "manifests": manifests,
    }


def _describe_losses(removal: UploadRemoval, settings: Settings) -> list[str]:
    """Return sentences on the labels of other videos, and on the runs that could not continue."""
    folder = settings.sources / removal.dataset
    videos = [get_stem(upload) for upload in list_videos(folder)]
    deleted = {file: file for file in (folder / MASKS / mask for mask in removal.masks)}
    before = {get_stem(folder / VIDEOS / name): {""} for name in removal.others}
    before |= exports.index_labels(deleted, folder, videos)
    changed = set(before)
    if removal.upload not in removal.masks:  # it is a video, which the question names itself
        changed.add(stem := get_stem(folder / VIDEOS / removal.upload))
        before.pop(stem, None)
    kept = {file: file for file in list_files(folder / MASKS) if before and file not in deleted}
    return [
        *exports.describe_losses(before, exports.index_labels(kept, folder, videos)),
        *map(describe_run_loss, list_runs_on_uploads(removal.dataset, changed, settings)),
    ]


def list_runs_on_uploads(dataset: str, videos: Collection[str], settings: Settings) -> list[str]:
    """Return the unfinished runs that have one of these uploaded videos, named by their stems."""
    folder = settings.sources / dataset / VIDEOS
    stored = {}
    with suppress(DataError):  # the list of datasets reports a damaged store
        stored = index_packed_uploads(dataset, settings)
    names = {video.name for name, video in stored.items() if get_stem(folder / name) in videos}
    return runs.list_runs_on_videos(settings, dataset, names)


def remove_without_job(removal: UploadRemoval, settings: Settings) -> None:
    """Remove what is not packed, or the last video with its store."""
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
    if not set(removal.stored_videos).isdisjoint(store.videos):
        return False
    _update_manifests(removal, store, settings)
    _delete_upload(removal, settings)
    return True


def _find_manifests(
    removal: UploadRemoval, settings: Settings
) -> Iterator[tuple[Path, Outline, list[Split | CompactSplit]]]:
    """Yield the manifests that a removal would outdate, and their datasets in the store."""
    if removal.keeps_video:
        return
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
        except OSError, DataError:  # no command reads it either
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
    upload = folder / VIDEOS / removal.upload
    orphans = exports.read_orphans(folder)
    if removal.kept_exports and upload.exists():
        content = exports.hash_video(list_files(upload) if upload.is_dir() else [upload])
        for export in removal.kept_exports:
            orphans.setdefault(export, {})[get_stem(upload)] = content
    exports.write_orphans(folder, orphans)
    for mask in removal.masks:
        remove(folder / MASKS / mask)
    for drawn in removal.drawn:
        remove(settings.data / drawn)
    if not removal.keeps_video:
        remove(upload)
    if not list_files(folder):
        remove(folder)
    for inner, _, _ in os.walk(folder, topdown=False):
        with suppress(OSError):  # it is not empty
            os.rmdir(inner)
