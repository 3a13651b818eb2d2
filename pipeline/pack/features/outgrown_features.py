"""Cached features of a store whose videos have changed: those of the others are kept.

A feature array must cover all frames, so it is invalid once videos are added, changed or removed.
Its shards stay in its folder, where `outgrown.json` replaces `zarr.json`. When the same encoder
caches its features again, they go into the new array.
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

from vsodpipe.errors import DataError
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features.feature_index import METADATA, OUTGROWN
from vsodpipe.store import schema, shards
from vsodpipe.store.features import PREFIX, FeatureLayout
from vsodpipe.store.reader import Store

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
    """First frame in the store, first row in the array and length of each series of frames that it
    has; None if the store begins with all of them."""

    def locate_rows(self, frames: int) -> NDArray[np.int64]:
        """Return the row of each of the store's `frames` in the array, -1 if it has none."""
        rows = np.full(frames, -1, np.int64)
        for start, row, length in [(0, 0, self.frames)] if self.runs is None else self.runs:
            part = rows[start : start + length]
            part[:] = np.arange(row, row + len(part))
        return rows


_OUTGROWN_ARRAY = TypeAdapter(OutgrownArray)


def plan_survival(
    output: OutputFolder,
    files: Collection[str],
    old: Store | None,
    videos: Sequence[str],
    tables: schema.Tables,
) -> tuple[set[str], dict[str, bytes]]:
    """Return the files of cached features that stay, and new files that mark arrays as outgrown.

    `files` are those of the store `old`; `videos` and `tables` describe its new content.
    """
    cached = [name for name in files if name.startswith(PREFIX)]
    if old is None or not cached:
        return set(), {}
    checksums = tables["stored_crc32c"][:, 0]
    if np.array_equal(old.checksums("img"), checksums):
        return set(cached), {}
    origins = _find_origins(old, videos, tables["video_offset"], checksums)
    markers = {}
    arrays = _read_arrays(output, cached, OUTGROWN) | _read_arrays(output, cached, METADATA)
    for folder, array in arrays.items():
        rows = np.where(origins < 0, -1, array.locate_rows(len(old))[origins])
        if runs := _find_runs(rows):
            marker = json.dumps(asdict(replace(array, runs=runs)))
            markers[f"{folder}/{OUTGROWN}"] = marker.encode()
    folders = tuple(f"{name.partition('/')[0]}/c/" for name in markers)
    return {name for name in cached if name.startswith(folders)}, markers


def _find_origins(
    old: Store, videos: Sequence[str], offsets: NDArray[np.int64], checksums: NDArray[np.uint32]
) -> NDArray[np.int64]:
    """Return the index in `old` of each new frame whose video is unchanged, -1 for the others."""
    origins = np.full(len(checksums), -1, np.int64)
    old_checksums = old.checksums("img")
    spans = dict(zip(old.videos, map(range, old.offsets, old.offsets[1:]), strict=True))
    for name, start, stop in zip(videos, offsets, offsets[1:], strict=False):
        span = spans.get(name, range(0))
        if np.array_equal(old_checksums[span.start : span.stop], checksums[start:stop]):
            origins[start:stop] = np.arange(span.start, span.stop)
    return origins


def _find_runs(rows: NDArray[np.int64]) -> list[tuple[int, int, int]]:
    """Return the `runs` of an array in which the frames of a store have these `rows`."""
    steps = np.where(rows < 0, -2 * len(rows), rows - np.arange(len(rows)))
    edges = [0, *(np.flatnonzero(np.diff(steps)) + 1).tolist(), len(rows)]
    return [(a, int(rows[a]), b - a) for a, b in pairwise(edges) if rows[a] >= 0]


def adopt_features(
    output: OutputFolder,
    lay_out: Callable[[int], FeatureLayout],
    frames: int,
    by_shard: Mapping[int, list[int]],
) -> None:
    """Give a new array the shards that outgrown ones of its encoder have all frames of.

    These are then deleted, their marker last, so an interrupted call can be repeated. `lay_out`
    returns the array for the first so many of the store's `frames`, and `by_shard` has the frames
    that need features.
    """
    new = lay_out(frames)
    for folder, array in _read_arrays(output, output.match_files(f"{PREFIX}*/*"), OUTGROWN).items():
        files = set(output.list_files(folder))
        old = FeatureLayout(array.provenance, array.frames, tuple(array.shape))
        if array.frames <= frames and lay_out(array.frames).name == folder:  # only appended to
            old = lay_out(array.frames)
            for number, part in by_shard.items():
                if part[-1] < old.frames and old.shard_file(number) in files and old != new:
                    output.move(old.shard_file(number), new.shard_file(number))
        elif _describe_encoder(old) == _describe_encoder(new):
            _copy_shards(output, old, new, array.locate_rows(frames), by_shard)
        else:
            continue
        marker = f"{folder}/{OUTGROWN}"
        if folder != new.name:  # else the store has its earlier frames again
            output.remove(sorted(files - {marker}))
        output.remove([marker])
        output.remove_empty_folders()


def _describe_encoder(layout: FeatureLayout) -> tuple[dict[str, Any], tuple[int, ...]]:
    origin = {key: value for key, value in layout.provenance.items() if key not in _STORE_KEYS}
    return origin, tuple(layout.shape)


def _copy_shards(
    output: OutputFolder,
    old: FeatureLayout,
    new: FeatureLayout,
    rows: NDArray[np.int64],
    by_shard: Mapping[int, list[int]],
) -> None:
    """Write each shard of `new` whose frames all have features in `old`, at these `rows`."""
    capacity = new.shard_frames

    @lru_cache(maxsize=2)
    def read_chunks(number: int) -> dict[int, bytes]:
        data = output.read(old.shard_file(number)) or b""
        try:
            index = shards.parse_index(data[-shards.count_index_bytes(capacity) :], "", len(data))
        except DataError:  # its features are computed again
            return {}
        return {
            number * capacity + row: data[start : start + length]
            for row, (start, length) in enumerate(index.tolist())
            if start != shards.ABSENT
        }

    for number, frames in by_shard.items():
        if (rows[frames] < 0).any():
            continue
        chunks: list[bytes | None] = [None] * capacity
        for frame, row in zip(frames, rows[frames].tolist(), strict=True):
            chunks[frame % capacity] = read_chunks(row // capacity).get(row)
        if sum(chunk is not None for chunk in chunks) == len(frames):
            output.write(new.shard_file(number), shards.build_shard(chunks, capacity))


def _read_arrays(
    output: OutputFolder, files: Collection[str], name: str
) -> dict[str, OutgrownArray]:
    """Return each feature array that has a readable file `name`, by its folder."""
    arrays = {}
    for file in sorted(files):
        folder, _, rest = file.partition("/")
        if folder.startswith(PREFIX) and rest == name:
            try:
                values = json.loads(output.read(file) or b"")
                if name == METADATA:
                    frames, *shape = values["shape"]
                    provenance = values["attributes"]["provenance"]
                    values = {"frames": frames, "shape": shape, "provenance": provenance}
                arrays[folder] = _OUTGROWN_ARRAY.validate_python(values)
            except (ValueError, LookupError, TypeError):  # its features are computed again
                continue
    return arrays
