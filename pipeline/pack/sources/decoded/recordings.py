"""Follow the recordings of a store, its video files and folders of frames, to their present paths.

`locate_recordings` carries out the moves of `updates.plan`, before any video is scanned.
`has_unchanged_source` tells whether stored frames could be decoded again.
"""

import os
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.found_labels import list_mask_sources
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io.fingerprints import compute_fingerprints, read_time_stamp
from vsodpipe.provenance.records import store_entries
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo, compress, decompress
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.redaction import redact
from vsodpipe.updates.hashes import hash_folders
from vsodpipe.updates.plan import plan_update
from vsodpipe.updates.recognition import has_same_frames
from vsodpipe.updates.record import VideoEntry, get_file_name, vacate_path


def has_unchanged_source(video: ScannedVideo) -> bool:
    """Return whether the files of a stored video exist with the content that was packed."""
    with suppress(DataError, RefusedError):
        if video.frames.files:
            files = {str(n): file for n, (_, file) in enumerate(decompress(video.frames.files))}
            return compute_fingerprints([files]) == [video.frames.content]
        stamp = locations.read_stamp(video.url)
        return stamp == video.stamp or _hash_video(video.url, stamp) == video.frames.content
    return False


def has_other_recording(video: ScannedVideo) -> bool:
    """Return whether the local path of a stored video has another one."""
    if "://" in video.url or not os.path.exists(video.url):
        return False
    if not video.frames.files:  # a server may have got only the name
        return bool(os.path.getsize(video.url)) and not has_unchanged_source(video)
    files = {name: file for name, file in decompress(video.frames.files) if os.path.isfile(file)}
    files = {name: file for name, file in files.items() if os.path.getsize(file)}
    ((content, images),) = hash_folders([files])
    present = VideoEntry(video.name, video.url, content, images=images)
    return bool(files) and not has_same_frames(store_entries.describe_recording([video]), present)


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


class Located(NamedTuple):
    """The stored and the removed videos of a store, each at its present path."""

    videos: list[ScannedVideo]
    removed: set[RemovedVideo]
    moves: dict[str, str]
    """Old URL -> new URL, without passwords."""


def locate_recordings(
    stored: Sequence[ScannedVideo],
    listed: Sequence[FoundVideo],
    removed: Collection[RemovedVideo] = (),
) -> Located:
    """Return where the `stored` and `removed` videos are among the `listed` ones."""
    known: list[RemovedVideo | ScannedVideo] = [*removed, *stored]
    stamps = {redact(video.url): video.stamp for video in known}
    files = [VideoEntry(v.name, v.url, v.frames.content, v.stamp) for v in stored]
    files += map(store_entries.describe_removed, removed)
    ambiguous = store_entries.find_ambiguous_stamps(files, {v.url: v.stamp or "" for v in listed})
    stamps = {url: stamp for url, stamp in stamps.items() if stamp not in ambiguous}
    sources = {redact(v.url): v for v in listed if not _has_stamp(v, stamps.get(redact(v.url)))}
    in_place = {redact(video.url) for video in listed} - sources.keys()
    displaced = [video for video in stored if redact(video.url) not in in_place]
    lost = sorted(video for video in removed if video.url not in in_place)
    if not (sources and (displaced or lost)):
        return Located(list(stored), set(removed), {})

    groups = store_entries.group_recordings(displaced)
    recorded = [
        *map(store_entries.describe_recording, groups),
        *map(store_entries.describe_removed, lost),
    ]
    found = store_entries.describe_found(list(sources.values()), recorded)
    entries = plan_update(recorded, found, store_entries.list_unread(recorded, found)).entries

    moved = {
        video.name: _move_video(video, entry, sources.get(entry.path))
        for group, entry in zip(groups, entries, strict=False)
        for video in group
        if entry.path != redact(video.url) or video.stamp in ambiguous
    }
    paths = {video: entry.path for video, entry in zip(lost, entries[len(groups) :], strict=True)}
    pairs = zip(recorded[: len(groups)], entries, strict=False)
    moves = {old.path: new.path for old, new in pairs if old.path != new.path}
    # A removed row that was never stored has no content, and follows the rest of its recording.
    return Located(
        [moved.get(video.name, video) for video in stored],
        {replace(v, url=moves.get(v.url) or paths.get(v, v.url)) for v in removed},
        moves,
    )


def list_moves(
    stored: Sequence[ScannedVideo], listed: Sequence[FoundVideo], removed: Collection[RemovedVideo]
) -> dict[str, str]:
    """Return old URL -> new URL of the `stored` and of the `removed` videos."""
    located = locate_recordings(stored, listed, removed)
    return pair_urls(removed, located.removed) | located.moves


def pair_urls(old: Iterable[object], new: Iterable[object]) -> dict[str, str]:
    """Return old URL -> new URL of the scanned or removed videos that both lists have by name."""
    before, after = (
        {v.name: redact(v.url) for v in videos if isinstance(v, ScannedVideo | RemovedVideo)}
        for videos in (old, new)
    )
    return {url: after[name] for name, url in before.items() if url and after.get(name, url) != url}


def _has_stamp(video: FoundVideo, stamp: str | None) -> bool:
    """Return whether a video is the one stored at its path. The scan asks a server itself."""
    if stamp is None or (video.stamp is None and "://" in video.url):
        return stamp is not None
    return stamp == (video.stamp or read_time_stamp(video.url))


def drop_left_labels(
    stored: Sequence[ScannedVideo], located: Sequence[ScannedVideo], listed: Sequence[FoundVideo]
) -> list[ScannedVideo]:
    """Return the `located` videos, without the masks that they do not have at their paths.

    A video in its place keeps those of a source that the command does not read. So does one that
    has only changed its folder, if the command reads no masks at all.
    """
    sources = list_mask_sources(listed)
    has_masks = {video.url: bool(video.masks or video.has_masks) for video in listed}
    searched = {video.url: video.searched for video in listed}
    reads_masks = any(has_masks.values())

    def has_left_masks(old: ScannedVideo, video: ScannedVideo) -> bool:
        if old.url != video.url or old.former_urls:
            return reads_masks or get_file_name(old.url) != get_file_name(video.url)
        source = old.labels.convention.source if old.labels.convention else None
        return source in sources or source in searched[video.url]

    videos = []
    for old, video in zip(stored, located, strict=True):
        if video.url in has_masks and video.former_urls:
            video = replace(video, former_urls=())
        if has_masks.get(video.url) is False and has_left_masks(old, video):
            video = replace(video, labels=Labels())
        videos.append(video)
    return videos


def get_search_key(video: ScannedVideo) -> str:
    """Return the size of a stored video's file, or the hash of the first image in its folder."""
    return video.frames.first_image if video.frames.files else video.stamp.partition(" ")[0]


def read_search_key(video: FoundVideo) -> str:
    """Return the same for a recording that a command has found. Raises DataError."""
    if video.frames:
        return hash_file(str(video.frames[0].img))
    return (video.stamp or locations.read_stamp(video.url)).partition(" ")[0]


def _move_video(video: ScannedVideo, entry: VideoEntry, source: FoundVideo | None) -> ScannedVideo:
    """Return a stored video at the path of its `source`; without one, at the vacated path."""
    frames = video.frames
    if source is None:
        if frames.files:
            files = [(n, vacate_path(file, entry.name)) for n, file in decompress(frames.files)]
            frames = replace(frames, files=compress(files))
        return replace(video, url=entry.path, frames=frames)
    moved = replace(video, url=source.url, pattern=source.pattern)
    if not source.frames:  # a wrong stamp makes the scan read another recording
        wrong_stamp = f"{video.stamp}?" if video.stamp == entry.stamp else video.stamp
        return replace(moved, stamp=entry.stamp if entry.content == frames.content else wrong_stamp)
    file_by_name = {frame.name: str(frame.img) for frame in source.frames}
    files = [(name, file_by_name.get(name, "")) for name in video.list_names()]
    return replace(moved, frames=replace(frames, files=compress(files)))


def _hash_video(url: str, stamp: str) -> str:
    return hash_file(locations.locate_file(url, stamp))
