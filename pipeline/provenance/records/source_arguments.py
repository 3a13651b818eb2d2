"""The folders, globs and patterns that named the videos of a store, to notice added videos."""

import glob
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from pydantic import TypeAdapter, ValidationError

from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.naming import folders
from vsodpipe.io import images
from vsodpipe.provenance.records.relocation import Relocator

RECORD_KEY = "places"
"""Their entry in what the record of a store has `made`."""

Places = Mapping[str, Sequence[str] | None]
"""Folder, glob or pattern -> its videos that the store was packed without; None if unknown."""
_SUFFIXES = tuple(images.VIDEO_SUFFIXES)


def choose_places(url: str, attributes: Mapping[str, Any], names: Sequence[str]) -> Places:
    """Return the places of the store at `url`, and those among the `names` that are packed now."""
    earlier = read_places(url, attributes)
    local = (name for name in names if "://" not in name and not os.path.isfile(name))
    named = [
        os.path.abspath(name)
        for name in local
        if os.path.isdir(name) or glob.has_magic(name) or patterns.is_pattern(name)
    ]
    return {**earlier, **dict.fromkeys(named)}


def find_added_videos(url: str, attributes: Mapping[str, Any], urls: Collection[str]) -> list[str]:
    """Return the video files that have appeared in the places of a store, which has `urls`."""
    stored = set(urls)
    added = (
        file
        for place, left_out in read_places(url, attributes).items()
        for file in set(list_unpacked_videos(place, stored)) - set(left_out)
    )
    return sorted({file for file in added if not folders.is_mask_or_result(Path(file))})


def replace_with_places(url: str, attributes: Mapping[str, Any], files: Sequence[str]) -> list[str]:
    """Return video `files` of a store, or their folder or glob if no video of that was left out."""
    places = []
    for place, left_out in read_places(url, attributes).items():
        if not left_out and (covered := set(files).intersection(_list_files(place, files))):
            places.append(place)
            files = [file for file in files if file not in covered]
    return [*places, *files]


def read_places(url: str, attributes: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the `Places` of the store at `url`."""
    try:
        entry = attributes["packed_from"]["made"][RECORD_KEY]
        places = TypeAdapter(dict[str, list[str]]).validate_python(entry)
    except (KeyError, TypeError, ValidationError):
        return {}
    locate = Relocator(url).locate_argument
    return {locate(place): list(map(locate, files)) for place, files in places.items()}


def list_unpacked_videos(place: str, urls: set[str]) -> list[str]:
    """Return the video files of a place that are not among `urls`."""
    others = set(_list_files(place, urls)) - urls
    return sorted(file for file in others if file.lower().endswith(_SUFFIXES))


def _list_files(place: str, urls: Collection[str]) -> list[str]:
    """Return the files of a place. Of the folders below it, only those with some `urls` count."""
    if not os.path.isdir(place):
        return glob.glob(place, recursive=True)
    files = []
    below = os.path.join(place, "")
    packed = {url[: url.rfind(os.sep) + 1] for url in urls}
    for folder in {below, *(folder for folder in packed if folder.startswith(below))}:
        with suppress(OSError):
            files += [folder + name for name in os.listdir(folder) if name[0] != "."]
    return files
