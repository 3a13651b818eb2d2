"""What a store records of `pack --map KEY=FOLDER`.

A map is an additional array of each frame, such as depth or edges. `pack.sources.added_maps` writes
this record, with a hash from `fingerprint_folders`. `map_changes` computes the hash again.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import BaseModel

from vsodpipe.arrays import find_array
from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import derive_video_name, list_aliases
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.text import make_name_key
from vsodpipe.provenance.records.mask_choices import contains
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import RemovedVideo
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
    sources: dict[str, list[str]] = {}
    """Each of the `folders` -> the video arguments of the commands that have named it."""
    without: list[str] = []
    """The videos or recordings from which `--map KEY=none` has taken the map."""
    has_named_role: bool = False
    """Whether the user has named the role, which then holds for any files."""


def read_stored_maps(metadata: Mapping[str, Any]) -> dict[str, StoredMap]:
    """Return array name -> its record, for each `--map`; empty if missing or corrupt."""
    maps = pack_record.read_record(metadata).read_detail(RECORD_KEY, dict[str, StoredMap]) or {}
    return {name: entry for name, entry in maps.items() if find_array(name)}


def locate_stored_maps(url: str, metadata: Mapping[str, Any]) -> dict[str, StoredMap]:
    """Do the same, with the present paths of the folders of the store at `url`."""
    locate = Relocator(url).locate_values
    maps = read_stored_maps(metadata).items()
    return {name: StoredMap.model_validate(locate(entry.model_dump())) for name, entry in maps}


def index_names(
    videos: Mapping[str, object],
    places: Mapping[str, VideoPlace],
    folder: str,
    sources: Mapping[str, Sequence[str]],
    removed: Iterable[RemovedVideo],
) -> VideoNames:
    """Return what map files may call each of the `videos`, by its name or that of its recording.

    `places` has where the dataset or store that they are copied from has found them.
    The names hold in one `folder` of a map, whose `StoredMap.sources` are given.
    The `removed` videos keep their files from a namesake too.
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
    return VideoNames(aliases | _restrict_aliases(aliases, paths, folder, sources, removed), paths)


def select_videos(videos: Mapping[str, object], arguments: Collection[str]) -> set[str]:
    """Return those of the decoded `videos` that some `arguments` name."""
    scanned = {name: video for name, video in videos.items() if isinstance(video, ScannedVideo)}
    by_pattern = {name for name, video in scanned.items() if video.pattern in arguments}
    return by_pattern | select_paths({name: v.url for name, v in scanned.items()}, arguments)


def find_owner(videos: Mapping[str, object], arguments: Collection[str]) -> str:
    """Return the video of a command that has named it alone; else an empty text."""
    urls = {n: video.url for n, video in videos.items() if isinstance(video, ScannedVideo)}
    path = next(iter(arguments)) if len(arguments) == 1 else None
    return next((name for name, url in urls.items() if url == path), "")


def select_paths(paths: Mapping[str, str], arguments: Collection[str]) -> set[str]:
    """Return the keys of the `paths` that some `arguments` name."""
    files = set(arguments)  # a shell may have expanded a glob to thousands
    others = [a for a in files if "*" in a or not locations.is_video_file(a)]
    return {n for n, p in paths.items() if p in files or any(contains(a, p) for a in others)}


def _restrict_aliases(
    aliases: Mapping[str, Sequence[str]],
    paths: Mapping[str, str],
    folder: str,
    sources: Mapping[str, Sequence[str]],
    removed: Iterable[RemovedVideo],
) -> dict[str, list[str]]:
    """Return other aliases for the videos that must not take the files of a namesake in `folder`.

    A video for which the folder was not named is known in it only as `day1/cat`, if another folder
    was named for it, or this one for a namesake.
    """
    if folder not in sources:
        return {}
    named = select_paths(paths, sources[folder])
    served = select_paths(
        paths, [a for other in sources if other != folder for a in sources[other]]
    )
    keys = {name: set(map(make_name_key, aliases[name])) for name in paths}
    taken = {key for name in named for key in keys[name]}
    left_out = (
        v.url for v in removed if v.url and any(contains(a, v.url) for a in sources[folder])
    )
    taken.update(make_name_key(derive_video_name(url)) for url in left_out)
    excluded = {n for n in paths.keys() - named if n in served or not taken.isdisjoint(keys[n])}
    counts = Counter(key for name in paths.keys() - excluded for key in keys[name])
    restricted = {}
    for name, path in paths.items():
        own = aliases[name]
        if name in excluded:
            restricted[name] = [f"{locations.to_path(path).parent.name}/{alias}" for alias in own]
        elif counts[make_name_key(own[0])] > 1:  # having been stored first wins no tie
            restricted[name] = [f"{locations.to_path(path).parent.name}-{own[0]}", *own]
    return restricted


def fingerprint_folders(folders: Sequence[MapFolder]) -> str:
    """Return one fingerprint of the names and contents of all map files in `folders`."""
    files = {
        f"{number}/{file.relative_to(folder.root).as_posix()}": file
        for number, folder in enumerate(folders)
        for file in folder.list_files()
    }
    (fingerprint,) = compute_fingerprints([files])
    return fingerprint
