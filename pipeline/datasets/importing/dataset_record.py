"""Read and write the `VideoEntry` of each video of an imported dataset, in `.videos.json`.

`describe_found` gives the same entries for the videos that an import has found.
"""

import json
import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path

from pydantic import TypeAdapter

from vsodpipe import record_files
from vsodpipe.datasets import video_layouts
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.locations import is_image_file
from vsodpipe.datasets.importing import older_records
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.errors import DataError
from vsodpipe.io.files import name_in_project, read_bytes, write_bytes
from vsodpipe.io.fingerprints import compute_digests, read_time_stamp
from vsodpipe.updates.hashes import hash_folders
from vsodpipe.updates.recognition import has_same_frames
from vsodpipe.updates.record import VideoEntry, list_ambiguous_stamps

_ENTRIES = TypeAdapter(list[VideoEntry])


def list_videos(dataset: Path) -> list[str]:
    """Return the names of the videos of an imported dataset."""
    import_layout = video_layouts.LAYOUTS[0]  # VIDEO/RGB
    return video_layouts.list_video_names(dataset, import_layout)


def read_entries(dataset: Path) -> list[VideoEntry]:
    """Return the videos that a dataset has, and those that `--remove` keeps out."""
    names = set(list_videos(dataset))
    entries = None
    with suppress(DataError, ValueError, TypeError):  # earlier releases have written none
        values = json.loads(read_bytes(dataset / record_files.IMPORTED_VIDEOS))
        start = os.path.realpath(dataset)
        entries = _convert_folders(
            _ENTRIES.validate_python(values), lambda f: os.path.normpath(os.path.join(start, f))
        )
    if entries is None:
        entries = older_records.convert_removed(dataset)
    # The user may have deleted a video's folder, and a killed import may have added one.
    entries = [entry for entry in entries if entry.is_removed != (entry.name in names)]
    unknown_names = sorted(names.difference(entry.name for entry in entries))
    return entries + older_records.convert_videos(dataset, unknown_names)


def write_entries(dataset: Path, entries: Iterable[VideoEntry]) -> None:
    """Replace the record of a dataset. Paths inside the project become relative."""
    # A resumed import meets the videos in another order than one that was not interrupted.
    kept = (
        replace(entry, is_absent=False, by_position=())
        for entry in sorted(entries, key=lambda v: v.name)
    )
    relative = _convert_folders(kept, lambda folder: name_in_project(folder, dataset))
    values = _ENTRIES.dump_python(relative, exclude_defaults=True)
    write_bytes(dataset / record_files.IMPORTED_VIDEOS, json.dumps(values).encode())


def _convert_folders(
    entries: Iterable[VideoEntry], convert: Callable[[str], str]
) -> list[VideoEntry]:
    convert_once = cache(convert)

    def convert_path(path: str) -> str:
        folder, name = os.path.split(path)
        return path and os.path.join(convert_once(folder), name)

    return [replace(entry, path=convert_path(entry.path)) for entry in entries]


def describe_found(
    videos: Sequence[FoundVideo], trusted: Sequence[VideoEntry] = ()
) -> list[VideoEntry]:
    """Return the entries of `videos`, without labels. Raises DataError for an unreadable file.

    A file is not hashed if it has the path of a `trusted` entry, and a stamp that only this has. An
    empty file, as a server has in place of a removed video, has no content.
    """
    entries = _convert_folders(
        (VideoEntry(v.name, v.url, has_pattern=bool(v.pattern)) for v in videos), os.path.realpath
    )
    stamps = {
        entry.path: read_time_stamp(entry.path) or ""
        for entry, video in zip(entries, videos, strict=True)
        if not video.frames
    }
    ambiguous = list_ambiguous_stamps((entry.stamp, entry.content) for entry in trusted)
    ambiguous |= list_ambiguous_stamps((stamp, path) for path, stamp in stamps.items())
    contents = {(v.path, v.stamp): v.content for v in trusted if v.stamp not in ambiguous}
    unknown = [item for item in stamps.items() if item not in contents and item[1][:2] != "0 "]
    contents |= zip(unknown, compute_digests(path for path, _ in unknown), strict=True)
    folder_hashes = iter(
        hash_folders([{f.name: f.img for f in video.frames} for video in videos if video.frames])
    )

    def complete(entry: VideoEntry, video: FoundVideo) -> VideoEntry:
        if not video.frames:
            stamp = stamps[entry.path]
            return replace(entry, content=contents.get((entry.path, stamp), ""), stamp=stamp)
        content, images = next(folder_hashes)
        has_content = content and os.path.getsize(video.frames[0].img)
        return replace(entry, content=content, images=images) if has_content else entry

    return list(map(complete, entries, videos, strict=True))


def is_overwritten(entry: VideoEntry) -> bool:
    """Return whether the path of a video, which the command does not read, has another one."""
    if not (entry.content and os.path.exists(entry.path)) or is_image_file(entry.path):
        return False
    if os.path.isfile(entry.path):
        return bool(os.path.getsize(entry.path)) and compute_digests([entry.path]) != [
            entry.content
        ]
    ((content, images),) = hash_folders([folders.index_frames(Path(entry.path))])
    return bool(images) and not has_same_frames(
        entry, replace(entry, content=content, images=images)
    )


def describe_place(entry: VideoEntry) -> VideoPlace:
    """Return a video as a table may name it. Frames that share a folder have only a name."""
    if not entry.path or is_image_file(entry.path):
        return VideoPlace(entry.name)
    return VideoPlace(entry.name, entry.path, not os.path.exists(entry.path), entry.has_pattern)


def locate_videos(dataset: Path) -> dict[str, VideoPlace]:
    """Return the place of each video of a dataset, and of the removed ones."""
    return {entry.name: describe_place(entry) for entry in read_entries(dataset) if entry.path}
