"""The frames and masks that each uploaded video will have in its store, for the step Videos."""

import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path, PurePath
from typing import NamedTuple

from pydantic import BaseModel, ConfigDict

from vsodpipe import record_files
from vsodpipe.datasets.discovery.found import Convention, resolve_location
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, counted
from vsodpipe.io import images
from vsodpipe.provenance.records import source_list
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.service.data import exports, stores
from vsodpipe.service.data.inventory import stamp_files, sum_file_sizes
from vsodpipe.service.data.pairing_process import PairedVideo, Pairing, PairingRequest
from vsodpipe.service.data.sorting import is_class_list, list_files
from vsodpipe.service.page_wording import reword_message
from vsodpipe.service.server.settings import MASKS, VIDEOS, Settings
from vsodpipe.store.reader import Store

PAIRING_SECONDS = 900
"""Time limit for one dataset, in which the masks of its exports are drawn."""


class _Body(BaseModel):
    model_config = ConfigDict(use_attribute_docstrings=True)


class VideoRow(_Body):
    """An uploaded video."""

    name: str
    bytes: int
    frames: int | None
    """Null if it cannot be read."""
    masks: int | None
    """The frames that have a mask; null if its masks do not fit."""
    origins: list[str]
    """The folders or exports that have its masks; none if only the store has them."""
    problem: str | None


class MaskGroup(_Body):
    """A folder of uploaded masks, an export, or the images that have no folder."""

    title: str
    entries: list[str]
    """Their names in `DELETE /api/sources/{dataset}/masks/{name}`."""


class PairingTable(_Body):
    """What `pack` will make of the uploads of a dataset. Messages are worded for the page."""

    videos: list[VideoRow]
    unused: list[MaskGroup]
    """The masks and labels that no video gets."""
    exports: list[str]
    """Files with the labels of several frames, as in `/api/sources/{dataset}/exports/{name}`."""
    overlap: list[str]
    """Two of them that label the same frame. `pack` stops until one is removed."""
    labelled: int
    """The videos with masks, also those that the store has from elsewhere. A split needs two."""
    problem: str | None
    warnings: list[str]
    first_packs: list[dict[str, str]]
    """Arguments of `pack` that precede `pack_arguments`, to bring back videos that were removed."""


class PackedUpload(NamedTuple):
    """A video of a store: its name, the number of frames with a mask, and the files of these."""

    name: str
    masks: int
    files: list[Path]
    convention: Convention
    """How its masks were read."""


class Pairings:
    """The latest pairing of each dataset; thread-safe."""

    def __init__(self, settings: Settings, environment: dict[str, str]) -> None:
        self._settings = settings
        self._environment = environment
        self._latest: dict[str, tuple[str | None, Pairing]] = {}
        self._locks = defaultdict[str, threading.Lock](threading.Lock)

    def pair_dataset(self, dataset: str) -> Pairing:
        """Return the pairing of the uploads as they are now."""
        folder = self._settings.sources / dataset
        if not folders.list_entries(folder / VIDEOS):
            return Pairing()
        with self._locks[dataset]:
            recorded = self._recall_names(dataset)
            stamp = stamp_files(folder)
            stamp = stamp and stamp + recorded
            old_stamp, pairing = self._latest.get(dataset, (None, Pairing()))
            if stamp is None or stamp != old_stamp:
                arguments = build_pack_arguments(folder)
                root = self._settings.data
                request = PairingRequest(
                    root=root,
                    videos=str(root / arguments["name"]),
                    masks=str(root / arguments["masks"]) if "masks" in arguments else None,
                    lengths=pairing.lengths,
                    recorded_names=recorded,
                )
                pairing = self._run_process(request)
                self._latest[dataset] = stamp, pairing
            return pairing

    def _recall_names(self, dataset: str) -> str:
        """Return the pattern by which `pack` has paired the uploaded masks; empty if it has not."""
        source = resolve_location(str(self._settings.sources / dataset / MASKS))
        with suppress(DataError, OSError):  # the list of datasets reports a damaged store
            for video in index_packed_uploads(dataset, self._settings).values():
                if video.convention.source == source:
                    return video.convention.names
        return ""

    def _run_process(self, request: PairingRequest) -> Pairing:
        try:
            answer = subprocess.run(
                [sys.executable, "-m", "vsodpipe.service.data.pairing_process"],
                input=request.model_dump_json().encode(),
                stdout=subprocess.PIPE,
                env=self._environment,
                timeout=PAIRING_SECONDS,
                check=True,
            )
        except subprocess.SubprocessError:
            return Pairing(
                problem="the frames and masks could not be counted. Prepare checks them."
            )
        return Pairing.model_validate_json(answer.stdout)


def build_pack_arguments(folder: Path) -> dict[str, str]:
    """Return the arguments of the `pack` job for the uploads in a dataset's `folder`."""
    source_dir = f"{record_files.SOURCES_FOLDER}/{folder.name}"
    arguments = {"name": f"{source_dir}/{VIDEOS}", "out": f"{folder.name}.zarr"}
    if any(video.is_dir() for video in folders.list_entries(folder / VIDEOS)):
        arguments["name"] += "/*"  # or `pack` would take the folder for a dataset
    if folders.list_entries(folder / MASKS):
        arguments["masks"] = f"{source_dir}/{MASKS}"
    return arguments


def list_videos(folder: Path) -> list[Path]:
    """Return the uploaded videos in a dataset's `folder`, in natural order."""
    videos = folders.list_entries(folder / VIDEOS)
    return sorted(videos, key=lambda video: images.natural_key(video.name))


def index_packed_uploads(dataset: str, settings: Settings) -> dict[str, PackedUpload]:
    """Return the videos of a dataset's store by the names of their uploads. Raises DataError."""
    path = settings.data / f"{dataset}.zarr"
    if not stores.locate_metadata(path).is_file() or not stores.is_decoded(path):
        return {}
    return {
        upload: PackedUpload(
            video.name,
            masks=sum(video.list_present("gt")) if "gt" in video.labels.arrays else 0,
            files=list(map(Path, stores.list_label_files(video.labels))),
            convention=video.labels.convention or Convention(),
        )
        for video in source_list.load_videos(str(path))
        if (upload := _name_upload(video.url, dataset))
    }


def _name_upload(url: str, dataset: str) -> str | None:
    """Return the upload that a store knows by this path; the data root may have moved since."""
    parts = PurePath(url).parts
    is_upload = parts[-4:-1] == (record_files.SOURCES_FOLDER, dataset, VIDEOS)
    return parts[-1] if is_upload else None


def describe_pairing(dataset: str, pairing: Pairing, settings: Settings) -> PairingTable:
    """Return the table of a dataset. A stored video without uploaded masks keeps its own."""
    folder = settings.sources / dataset
    paired_videos = {video.path.name: video for video in pairing.videos}
    stored_videos: dict[str, PackedUpload] = {}
    store = None
    with suppress(DataError, OSError):  # there is none, or the list of datasets reports its damage
        stored_videos = index_packed_uploads(dataset, settings)
        store = stores.open_store(settings.data / f"{dataset}.zarr")

    def reword(text: str) -> str:
        return reword_message(settings.hide_paths(text), is_about_uploads=True)

    rows = []
    used_files: set[Path] = set()
    export_files = set(pairing.overlap)
    for upload in list_videos(folder):
        video = paired_videos.get(upload.name, PairedVideo(path=upload))
        masks, files = video.masks, video.files
        if not files and (stored := stored_videos.get(upload.name)):
            masks, files = stored.masks, list(filter(Path.is_file, stored.files))
        files = [file for file in files if file.is_relative_to(folder / MASKS)]
        used_files.update(files)
        if len(files) == 1 or len(files) < (masks or 0):  # LabelMe has a file for each frame
            export_files.update(filter(exports.is_export, files))
        row = VideoRow(
            name=upload.name,
            bytes=sum_file_sizes(upload),
            frames=video.frames,
            masks=masks,
            origins=[group.title for group in _group_masks(files, folder / MASKS)],
            problem=video.problem and reword(video.problem),
        )
        rows.append(row)
    new_uploads = [upload for upload in list_videos(folder) if upload.name not in stored_videos]
    labelled = (
        {video["name"] for video in stores.list_videos(store) if video["masks"]} if store else set()
    )
    labelled -= {stored_videos[row.name].name for row in rows if row.name in stored_videos}
    return PairingTable(
        videos=rows,
        unused=[] if pairing.overlap else _list_unused(folder / MASKS, used_files),
        exports=list_mask_names(export_files, folder),
        overlap=list_mask_names(pairing.overlap, folder),
        labelled=len(labelled) + sum(row.masks != 0 for row in rows),
        problem=pairing.problem and reword(pairing.problem),
        warnings=list(dict.fromkeys(map(reword, pairing.warnings))),
        first_packs=_plan_returns(dataset, new_uploads, store, settings) if store else [],
    )


def list_mask_names(files: Collection[Path], folder: Path) -> list[str]:
    """Return the paths of those `files` that are among the masks in a dataset's `folder`."""
    uploaded = (file for file in files if file.is_relative_to(folder / MASKS) and file.is_file())
    return sorted(file.relative_to(folder / MASKS).as_posix() for file in uploaded)


def _list_unused(root: Path, used_files: Collection[Path]) -> list[MaskGroup]:
    """Return the entries of the folder of masks in which no file is used."""
    used_entries = {file.relative_to(root).parts[0] for file in used_files}
    files = (file for file in list_files(root) if not (used_files and is_class_list(file)))
    return _group_masks(
        [f for f in files if f.relative_to(root).parts[0] not in used_entries], root
    )


def _group_masks(files: Collection[Path], root: Path) -> list[MaskGroup]:
    """Return a group for each folder or export below `root`, and one for all other images."""
    loose = sorted(f.name for f in files if f.parent == root and images.is_image_file(f))
    entries = sorted({file.relative_to(root).parts[0] for file in files}.difference(loose))
    groups = [
        MaskGroup(title=f"{entry}/" if (root / entry).is_dir() else entry, entries=[entry])
        for entry in entries
    ]
    if loose:
        title = f"{counted(len(loose), 'image')} without a folder"
        groups.append(MaskGroup(title=title, entries=loose))
    return groups


def _plan_returns(
    dataset: str, uploads: list[Path], store: Store, settings: Settings
) -> list[dict[str, str]]:
    """Return a job for each of the `uploads` that the store keeps out until it is packed alone."""
    removed = read_removed(store.metadata)
    names = {_name_upload(video.url, dataset) for video in removed}
    contents = {video.content for video in removed}
    return [
        {
            "name": upload.relative_to(settings.data).as_posix(),
            "out": f"{dataset}.zarr",
            "masks": "none",  # which the job for all videos adds
        }
        for upload in uploads
        if upload.name in names
        or (contents and upload.is_file() and hash_file(str(upload)) in contents)
    ]
