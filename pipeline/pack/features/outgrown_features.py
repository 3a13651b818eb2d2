"""Cached features of a store that has grown: those of its old frames are not computed again.

A feature array must cover all frames, so it is invalid once videos are appended. Its shards stay
in its folder, where `outgrown.json` replaces `zarr.json`. When the same encoder caches its features
again, they move to the new array.
"""

import json
from collections.abc import Collection, Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features.feature_index import METADATA, OUTGROWN
from vsodpipe.store.features import PREFIX, FeatureLayout


def make_markers(output: OutputFolder, files: Collection[str]) -> dict[str, bytes]:
    """Return the marker file of each feature array among `files` that is finished or outgrown."""
    counts = _read_frame_counts(output, files, OUTGROWN)
    counts |= _read_frame_counts(output, files, METADATA)
    return {
        f"{name}/{OUTGROWN}": json.dumps({"frames": frames}).encode()
        for name, frames in counts.items()
    }


def is_prefix(old: NDArray[np.uint32], new: NDArray[np.uint32]) -> bool:
    """Return whether the images with the checksums `new` begin with those of `old`."""
    return np.array_equal(old, new[: len(old)])


def list_frame_counts(output: OutputFolder) -> list[int]:
    """Return the frames that the store had for each outgrown array, the most first."""
    counts = _read_frame_counts(output, output.list_files(), OUTGROWN)
    return sorted(set(counts.values()), reverse=True)


def adopt_shards(
    output: OutputFolder, old: FeatureLayout, new: FeatureLayout, by_shard: Mapping[int, list[int]]
) -> None:
    """Move the shards of `old` that have all their frames of `by_shard` to `new`; delete the rest.

    The marker goes last, so an interrupted call can be repeated.
    """
    files = {file for file in output.list_files() if file.startswith(f"{old.name}/")}
    marker = f"{old.name}/{OUTGROWN}"
    if marker not in files:
        return
    for number, frames in by_shard.items():
        if frames[-1] < old.frames and old.shard_file(number) in files:
            output.move(old.shard_file(number), new.shard_file(number))
    output.remove(sorted(files - {marker}))
    output.remove([marker])
    output.remove_empty_folders()


def _read_frame_counts(output: OutputFolder, files: Collection[str], name: str) -> dict[str, int]:
    """Return the length of each feature array that has a readable file `name`, by its folder."""
    counts = {}
    for file in files:
        folder, _, rest = file.partition("/")
        if folder.startswith(PREFIX) and rest == name:
            try:
                values: Any = json.loads(output.read(file) or b"")
                counts[folder] = int(values["frames"] if name == OUTGROWN else values["shape"][0])
            except (ValueError, LookupError, TypeError):  # its features are computed again
                continue
    return counts
