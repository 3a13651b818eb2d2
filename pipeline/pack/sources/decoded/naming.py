"""Merging the videos that a `pack` command lists with the videos of the existing store.

A stored video keeps its name, and a new one gets a name that is unique in the store.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import choose_name, clean_name
from vsodpipe.datasets.naming import folders
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.updates.record import get_file_name


def merge_videos(
    stored_videos: Sequence[ScannedVideo],
    listed_videos: Sequence[ScannedVideo],
    keep_unlisted: bool,
) -> list[ScannedVideo]:
    """Return the videos of the updated store: the stored videos in their order, then new videos.

    The stored videos must have their present paths. With `keep_unlisted`, they keep their names,
    and stay even if they are not listed. Without it, the listed ones are a whole dataset, and only
    the video files stay that the user has added to its store.
    """
    by_url = {video.url: video for video in listed_videos}
    are_frames = all(video.frames.files for video in listed_videos)
    keeps_files = are_frames and any(stored.url in by_url for stored in stored_videos)
    videos = []
    for stored in stored_videos:
        if match := by_url.pop(stored.url, None):
            name = stored.name if keep_unlisted else clean_name(match.name)
            videos.append(replace(match, name=name))
        elif keep_unlisted or (keeps_files and not stored.frames.files):
            videos.append(stored)

    used_names = {video.name for video in videos}
    for video in by_url.values():
        name = choose_name(video.name, video.url, used_names)
        videos.append(replace(video, name=name))
        used_names.add(name)
    return videos


def add_present_names(
    is_removed: Callable[[str], bool], videos: Sequence[ScannedVideo]
) -> Callable[[str], bool]:
    """Let `--remove` take the file name of a renamed video too, unless another has that name."""
    by_name = {video.name: video for video in videos}

    @cache
    def name_alias(name: str) -> str:
        video = by_name.get(name)
        if video is None or video.segment or name == get_file_name(video.url):
            return name
        return name if (alias := video.place.present_name) in by_name else alias

    return lambda name: is_removed(name) or is_removed(name_alias(name))


def name_recordings(videos: Sequence[FoundVideo], kept: Mapping[str, str] = {}) -> dict[str, str]:
    """Return URL -> name of each recording, including the `kept` ones of a store.

    A new recording gets its folders as a prefix if another one has its name.
    """
    names = [video.name for video in videos]
    if videos:
        names = folders.make_unique_names(names, [v.path.parent / v.name for v in videos])
    name_by_url = dict(kept)
    used_names = set(kept.values())
    for video, name in zip(videos, names, strict=True):
        if video.url not in kept:
            name_by_url[video.url] = choose_name(name, video.url, used_names)
            used_names.add(name_by_url[video.url])
    return name_by_url
