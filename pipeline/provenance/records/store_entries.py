"""The `VideoEntry` of each recording of a store, and of each video that `pack` finds for it.

A *recording* is a video file or a folder of frames. The store has it as a whole, or in segments.
"""

import os
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from vsodpipe.arrays import get_file_array
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io.images import sample_evenly
from vsodpipe.provenance.records import older_records
from vsodpipe.provenance.records.removed_videos import RemovedVideo
from vsodpipe.provenance.records.scanned import ScannedVideo, decompress
from vsodpipe.provenance.source_checksums import hash_file
from vsodpipe.redaction import redact
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.updates.hashes import hash_folders
from vsodpipe.updates.left_labels import KEPT_IMAGES, describe_left
from vsodpipe.updates.record import MASKS, VideoEntry, list_ambiguous_stamps

STAMP_THREADS = 8
"""Files whose stamps are requested at once."""


def group_recordings(videos: Iterable[ScannedVideo]) -> list[list[ScannedVideo]]:
    """Return the segments of each recording, and each whole video alone."""
    groups = defaultdict(list)
    for video in videos:
        groups[video.url, video.recording, video.segment is None].append(video)
    return list(groups.values())


def describe_recording(videos: Sequence[ScannedVideo]) -> VideoEntry:
    """Return the entry of one result of `group_recordings`, without labels and values."""
    first = videos[0]
    images: dict[str, str] = {}
    positions: dict[str, int] = {}
    for frames in (video.frames for video in videos if video.frames.files):
        own = decompress(frames.images) if frames.images else older_records.recall_images(frames)
        images |= own
        positions.update(zip(own, frames.candidates if frames.span else (), strict=False))
    # The stamp of a folder is the hash of all its images.
    content = first.stamp if first.frames.files else first.frames.content
    entry = VideoEntry(first.recording, redact(first.url), content, first.stamp, images, positions)
    convention = first.labels.convention
    has_positions = first.frames.images and convention and convention.is_by_position
    return replace(
        entry,
        mask_pixels=first.labels.mask_pixels,
        by_position=(MASKS,) if has_positions else (),
        has_pattern=bool(first.pattern),
        is_unchecked=bool(first.former_urls),
    )


def record_removal(video: ScannedVideo) -> RemovedVideo:
    """Return what a store remembers of a video that `--remove` takes out."""
    entry = describe_recording([video])
    images = tuple(sample_evenly(list(entry.images.items()), KEPT_IMAGES))
    recording = video.recording if video.segment else ""
    left = tuple(describe_left(describe_labelled(video)).items())
    return RemovedVideo(video.name, entry.path, video.stamp, entry.content, recording, images, left)


def describe_labelled(video: ScannedVideo) -> VideoEntry:
    """Return the entry of a video or of a segment's recording, with the labels of its scan."""
    pixels = {get_file_array(kind).key: words for kind, words in video.labels.pixels}
    return replace(describe_recording([video]), labels=dict(video.labels.hashes), pixels=pixels)


def describe_removed(video: RemovedVideo) -> VideoEntry:
    content = video.content if _is_of_file(video.stamp) else video.stamp
    entry = VideoEntry(video.name, video.url, content, video.stamp, dict(video.images))
    return replace(entry, is_removed=True, left_behind=dict(video.left_behind))


def describe_found(
    videos: Sequence[FoundVideo], recorded: Sequence[VideoEntry]
) -> list[VideoEntry]:
    """Return the entries of `videos`, without labels and values.

    A video file is read only if it has a new or ambiguous stamp, and the size of a `recorded` one
    that is not known to be in its place. Any other has an empty content, and so counts as another
    recording.
    """
    folders = [{f.name: f.img for f in video.frames} for video in videos if video.frames]
    folder_hashes = iter(hash_folders(folders))
    with map_in_threads(_read_stamp, videos, STAMP_THREADS) as read:
        stamps = dict(zip((redact(video.url) for video in videos), read, strict=True))
    ambiguous = find_ambiguous_stamps(recorded, stamps)
    in_place = (old for old in recorded if stamps.get(old.path) == old.stamp)
    contents = {old.path: old.content for old in in_place if old.stamp not in ambiguous}
    sought_sizes = {_get_size(old.stamp) for old in recorded if old.path not in contents}

    entries = []
    for video in videos:
        entry = VideoEntry(video.name, path := redact(video.url), contents.get(path, ""))
        stamp = stamps[path]
        if video.frames:
            content, images = next(folder_hashes)
            entry, stamp = replace(entry, content=content, images=images), content
        elif stamp and not entry.content and _get_size(stamp) in sought_sizes:
            with suppress(DataError, RefusedError):  # the scan reports it
                entry = replace(entry, content=hash_file(locations.locate_file(video.url, stamp)))
        entries.append(replace(entry, stamp=stamp))
    return entries


def find_ambiguous_stamps(recorded: Sequence[VideoEntry], stamps: Mapping[str, str]) -> set[str]:
    """Return the stamps that tell no local video file from another. `stamps` are by found path."""
    local = [video for video in recorded if "://" not in video.path and _is_of_file(video.stamp)]
    known = {(video.path, video.stamp) for video in local}
    unknown = ((stamp, path) for path, stamp in stamps.items() if (path, stamp) not in known)
    pairs = [*((video.stamp, video.content) for video in local), *unknown]
    return list_ambiguous_stamps(pairs) & {video.stamp for video in local}


def list_unread(recorded: Iterable[VideoEntry], found: Iterable[VideoEntry]) -> set[str]:
    """Return the argument `unread` of `plan_update`. A URL counts as still there."""
    paths = {video.path for video in recorded} - {video.path for video in found}
    return {path for path in paths if "://" in path or os.path.exists(path)}


def _read_stamp(video: FoundVideo) -> str:
    with suppress(DataError, RefusedError):  # the scan reports it
        return video.stamp or ("" if video.frames else locations.read_stamp(video.url))
    return ""


def _is_of_file(stamp: str) -> bool:
    return " " in stamp


def _get_size(stamp: str) -> str:
    return stamp.partition(" ")[0]
