"""Matching the listed videos to those in the store, and naming new ones."""

import re
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePath

from vsodpipe.io.text import make_name_key
from vsodpipe.manifest.schema import MAX_NAME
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
"""What makes a listed video a stored one, the most certain first."""


def merge_videos(
    stored: Sequence[ScannedVideo], listed: Sequence[ScannedVideo], keep_unlisted: bool
) -> list[ScannedVideo]:
    """Return the videos of the new store: the `stored` ones in their order, then the new ones.

    A listed video is a stored one if it has its content, wherever it is now, or else its URL: then
    it has changed. With `keep_unlisted` it keeps its name, and stored videos that are not listed
    stay.
    """
    pairs: dict[str, ScannedVideo] = {}
    unmatched = {video.url: video for video in listed}
    for identify in _IDENTITIES if stored else ():
        candidates: dict[object, deque[ScannedVideo]] = {}
        for video in unmatched.values():
            candidates.setdefault(identify(video), deque()).append(video)
        for old in stored:
            if old.name not in pairs and (queue := candidates.get(identify(old))):
                pairs[old.name] = unmatched.pop(queue.popleft().url)
    videos = []
    for old in stored:
        if (new := pairs.get(old.name)) is None:
            videos += [old] if keep_unlisted else []
        elif keep_unlisted:
            has_moved = new.url != old.url and new.frames.numbers == old.frames.numbers
            labels = old.labels if has_moved and not new.labels.arrays else new.labels
            videos.append(replace(new, name=old.name, labels=labels))
        else:
            videos.append(replace(new, name=clean_name(new.name)))
    used_names = {video.name for video in videos}
    for video in unmatched.values():
        videos.append(replace(video, name=_choose_name(video, used_names)))
        used_names.add(videos[-1].name)
    return videos


def clean_name(name: str) -> str:
    """Return a name that a store and a manifest accept."""
    with suppress(UnicodeError):  # an ASCII locale has the bytes of accents as surrogates
        name = name.encode(errors="surrogateescape").decode()
    printable = "".join(c if c.isprintable() else "_" for c in name)
    # a colon would look like a drive, as the name starts the paths of a manifest
    cleaned = make_name_key(re.sub(r"[/\\:]", "_", printable))[: MAX_NAME - _SUFFIX_CHARACTERS]
    return cleaned if cleaned.strip(".") else "video"


def _choose_name(video: ScannedVideo, used_names: Collection[str]) -> str:
    """Return the video's name, with that of its folder in front or a number behind if need be."""
    name = clean_name(video.name)
    if name in used_names:
        name = clean_name(f"{PurePath(redact(video.url)).parent.name}-{video.name}")
    candidate = name
    number = 1
    while candidate in used_names:
        number += 1
        candidate = f"{name}-{number}"
    return candidate
