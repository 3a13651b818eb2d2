"""Telling from file sizes and headers how many frames videos have, without decoding them.

This serves the limit of frames, which a job should not learn of after days of decoding, and the
dry run of an update. A video counts as stored if the store has its file size at its URL, or has a
video of that size which the command does not name, and which may so have moved.
"""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.errors import DataError
from vsodpipe.io.images import sample_evenly
from vsodpipe.pack.source import VideoOutline
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.store import settings
from vsodpipe.store.settings import Size

MIN_FRAME_BYTES = 4
"""Bytes that even a repeated frame takes in a video file."""
SAMPLED_HEADERS = 16
"""New videos whose headers are read to estimate the lengths of all."""
MAX_ESTIMATE_ERROR = 4
"""If so many times that estimate would exceed the limit of frames, all headers are read."""
HEADER_THREADS = 8
"""Headers that are read at once."""

Measure = Callable[[FoundVideo], tuple[float, Size]]
"""Returns the number of frames to store and their native size. Raises DataError."""


def bound_frames(video: FoundVideo) -> int:
    """Return the most frames that a video can have. This sends no request."""
    if video.frames:
        return len(video.frames)
    most = settings.MAX_VIDEO_FRAMES
    return min(most, _count_bytes(video) // MIN_FRAME_BYTES or most)


def has_room(stored: Sequence[ScannedVideo], new_frames: float) -> bool:
    """Return whether a store can take so many frames more."""
    return sum(video.count for video in stored) + new_frames <= settings.MAX_STORE_FRAMES


def list_unscanned(
    videos: Sequence[FoundVideo], stored: Sequence[ScannedVideo]
) -> list[FoundVideo]:
    """Return those `videos` that are new, or whose file differs from the stored one."""
    named_urls = {video.url for video in videos}
    stored_keys = {video.url: video.stamp.partition(" ")[0] for video in stored}
    moved_keys = Counter(key for url, key in stored_keys.items() if url not in named_urls)
    unscanned = []
    for video in videos:
        key = _read_size_key(video)
        if video.url in stored_keys:
            if key and key != stored_keys[video.url]:
                unscanned.append(video)
        elif moved_keys[key]:
            moved_keys[key] -= 1
        else:
            unscanned.append(video)
    return unscanned


def outline_videos(
    videos: Sequence[FoundVideo],
    stored: Sequence[ScannedVideo],
    keep_unlisted: bool,
    measure: Measure,
) -> list[VideoOutline]:
    """Return the stored videos that stay, and then the new ones; see `PackSource`."""
    unscanned = {video.url: video for video in list_unscanned(videos, stored)}
    named = {key for video in videos for key in (video.url, video.name)}
    outlines = []
    for old in stored:
        changed = None if old.segment else unscanned.pop(old.url, None)
        if changed and (outline := _read_header(changed, measure)):
            outlines.append(replace(outline, name=old.name))
        elif keep_unlisted or old.url in named or old.name in named:
            outlines.append(VideoOutline(old.name, old.size, old.count, is_stored=True))
    return outlines + _outline_new_videos(list(unscanned.values()), stored, measure)


def _outline_new_videos(
    videos: Sequence[FoundVideo], stored: Sequence[ScannedVideo], measure: Measure
) -> list[VideoOutline]:
    """Far from the limit of frames, extrapolate from a few headers; else read all."""
    weights = {video.url: len(video.frames) or _count_bytes(video) for video in videos}
    if not all(weights.values()):
        weights = dict.fromkeys(weights, 1)
    by_weight = sorted(videos, key=lambda video: weights[video.url])
    sample = _read_headers([*sample_evenly(by_weight, SAMPLED_HEADERS), *by_weight[-1:]], measure)
    measured = {url: outline for url, outline in sample.items() if outline}
    if measured:
        density = sum(o.count for o in measured.values()) / sum(weights[url] for url in measured)
        size = next(iter(measured.values())).size
        if has_room(stored, MAX_ESTIMATE_ERROR * density * sum(weights.values())):
            return [
                measured.get(v.url)
                or VideoOutline(v.name, size, math.ceil(density * weights[v.url]))
                for v in videos
            ]
    sample |= _read_headers([video for video in videos if video.url not in sample], measure)
    return [outline for video in videos if (outline := sample[video.url])]


def _read_headers(videos: Sequence[FoundVideo], measure: Measure) -> dict[str, VideoOutline | None]:
    by_url = {video.url: video for video in videos}
    with map_in_threads(
        lambda v: _read_header(v, measure), by_url.values(), HEADER_THREADS
    ) as read:
        return dict(zip(by_url, read, strict=True))


def _read_header(video: FoundVideo, measure: Measure) -> VideoOutline | None:
    with suppress(DataError):  # the scan reports a bad video
        count, size = measure(video)
        if count <= settings.MAX_VIDEO_FRAMES:  # a longer video is a bad one
            return VideoOutline(video.name, size, max(1, round(count)))
    return None


def _read_size_key(video: FoundVideo) -> str:
    """Return the part of a stamp that outlasts a move; empty if that would take a request."""
    stamp = video.stamp
    if stamp is None and "://" not in video.url:
        with suppress(DataError):
            stamp = locations.read_stamp(video.url)
    return (stamp or "").partition(" ")[0]


def _count_bytes(video: FoundVideo) -> int:
    key = _read_size_key(video)
    return int(key) if key.isdecimal() else 0
