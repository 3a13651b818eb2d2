"""What a store records of `pack --map KEY=FOLDER`, and whether these folders have changed.

A map is an additional array of each frame, such as depth or edges. `pack.sources.added_maps` writes
this record.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import BaseModel, TypeAdapter, ValidationError

from vsodpipe.arrays import find_array, get_array
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.importing import source_record
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.store.reader import Store

RECORD_KEY = "maps"
"""The key of the maps in the store attribute `packed_from.made`."""


class StoredMap(BaseModel):
    """What a store remembers of a map."""

    folders: list[str]
    """The folders and patterns that `--map` has named, the latest first."""
    videos: dict[str, str]
    """Video name -> a hash of its map files, for the videos that have the map."""
    files: str | None = None
    """A fingerprint of all files of the store's videos in its folders, matched or not."""
    aliases: dict[str, list[str]] = {}
    """Video name -> the names that its files may use, as `a` for the renamed video `cat-a`."""


def read_stored_maps(attributes: Mapping[str, Any]) -> dict[str, StoredMap]:
    """Return the maps of `--map` in a store by their arrays; none if its record is corrupt."""
    try:
        entries = attributes["packed_from"]["made"][RECORD_KEY]
        maps = TypeAdapter(dict[str, StoredMap]).validate_python(entries)
    except (KeyError, TypeError, ValidationError):
        return {}
    return {name: entry for name, entry in maps.items() if find_array(name)}


def find_changed_folders(store: Store) -> list[str]:
    """Return the folders of `--map` whose files have changed since a store was packed."""
    changed = []
    relocator = Relocator(store.url)

    def list_frames(video: str) -> Sequence[str]:
        return store.frames(store.videos.index(video))

    for array, entry in read_stored_maps(store.attributes).items():
        name = MapName(get_array(array).key)
        paths = [relocator.locate_argument(folder) for folder in entry.folders]
        if entry.files is None or not all(map(source_record.exists, paths)):
            continue  # a deleted folder is no change
        aliases = {video: entry.aliases.get(video, [video]) for video in store.videos}
        folders = [MapFolder(name, Path(path), aliases, list_frames) for path in paths]
        if any(folder.files for folder in folders) and fingerprint_folders(folders) != entry.files:
            changed += paths
    return changed


def fingerprint_folders(folders: Sequence[MapFolder]) -> str:
    """Return one fingerprint of the names and contents of all map files in `folders`."""
    files = {
        f"{number}/{file.relative_to(folder.root).as_posix()}": file
        for number, folder in enumerate(folders)
        for file in folder.list_files()
    }
    return compute_fingerprints([files])[0]
