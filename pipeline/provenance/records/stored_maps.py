"""What a store records of `pack --map KEY=FOLDER`, and whether these folders have changed.

A map is an additional array of each frame, such as depth or edges. `pack.sources.added_maps` writes
this record, with a hash from `fingerprint_folders`. `store_plan` computes the hash again.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import BaseModel

from vsodpipe.arrays import find_array, get_array
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import list_aliases
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.errors import DataError
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest.inheritance import read_part
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.source_list import SourceList, is_from_videos
from vsodpipe.store import pack_record
from vsodpipe.store.reader import Store
from vsodpipe.updates.record import is_vacated

RECORD_KEY = "maps"
"""The key of the maps in `packed_from.made`, the details of how a store was packed."""


class StoredMap(BaseModel):
    """What a store remembers of a map."""

    folders: list[str]
    """The folders and patterns that `--map` has named, the latest first."""
    videos: dict[str, str]
    """Video name -> a hash of its map files, for the videos that have the map."""
    files: str | None = None
    """The result of `fingerprint_folders` at packing; None if it was not recorded.

    It also covers map files that were paired with no frame.
    """
    aliases: dict[str, list[str]] = {}
    """Video name -> the names that its files may use, as `a` for the renamed video `cat-a`."""
    names: dict[str, str] = {}
    """Each of the `folders` that is no pattern -> the pattern of its file names."""
    forms: dict[str, str] = {}
    """The same for the pattern of its subfolders."""


def read_stored_maps(metadata: Mapping[str, Any]) -> dict[str, StoredMap]:
    """Return array name -> its record, for each `--map`; empty if missing or corrupt."""
    maps = pack_record.read_record(metadata).read_detail(RECORD_KEY, dict[str, StoredMap]) or {}
    return {name: entry for name, entry in maps.items() if find_array(name)}


def index_names(videos: Mapping[str, object]) -> VideoNames:
    """Return what map files may call each of the `videos`, by its name or that of its recording."""
    aliases = {name: [name] for name in videos}
    paths = {}
    for name, video in videos.items():
        if isinstance(video, ScannedVideo):
            paths[name] = video.url
            path = Path(locations.to_path(video.url))
            aliases[name] = list_aliases(video.place.present_name, path, not video.frames.files)
            if is_vacated(video.url):
                aliases[name] = [path.parent.name]  # which no map has
    return VideoNames(aliases, paths)


def find_changed_folders(store: Store) -> list[str]:
    """Return the folders of `--map` whose files have changed since a store was packed."""
    changed_folders = []
    relocator = Relocator(store.url)

    if not (stored_maps := read_stored_maps(store.metadata)):
        return []
    # The files have the names of the recordings, or in a copy of the store those of the segments.
    recordings = read_part(store.metadata, store.url).recordings
    numbers = {recordings.get(video, video): n for n, video in enumerate(store.videos)}
    numbers = store.video_numbers | numbers
    urls = {}
    if is_from_videos(store):
        stored_urls = SourceList(store.url, store.videos).urls
        urls = {name: relocator.locate_argument(stored_urls[n]) for name, n in numbers.items()}

    def list_frames(video: str) -> Sequence[str]:
        return store.frames(numbers[video])

    for array, stored_map in stored_maps.items():
        name = MapName(get_array(array).key)
        paths = [relocator.locate_argument(folder) for folder in stored_map.folders]
        packed_fingerprint = stored_map.files
        if packed_fingerprint is None or not all(map(source_record.has_match, paths)):
            continue  # nothing to compare; users may delete what they have packed
        aliases = {video: stored_map.aliases.get(video, [video]) for video in numbers}
        names = VideoNames(aliases, urls)
        try:
            folders = [
                MapFolder(name, Path(path), names, list_frames, stored_map.forms.get(folder, ""))
                for path, folder in zip(paths, stored_map.folders, strict=True)
            ]
        except DataError:  # the files have fitted their pattern at packing
            changed_folders += paths
            continue
        has_files = any(folder.files for folder in folders)  # an emptied folder counts as deleted
        if has_files and fingerprint_folders(folders) != packed_fingerprint:
            changed_folders += paths
    return list(dict.fromkeys(changed_folders))  # flow fills two arrays


def fingerprint_folders(folders: Sequence[MapFolder]) -> str:
    """Return one fingerprint of the names and contents of all map files in `folders`."""
    files = {
        f"{number}/{file.relative_to(folder.root).as_posix()}": file
        for number, folder in enumerate(folders)
        for file in folder.list_files()
    }
    (fingerprint,) = compute_fingerprints([files])
    return fingerprint
