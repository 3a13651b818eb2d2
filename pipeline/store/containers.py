"""The container of a store: a zarr folder, a zip of one, or an HDF5 file."""

import os
from collections.abc import Collection, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any, Literal

from vsodpipe.attribute_table import AttributeTable
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io import remote
from vsodpipe.store import (
    content_hash,
    hdf5_format,
    schema,
    spare_metadata,
    updates,
    video_attributes,
    zarr_format,
)
from vsodpipe.store.cache import ShardCache
from vsodpipe.store.fetch import Files
from vsodpipe.store.zip_files import ZipFiles

Container = Literal["zarr", "zip", "hdf5"]

SUFFIXES: dict[str, Container] = {
    ".zarr": "zarr",
    ".zip": "zip",
    **dict.fromkeys(hdf5_format.SUFFIXES, "hdf5"),
}
SIGNATURES: dict[bytes, Container] = {b"PK\x03\x04": "zip", b"\x89HDF": "hdf5"}
"""The first bytes of a store that is a single file."""
SIGNATURE_BYTES = 4
"""Length of these signatures."""


def detect_container(url: str) -> Container | None:
    """Return the container at a path or URL, None if there is no store.

    Local content decides before the name does. At a URL the name decides first, which saves
    requests.
    """
    url = url.rstrip("/")
    name = (url.partition("?")[0] if remote.is_web_url(url) else url).lower()
    by_name = next((kind for end, kind in SUFFIXES.items() if name.endswith(end)), None)
    if "://" in url:
        return by_name or _detect_remote(url)
    if os.path.isfile(f"{url}/{zarr_format.METADATA_FILE}"):
        return "zarr"
    if os.path.isdir(url):
        return by_name if by_name == "zarr" else None
    if os.path.isfile(url):
        with suppress(OSError), open(url, "rb") as file:
            return SIGNATURES.get(file.read(SIGNATURE_BYTES), by_name)
    return by_name


def _detect_remote(url: str) -> Container | None:
    files = Files(url, None, 0)
    with suppress(DataError, RefusedError):  # a bucket may refuse what it does not have
        files.read_whole([zarr_format.METADATA_FILE])
        return "zarr"
    with suppress(DataError, RefusedError):
        return SIGNATURES.get(bytes(files.read_ranges([("", 0, SIGNATURE_BYTES)])[0]))
    return None


def name_root(container: Container) -> str:
    """Return the file of a store that an update replaces last."""
    return zarr_format.METADATA_FILE if container == "zarr" else ""


def open_container(
    url: str, container: Container, cache: Path | None, cache_bytes: int, allow_damage: bool
) -> tuple[Files, schema.Parts]:
    """Return the files and the metadata of a store. Raises DataError if it is not a valid one.

    During an update, they are all of the old store or all of the new one.
    """
    try:
        with remote.bypass_caches():
            return _open_revision(url, container, cache, cache_bytes, allow_damage)
    except DataError:
        # A cache that ignores no-cache may have mixed the files of two revisions.
        if not (key := updates.make_cache_key(url, name_root(container))):
            raise
    with remote.bypass_caches(key):
        return _open_revision(url, container, cache, cache_bytes, allow_damage)


def read_attributes(
    files: Files, container: Container, root: Mapping[str, Any], names: Collection[str] | None
) -> AttributeTable:
    """Return some attributes of the videos of an open store, by default all. Raises DataError."""
    description = video_attributes.read_description(root, files.url)
    if description is None:
        return AttributeTable()
    module = hdf5_format if container == "hdf5" else zarr_format
    read_arrays = partial(module.read_attribute_arrays, files)
    key = updates.make_cache_key(files.url, name_root(container), files.revision)
    try:
        with remote.bypass_caches(key) if key else nullcontext():
            table = video_attributes.read_table(files.url, description, names, read_arrays)
    except DataError:
        if container == "zarr":
            spare_metadata.check_metadata(files.url)
        raise
    return table.select_videos(root["videos"])


def _open_revision(
    url: str, container: Container, cache: Path | None, cache_bytes: int, allow_damage: bool
) -> tuple[Files, schema.Parts]:
    root = name_root(container)
    revision = updates.read_revision(url, root)
    may_discard = container != "zarr"
    for _ in range(updates.MAX_ATTEMPTS):
        before = revision
        try:
            files = (ZipFiles if container == "zip" else Files)(url, cache, cache_bytes, revision)
            parts = _load_parts(files, container, allow_damage)
            if container == "zarr" and not content_hash.fits_tables(parts):
                # xarray may have written back the metadata that it read before an update.
                spare_metadata.check_metadata(url)
        except DataError:
            if (revision := updates.read_revision(url, root)) != before:
                continue
            if container == "zarr":
                spare_metadata.check_metadata(url)
            if not (may_discard and cache):
                raise
            if not ShardCache(cache, cache_bytes).discard_file(url, revision.root or ""):
                raise
            may_discard = False
        else:
            if (revision := updates.read_revision(url, root)) == before:
                return files, parts
    raise updates.make_restless_error(url)


def _load_parts(files: Files, container: Container, allow_damage: bool) -> schema.Parts:
    """Read the metadata, and start over whenever a staged file is moved meanwhile."""
    if container == "hdf5":
        return hdf5_format.load(files)
    while True:
        staged_count = len(files.staged)
        try:
            parts = zarr_format.load(files)
            if not allow_damage:
                zarr_format.check_shard_sizes(files, parts)
            return parts
        except DataError:
            files.staged.refresh()
            if len(files.staged) == staged_count:
                raise
