"""A spare copy of the metadata and tables of a zarr store, which restores them on a disk.

Without them no shard can be read, and the flow of all videos would have to be computed again.
"""

import io
import json
import os
import re
import zipfile
import zlib
from collections.abc import Mapping
from pathlib import Path, PurePosixPath

from vsodpipe import record_files
from vsodpipe.errors import DataError, shell
from vsodpipe.store import pack_record, shards

_FOLDER = re.compile(r"\w+(\.\w+)?")
"""The name of a folder in a store, such as `size_480x854`, `has_gt.soft` or `0`."""


class DamagedMetadataError(DataError):
    """The store at `url` has a missing or damaged `file` that its spare copy can restore."""

    def __init__(self, url: str, file: str) -> None:
        command = shell("vsodpipe", "store", url, "--check")
        state = "corrupt" if Path(url, file).exists() else "missing"
        super().__init__(f"{url}/{file}: {state}, but the store has a spare copy. Run: {command}")
        self.url = url
        self.file = file

    def __reduce__(self) -> tuple[type["DamagedMetadataError"], tuple[str, str]]:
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


def find_repairs(url: str) -> dict[str, bytes]:
    """Return the right content of each missing or damaged file of a local store.

    That is nothing if the copy is missing, damaged, or of another state of the store.
    """
    repairs = {}
    missing = []
    spare = Path(url, record_files.SPARE_METADATA)
    try:
        with zipfile.ZipFile(spare) as archive:
            entries = archive.infolist()
            if sum(entry.file_size for entry in entries) > os.path.getsize(spare):
                return {}
            for entry in entries:
                name = entry.filename
                if not _is_inside(name) or entry.compress_type != zipfile.ZIP_STORED:
                    return {}
                try:
                    data = Path(url, name).read_bytes()
                except FileNotFoundError:
                    missing.append(name)
                    continue
                if (len(data), zlib.crc32(data)) == (entry.file_size, entry.CRC):
                    continue
                if not _is_valid(name, data):
                    repairs[name] = archive.read(entry)
                elif name != "zarr.json":  # the root also lists the features that were added
                    return {}
            if missing and not _may_create_files(Path(url), missing, archive):
                return {}
            return repairs | {name: archive.read(name) for name in missing}
    except (OSError, ValueError, EOFError, RuntimeError, zipfile.BadZipFile):
        return {}


def _may_create_files(store: Path, names: list[str], archive: zipfile.ZipFile) -> bool:
    """Return whether the root confirms that `archive` is current, and no link leaves the store.

    An update may have deleted files that an outdated copy has.
    """
    try:
        actual = json.loads((store / "zarr.json").read_bytes())["attributes"]
        spare = json.loads(archive.read("zarr.json"))["attributes"]
        is_current = all(actual[key] == spare[key] for key in ("fingerprint", pack_record.KEY))
    except (KeyError, TypeError):
        return False
    folder = store.resolve()
    return is_current and all((folder / name).resolve().is_relative_to(folder) for name in names)


def _is_inside(name: str) -> bool:
    """Return whether a name, which may be from a foreign store, is one of metadata or a table."""
    *folders, last = PurePosixPath(name).parts or ("",)
    return last in ("zarr.json", "0") and all(map(_FOLDER.fullmatch, folders))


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
