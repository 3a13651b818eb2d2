"""Merging the videos that a `pack` command lists with the videos of the existing store.

`discovery.recognition` finds those that were moved, renamed or edited. A new video gets a name that
is unique in the store.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from vsodpipe.datasets import owners
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import (
    Identity,
    choose_name,
    clean_name,
    match_videos,
    undo_vacating,
)
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.naming import folders
from vsodpipe.manifest import inheritance
from vsodpipe.pack.sources.decoded import listing, recordings
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.source_list import SourceList
from vsodpipe.provenance.records.store_record import list_stored_names
from vsodpipe.redaction import redact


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
            has_moved = match.url != stored.url and match.frames.selects_like(stored.frames)
            labels = stored.labels if has_moved and not match.labels.arrays else match.labels
            former_urls = stored.former_urls
            if match.url != stored.url:
                former_urls = owners.move_place(stored.place, match.url).former_urls
            videos.append(replace(match, name=stored.name, labels=labels, former_urls=former_urls))
        else:
            videos.append(replace(match, name=clean_name(match.name), former_urls=()))
    used_names = {video.name for video in videos}
    for video in by_url.values():
        name = choose_name(video.name, video.url, used_names)
        videos.append(replace(video, name=name))
        used_names.add(name)
    return videos


def give_up_paths(videos: Sequence[ScannedVideo]) -> list[ScannedVideo]:
    """Return `videos` without their claim to the masks at paths that other videos have now."""
    urls = {redact(video.url) for video in videos}
    return [
        replace(v, former_urls=owners.give_up_paths(v.former_urls, urls)) if v.former_urls else v
        for v in videos
    ]


def follow_store(
    discovery: Discovery, entries: SourceList, url: str, metadata: Mapping[str, Any]
) -> Discovery:
    """Return a `discovery` that knows under which paths the store at `url` has had its videos."""
    names = list_stored_names(metadata)
    listed = listing.add_stamps(discovery.videos)
    stamps = {video.url: video.stamp for video in listed}
    recording_names = inheritance.read_part(metadata, url).recordings
    numbers = set(entries.list_moved())
    for number, (name, path) in enumerate(zip(names, entries.urls, strict=True)):
        is_local = "://" not in path
        is_elsewhere = stamps.get(path) != entries.stamps[number] and is_local
        if is_elsewhere and (path in stamps or not os.path.exists(path)):
            numbers.add(number)
        elif path in stamps and owners.is_renamed(recording_names.get(name, name), path):
            numbers.add(number)
    unlisted = [path for path in entries.urls if path not in stamps]
    if not numbers:
        return replace(discovery, absent_paths=unlisted)
    in_place = {entries.urls[n] for n in range(len(entries.urls)) if n not in numbers}
    stored = Relocator(url).locate_videos(list(map(entries.load_video, sorted(numbers))))
    located = recordings.locate_recordings(stored, [v for v in listed if v.url not in in_place])
    places = [video.place for video in located]
    absent_paths = [undo_vacating(place.url) for place in places if place.is_gone]
    absent_paths += (path for path in unlisted if path in in_place)
    return replace(discovery, absent_paths=absent_paths)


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
