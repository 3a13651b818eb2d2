"""Keeping the cached features of unchanged videos when a store is updated.

A feature array must cover all frames, so it is *outgrown* once videos are added, changed or
removed. Two steps save its features:

1. At the commit, `plan_kept_features` keeps the shards of the array, and replaces its
   `zarr.json` by `outgrown.json`, which maps the new frame indices to the old rows.
2. When the same encoder caches features again, `adopt_features` moves or copies these rows into
   the new array.

No commit knows of the features of a read-only store in a cache folder. For these, `mark_outgrown`
does the first step.
"""

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import lru_cache
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray
from pydantic import NonNegativeInt, TypeAdapter

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features.feature_index import fingerprint_images
from vsodpipe.store import schema, shards
from vsodpipe.store.features import PREFIX, FeatureLayout
from vsodpipe.store.reader import Store
from vsodpipe.store.zarr_format import METADATA_FILE

_STORE_KEYS = ("images", "frames")
"""The keys of a provenance that describe the store, and not the encoder."""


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

    def locate_rows(self, frame_count: int) -> NDArray[np.int64]:
        """Return the row in this array for each frame of the store, -1 for a frame without one."""
        rows = np.full(frame_count, -1, np.int64)
        runs = [(0, 0, self.frames)] if self.runs is None else self.runs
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
    feature_files = [name for name in files if name.startswith(PREFIX)]
    if old_store is None or not feature_files:
        return set(), {}
    checksums = tables["stored_crc32c"][:, 0]  # the first column is `img`
    if np.array_equal(old_store.checksums("img"), checksums):
        return set(feature_files), {}
    old_indices = _find_old_indices(old_store, videos, tables["video_offset"], checksums)
    markers = {}
    outgrown_arrays = _read_arrays(output, feature_files, record_files.OUTGROWN_FEATURES)
    complete_arrays = _read_arrays(output, feature_files, METADATA_FILE)
    for folder, array in (outgrown_arrays | complete_arrays).items():
        # new frame index -> old frame index -> row in the array
        rows = np.where(old_indices < 0, -1, array.locate_rows(len(old_store))[old_indices])
        if runs := _find_frame_ranges(rows):
            marker = json.dumps(asdict(replace(array, runs=runs)))
            markers[f"{folder}/{record_files.OUTGROWN_FEATURES}"] = marker.encode()
    # zarr keeps the shards of an array in ARRAY/c/
    folders = tuple(f"{name.partition('/')[0]}/c/" for name in markers)
    return {name for name in feature_files if name.startswith(folders)}, markers


def mark_outgrown(output: OutputFolder, store: Store, layout: FeatureLayout) -> None:
    """In a cache folder, begin the array `layout`, and map the frames of `store` to the others.

    The `zarr.json` of each array there has the first row of each video, by the hash of its images.
    """
    checksums = store.checksums("img")
    spans = list(pairwise(store.offsets.tolist()))
    hashes = [fingerprint_images(checksums[start:stop]) for start, stop in spans]
    arrays = _read_arrays(output, output.match_files(f"{PREFIX}*/*"), METADATA_FILE)
    for folder in arrays.keys() - {layout.name}:
        metadata = json.loads(output.read(f"{folder}/{METADATA_FILE}") or b"")
        first_rows = metadata["attributes"].get("videos", {})
        runs = [
            (start, first_rows[images], stop - start)
            for images, (start, stop) in zip(hashes, spans, strict=True)
            if images in first_rows
        ]
        marker = f"{folder}/{record_files.OUTGROWN_FEATURES}"
        if arrays[folder].provenance.get("images") == layout.provenance["images"]:
            output.remove([marker])  # it is up to date, and serves another stage
        else:
            output.write(marker, json.dumps(asdict(replace(arrays[folder], runs=runs))).encode())
    metadata = json.loads(layout.encode_metadata())
    metadata["attributes"]["videos"] = dict(zip(hashes, store.offsets.tolist(), strict=False))
    output.write(f"{layout.name}/{METADATA_FILE}", json.dumps(metadata).encode())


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


def adopt_features(
    output: OutputFolder,
    make_layout: Callable[[int], FeatureLayout],
    frame_count: int,
    frames_by_shard: Mapping[int, list[int]],
) -> None:
    """Fill the shards of a new feature array from outgrown arrays of the same encoder.

    The outgrown arrays are then deleted, `outgrown.json` last, so an interrupted call can be
    repeated.

    Args:
        output: The folder of the store.
        make_layout: Returns the layout of the array for the first N frames of the store.
        frame_count: The length of the store.
        frames_by_shard: The frames that need features, by the number of their new shard.
    """
    new_layout = make_layout(frame_count)
    outgrown_arrays = _read_arrays(
        output, output.match_files(f"{PREFIX}*/*"), record_files.OUTGROWN_FEATURES
    )
    for folder, array in outgrown_arrays.items():
        files = set(output.list_files(folder))
        old_layout = FeatureLayout(array.provenance, array.frames, tuple(array.shape))
        if array.frames <= frame_count and make_layout(array.frames).name == folder:
            # Videos were only appended, so whole shards keep their numbers.
            old_layout = make_layout(array.frames)
            for number, shard_frames in frames_by_shard.items():
                if (
                    shard_frames[-1] < old_layout.frames
                    and old_layout.shard_file(number) in files
                    and old_layout != new_layout
                ):
                    output.move(old_layout.shard_file(number), new_layout.shard_file(number))
        elif _identify_encoder(old_layout) == _identify_encoder(new_layout):
            _copy_shards(
                output, old_layout, new_layout, array.locate_rows(frame_count), frames_by_shard
            )
        else:  # the features of another encoder
            continue
        marker = f"{folder}/{record_files.OUTGROWN_FEATURES}"
        if folder != new_layout.name:  # else the store has its earlier frames again
            output.remove(sorted(files - {marker}))
        output.remove([marker])
        output.remove_empty_folders()


def _identify_encoder(layout: FeatureLayout) -> tuple[dict[str, Any], tuple[int, ...]]:
    """Return a value that is equal for two feature arrays of the same encoder and shape."""
    origin = {key: value for key, value in layout.provenance.items() if key not in _STORE_KEYS}
    return origin, tuple(layout.shape)


def _copy_shards(
    output: OutputFolder,
    old_layout: FeatureLayout,
    new_layout: FeatureLayout,
    rows: NDArray[np.int64],
    frames_by_shard: Mapping[int, list[int]],
) -> None:
    """Copy features from the old array into each new shard that they can fill completely.

    `rows` has the old row of each frame of the store, or -1.
    """
    capacity = new_layout.shard_frames

    @lru_cache(maxsize=2)
    def read_chunks(number: int) -> dict[int, bytes]:
        """Return old row -> encoded features for one old shard; empty if it is damaged."""
        data = output.read(old_layout.shard_file(number)) or b""
        try:
            index = shards.parse_index(data[-shards.count_index_bytes(capacity) :], "", len(data))
        except DataError:  # its features are computed again
            return {}
        return {
            number * capacity + row: data[start : start + length]
            for row, (start, length) in enumerate(index.tolist())
            if start != shards.ABSENT
        }

    for number, frames in frames_by_shard.items():
        if (rows[frames] < 0).any():
            continue
        chunks: list[bytes | None] = [None] * capacity
        for frame, row in zip(frames, rows[frames].tolist(), strict=True):
            chunks[frame % capacity] = read_chunks(row // capacity).get(row)
        if sum(chunk is not None for chunk in chunks) == len(frames):
            output.write(new_layout.shard_file(number), shards.build_shard(chunks, capacity))


def _read_arrays(
    output: OutputFolder, files: Collection[str], metadata_name: str
) -> dict[str, OutgrownArray]:
    """Return folder -> description for the feature arrays among the store's `files`.

    `metadata_name` is `zarr.json` for the complete arrays, or `outgrown.json` for the outgrown
    ones. Arrays without a readable file of that name are left out.
    """
    arrays = {}
    for file in sorted(files):
        folder, _, rest = file.partition("/")
        if folder.startswith(PREFIX) and rest == metadata_name:
            try:
                values = json.loads(output.read(file) or b"")
                if metadata_name == METADATA_FILE:
                    frames, *shape = values["shape"]
                    provenance = values["attributes"]["provenance"]
                    values = {"frames": frames, "shape": shape, "provenance": provenance}
                arrays[folder] = _OUTGROWN_ARRAY.validate_python(values)
            except (ValueError, LookupError, TypeError):  # its features are computed again
                continue
    return arrays
