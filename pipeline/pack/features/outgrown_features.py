"""Knowing which cached features are still valid after an update of their store.

A feature array has a row for each frame, so it is *outgrown* once videos are added, changed or
removed. At the commit, `plan_kept_features` keeps the shards of the array, and replaces its
`zarr.json` by `outgrown.json`, which maps the new frame indices to the old rows. An unfinished
array has that file too. `adoption` later takes these rows into a new array.

No commit knows of the features of a read-only store in a cache folder. There, the `zarr.json` of an
array has the first row of each video, by the hash of its images.
"""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray
from pydantic import NonNegativeInt, TypeAdapter

from vsodpipe import record_files
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features.feature_index import fingerprint_images
from vsodpipe.store import features, schema
from vsodpipe.store.features import FeatureLayout
from vsodpipe.store.reader import Store
from vsodpipe.store.zarr_format import METADATA_FILE

_MARKER = record_files.OUTGROWN_FEATURES


@dataclass(frozen=True)
class OutgrownArray:
    """The content of `outgrown.json`. Earlier versions wrote only `frames`."""

    frames: NonNegativeInt
    """Length of the array."""
    shape: Sequence[int] = ()
    provenance: Mapping[str, Any] = field(default_factory=dict)
    runs: Sequence[tuple[NonNegativeInt, NonNegativeInt, NonNegativeInt]] | None = None
    """Ranges of consecutive frames, as (first frame in the store, first row in the array, length).

    None if videos were only appended, so that frame i is row i.
    """

    def locate_rows(self, store: Store) -> NDArray[np.int64]:
        """Return the row in this array for each frame of the store, -1 for a frame without one."""
        rows = np.full(len(store), -1, np.int64)
        runs = self.runs
        first_images = fingerprint_images(store.checksums("img")[: self.frames])
        if runs is None or self.provenance.get("images") == first_images:
            runs = [(0, 0, self.frames)]
        for first_frame, first_row, length in runs:
            run_rows = rows[first_frame : first_frame + length]
            run_rows[:] = np.arange(first_row, first_row + len(run_rows))
        return rows


_OUTGROWN_ARRAY = TypeAdapter(OutgrownArray)


def plan_kept_features(
    output: OutputFolder,
    files: Collection[str],
    old_store: Store | None,
    videos: Sequence[str],
    tables: schema.Tables,
) -> tuple[set[str], dict[str, bytes]]:
    """Decide which cached features outlive an update of the store in `output`.

    `files` are the files of `old_store`. `videos` and `tables` describe the new content.

    Returns:
        The feature files to keep, and the name and content of each `outgrown.json` to write.
    """
    feature_files = {name for name in files if features.is_array_name(name.partition("/")[0])}
    if old_store is None or not feature_files:
        return set(), {}
    checksums = tables["stored_crc32c"][:, 0]  # the first column is `img`
    if np.array_equal(old_store.checksums("img"), checksums):
        return feature_files, {}
    old_indices = _find_old_indices(old_store, videos, tables["video_offset"], checksums)
    markers = {}
    for folder, array in read_arrays(output, feature_files, old_store).items():
        # new frame index -> old frame index -> row in the array
        rows = np.where(old_indices < 0, -1, array.locate_rows(old_store)[old_indices])
        if runs := _find_frame_ranges(rows):
            marker = json.dumps(asdict(replace(array, runs=runs)))
            markers[f"{folder}/{_MARKER}"] = marker.encode()
    # zarr keeps the shards of an array in ARRAY/c/
    folders = tuple(f"{name.partition('/')[0]}/c/" for name in markers)
    return {name for name in feature_files if name.startswith(folders)}, markers


def mark_unfinished(output: OutputFolder, layout: FeatureLayout) -> None:
    """Describe a new array of a store, so that its shards can be found if it is never finished."""
    array = OutgrownArray(layout.frames, layout.shape, layout.provenance, runs=())
    output.write(f"{layout.name}/{_MARKER}", json.dumps(asdict(array)).encode())


def mark_finished(output: OutputFolder, layout: FeatureLayout) -> None:
    marker = f"{layout.name}/{_MARKER}"
    if output.read(marker) is not None:  # a store that has all features may be read-only
        output.remove([marker])


def describe_cached_array(output: OutputFolder, store: Store, layout: FeatureLayout) -> None:
    """Describe a new array in a cache folder, together with the videos of its `store`."""
    node = json.loads(layout.encode_metadata())
    node["attributes"]["videos"] = {images: span.start for images, span in _hash_videos(store)}
    output.write(f"{layout.name}/{METADATA_FILE}", json.dumps(node).encode())


def _hash_videos(store: Store) -> Iterator[tuple[str, range]]:
    """Yield the hash of the images of each video, and the indices of its frames."""
    checksums = store.checksums("img")
    for start, stop in pairwise(store.offsets.tolist()):
        yield fingerprint_images(checksums[start:stop]), range(start, stop)


def _find_old_indices(
    old_store: Store,
    videos: Sequence[str],
    offsets: NDArray[np.int64],
    checksums: NDArray[np.uint32],
) -> NDArray[np.int64]:
    """Return the index in `old_store` of each new frame; -1 if its video is new or changed."""
    old_indices = np.full(len(checksums), -1, np.int64)
    old_checksums = old_store.checksums("img")
    old_ranges = [range(start, stop) for start, stop in pairwise(old_store.offsets)]
    spans = dict(zip(old_store.videos, old_ranges, strict=True))
    for name, start, stop in zip(videos, offsets, offsets[1:], strict=False):
        span = spans.get(name, range(0))
        if np.array_equal(old_checksums[span.start : span.stop], checksums[start:stop]):
            old_indices[start:stop] = np.arange(span.start, span.stop)
    return old_indices


def _find_frame_ranges(rows: NDArray[np.int64]) -> list[tuple[int, int, int]]:
    """Compress the row of each frame into ranges; this inverts `OutgrownArray.locate_rows`.

    The rows `[5, 6, -1, 0]` give `[(0, 5, 2), (3, 0, 1)]`.
    """
    # Within a run, row minus frame is constant. Frames without a row get an impossible shift.
    shifts = np.where(rows < 0, -2 * len(rows), rows - np.arange(len(rows)))
    run_starts = (np.flatnonzero(np.diff(shifts)) + 1).tolist()
    runs = []
    for start, stop in pairwise([0, *run_starts, len(rows)]):
        if rows[start] >= 0:
            runs.append((start, int(rows[start]), stop - start))
    return runs


def read_arrays(
    output: OutputFolder, files: Collection[str], store: Store
) -> dict[str, OutgrownArray]:
    """Return name -> description of the feature arrays among `files`, finished or not.

    An array without a readable description is left out, so its features are computed again.
    """
    arrays = {}
    for name in sorted({file.partition("/")[0] for file in files}):
        node_file = f"{name}/{METADATA_FILE}"
        marker = f"{name}/{_MARKER}"
        with suppress(ValueError, TypeError):
            if node_file in files:
                node = json.loads(output.read(node_file) or b"")
                if layout := features.read_layout(name, node):
                    runs = _match_videos(store, node["attributes"].get("videos", {}))
                    arrays[name] = OutgrownArray(
                        layout.frames, layout.shape, layout.provenance, runs
                    )
            elif marker in files and features.is_array_name(name):
                arrays[name] = _OUTGROWN_ARRAY.validate_json(output.read(marker) or b"")
    return arrays


def _match_videos(store: Store, first_rows: Mapping[str, int]) -> list[tuple[int, int, int]]:
    """Return `OutgrownArray.runs` for the videos of an array in a cache folder."""
    if not first_rows:
        return []
    return [
        (span.start, first_rows[images], len(span))
        for images, span in _hash_videos(store)
        if images in first_rows
    ]
