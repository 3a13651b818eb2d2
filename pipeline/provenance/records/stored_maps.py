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
"""Their entry in what the record of a store has `made`."""


class StoredMap(BaseModel):
    """What a store remembers of a map."""

    folders: list[str]
    """The latest first."""
    videos: dict[str, str]
    """A hash of the files of each video that has any."""
    files: str | None = None
    """A fingerprint of all files of the store's videos in its folders, matched or not."""
    aliases: dict[str, list[str]] = {}
    """What the files may call a video that has got a longer name to tell it from a namesake."""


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
        places = list(filter(source_record.exists, map(relocator.locate_argument, entry.folders)))
        if entry.files is not None and len(places) == len(entry.folders):
            aliases = {video: entry.aliases.get(video, [video]) for video in store.videos}
            folders = [MapFolder(name, Path(place), aliases, list_frames) for place in places]
            if (
                any(folder.files for folder in folders)
                and fingerprint_folders(folders) != entry.files
            ):
                changed += places
    return changed


def fingerprint_folders(folders: Sequence[MapFolder]) -> str:
    files = {
        f"{number}/{file.relative_to(folder.root).as_posix()}": file
        for number, folder in enumerate(folders)
        for file in folder.list_files()
    }
    return compute_fingerprints([files])[0]
