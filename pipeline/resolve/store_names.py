"""The file names and locations of a dataset's stores.

    NAME.zarr, NAME.h5      written by `pack`
    NAME.352x352.zarr       a *sized* store, which `train` packs for the input size of a stage
    NAME.exact.zarr         a sized store with the unchanged pixels of the files
    NAME.352x352.2.zarr     a further sized store, while another run needs the first

NAME is the dataset. For a *part* of a dataset, such as a selection, it is `DATASET.MANIFEST`. A
*stem* is `FOLDER/NAME`, the path without size and suffix.
"""

import hashlib
import math
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Literal

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.fingerprints import locate_cache
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.redaction import redact

StageSize = tuple[int, int] | Literal["exact"]
"""The (height, width) of a stage's store, or "exact" if the store has the pixels of the files."""
SIZED_STORE = re.compile(
    r"(?P<family>(?P<name>.+)\.(?:(?P<height>\d+)x(?P<width>\d+)|exact))"  # NAME.SIZE
    r"(\.(?P<number>\d+))?"  # .2 for a further store of that family
    r"\.zarr"
)
"""The name of a store for the size of a stage."""


def is_part(source: Source, split: Split) -> bool:
    """Return whether `split` is only a subset of the dataset that it is named after."""
    source = source.of(split)
    has_recorded_command = source.manifest.made_by is not None
    is_from_data_root = split.files is not None  # only these have a hash of their file names
    if not has_recorded_command and (is_from_data_root or source.store is not None):
        return False  # all of a folder or store, even if that was made from a selection
    if split.selections or split.origin:  # filtered, or split off another dataset
        return True
    # Lists, and subsets written by earlier versions, record no selection: count their frames.
    if "://" not in source.root and Path(source.root, split.dataset).is_dir():
        with suppress(DataError, UsageError):
            faults: dict[str, str] = {}  # a broken video must not make a part pass for the whole
            videos = catalogue.find(split.dataset, Path(source.root), faults=faults).videos
            if faults.keys() - {video.name for video in split.videos}:
                return True
            frames = sum(len(video.frames) for video in split.videos if video.name not in faults)
            return frames < sum(len(video.frames) for video in videos)
    return False


def locate_store_folder(source: Source) -> str:
    """Return the folder or URL of the stores of a manifest: its root, or where its store lies."""
    return source.root if source.store is None else os.path.dirname(source.store.url)


def locate_derived(location: str, cache: Path | None) -> str:
    """Return the local folder for what is derived from the read-only data at a path or URL.

    It is in `cache`, or else in the user's cache, and may not exist yet.
    """
    location = redact(location) if "://" in location else os.path.realpath(location)
    key = hashlib.sha256(os.fsencode(location)).hexdigest()[:16]
    return os.path.abspath((cache or locate_cache()) / record_files.DERIVED_CACHE / key)


def format_sized_store_path(stem: str, size: StageSize, mark: object = None) -> str:
    """Return `STEM.SIZE.zarr`, or `STEM.SIZE.MARK.zarr` to tell stores of one size apart."""
    label = size if size == "exact" else f"{size[0]}x{size[1]}"
    if mark:
        return f"{stem}.{label}.{mark}.zarr"
    return f"{stem}.{label}.zarr"


def is_sized(url: str) -> bool:
    """Return whether a store is named like the stores that `train` packs, `NAME.SIZE.zarr`."""
    return SIZED_STORE.fullmatch(os.path.basename(url)) is not None


def list_sized_stores(stem: str, size: StageSize | None) -> list[str]:
    """Return the paths of the existing local stores `STEM.SIZE[.NUMBER].zarr`.

    With `size` None, all sizes are listed: exact stores first, then from large to small.
    """
    folder, _, name = stem.rpartition("/")
    ranked_urls = []
    for path in folders.list_entries(Path(folder)):
        match = SIZED_STORE.fullmatch(path.name)
        if match is None or match["name"] != name:
            continue
        height, width = match.group("height", "width")
        stored_size: StageSize = (int(height), int(width)) if height else "exact"
        if size is None or size == stored_size:
            pixels = math.inf if stored_size == "exact" else math.prod(stored_size)
            ranked_urls.append((-pixels, int(match["number"] or 1), f"{folder}/{path.name}"))
    return [url for *_, url in sorted(ranked_urls)]
