"""Listing and registering the arrays of cached encoder features in a zarr store.

An array counts as finished once the consolidated metadata in the store's root lists it. Every
update of the store rewrites that metadata, so `pack` registers the surviving arrays again
afterwards.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe import record_files
from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io.output import OutputFolder
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import features
from vsodpipe.store.features import FeatureLayout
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
    except DataError, RefusedError, OSError, ValueError, KeyError, TypeError:
        return {}


def read_layouts(store: OutputFolder) -> dict[str, FeatureLayout]:
    """Return name -> layout of each finished feature array."""
    return select_feature_arrays(read_nodes(store))


def select_feature_arrays(nodes: Mapping[str, Any]) -> dict[str, FeatureLayout]:
    """Return the feature arrays among the result of `read_nodes`."""
    layouts = {name: features.read_layout(name, node) for name, node in nodes.items()}
    return {name: layout for name, layout in layouts.items() if layout is not None}


def has_features(url: str) -> bool:
    """Return whether a local store has any feature array, even an incomplete one."""
    return any(features.is_array_name(path.name) for path in Path(url).glob(features.PREFIX + "*"))


def register_array(store: OutputFolder, name: str, metadata: bytes) -> None:
    """Mark a feature array as finished, so that zarr and xarray see it."""
    if name in read_layouts(store):
        return
    store.write(f"{name}/{METADATA_FILE}", metadata)
    with _edit_nodes(store) as nodes:
        nodes[name] = json.loads(metadata)


def unregister_arrays(store: OutputFolder, names: Collection[str]) -> None:
    """Hide feature arrays from zarr and xarray, before they lose shards."""
    if names and (listed_names := read_layouts(store).keys() & set(names)):
        with _edit_nodes(store) as nodes:
            for name in listed_names:
                nodes.pop(name, None)


@contextmanager
def _edit_nodes(store: OutputFolder) -> Iterator[dict[str, Any]]:
    root = json.loads(store.read(METADATA_FILE) or b"")
    yield root["consolidated_metadata"]["metadata"]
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
