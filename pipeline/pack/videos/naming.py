"""Matching the listed videos to those in the store, and naming new ones."""

import re
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from vsodpipe.io.text import make_name_key
from vsodpipe.manifest.schema import MAX_NAME
from vsodpipe.pack.videos.scanned import ScannedVideo

_SUFFIX_CHARACTERS = 8
"""Characters left free in a name for the number that makes it unique."""


def merge_videos(
    stored: Sequence[ScannedVideo], listed: Sequence[ScannedVideo], keep_unlisted: bool
) -> list[ScannedVideo]:
    """Return the videos of the new store: the `stored` ones in their order, then the new ones.

    A listed video is a stored one if it has its URL, or its name and content: then it has moved.
    """
    by_url = {video.url: video for video in listed}
    by_content = {(clean_name(video.name), video.frames.content): video for video in listed}
    stored_urls = {video.url for video in stored}
    videos = []
    for old in stored:
        new = by_url.pop(old.url, None)
        moved = by_content.get((old.name, old.frames.content))
        if new is None and moved is not None and moved.url not in stored_urls:
            new = by_url.pop(moved.url, None)
            if new is not None and not new.labels.arrays:
                new = replace(new, labels=old.labels)
        if new is not None:
            videos.append(replace(new, name=old.name))
        elif keep_unlisted:
            videos.append(old)
    used_names = {video.name for video in videos}
    for video in by_url.values():
        videos.append(replace(video, name=_choose_name(video, used_names)))
        used_names.add(videos[-1].name)
    return videos


def clean_name(name: str) -> str:
    """Return a name that a store and a manifest accept."""
    printable = "".join(c if c.isprintable() else "_" for c in name)
    # a colon would look like a drive, as the name starts the paths of a manifest
    cleaned = make_name_key(re.sub(r"[/\\:]", "_", printable))[: MAX_NAME - _SUFFIX_CHARACTERS]
    return cleaned if cleaned.strip(".") else "video"


def _choose_name(video: ScannedVideo, used_names: Collection[str]) -> str:
    """Return the video's name, with that of its folder in front or a number behind if need be."""
    name = clean_name(video.name)
    if name in used_names:
        name = clean_name(f"{PurePosixPath(video.url).parent.name}-{video.name}")
    candidate = name
    number = 1
    while candidate in used_names:
        number += 1
        candidate = f"{name}-{number}"
    return candidate
