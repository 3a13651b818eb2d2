"""The sources of masks that are read without `--masks`, such as a folder GT beside the frames.

Each is read like a source that the user names. A video takes the nearest one that has its masks.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cache
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.discovery import folder_videos, locations, roboflow
from vsodpipe.datasets.discovery.found import (
    FileSet,
    FoundVideo,
    recall_folders,
    resolve_location,
)
from vsodpipe.datasets.discovery.mask_source import MaskRequest, MaskSource
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks, yolo
from vsodpipe.datasets.masks.mask_options import are_values
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.files import shorten_location
from vsodpipe.runtime.progress import Reporter

_SUFFIXES = {
    *annotation_masks.LABEL_SUFFIXES,
    *array_masks.ARRAY_SUFFIXES,
    *images.VIDEO_SUFFIXES,
    ".zip",
}
"""Suffixes of single files that can have the masks of a video."""


def list_default_sources(paths: Iterable[Path]) -> dict[Path, list[Path]]:
    """Return the sources for each video file or folder of frames, the nearest first.

    These are `cat_mask` beside `cat`; what is called `masks` or similar inside the video's folder,
    beside the video or one level up; and the folders in which labelling tools have saved files.
    """
    inspect, index_siblings = cache(_inspect_folder), cache(_index_siblings)
    sources = {}
    for path in paths:
        parent = path.parent
        near = [parent] if path.suffix.lower() in images.VIDEO_SUFFIXES else [path, parent]
        own_paths = (path, parent) if folders.is_inner_name(path) else (path,)
        stems = map(locations.strip_video_suffix, own_paths)
        siblings = (source for p in stems for source in index_siblings(p.parent).get(p, ()))
        sources[path] = [
            *filter(folder_videos.shows_masks, siblings),
            *(source for folder in (*near, parent.parent) for source in inspect(folder).named),
            *(folder for folder in near if inspect(folder).has_labels),
        ]
    return sources


def _index_siblings(folder: Path) -> dict[Path, list[Path]]:
    """Return the entries of a folder that are named like the masks of a video, by that video."""
    siblings: dict[Path, list[Path]] = {}
    for path in folders.list_entries(folder):
        if video := folder_videos.locate_masked_video(path):
            siblings.setdefault(video, []).append(path)
    return {video: sorted(paths) for video, paths in siblings.items()}


class _Content(NamedTuple):
    named: list[Path]
    """The entries of a folder that are called like masks."""
    has_labels: bool
    """Whether it may have the files of a labelling tool."""


def _inspect_folder(folder: Path) -> _Content:
    entries = folders.list_entries(folder)
    named = [
        path
        for path in entries
        if folders.KIND_OF.get(path.stem.lower()) == "gt"
        and (path.suffix.lower() in _SUFFIXES or (not path.suffix and folders.is_folder(path)))
    ]
    frames = {path.stem for path in entries if images.is_image_file(path)}
    has_yolo = any(path.suffix == yolo.SUFFIX and path.stem in frames for path in entries)
    has_export = any(path.suffix.lower() in annotation_masks.LABEL_SUFFIXES for path in entries)
    return _Content(sorted(named), has_yolo or has_export)


def read_default_sources(
    videos: Sequence[FoundVideo],
    names: VideoNames,
    request: MaskRequest,
    reporter: Reporter,
    may_be_part: bool,
) -> dict[str, FileSet]:
    """Return the masks of the `videos` that have none by their layout, by URL. Raises DataError.

    Args:
        videos: All videos of the command. Those of a pattern get no masks.
        names: Their index.
        request: The selected classes, and the folders for temporary files.
        reporter: Receives warnings about the labels.
        may_be_part: Whether the videos may be part of a collection, whose sources they share. A
            damaged one is then passed over with a warning.
    """
    needs_names = request.classes and not are_values(request.classes)  # which no layout has
    local = [v for v in videos if "://" not in v.url and (needs_names or not v.has_masks)]
    sources_of = list_default_sources(video.path for video in local)
    unlabelled = [video for video in local if not video.pattern]
    masks = _read_roboflow_exports(unlabelled, names, request, reporter)
    videos_near: dict[Path, list[FoundVideo]] = {}
    for video in unlabelled:
        for path in sources_of[video.path]:
            videos_near.setdefault(path, []).append(video)
    read = cache(lambda p: _read_source(p, videos_near[p], names, request, reporter, may_be_part))
    for video in (video for video in unlabelled if video.url not in masks):
        if source := next((s for s in sources_of[video.path] if video.url in read(s)), None):
            masks[video.url] = read(source)[video.url]
    unused = filter(folders.is_mask_or_result, chain.from_iterable(sources_of.values()))
    if not masks and len(local) == len(videos) and (source := next(unused, None)):
        reporter.say(
            f"note: {shorten_location(str(source))} is not used. If it has masks of these videos, "
            "name it with --masks."
        )
    return masks


def _read_roboflow_exports(
    videos: Sequence[FoundVideo], names: VideoNames, request: MaskRequest, reporter: Reporter
) -> dict[str, FileSet]:
    """Return the masks of those `videos` that lie in an export of the labelling tool Roboflow."""
    clips_of: dict[Path, list[FoundVideo]] = {}
    for clip in (video for video in videos if roboflow.is_clip(video.frames)):
        clips_of.setdefault(roboflow.locate_export(clip.frames[0].img), []).append(clip)
    masks: dict[str, FileSet] = {}
    for export, clips in clips_of.items():
        masks |= MaskSource(str(export), clips, names, request, reporter).assign_roboflow_masks()
    return masks


def _read_source(
    path: Path,
    near: Sequence[FoundVideo],
    names: VideoNames,
    request: MaskRequest,
    reporter: Reporter,
    may_be_part: bool,
) -> dict[str, FileSet]:
    """Return the masks that one source has for the videos `near` it."""
    first = near[0]
    is_private = len(near) == 1 and _is_private(path, first)
    near_names = VideoNames.from_videos(near, names.absent_paths, has_neighbours=not is_private)
    is_beside = path in (first.path, first.path.parent)
    try:
        if path.suffix.lower() in annotation_masks.LABEL_SUFFIXES:
            annotation_masks.check_other_versions(path)
        source = MaskSource(str(path), near, near_names, request, reporter, is_beside=is_beside)
    except DataError as error:
        is_overlap = isinstance(error, annotation_masks.OverlappingExportsError)
        if is_private or is_overlap or not may_be_part:
            raise
        reporter.warn(f"no masks are taken from {shorten_location(str(path))}: {error}")
        return {}
    is_only = len(names.aliases) == 1 and not (
        may_be_part and any(map(names.is_other_video, names.neighbours))
    )
    holder = recall_folders(request.conventions, str(path)).holder
    if holder not in ("", resolve_location(first.url)) and locations.has_frames(holder):
        is_only = False
    masks = source.assign(first.url if is_private or is_only else "", is_private=is_private)
    return {url: replace(masks[url], is_among_videos=path == first.path.parent) for url in masks}


def _is_private(source: Path, video: FoundVideo) -> bool:
    """Return whether a source can only have masks of this video, as `cat/GT` and `cat_mask`."""
    own_path = video.locate_outer_path()
    is_inside = source == video.path or own_path in (source, source.parent)
    is_sibling = folder_videos.locate_masked_video(source) == locations.strip_video_suffix(own_path)
    return (is_inside or is_sibling) and not video.shares_folder
