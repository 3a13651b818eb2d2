"""Merging the videos that a `pack` command lists with the videos of the existing store.

A video that was moved, renamed or edited is recognised, so that the store does not get it twice. A
new video gets a name that is unique in the store.
"""

import re
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePath

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.naming import folders
from vsodpipe.io.text import make_name_key
from vsodpipe.manifest.validation import MAX_NAME
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.redaction import redact

_SUFFIX_CHARACTERS = 8
"""Characters left free in a name for the number that makes it unique."""
_IDENTITIES: tuple[Callable[[ScannedVideo], object], ...] = (
    lambda video: (video.frames.content, video.url),
    lambda video: (video.frames.content, clean_name(video.name)),
    lambda video: video.frames.content,
    lambda video: video.url,
    lambda video: (video.pattern, clean_name(video.name)) if video.pattern else video.url,
)
"""Keys by which a listed video is recognised as a stored video, the most certain key first.

They find a video that is unchanged, moved, renamed, edited, or matched by the same pattern under
the same name. `frames.content` is a hash of the video's files.
"""


def merge_videos(
    stored_videos: Sequence[ScannedVideo],
    listed_videos: Sequence[ScannedVideo],
    keep_unlisted: bool,
) -> list[ScannedVideo]:
    """Return the videos of the updated store: the stored videos in their order, then new videos.

    With `keep_unlisted`, stored videos keep their names, and stay even if they are not listed.
    """
    match_by_name, new_videos = _match_videos(stored_videos, listed_videos)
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
    for video in new_videos:
        name = _choose_name(video, used_names)
        videos.append(replace(video, name=name))
        used_names.add(name)
    return videos


def _match_videos(
    stored_videos: Sequence[ScannedVideo], listed_videos: Sequence[ScannedVideo]
) -> tuple[dict[str, ScannedVideo], list[ScannedVideo]]:
    """Pair listed videos with stored videos, using each video at most once.

    Returns:
        Stored name -> the listed video that replaces it; and the listed videos that are new.
    """
    unmatched = {video.url: video for video in listed_videos}
    if not stored_videos:
        return {}, list(unmatched.values())
    match_by_name: dict[str, ScannedVideo] = {}
    for identify in _IDENTITIES:
        candidates: dict[object, deque[ScannedVideo]] = {}
        for video in unmatched.values():
            candidates.setdefault(identify(video), deque()).append(video)
        for stored in stored_videos:
            if stored.name not in match_by_name and (queue := candidates.get(identify(stored))):
                match_by_name[stored.name] = unmatched.pop(queue.popleft().url)
    return match_by_name, list(unmatched.values())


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
            name_by_url[video.url] = _choose_name(replace(video, name=name), used_names)
            used_names.add(name_by_url[video.url])
    return name_by_url


def clean_name(name: str) -> str:
    """Return a name that a store and a manifest accept."""
    with suppress(UnicodeError):  # an ASCII locale has the bytes of accents as surrogates
        name = name.encode(errors="surrogateescape").decode()
    printable = "".join(c if c.isprintable() else "_" for c in name)
    # a colon would look like a drive, as the name starts the paths of a manifest
    cleaned = make_name_key(re.sub(r"[/\\:]", "_", printable))[: MAX_NAME - _SUFFIX_CHARACTERS]
    return cleaned if cleaned.strip(".") else "video"


def _choose_name(video: ScannedVideo | FoundVideo, used_names: Collection[str]) -> str:
    """Return the first unused name among `NAME`, `FOLDER-NAME`, `FOLDER-NAME-2` and so on."""
    name = clean_name(video.name)
    if name in used_names:
        name = clean_name(f"{PurePath(redact(video.url)).parent.name}-{video.name}")
    candidate = name
    number = 1
    while candidate in used_names:
        number += 1
        candidate = f"{name}-{number}"
    return candidate
