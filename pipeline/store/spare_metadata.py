"""A spare copy of the metadata and tables of a zarr store, on a disk or in a bucket.

Without them no shard can be read, and the flow of all videos would have to be computed again.
"""

import io
import json
import os
import re
import zipfile
import zlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any, BinaryIO

from vsodpipe import record_files
from vsodpipe.errors import DataError, RefusedError, shell
from vsodpipe.io import remote
from vsodpipe.io.output import OutputFolder
from vsodpipe.store import pack_record, schema, shards, updates
from vsodpipe.store.zarr_format import METADATA_FILE

_FOLDER = re.compile(r"\w+(\.\w+)?")
"""The name of a folder in a store, such as `size_480x854`, `has_gt.soft` or `0`."""
_STRUCTURE = ("node_type", "shape", "data_type", "chunk_grid", "codecs")
"""The fields of a zarr.json that say how an array is stored."""


class DamagedMetadataError(DataError):
    """The store at `url` has a missing or damaged `file` that its spare copy can restore."""

    def __init__(self, url: str, file: str) -> None:
        command = shell("vsodpipe", "store", url, "--check")
        super().__init__(
            f"{url}/{file}: missing or corrupt, but the store has a spare copy. Run: {command}"
        )
        self.url = url
        self.file = file

    def __reduce__(self) -> tuple[type[DamagedMetadataError], tuple[str, str]]:
        return type(self), (self.url, self.file)


def encode_files(files: Mapping[str, bytes]) -> bytes:
    """Return the content of FILE, which is the same for the same `files`."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name in sorted(files):
            archive.writestr(zipfile.ZipInfo(name), files[name])
    return buffer.getvalue()


def check_metadata(url: str) -> None:
    """Raise DamagedMetadataError if the store has files to restore."""
    for file in find_repairs(url):
        raise DamagedMetadataError(url, file)


def read_replaced_fingerprint(url: str) -> str | None:
    """Return the fingerprint of a store of which only the root needs a repair; else None."""
    repairs = find_repairs(url)
    if repairs.keys() != {METADATA_FILE}:
        return None
    return _get_metadata(json.loads(repairs[METADATA_FILE])).get("fingerprint")


def find_repairs(url: str) -> dict[str, bytes]:
    """Return the right content of each missing or damaged file of a store.

    That is nothing if the copy is missing, damaged, or of another state of the store, and on a web
    server, which takes no repairs.
    """
    if remote.is_web_url(url):
        return {}
    store = OutputFolder(url)
    try:
        with _open_spare(store) as spare, zipfile.ZipFile(spare) as archive:
            entries = archive.infolist()
            is_plain = all(entry.compress_type == zipfile.ZIP_STORED for entry in entries)
            is_bounded = sum(entry.file_size for entry in entries) <= spare.seek(0, os.SEEK_END)
            if not (is_plain and is_bounded and all(map(_is_inside, archive.namelist()))):
                return {}
            return _compare_files(store, archive)
    except OSError, ValueError, EOFError, RuntimeError, zipfile.BadZipFile, RefusedError:
        return {}


def _open_spare(store: OutputFolder) -> BinaryIO:
    if "://" in store.url:
        return io.BytesIO(store.read(record_files.SPARE_METADATA) or b"")
    return open(Path(store.url, record_files.SPARE_METADATA), "rb")


def _compare_files(store: OutputFolder, archive: zipfile.ZipFile) -> dict[str, bytes]:
    """Do the work of `find_repairs` for an `archive` that is safe to read."""
    repairs = {}
    missing = []
    for entry, data in zip(archive.infolist(), store.read_many(archive.namelist()), strict=True):
        name = entry.filename
        if data is None:
            missing.append(name)
        elif (len(data), zlib.crc32(data)) == (entry.file_size, entry.CRC):
            continue
        elif not _is_valid(name, data):
            repairs[name] = archive.read(entry)
        elif name != METADATA_FILE:  # the root also lists the arrays that were added
            if not _has_same_structure(name, data, archive.read(entry)):
                return {}
        elif root := _restore_root(json.loads(data), archive.read(entry)):
            if store.read(updates.COMMIT) is not None:  # an update replaces the root last
                return {}
            repairs[name] = root
    if missing and not _may_create_files(store, missing, archive):
        return {}
    return repairs | {name: archive.read(name) for name in missing}


def _has_same_structure(name: str, data: bytes, spare_data: bytes) -> bool:
    """Return whether a file describes the same array or group as its copy, attributes aside."""
    if not name.endswith(METADATA_FILE) or name == record_files.SOURCE_LIST:  # no user edits that
        return False
    node, spare = json.loads(data), json.loads(spare_data)
    return isinstance(node, dict) and all(node.get(key) == spare.get(key) for key in _STRUCTURE)


def _restore_root(root: Any, spare_data: bytes) -> bytes | None:
    """Return a root with the store's metadata, if another program has replaced that; else None.

    xarray's `to_zarr` writes the attributes of its dataset: often none, or those that the store had
    before an update. The user's own attributes and the list of arrays stay as they are.
    """
    spare = json.loads(spare_data)
    metadata = _get_metadata(root)
    spare_metadata = _get_metadata(spare)
    if "schema" in metadata:
        # An earlier version may have updated the store without its spare copy.
        has_same_writer = metadata.get("created_with") == spare_metadata.get("created_with")
        if not has_same_writer or metadata.get("fingerprint") == spare_metadata.get("fingerprint"):
            return None
    if "schema" not in spare_metadata:
        return None
    kept = {key: value for key, value in metadata.items() if key not in schema.OPTIONAL_KEYS}
    spare["attributes"] = kept | spare_metadata
    if isinstance(root, dict) and root.get("consolidated_metadata"):
        spare["consolidated_metadata"] = root["consolidated_metadata"]
    return json.dumps(spare, indent=2).encode()


def _get_metadata(root: Any) -> dict[str, Any]:
    metadata = root.get("attributes") if isinstance(root, dict) else None
    return metadata if isinstance(metadata, dict) else {}


def _may_create_files(store: OutputFolder, names: list[str], archive: zipfile.ZipFile) -> bool:
    """Return whether the root confirms that `archive` is current, and no link leaves the store.

    An update may have deleted files that an outdated copy has.
    """
    # When xarray writes a table back, zarr deletes its chunk if that has only zeros.
    is_current = all(
        name.endswith("/0") and not any(archive.read(name)[: -shards.CRC_BYTES]) for name in names
    )
    with suppress(KeyError, TypeError):
        actual = json.loads(store.read(METADATA_FILE) or b"")["attributes"]
        spare = json.loads(archive.read(METADATA_FILE))["attributes"]
        is_current = all(actual[key] == spare[key] for key in ("fingerprint", pack_record.KEY))
    if "://" in store.url:
        return is_current
    folder = Path(store.url).resolve()
    return is_current and all((folder / name).resolve().is_relative_to(folder) for name in names)


def _is_inside(name: str) -> bool:
    """Return whether a name, which may be from a foreign store, is one of metadata or a table."""
    *folders, last = PurePosixPath(name).parts or ("",)
    return last in (METADATA_FILE, "0") and all(map(_FOLDER.fullmatch, folders))


def _is_valid(name: str, data: bytes) -> bool:
    """Return whether a file is JSON, or a table with the right checksum."""
    if not name.endswith(".json"):
        body = data[: -shards.CRC_BYTES]
        return bool(body) and shards.crc32c(body) == int.from_bytes(data[len(body) :], "little")
    try:
        json.loads(data)
    except ValueError:
        return False
    return True
