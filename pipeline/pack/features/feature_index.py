"""Which feature arrays a zarr store has: its consolidated metadata lists the finished ones."""

import hashlib
import json
import os
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import VsodpipeError
from vsodpipe.io.output import OutputFolder
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.features import PREFIX

METADATA = "zarr.json"
OUTGROWN = "outgrown.json"
"""Replaces the metadata of an array when frames are appended, and has its number of `frames`."""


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
    except (VsodpipeError, OSError, ValueError, KeyError, TypeError, AttributeError):
        return {}


def register_array(store: OutputFolder, name: str, metadata: bytes) -> None:
    """Mark a feature array as finished, so that zarr and xarray see it."""
    if name in list_arrays(store):
        return
    store.write(f"{name}/{METADATA}", metadata)
    root = json.loads(store.read(METADATA) or b"")
    root["consolidated_metadata"]["metadata"][name] = json.loads(metadata)
    store.write(METADATA, json.dumps(root, indent=2).encode())


def carry_over_arrays(old: Path, new: Path, checksums: NDArray[np.uint32]) -> None:
    """Give a store that replaces `old` its feature arrays, if their images are the same.

    So the features survive new flow or masks. `checksums` are those of the new images.
    """
    for name, metadata in list_arrays(OutputFolder(str(old))).items():
        if metadata["provenance"].get("images") == fingerprint_images(checksums):
            with suppress(OSError):  # without hard links, they are computed again
                shutil.rmtree(new / name, ignore_errors=True)
                shutil.copytree(old / name, new / name, copy_function=os.link)
                register_array(OutputFolder(str(new)), name, (old / name / METADATA).read_bytes())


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
            f"note: {store.url} has no cached features for its new frames yet. The next train, or "
            "pack --for, adds them."
        )
    if dropped:
        reporter.warn(
            f"{store.url}: its cached features ({', '.join(dropped)}) were deleted with the old "
            "content. The next train, or pack --for, computes them again for all frames."
        )
