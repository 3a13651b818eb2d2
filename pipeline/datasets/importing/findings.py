"""Find the videos, masks and maps of one import command, without writing to its dataset."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from vsodpipe import arrays
from vsodpipe.datasets import user_maps
from vsodpipe.datasets.discovery import search
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.mask_source import MaskRequest
from vsodpipe.datasets.importing import conventions
from vsodpipe.datasets.importing.annotations import annotation_masks
from vsodpipe.datasets.importing.import_types import ImportCommand
from vsodpipe.datasets.naming import folders
from vsodpipe.io import archive
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.runtime.progress import Reporter
from vsodpipe.updates.record import VideoEntry


@dataclass(frozen=True)
class Finding:
    """What one command has found."""

    command: ImportCommand
    discovery: search.Discovery
    videos: Sequence[FoundVideo]
    """With their masks, and under the names of their files."""
    maps: Sequence[MapFolder] = ()

    @property
    def map_files(self) -> Mapping[str, Mapping[str, FileSet]]:
        return {folder.name.key: folder.files for folder in self.maps}


def find_videos(command: ImportCommand, work_dir: Path, reporter: Reporter) -> Finding:
    """Return the videos of a command. Archives are unpacked into `work_dir`."""
    rules = search.ImportRules(work_dir, command.settings.force)
    discovery = search.discover_videos(command.sources, work_dir, reporter, rules)
    return Finding(command, discovery, discovery.videos)


def find_labels(
    finding: Finding, dataset: Path, recorded: Sequence[VideoEntry], work_dir: Path
) -> Finding:
    """Add the masks and maps to a `finding`. Converted masks are written below `work_dir`."""
    _, settings, typed = finding.command
    # Discovery knows all videos, so that it gives none the masks of one that it has not found.
    listed = {os.path.realpath(video.url) for video in finding.videos} if recorded else set()
    absent_paths = [entry.path for entry in recorded if entry.path and entry.path not in listed]
    discovery = replace(finding.discovery, absent_paths=absent_paths)
    recall = partial(conventions.list_recorded, dataset, recorded, is_forced=settings.force)
    if settings.masks == NONE:
        videos = list(map(drop_masks, discovery.videos))
    else:
        mask_folder = (work_dir / annotation_masks.FOLDER).absolute()
        locate_unpacked = partial(_locate_unpacked_masks, work_dir)
        request = MaskRequest(
            settings.masks, mask_folder, locate_unpacked, settings.classes, bool(typed.masks)
        )
        videos = discovery.find_masks(replace(request, conventions=recall(conventions.MASKS)))

    # A map that the dataset already has keeps its role.
    maps = user_maps.parse_options(settings.maps or ())
    video_dirs = folders.list_entries(dataset) if maps else []
    kinds = {kind for video in video_dirs for kind, _ in folders.list_map_folders(video)}
    existing = {arrays.get_file_array(kind).name for kind in kinds}
    typed_keys = set(map(user_maps.get_key, typed.maps or ()))
    map_folders = [
        discovery.find_map(
            name.inherit_role(existing),
            source,
            recall(name.key),
            is_required=name.key in typed_keys,
        )
        for name, source in maps.items()
    ]
    return Finding(finding.command, discovery, videos, map_folders)


def drop_masks(video: FoundVideo) -> FoundVideo:
    return replace(video, masks=None, frames=tuple(replace(f, gt=None) for f in video.frames))


def _locate_unpacked_masks(work_dir: Path, file: Path) -> Path:
    """Return the folder into which an archive of masks is unpacked."""
    # Masks of earlier releases link into this folder, so the digest keeps other archives out of it.
    (digest,) = compute_digests([file])
    return work_dir / f"masks-{archive.strip_suffixes(file)}-{digest[-8:]}"
