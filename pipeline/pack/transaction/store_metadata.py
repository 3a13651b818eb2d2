"""Building the metadata and the tables of a store from the notes of its shards.

The *metadata* is the JSON in the root of the store, which zarr calls attributes. The *tables* are
arrays with a row for each frame or video, such as names and checksums; see `store/tables.toml`.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from itertools import pairwise
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe import __version__
from vsodpipe.arrays import SOFT_MASKS
from vsodpipe.datasets.naming import frame_names
from vsodpipe.flows.output import raw as flow_raw
from vsodpipe.manifest import inheritance
from vsodpipe.pack.source import PackVideo, Provenance
from vsodpipe.pack.transaction.journal import ShardNote
from vsodpipe.pack.writer.layout import (
    ShardLayout,
    add_soft_array,
)
from vsodpipe.store import (
    frame_facts,
    optional_tables,
    pack_record,
    schema,
    shards,
)
from vsodpipe.store.content_hash import hash_content


def describe_store(
    layout: ShardLayout[Any],
    provenance: Provenance,
    notes: Iterable[ShardNote],
    stored_rows: Mapping[str, schema.Tables],
) -> tuple[dict[str, Any], schema.Tables]:
    """Return the metadata and the tables of a store whose shards are all written.

    `notes` are in the order of `layout.shards`. `stored_rows` has the rows of each unchanged video
    in the old tables, by its name.
    """
    tables = _build_store_tables(layout, stored_rows)

    # Gather the notes. Only they show whether any mask is soft, that is, has grey levels.
    remaining_notes = iter(notes)
    offsets = layout.offsets
    arrays = add_soft_array(layout.arrays)
    stored_crcs = np.zeros((offsets[-1], len(arrays)), np.uint32)
    source_crcs = stored_crcs.copy()
    is_soft = np.zeros(offsets[-1], bool)
    shard_bytes: dict[tuple[str, str], list[int]] = defaultdict(list)  # by group and array
    for group, videos in layout.groups:
        ranges = [np.arange(offsets[n], offsets[n + 1], dtype=np.int64) for n in videos]
        group_frames = np.concatenate(ranges)
        for start in range(0, group.frames, group.shard):
            note = next(remaining_notes)
            rows = group_frames[start : start + group.shard]
            if "soft_rows" in note:
                is_soft[rows[note["soft_rows"]]] = True
            else:  # an earlier version has begun this job
                provenance = replace(provenance, keeps_soft_masks=False)
            note = _complete_note(note, group.shard)
            for column, array in enumerate(arrays):
                stored_crcs[rows, column] = note["stored"][array]
                source_crcs[rows, column] = note["source"][array]
                shard_bytes[group.path, array].append(note["bytes"][array])
        if group.path:  # one of several groups: record which frames of the store it holds
            tables[group.named("order")] = group_frames

    if is_soft.any():
        tables[f"has_{SOFT_MASKS}"] = is_soft
    else:  # no mask has grey levels, so the store gets no array for them
        columns = [arrays.index(array) for array in layout.arrays]
        stored_crcs = stored_crcs.take(columns, axis=1)
        source_crcs = source_crcs.take(columns, axis=1)
        arrays = layout.arrays
    tables |= {"stored_crc32c": stored_crcs, "source_crc32c": source_crcs}
    groups = []
    for group, _ in layout.groups:
        shard_sizes = {array: tuple(shard_bytes[group.path, array]) for array in arrays}
        groups.append(group.model_copy(update={"bytes": shard_sizes}))
    return _build_metadata(layout, arrays, provenance, groups, tables), tables


def _build_metadata(
    layout: ShardLayout[Any],
    arrays: Sequence[str],
    provenance: Provenance,
    groups: list[schema.SizeGroup],
    tables: schema.Tables,
) -> dict[str, Any]:
    """Return the metadata of the store, with its fingerprint."""
    vectors = provenance.vectors
    compression = layout.settings.compression
    flow_error = provenance.flow_error if "flow" in layout.arrays else None
    coloring = "before" if provenance.is_colored_first else "after"
    metadata: dict[str, Any] = {
        "schema": {
            "name": schema.SCHEMA,
            "version": schema.choose_version(compression, arrays),
        },
        "dataset": provenance.dataset,
        "split": provenance.split,
        "compression": compression,
        "arrays": list(arrays),
        "color": "RGB",
        "resize": {
            "pictures": "area, linear where enlarged",
            "gt": "nearest",
            "flow": "as pictures, u and v scaled",
            "flow_picture": f"made {coloring} the resize",
            "library": f"opencv {cv2.__version__}",
        },
        "videos": [video.name for video in layout.videos],
        "groups": [group.model_dump(mode="json") for group in groups],
        "flow": provenance.flow,
        "flow_vectors": {
            "record": vectors,
            "direction": f"t -> t+{(vectors or {}).get('gap', 1)}",
            "last_frame": (vectors or {}).get("tail", "missing"),
            **({} if flow_error is None else {"max_error": flow_error}),
        },
        **({"has_cuts": True} if "cut" in tables else {}),
        **({inheritance.METADATA_KEY: provenance.part} if provenance.part else {}),
        pack_record.KEY: asdict(provenance.record),
        "created_with": f"vsodpipe {__version__}",
    }
    metadata["fingerprint"] = hash_content(metadata, tables)
    metadata |= {flag: True for name, flag in schema.FACT_TABLES.items() if name in tables}
    if table_fingerprints := optional_tables.fingerprint_tables(metadata, tables):
        metadata[optional_tables.METADATA_KEY] = table_fingerprints
    if ratios := {v.name: v.pixel_ratio for v in layout.videos if v.pixel_ratio != 1}:
        metadata["pixel_ratios"] = ratios
    if provenance.keeps_soft_masks:
        metadata["keeps_soft_masks"] = True
    if provenance.has_lossy_source:
        metadata["has_lossy_source"] = True
    if provenance.skipped is not None:
        metadata["skipped"] = [video.as_record() for video in provenance.skipped]
    return metadata


def _number_frames(names: Sequence[str]) -> list[int]:
    """Return the number in each frame name; 0, 1, ... if numbers are missing or are timestamps."""
    if all(name.isascii() and name.isdigit() for name in names):  # a shortcut for video files
        numbers = {name: int(name) for name in names}
    else:
        numbers = frame_names.parse_frame_numbers(names)
    if len(numbers) < len(names) or frame_names.are_times(names):
        return list(range(len(names)))
    return [numbers[name] for name in names]


def _build_store_tables(
    layout: ShardLayout[Any], stored_rows: Mapping[str, schema.Tables]
) -> schema.Tables:
    """Return all tables except the checksums, by concatenating the tables of each video.

    Frame names are rows of bytes, padded with zeros to the longest name.
    """
    videos: Sequence[PackVideo] = layout.videos
    tables_by_video = [
        stored_rows.get(video.name) or _build_video_tables(video, layout) for video in videos
    ]
    frame_count = layout.offsets[-1]
    name_bytes = max(video_tables["frame_name"].shape[1] for video_tables in tables_by_video)
    tables: dict[str, NDArray[Any]] = {
        f"has_{array}": np.zeros(frame_count, bool) for array in layout.arrays if array != "img"
    }
    tables["source_frame"] = np.zeros(frame_count, np.int32)
    names = np.zeros((frame_count, name_bytes), np.uint8)
    cut = np.zeros(frame_count, bool)
    for video, video_tables, (start, stop) in zip(
        videos, tables_by_video, pairwise(layout.offsets), strict=True
    ):
        for name in tables.keys() & video_tables.keys():
            tables[name][start:stop] = video_tables[name]
        names[start:stop, : video_tables["frame_name"].shape[1]] = video_tables["frame_name"]
        for frame in video.cuts or ():
            cut[start + frame] = True
    while not names[:, -1].any():  # trim padding that only a removed video needed
        names = names[:, :-1]
    if any(video.cuts is not None for video in videos):
        tables["cut"] = cut
    tables |= frame_facts.join_tables(tables_by_video, layout.offsets)
    tables["video_offset"] = np.array(layout.offsets, np.int64)
    tables["video_size"] = np.array([video.size for video in videos], np.int32)
    return {**tables, "frame_name": np.ascontiguousarray(names)}


def _build_video_tables(video: PackVideo, layout: ShardLayout[Any]) -> schema.Tables:
    """Return for each frame of one video its name, number and facts, and which arrays it has."""
    names = list(video.list_names())
    arrays = video.hash_arrays(layout.settings).keys() - {"img"}
    return {
        "frame_name": flow_raw.encode_names(names),
        "source_frame": np.array(_number_frames(names)).astype(np.int32),
        **{f"has_{array}": np.array(video.list_present(array), bool) for array in arrays},
        **video.facts.to_tables(),
    }


def _complete_note(note: ShardNote, capacity: int) -> ShardNote:
    """Return a shard's note (its sizes and checksums) with entries for `gt.soft`.

    A shard without soft masks gets the entries of an empty file. `capacity` is the number of frames
    per shard.
    """
    if note.get("soft_rows"):
        return note
    empty_shard_bytes = shards.count_index_bytes(capacity)
    return ShardNote(
        bytes={**note["bytes"], SOFT_MASKS: empty_shard_bytes},
        stored={**note["stored"], SOFT_MASKS: 0},
        source={**note["source"], SOFT_MASKS: 0},
    )
