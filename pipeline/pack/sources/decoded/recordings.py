"""Recognise the sources of stored videos by their content, wherever they lie now.

A *recording* is a video file or a folder of frames. `locate_recordings` follows those that have
moved, and `has_unchanged_source` tells whether stored frames could be decoded again.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo, compress, decompress
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.redaction import redact


def has_unchanged_source(video: ScannedVideo) -> bool:
    """Return whether the files of a stored video exist with the content that was packed."""
    with suppress(DataError, RefusedError):
        if video.frames.files:
            files = {str(n): file for n, (_, file) in enumerate(decompress(video.frames.files))}
            return compute_fingerprints([files]) == [video.frames.content]
        stamp = locations.read_stamp(video.url)
        return stamp == video.stamp or _hash_video(video.url, stamp) == video.frames.content
    return False


def describe_removed(video: ScannedVideo) -> RemovedVideo:
    """Return what a store remembers of a video that `--remove` takes out."""
    return RemovedVideo(video.name, redact(video.url), video.stamp, video.frames.content)


def has_other_content(source: FoundVideo, removed: RemovedVideo) -> bool:
    """Return whether a recording is known to differ from the one that was `removed` at its path."""
    if not removed.stamp or source.stamp == removed.stamp:
        return False
    with suppress(DataError, RefusedError):
        files = [str(frame.img) for frame in source.frames] or [source.url]
        stamps = list(map(locations.read_stamp, files))
        if any(stamp.startswith("0 ") for stamp in stamps):  # a server has got only the names
            return False
        if source.frames:  # the stamp of a folder is the fingerprint of its images
            return True
        return stamps != [removed.stamp] and _hash_video(source.url, stamps[0]) != removed.content
    return False


def is_available(video: FoundVideo) -> bool:
    """Return whether the file or the frames of a recording can be reached."""
    with suppress(DataError):
        return bool(video.frames or locations.read_stamp(video.url))
    return False


def locate_recordings(
    stored: Sequence[ScannedVideo], listed: Sequence[FoundVideo]
) -> list[ScannedVideo]:
    """Return the `stored` videos, with new paths if their recordings are `listed` elsewhere.

    Only files of the same size, and folders with the same first image, are compared.
    """
    sample_by_url = {video.url: video for video in stored}
    in_place = {
        video.url
        for video in listed
        if (old := sample_by_url.get(video.url))
        and (old.stamp == video.stamp or has_unchanged_source(old))
    }
    displaced = [video for url, video in sample_by_url.items() if url not in in_place]
    candidates = defaultdict(list)
    for video in (video for video in listed if displaced and video.url not in in_place):
        with suppress(DataError):  # the scan reports it
            source = replace(video, stamp=video.stamp or locations.read_stamp(video.url))
            candidates[read_search_key(source)].append(source)
    hash_video = cache(_hash_video)

    def has_content(source: FoundVideo, video: ScannedVideo) -> bool:
        if source.frames:
            return has_unchanged_source(_move_video(video, source))
        with suppress(DataError):
            return hash_video(source.url, str(source.stamp)) == video.frames.content
        return False

    source_by_old_url = {}
    for old in displaced:
        sources = candidates[get_search_key(old)]
        if match := next((source for source in sources if has_content(source, old)), None):
            source_by_old_url[old.url] = match
            sources.remove(match)
    return [
        _move_video(video, source_by_old_url[video.url])
        if video.url in source_by_old_url
        else video
        for video in stored
    ]


def get_search_key(video: ScannedVideo) -> str:
    """Return the size of a stored video's file, or the hash of the first image in its folder."""
    return video.frames.first_image if video.frames.files else video.stamp.partition(" ")[0]


def read_search_key(video: FoundVideo) -> str:
    """Return the same for a recording that a command has found. Raises DataError."""
    if video.frames:
        return hash_file(str(video.frames[0].img))
    return (video.stamp or locations.read_stamp(video.url)).partition(" ")[0]


def list_moves(stored: Sequence[ScannedVideo], located: Sequence[ScannedVideo]) -> dict[str, str]:
    """Return old URL -> new URL, without passwords, given the result of `locate_recordings`."""
    pairs = zip(stored, located, strict=True)
    return {redact(old.url): redact(new.url) for old, new in pairs if old.url != new.url}


def _move_video(video: ScannedVideo, source: FoundVideo) -> ScannedVideo:
    moved = replace(video, url=source.url, pattern=source.pattern)
    if not source.frames:
        return replace(moved, stamp=str(source.stamp))
    file_by_name = {frame.name: str(frame.img) for frame in source.frames}
    files = [(name, file_by_name.get(name, "")) for name in video.list_names()]
    return replace(moved, frames=replace(video.frames, files=compress(files)))


def _hash_video(url: str, stamp: str) -> str:
    return hash_file(locations.locate_file(url, stamp))
