"""Find the local stores of the project in the working directory, for `trace` and `update`.

Other folders are never searched, since they may hold backups. So `pack` notes each store that it
has written there. A store of decoded videos needs no such note, as it has a manifest.
"""

import json
import os
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints.manifest_commands import MANIFESTS
from vsodpipe.errors import DataError
from vsodpipe.io.files import lock_path, name_in_project, read_json, shorten_path, write_bytes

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


def list_stores() -> list[Path]:
    """Return the noted stores that still exist, and what may be a store in this folder."""
    noted = (Path(os.path.normpath(MANIFESTS.resolve() / name)) for name in _read_names())
    return [*sorted(Path().glob("[!.]*.zarr")), *map(shorten_path, filter(Path.exists, noted))]


def _read_names() -> list[str]:
    names = read_json(_RECORD, _REMEDY) if _RECORD.is_file() else []
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise DataError(f"{_RECORD}: is no list of paths. {_REMEDY}")
    return names
