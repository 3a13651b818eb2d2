"""Listing and registering the arrays of cached encoder features in a zarr store.

An array counts as finished once the consolidated metadata in the store's root lists it. Every
update of the store rewrites that metadata, so `pack` registers the surviving arrays again
afterwards.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe import record_files
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io.output import OutputFolder
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.features import PREFIX
from vsodpipe.store.zarr_format import METADATA_FILE


def fingerprint_images(checksums: NDArray[np.uint32]) -> str:
    """Return a hash of all stored images, from the checksum of each."""
    return hashlib.sha256(checksums.astype("<u4").tobytes()).hexdigest()[:16]


def read_nodes(store: OutputFolder) -> dict[str, Any]:
    """Return path -> zarr metadata of the arrays and groups that the root of a store lists.

    The result is empty if `store` is no readable zarr store.
    """
    try:
        root = json.loads(store.read(METADATA_FILE) or b"")
        return dict(root["consolidated_metadata"]["metadata"])
    except (DataError, RefusedError, OSError, ValueError, KeyError, TypeError):
        return {}


def read_array_metadata(store: OutputFolder) -> dict[str, dict[str, Any]]:
    """Return name -> zarr metadata of each finished feature array."""
    return select_feature_arrays(read_nodes(store))


def select_feature_arrays(nodes: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the feature arrays among the result of `read_nodes`."""
    try:
        return {
            name: {**metadata, "provenance": dict(metadata["attributes"]["provenance"])}
            for name, metadata in nodes.items()
            if name.startswith(PREFIX) and name.removeprefix(PREFIX).isalnum()
        }
    except (ValueError, KeyError, TypeError):
        return {}


def has_features(url: str) -> bool:
    """Return whether a local store has any feature array, even an incomplete one."""
    return any(Path(url).glob(f"{PREFIX}*"))


def register_array(store: OutputFolder, name: str, metadata: bytes) -> None:
    """Mark a feature array as finished, so that zarr and xarray see it."""
    if name in read_array_metadata(store):
        return
    store.write(f"{name}/{METADATA_FILE}", metadata)
    root = json.loads(store.read(METADATA_FILE) or b"")
    root["consolidated_metadata"]["metadata"][name] = json.loads(metadata)
    store.write(METADATA_FILE, json.dumps(root, indent=2).encode())


def register_kept_arrays(store: OutputFolder, earlier_arrays: Iterable[str]) -> None:
    """After an update of the store, register the feature arrays that are still valid.

    `earlier_arrays` are the names from before the update, which has deleted the `zarr.json` of each
    invalid array.
    """
    for name in earlier_arrays:
        metadata = store.read(f"{name}/{METADATA_FILE}")
        if metadata is not None:
            register_array(store, name, metadata)


def report_dropped_arrays(
    store: OutputFolder, earlier_arrays: Iterable[str], reporter: Reporter
) -> None:
    """Tell the user which of the `earlier_arrays` an update has made incomplete, or deleted."""
    invalid_arrays = [
        name for name in earlier_arrays if store.read(f"{name}/{METADATA_FILE}") is None
    ]
    deleted_arrays = [
        name
        for name in invalid_arrays
        if store.read(f"{name}/{record_files.OUTGROWN_FEATURES}") is None
    ]
    if len(deleted_arrays) < len(invalid_arrays):
        reporter.say(
            f"note: {store.url} has no cached features for its new content yet. The next train, or "
            "pack --for, adds those that are missing."
        )
    if deleted_arrays:
        reporter.warn(
            f"{store.url}: its cached features ({', '.join(deleted_arrays)}) were deleted with "
            "the old content. The next train, or pack --for, computes them again for all frames."
        )
