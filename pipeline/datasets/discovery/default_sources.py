"""The sources of masks that are read without `--masks`, such as a folder GT beside the frames.

Each is read like a source that the user names. A video takes the nearest one that has its masks.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from vsodpipe.datasets.discovery import folder_videos, locations
from vsodpipe.datasets.discovery.found import FileSet, FoundVideo
from vsodpipe.datasets.discovery.mask_source import MaskRequest, MaskSource
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks, yolo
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
    list_named, has_labels = cache(_list_named_like_masks), cache(_has_label_files)
    index_siblings = cache(_index_siblings)
    sources = {}
    for path in paths:
        near = [path.parent] if locations.is_video_file(str(path)) else [path, path.parent]
        own_paths = (path, path.parent) if folders.is_inner_name(path) else (path,)
        stems = map(locations.strip_video_suffix, own_paths)
        siblings = (source for p in stems for source in index_siblings(p.parent).get(p, ()))
        named = (source for folder in (*near, path.parent.parent) for source in list_named(folder))
        sources[path] = [
            *filter(folder_videos.shows_masks, siblings),
            *named,
            *filter(has_labels, near),
        ]
    return sources


def _index_siblings(folder: Path) -> dict[Path | None, list[Path]]:
    """Return the entries of a folder by the video whose masks they are named as."""
    siblings: dict[Path | None, list[Path]] = {}
    for path in sorted(folders.list_entries(folder)):
        siblings.setdefault(folder_videos.locate_masked_video(path), []).append(path)
    return siblings


def _list_named_like_masks(folder: Path) -> list[Path]:
    return sorted(
        path
        for path in folders.list_entries(folder)
        if folders.KIND_OF.get(path.stem.lower()) == "gt"
        and (path.suffix.lower() in _SUFFIXES or (not path.suffix and folders.is_folder(path)))
    )


def _has_label_files(folder: Path) -> bool:
    entries = folders.list_entries(folder)
    frames = {path.stem for path in entries if images.is_image_file(path)}
    has_yolo = any(path.suffix == yolo.SUFFIX and path.stem in frames for path in entries)
    return has_yolo or any(p.suffix.lower() in annotation_masks.LABEL_SUFFIXES for p in entries)


def read_default_sources(
    videos: Sequence[FoundVideo],
    names: VideoNames,
    request: MaskRequest,
    reporter: Reporter,
    may_be_part: bool,
) -> dict[str, FileSet]:
    """Return the masks of some local `videos` by their URLs. Raises DataError.

    Args:
        videos: The videos that need masks.
        names: The index of all videos of the command.
        request: The selected classes, and the folders for temporary files.
        reporter: Receives warnings about the labels.
        may_be_part: Whether the videos may be part of a collection, whose sources they share. A
            damaged one is then passed over with a warning.
    """
    sources_of = list_default_sources(video.path for video in videos)
    videos_near: dict[Path, list[FoundVideo]] = {}
    for video in videos:
        for path in sources_of[video.path]:
            videos_near.setdefault(path, []).append(video)

    @cache
    def read(path: Path) -> dict[str, FileSet]:
        first, *_ = near = videos_near[path]
        is_private = len(near) == 1 and _is_private(path, first)
        near_names = VideoNames.from_videos(near, names.absent_paths, has_neighbours=not is_private)
        is_beside = path in (first.path, first.path.parent)
        try:
            source = MaskSource(str(path), near, near_names, request, reporter, is_beside=is_beside)
        except DataError as error:
            if is_private or not may_be_part:
                raise
            reporter.warn(f"no masks are taken from {shorten_location(str(path))}: {error}")
            return {}
        neighbours = names.neighbours if may_be_part else ()
        is_only = len(names.aliases) == 1 and not any(map(names.is_other_video, neighbours))
        masks = source.assign(first.url if is_private or is_only else "", is_private=is_private)
        return {
            url: replace(masks[url], is_among_videos=path == first.path.parent) for url in masks
        }

    found = {}
    for video in videos:
        if source := next((s for s in sources_of[video.path] if video.url in read(s)), None):
            found[video.url] = read(source)[video.url]
    return found


def _is_private(source: Path, video: FoundVideo) -> bool:
    """Return whether a source can only have masks of this video, as `cat/GT` and `cat_mask`."""
    own_path = video.locate_outer_path()
    is_inside = source == video.path or own_path in (source, source.parent)
    is_sibling = folder_videos.locate_masked_video(source) == locations.strip_video_suffix(own_path)
    return (is_inside or is_sibling) and not video.shares_folder
