"""What a store records of `pack --map KEY=FOLDER`.

A map is an additional array of each frame, such as depth or edges. `pack.sources.added_maps` writes
this record, with a hash from `fingerprint_folders`. `map_changes` computes the hash again.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import BaseModel

from vsodpipe.arrays import find_array
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import list_aliases
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.store import pack_record
from vsodpipe.updates.record import is_vacated

RECORD_KEY = "maps"
"""The key of the maps in `packed_from.made`, the details of how a store was packed."""


class StoredMap(BaseModel):
    """What a store remembers of a map."""

    folders: list[str]
    """The folders and patterns that `--map` has named, the latest first."""
    videos: dict[str, str]
    """Video name -> a hash of its map files, for the videos that have the map."""
    pixels: dict[str, str] = {}
    """The same for the `hash_pixels` of these files, where that is known."""
    files: str | None = None
    """The result of `fingerprint_folders` at packing; None if it was not recorded.

    It also covers map files that were paired with no frame.
    """
    names: dict[str, str] = {}
    """Each of the `folders` that is no pattern -> the pattern of its file names."""
    forms: dict[str, str] = {}
    """The same for the pattern of its subfolders."""
    has_named_role: bool = False
    """Whether the user has named the role, which then holds for any files."""


def read_stored_maps(metadata: Mapping[str, Any]) -> dict[str, StoredMap]:
    """Return array name -> its record, for each `--map`; empty if missing or corrupt."""
    maps = pack_record.read_record(metadata).read_detail(RECORD_KEY, dict[str, StoredMap]) or {}
    return {name: entry for name, entry in maps.items() if find_array(name)}


def index_names(videos: Mapping[str, object], places: Mapping[str, VideoPlace]) -> VideoNames:
    """Return what map files may call each of the `videos`, by its name or that of its recording.

    `places` has where the dataset or store that they are copied from has found them.
    """
    aliases = {name: [name] for name in videos}
    paths = {}
    for name, video in videos.items():
        place = places.get(name)
        is_own = isinstance(video, ScannedVideo) and (not place or place.url == video.url)
        if place and not is_own and place.present_name != name:
            aliases[name] = [place.present_name]
        elif isinstance(video, ScannedVideo):
            paths[name] = video.url
            path = Path(locations.to_path(video.url))
            aliases[name] = list_aliases(video.place.present_name, path, not video.frames.files)
            if is_vacated(video.url):
                aliases[name] = [path.parent.name]  # which no map has
    return VideoNames(aliases, paths)


def fingerprint_folders(folders: Sequence[MapFolder]) -> str:
    """Return one fingerprint of the names and contents of all map files in `folders`."""
    files = {
        f"{number}/{file.relative_to(folder.root).as_posix()}": file
        for number, folder in enumerate(folders)
        for file in folder.list_files()
    }
    (fingerprint,) = compute_fingerprints([files])
    return fingerprint
