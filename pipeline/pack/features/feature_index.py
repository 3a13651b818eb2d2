"""Which feature arrays a zarr store has: its consolidated metadata lists the finished ones."""

import hashlib
import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, RefusedError
from vsodpipe.io.output import OutputFolder
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.features import PREFIX

METADATA = "zarr.json"
OUTGROWN = "outgrown.json"
"""Replaces the metadata of an array when the frames of its store change."""


def fingerprint_images(checksums: NDArray[np.uint32]) -> str:
    """Return a hash of all stored images, from the checksum of each."""
    return hashlib.sha256(checksums.astype("<u4").tobytes()).hexdigest()[:16]


def list_arrays(store: OutputFolder) -> dict[str, dict[str, Any]]:
    """Return the zarr metadata of each finished feature array; empty for what is no zarr store."""
    try:
        arrays = json.loads(store.read(METADATA) or b"")["consolidated_metadata"]["metadata"]
        return {
            name: {**metadata, "provenance": dict(metadata["attributes"]["provenance"])}
            for name, metadata in arrays.items()
            if name.startswith(PREFIX) and name.removeprefix(PREFIX).isalnum()
        }
    except (DataError, RefusedError, OSError, ValueError, KeyError, TypeError, AttributeError):
        return {}


def has_features(url: str) -> bool:
    """Return whether a local store has a feature array, also an unfinished or outgrown one."""
    return any(Path(url).glob(f"{PREFIX}*"))


def register_array(store: OutputFolder, name: str, metadata: bytes) -> None:
    """Mark a feature array as finished, so that zarr and xarray see it."""
    if name in list_arrays(store):
        return
    store.write(f"{name}/{METADATA}", metadata)
    root = json.loads(store.read(METADATA) or b"")
    root["consolidated_metadata"]["metadata"][name] = json.loads(metadata)
    store.write(METADATA, json.dumps(root, indent=2).encode())


def register_kept_arrays(store: OutputFolder, before: Iterable[str]) -> None:
    """List those arrays of `before` again whose files outlived a rewrite of the metadata."""
    for name in before:
        metadata = store.read(f"{name}/{METADATA}")
        if metadata is not None:
            register_array(store, name, metadata)


def report_dropped_arrays(store: OutputFolder, before: Iterable[str], reporter: Reporter) -> None:
    """Report the feature arrays that a store had `before` a pack and has no longer."""
    ended = [name for name in before if store.read(f"{name}/{METADATA}") is None]
    dropped = [name for name in ended if store.read(f"{name}/{OUTGROWN}") is None]
    if len(dropped) < len(ended):
        reporter.say(
            f"note: {store.url} has no cached features for its new content yet. The next train, or "
            "pack --for, adds those that are missing."
        )
    if dropped:
        reporter.warn(
            f"{store.url}: its cached features ({', '.join(dropped)}) were deleted with the old "
            "content. The next train, or pack --for, computes them again for all frames."
        )
