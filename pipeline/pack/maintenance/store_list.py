"""The list of the local stores that `pack` has written to other folders, for `trace` and `update`.

These commands search only the data root and the working directory, since other folders may hold
backups. A store of decoded videos is not listed, as its manifest names it.
"""

import json
import os
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints.manifest_commands import MANIFESTS
from vsodpipe.errors import DataError
from vsodpipe.io.files import lock_path, name_in_project, read_json, shorten_location, write_bytes

_RECORD = MANIFESTS / record_files.OTHER_STORES
_REMEDY = "Delete the file, and repeat pack for each store that lies in another folder."


def note_store(url: str) -> None:
    """Add a store to the project, unless it is found anyway. Raises DataError if unwritable."""
    root, store = catalogue.data_root(None), Path(os.path.abspath(url))
    if "://" in url or not (root.is_dir() or MANIFESTS.is_dir()):  # this folder is no project
        return
    if store.parent.samefile(".") and store.suffix == ".zarr":
        return
    if store.parent.resolve() != root.resolve():
        with lock_path(_RECORD):
            names = dict.fromkeys([*_read_names(), name_in_project(store, MANIFESTS)])
            write_bytes(_RECORD, json.dumps(list(names)).encode())


def list_noted_stores() -> list[str]:
    """Return the paths of the listed stores that still exist."""
    paths = (os.path.normpath(MANIFESTS.resolve() / name) for name in _read_names())
    return [shorten_location(path) for path in paths if os.path.exists(path)]


def _read_names() -> list[str]:
    names = read_json(_RECORD, _REMEDY) if _RECORD.is_file() else []
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise DataError(f"{_RECORD}: is no list of paths. {_REMEDY}")
    return names
