"""Masks that are no folder of images yet: exports of labelling tools, arrays and mask videos.

They are converted as by `vsodpipe import`, and kept in the data root, since a store finds its masks
again when it is updated or checked:

    datasets/.sources/.labels/drawn/EXPORT/.sources.json      the digests of the export's files
    datasets/.sources/.labels/drawn/EXPORT/VIDEO/.origin.json
    datasets/.sources/.labels/drawn/EXPORT/VIDEO/cat/00000.png
"""

import hashlib
import io
import os
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

import numpy as np
from PIL import Image
from pydantic import BaseModel, ValidationError

from vsodpipe.datasets import folders, mask_siblings, objects, roboflow
from vsodpipe.datasets.importing import annotation_masks, mask_rules, own_masks, source_record
from vsodpipe.datasets.importing.data_folder import UNPACKED_FOLDER, ImportFrame
from vsodpipe.datasets.importing.own_masks import MaskFinder, OwnVideo
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io.files import link_or_copy, name_in_project, read_bytes, shorten_path, write_bytes
from vsodpipe.pack.sources.listing import ListedVideo
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter

USE_IMPORT = "Use vsodpipe import --own, then pack its dataset."
_FOLDER = Path(UNPACKED_FOLDER, ".labels", annotation_masks.FOLDER)
_ORIGIN_FILE = ".origin.json"
_VOID_ID = 255
"""The entry of the palette for void pixels, as in DAVIS."""


class _Origin(BaseModel):
    """What the masks of a video were converted from; paths may be relative to this file."""

    video: str
    """What names the video to `pack`."""
    masks: str | None
    """The value of `--masks`; None if they were found beside the video."""
    version: str
    """A hash of the record of the export's files at that time."""


def convert_named(
    videos: Sequence[ListedVideo], source: Path, root: Path, reporter: Reporter
) -> dict[str, str]:
    """Return the URL of a video -> a folder of its masks in `source`; `root` is the data root."""
    return _convert_export(videos, source, root, reporter, is_named=True)


def convert_beside(videos: Sequence[ListedVideo], root: Path, reporter: Reporter) -> dict[str, str]:
    """Do the same as `convert_named` for the labels that come with local `videos`.

    These are an export of Roboflow, label files among the frames, and `NAME_mask.mp4`.
    """
    list_masked = cache(mask_siblings.list_masked_names)
    by_source: dict[Path, list[ListedVideo]] = {}
    for video in videos:
        place = Path(video.url)
        source = None
        if video.frames and roboflow.is_exported(video.frames[0].name):
            source = roboflow.locate_export(video.frames[0].img)
        elif mask_siblings.strip_suffix(place).name in list_masked(place.parent):
            source = mask_siblings.find_masks(place)
        elif video.frames and own_masks.has_label_files(folders.list_entries(place)):
            source = place
        if source is not None:
            by_source.setdefault(source, []).append(video)
    chosen: dict[str, str] = {}
    for source, own in by_source.items():
        chosen |= _convert_export(own, source, root, reporter, is_named=False)
    return chosen


def _convert_export(
    videos: Sequence[ListedVideo], source: Path, root: Path, reporter: Reporter, is_named: bool
) -> dict[str, str]:
    export = Path(os.path.abspath(root / _FOLDER / _hash_path(source, root)))
    own = list(map(_to_own_video, videos))
    chosen = {}
    emptied = []
    with tempfile.TemporaryDirectory(prefix="vsodpipe-labels-") as temporary:
        work = Path(temporary, annotation_masks.FOLDER)
        finder = MaskFinder(source if is_named else None, work, (), own, reporter)
        for video, labelled in zip(videos, map(finder.attach_masks, own), strict=True):
            folder = export / _hash_path(video.url, root) / video.name
            if masks := _name_masks(labelled):
                _write_masks(folder, masks, work)
                chosen[video.url] = str(folder)
            elif folders.list_images(folder):
                emptied.append(video.name)
            if labelled.note:
                reporter.say(f"note: {labelled.note}")
    if emptied:
        reporter.warn(
            f"{source}: no longer has masks of {few(emptied)}. A store keeps those that it has; "
            "to drop them, take these videos out with --remove, and pack them again."
        )
    if chosen:
        source_record.record_places(export, [str(source)])
    for video in (video for video in videos if video.url in chosen):
        folder = Path(chosen[video.url]).parent
        origin = _Origin(
            video=_name_place(_locate_argument(video), folder),
            masks=name_in_project(source, folder) if is_named else None,
            version=source_record.hash_record(export),
        )
        write_bytes(folder / _ORIGIN_FILE, origin.model_dump_json().encode())
    return chosen


def _to_own_video(video: ListedVideo) -> OwnVideo:
    place = video.frames[0].img.parent if video.frames else Path(video.url)
    return OwnVideo(video.name, place, {f.name: ImportFrame(f.img) for f in video.frames})


def _locate_argument(video: ListedVideo) -> str:
    """Return the file or folder in which `pack` finds a video."""
    if not video.frames or os.path.isdir(video.url):
        return video.url
    first = video.frames[0].img
    is_exported = roboflow.is_exported(first.stem)
    return str(roboflow.locate_export(first) if is_exported else first.parents[1])


def _name_place(place: str, folder: Path) -> str:
    return redact(place) if "://" in place else name_in_project(place, folder)


def _hash_path(path: str | Path, root: Path) -> str:
    return hashlib.sha256(os.fsencode(_name_place(str(path), root))).hexdigest()[:12]


def _name_masks(video: OwnVideo) -> dict[str, Path]:
    """Return the masks of a video by the names of their frames, as far as these are known."""
    pairs = [(name, mask) for name, frame in video.frames.items() for mask in frame.masks]
    pairs += [(mask.stem, mask) for mask in video.unmatched]
    if len(dict(pairs)) < len(pairs):
        raise DataError(f"{video.name}: its labels have several files for a frame. {USE_IMPORT}")
    return dict(pairs)


def _write_masks(folder: Path, masks: Mapping[str, Path], work: Path) -> None:
    """Give `folder` just these `masks`: copies of those in `work`, and links to the others.

    Unchanged files are left alone, so that a store does not read them again.
    """
    folder.mkdir(parents=True, exist_ok=True)
    stale = set(folders.list_images(folder))
    for name, mask in masks.items():
        has_ids = mask_rules.locate_object_ids(mask).exists()
        file = folder / f"{name}{'.png' if has_ids else mask.suffix}"
        stale.discard(file)
        if mask.is_relative_to(work):
            data = _encode_objects(mask) if has_ids else read_bytes(mask)
            if not file.is_file() or read_bytes(file) != data:
                write_bytes(file, data)
        elif os.path.realpath(file) != os.path.realpath(mask):
            file.unlink(missing_ok=True)
            link_or_copy(mask, file, relative=True)
    for file in stale:
        file.unlink()


def _encode_objects(mask: Path) -> bytes:
    """Return the object IDs and void pixels of a converted mask as a PNG with a palette."""
    file = mask_rules.locate_object_ids(mask)
    ids = objects.decode_labels(file, read_bytes(file))
    is_void = ids == mask_rules.SAVED_VOID
    if ids[~is_void].max(initial=0) >= _VOID_ID:
        raise DataError(f"{mask.parent.name}: has {_VOID_ID} objects or more. {USE_IMPORT}")
    image = Image.fromarray(np.where(is_void, _VOID_ID, ids).astype(np.uint8))
    image.putpalette(objects.PALETTE.tobytes())
    buffer = io.BytesIO()
    image.save(buffer, "PNG")
    return buffer.getvalue()


class ExportChanges:
    """Collects the videos of a store whose export has changed."""

    def __init__(self) -> None:
        self._versions: dict[Path, str | None] = {}
        self._outdated: dict[tuple[str, ...], list[str]] = {}

    def add_video(self, folder: Path) -> None:
        """Compare the video with this result of `find_converted`."""
        with suppress(DataError, ValidationError):  # it is gone, which is no change
            origin = _Origin.model_validate_json(read_bytes(folder / _ORIGIN_FILE))
            if (export := folder.parent) not in self._versions:
                is_changed = source_record.list_changed(export)
                self._versions[export] = None if is_changed else source_record.hash_record(export)
            if origin.version != self._versions[export]:
                options = ("--masks", _locate_place(origin.masks, folder)) if origin.masks else ()
                self._outdated.setdefault(options, []).append(_locate_place(origin.video, folder))

    def propose_updates(self, store: Path) -> list[str]:
        """Return the commands that pack these videos into their `store` again."""
        out = ("--out", shorten_path(store))
        return [
            shell("vsodpipe", "pack", *sorted(set(places)), *options, *out)
            for options, places in self._outdated.items()
        ]


def find_converted(mask: str) -> Path | None:
    """Return the folder that has the origin of a video's `mask`, if it was converted."""
    return Path(mask).parents[1] if str(_FOLDER) in mask else None


def _locate_place(name: str, folder: Path) -> str:
    return name if "://" in name else str(shorten_path(Path(os.path.normpath(folder / name))))
