"""Finding the masks of videos for `pack`, and keeping the masks that had to be converted.

Discovery converts exports of labelling tools, arrays and mask videos to images in a temporary
folder. A store reads its masks again when it is updated or checked, so `find_lasting_masks` copies
these images into the data root. `provenance.records.converted_labels` describes that folder.
"""

import hashlib
import os
import tempfile
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from vsodpipe.datasets.discovery import patterns, search
from vsodpipe.datasets.discovery.found import Convention, FileSet, FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.found_labels import hash_found_labels
from vsodpipe.datasets.importing import mask_objects
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import counted, few
from vsodpipe.io.files import (
    link_or_copy,
    name_in_project,
    read_bytes,
    shorten_location,
    write_bytes,
)
from vsodpipe.provenance.records.converted_labels import CONVERTED_FOLDER, encode_converted
from vsodpipe.provenance.records.mask_choices import NO_MASKS
from vsodpipe.redaction import redact
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.record import MASKS


def find_lasting_masks(
    discovery: search.Discovery,
    source: str | None,
    root: Path,
    classes: Sequence[str] = (),
    *,
    is_required: bool,
    conventions: Mapping[Convention, str] = {},
) -> list[FoundVideo]:
    """Return the videos with their masks, as files that outlast this command.

    Args:
        discovery: The videos of the command.
        source: The value of `--masks`; None to search near the videos.
        root: The data root.
        classes: The values of `--class`.
        is_required: Whether a `source` without any mask is an error.
        conventions: Those that the store has recorded.
    """
    if source == NO_MASKS:
        return discovery.videos
    with tempfile.TemporaryDirectory(prefix="vsodpipe-labels-") as temporary:
        work = Path(temporary, annotation_masks.FOLDER)
        unpack = partial(search.choose_unpacked_folder, root=root)
        videos = discovery.find_masks(
            MaskRequest(source, work, unpack, classes, is_required, conventions)
        )
        saved_masks = {
            v.url: _save_video_masks(v, _locate_mask_folder(v.masks.source, v, root, classes))
            for v in videos
            if v.masks is not None and _must_be_saved(v.masks)
        }
    if source is None:
        _note_nearby_masks(videos, discovery.reporter)
    return [replace(v, masks=saved_masks[v.url]) if v.url in saved_masks else v for v in videos]


def _must_be_saved(masks: FileSet) -> bool:
    """Return whether the masks of a video need a folder of their own in the data root.

    That is so for converted masks, and for local masks in a folder that other videos share.
    """
    if masks.origins:  # converted file -> the file that it was converted from
        return True
    is_local = bool(masks.source) and "://" not in masks.source
    return is_local and masks.folder is None and not patterns.is_pattern(masks.source)


def _note_nearby_masks(videos: Sequence[FoundVideo], reporter: Reporter) -> None:
    """Tell the user where masks were found without `--masks`."""
    counts = Counter(video.masks.source for video in videos if video.masks and video.masks.source)
    if counts:
        sources = few(list(map(shorten_location, counts)), 2)
        reporter.say(
            f"note: {sources} {'has' if len(counts) == 1 else 'have'} masks of "
            f"{counted(counts.total(), 'video')}; --masks {NO_MASKS} ignores them"
        )


def _locate_mask_folder(source: str, video: FoundVideo, root: Path, classes: Sequence[str]) -> Path:
    """Return where a video's masks are saved: `CONVERTED_FOLDER/SOURCE_HASH/VIDEO_HASH/NAME`."""
    export = root / CONVERTED_FOLDER / _hash_path(source, root, *classes)
    return Path(os.path.abspath(export / _hash_path(video.url, root) / video.name))


def _save_video_masks(video: FoundVideo, folder: Path) -> FileSet:
    """Save the masks of a video in `folder`, and return them with their new paths."""
    masks = video.masks
    assert masks is not None
    stems = {file: Path(file).stem for file in masks.list_files()}
    if len(set(stems.values())) < len(stems):  # objects have folders of their own
        stems = {file: f"{stem}_{Path(file).parent.name}" for file, stem in stems.items()}
    for entry in masks.placed:  # files whose frame and object are known already
        stems[entry.file] = f"{entry.frame}_{entry.object}" if entry.object else entry.frame
    if "://" not in masks.source:
        masks = replace(masks, original_hash=hash_found_labels([video])[0][MASKS])
    copies = _sync_mask_folder(folder, stems, converted=masks.origins)
    origins = {copy: masks.origins.get(file, file) for file, copy in copies.items()}
    if masks.placed and patterns.is_pattern(masks.source):
        placed = tuple(entry._replace(file=copies[entry.file]) for entry in masks.placed)
        return replace(masks, placed=placed, origins=origins)
    return replace(masks, folder=str(folder), files=(), placed=(), origins=origins)


def _make_portable(location: str, folder: Path) -> str:
    """Return a URL without secrets, or a path that stays valid if the project folder moves."""
    return redact(location) if "://" in location else name_in_project(location, folder)


def _hash_path(path: str | Path, root: Path, *classes: str) -> str:
    """Return a folder name. Stores with different `classes` of one export share no masks."""
    text = "\n".join([_make_portable(str(path), root), *classes])
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:12]


def _sync_mask_folder(
    folder: Path, stems: Mapping[str, str], converted: Collection[str]
) -> dict[str, str]:
    """Make `folder` hold exactly these masks, and return source file -> new path.

    Unchanged files are left alone, so that a store does not read them again.

    Args:
        folder: The mask folder of one video. Other images in it are deleted.
        stems: Source file -> its new name without the suffix.
        converted: The source files that are temporary, and so are copied instead of linked.
    """
    folder.mkdir(parents=True, exist_ok=True)
    stale = set(folders.list_images(folder))
    copies = {}
    for source, name in stems.items():
        mask = Path(source)
        has_ids = mask_objects.locate_object_ids(mask).exists()
        file = folder / f"{name}{'.png' if has_ids else mask.suffix}"
        stale.discard(file)
        copies[source] = str(file)
        if source in converted:
            data = encode_converted(mask)
            if not file.is_file() or read_bytes(file) != data:
                write_bytes(file, data)
        elif os.path.realpath(file) != os.path.realpath(mask):
            file.unlink(missing_ok=True)
            link_or_copy(mask, file, relative=True)
    for file in stale:
        file.unlink()
    return copies
