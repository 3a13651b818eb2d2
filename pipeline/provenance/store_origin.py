"""The *origin* of a store: the dataset folder, list, manifest or store that it was packed from.

`pack` records its path, unless it is the dataset folder beside the store. Stores of earlier
releases find other dataset folders by their names and frames. A store of the user's own videos has
no origin.
"""

import os
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing.import_record import is_imported
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import locate_project, shorten_path
from vsodpipe.manifest import inheritance
from vsodpipe.provenance import copy_changes
from vsodpipe.provenance.records.mask_choices import contains
from vsodpipe.provenance.records.segment_tables import read_tables
from vsodpipe.provenance.records.source_arguments import read_arguments
from vsodpipe.provenance.records.source_list import load_videos
from vsodpipe.provenance.records.store_record import ORIGIN, is_copy
from vsodpipe.resolve import names
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.differences import is_decoded
from vsodpipe.store.reader import Store


def compute_origin_path(dataset: Dataset, url: str) -> str | None:
    """Return the path of a dataset's origin, relative to the parent of the store at `url`.

    Returns None for the whole dataset folder beside it, and for a remote store or origin.
    """
    source = dataset.source
    if "://" in url or dataset.is_remote:
        return None
    origin = Path(source.file)
    if source.store is None:
        folder = Path(source.root, dataset.split.original_name)
        if origin.is_dir() or (catalogue.is_dataset(folder) and not dataset.is_part()):
            return compute_folder_path(folder, url)
    return _relate_to_store(os.path.realpath(origin), url) if os.path.exists(origin) else None


def compute_folder_path(folder: Path, url: str) -> str | None:
    """Do the same for a whole dataset folder."""
    if "://" in url or not folder.is_dir():
        return None
    path = _relate_to_store(os.path.join(os.path.realpath(folder.parent), folder.name), url)
    return None if path == folder.name else path


def _relate_to_store(path: str, url: str) -> str | None:
    with suppress(ValueError):  # Windows has no relative path to another drive
        return Path(os.path.relpath(path, Path(os.path.realpath(url)).parent)).as_posix()
    return None


def locate_origin(store: Store) -> Path | None:
    """Return the list, manifest or store that a local store has recorded, if that still exists."""
    return None if _has_recorded_folder(store) else _locate_recorded(store)


def _locate_recorded(store: Store) -> Path | None:
    relative_origin = store.record.read_detail(ORIGIN, str)
    if "://" in store.url or relative_origin is None:
        return None
    store_parent = Path(os.path.realpath(store.url)).parent
    path = Path(os.path.normpath(store_parent / relative_origin))
    return shorten_path(path) if os.path.exists(path) else None


def open_origin(store: Store) -> Dataset | Path | None:
    """Return the recorded origin of a store if it is readable, else its dataset folder, if any."""
    if (path := locate_origin(store)) is not None:
        with suppress(DataError, UsageError):  # its files may be deleted once they are packed
            return Dataset.from_name(names.open_source(path), store.metadata["dataset"])
    return locate_folder(store)


def locate_folder(store: Store) -> Path | None:
    """Return the dataset folder that has the files of a store."""
    if is_copy(store) or not store.record.has_files("img"):
        return None
    if _has_recorded_folder(store) and (recorded := _locate_recorded(store)):
        return recorded
    # A hold-out split has a name of its own; its `origin` is the dataset that has the folder.
    name = inheritance.read_part(store.metadata, store.url).origin or store.metadata["dataset"]
    folder = catalogue.data_root(None) / name
    project = None if "://" in store.url else locate_project(Path(os.path.abspath(store.url)))
    if project and not folder.is_dir():  # the user works in another folder
        folder = shorten_path(project / "datasets" / name)
    beside = Path(store.url).with_name(name)
    is_beside = "://" not in store.url and beside.is_dir() and not _has_recorded_folder(store)
    # A folder that was not imported may be the source of the import in the data root.
    if is_beside and (is_imported(beside) or not is_imported(folder)):
        return beside
    # The data root may have another dataset of this name.
    if folder.is_dir() and copy_changes.shares_frames(store, folder):
        return folder
    return beside if is_beside else None


def _has_recorded_folder(store: Store) -> bool:
    origin = store.record.read_detail(ORIGIN, str) or ""
    return not is_copy(store) and Path(origin).name == store.metadata["dataset"]


def list_imported_sources(store: Store) -> list[Path]:
    """Return the imported datasets among the recorded sources of a store, as of its segments."""
    names = [name for table in read_tables(store.url, store.metadata) for name in table.sources]
    names += read_arguments(store.url, store.metadata)
    return [shorten_path(path) for path in map(Path, dict.fromkeys(names)) if is_imported(path)]


def mirrors_folder(store: Store) -> bool:
    """Return whether a store was packed from a whole dataset, which was given by its name."""
    if not is_whole(store) or read_tables(store.url, store.metadata):
        return False
    if not (arguments := read_arguments(store.url, store.metadata)):
        return True
    # These may have added video files, which leaves the folders of frames to the dataset.
    videos = load_videos(store.url)
    folders = [video for video in videos if video.frames.files]
    are_named = (v.pattern or contains(name, v.url) for v in folders for name in arguments)
    return bool(folders) and not any(are_named)


def is_whole(store: Store) -> bool:
    """Return whether packing the dataset folder gives this store, so that it needs no manifest."""
    part = inheritance.read_part(store.metadata, store.url)
    selections = part.selections or ()
    # A store of decoded videos applies its `--stride` or `--fps` itself.
    is_thinned = is_decoded(store) and inheritance.only_lowers_frame_rate(selections)
    return not part.origin and (is_thinned or not selections)
