"""Merging the videos that a `pack` command lists with the videos of the existing store.

`discovery.recognition` finds those that were moved, renamed or edited. A new video gets a name that
is unique in the store.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import Identity, choose_name, clean_name, match_videos
from vsodpipe.datasets.naming import folders
from vsodpipe.provenance.records.scanned import ScannedVideo


def merge_videos(
    stored_videos: Sequence[ScannedVideo],
    listed_videos: Sequence[ScannedVideo],
    keep_unlisted: bool,
) -> list[ScannedVideo]:
    """Return the videos of the updated store: the stored videos in their order, then new videos.

    With `keep_unlisted`, stored videos keep their names, and stay even if they are not listed.
    """
    by_url = {video.url: video for video in listed_videos}
    url_by_name = match_videos(_identify_videos(stored_videos), _identify_videos(listed_videos))
    match_by_name = {name: by_url.pop(url) for name, url in url_by_name.items()}
    videos = []
    for stored in stored_videos:
        match = match_by_name.get(stored.name)
        if match is None:
            if keep_unlisted:
                videos.append(stored)
        elif keep_unlisted:
            # A video that has moved away from its masks keeps the stored masks.
            has_moved = match.url != stored.url and match.frames.numbers == stored.frames.numbers
            labels = stored.labels if has_moved and not match.labels.arrays else match.labels
            videos.append(replace(match, name=stored.name, labels=labels))
        else:
            videos.append(replace(match, name=clean_name(match.name)))
    used_names = {video.name for video in videos}
    for video in by_url.values():
        name = choose_name(video.name, video.url, used_names)
        videos.append(replace(video, name=name))
        used_names.add(name)
    return videos


def _identify_videos(videos: Sequence[ScannedVideo]) -> list[Identity]:
    return [Identity(v.name, v.url, v.frames.content, v.pattern) for v in videos]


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
