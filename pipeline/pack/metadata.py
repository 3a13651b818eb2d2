"""The attributes and tables of a store, from its videos and the notes of its shards."""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

import cv2
import numpy as np
from numpy.typing import ArrayLike, NDArray

from vsodpipe import __version__
from vsodpipe.datasets import frame_names
from vsodpipe.flows import raw as flow_raw
from vsodpipe.io.derived import Record
from vsodpipe.pack.plan import PackPlan
from vsodpipe.pack.shard import Note, Size
from vsodpipe.store import schema

NOT_CONTENT = ("packed_from", "created_with", "skipped")
"""Attributes that the fingerprint leaves out: it covers the content, not where that came from."""


@dataclass(frozen=True)
class VideoRows:
    """The frames of one video in a store."""

    name: str
    size: Size
    frames: Sequence[str]
    """Their names."""
    has: Mapping[str, Sequence[bool]]
    """For each array but `img`, which frames have it."""
    cuts: Sequence[int] | None = None
    """Frames that begin a new shot; None if shot boundaries were not detected."""


@dataclass(frozen=True)
class Contents:
    """What a store holds, besides its videos."""

    dataset: str
    split: str | None
    compression: str
    arrays: tuple[str, ...]
    groups: Sequence[schema.SizeGroup]
    order: Sequence[ArrayLike]
    """For each group, the indices of its frames in the dataset."""
    flow: Mapping[str, Any] | None
    """Metadata of the flow images, else of the vectors."""
    vectors: Mapping[str, Any] | None
    record: Record
    colors_first: bool = True
    """Whether flow images were made at the native size, and then resized."""


def describe(plan: PackPlan, notes: Mapping[str, Note]) -> tuple[dict[str, Any], schema.Tables]:
    """Return attributes and tables of the store of a dataset's files."""
    split = plan.split
    vectors = plan.raw.record if plan.raw else None
    contents = Contents(
        dataset=split.dataset,
        split=split.split,
        compression=plan.options.compression,
        arrays=plan.arrays,
        groups=plan.groups,
        order=plan.order,
        flow=split.flow or vectors,
        vectors=vectors,
        record=plan.record,
    )
    entries = iter(plan.entries)
    videos = []
    for video in split.videos:
        files = [next(entries).files for _ in video.frames]
        has = {array: [array in frame for frame in files] for array in plan.arrays}
        names = [frame.name for frame in video.frames]
        videos.append(VideoRows(video.name, video.size, names, has, video.cuts))
    return describe_store(contents, videos, notes.values())


def describe_store(
    contents: Contents, videos: Iterable[VideoRows], notes: Iterable[Note]
) -> tuple[dict[str, Any], schema.Tables]:
    """Return attributes and tables; `notes` are those of all shards, group by group."""
    names, tables = _tabulate_videos(videos, contents.arrays)
    groups = []
    remaining = iter(notes)
    stored = np.zeros((len(tables["frame_name"]), len(contents.arrays)), np.uint32)
    source = stored.copy()
    for group, indices in zip(contents.groups, contents.order, strict=True):
        order = np.asarray(indices, np.int64)
        sizes: dict[str, list[int]] = {array: [] for array in contents.arrays}
        for start in range(0, group.frames, group.shard):
            note = next(remaining)
            rows = order[start : start + group.shard]
            for column, array in enumerate(contents.arrays):
                stored[rows, column] = note["stored"][array]
                source[rows, column] = note["source"][array]
                sizes[array].append(note["bytes"][array])
        groups.append(group.model_copy(update={"bytes": {a: (*n,) for a, n in sizes.items()}}))
        if group.path:
            tables[group.named("order")] = order
    tables |= {"stored_crc32c": stored, "source_crc32c": source}
    return _list_attributes(contents, names, groups, tables), tables


def _list_attributes(
    contents: Contents, videos: list[str], groups: list[schema.SizeGroup], tables: schema.Tables
) -> dict[str, Any]:
    vectors = contents.vectors
    attributes: dict[str, Any] = {
        "schema": {"name": schema.SCHEMA, "version": schema.VERSION},
        "dataset": contents.dataset,
        "split": contents.split,
        "compression": contents.compression,
        "arrays": list(contents.arrays),
        "color": "RGB",
        "resize": {
            "pictures": "area, linear where enlarged",
            "gt": "nearest",
            "flow": "as pictures, u and v scaled",
            "flow_picture": f"made {'before' if contents.colors_first else 'after'} the resize",
            "library": f"opencv {cv2.__version__}",
        },
        "videos": videos,
        "groups": [group.model_dump(mode="json") for group in groups],
        "flow": contents.flow,
        "flow_vectors": {
            "record": vectors,
            "direction": f"t -> t+{(vectors or {}).get('gap', 1)}",
            "last_frame": (vectors or {}).get("tail", "missing"),
        },
        **({"has_cuts": True} if "cut" in tables else {}),
        "packed_from": asdict(contents.record),
        "created_with": f"vsodpipe {__version__}",
    }
    return {**attributes, "fingerprint": _hash_content(attributes, tables)}


def _hash_content(attributes: Mapping[str, Any], tables: schema.Tables) -> str:
    """Return the fingerprint of a store. The tables cover the pixels through their checksums."""
    digest = hashlib.sha256()
    content = {key: value for key, value in attributes.items() if key not in NOT_CONTENT}
    digest.update(json.dumps(content, sort_keys=True).encode())
    for name in sorted(set(tables) - {"source_crc32c"}):
        digest.update(np.ascontiguousarray(tables[name]).tobytes())
    return digest.hexdigest()[:16]


def _number_frames(names: Sequence[str]) -> list[int]:
    """Return the frame numbers in the names, or 0, 1, ... if there are none or only times."""
    if all(name.isascii() and name.isdigit() for name in names):  # a shortcut for video files
        numbers = {name: int(name) for name in names}
    else:
        numbers = frame_names.parse_frame_numbers(names)
    if len(numbers) < len(names) or frame_names.are_times(names):
        return list(range(len(names)))
    return [numbers[name] for name in names]


def _tabulate_videos(
    videos: Iterable[VideoRows], arrays: Sequence[str]
) -> tuple[list[str], schema.Tables]:
    """Return the names of the videos and their tables, with one video in memory at a time."""
    names = []
    sizes = []
    encoded_names = []
    columns: dict[str, list[NDArray[Any]]] = {}
    has_cuts = False
    for video in videos:
        names.append(video.name)
        sizes.append(video.size)
        encoded_names.append(flow_raw.encode_names(list(video.frames)))
        cut = np.zeros(len(video.frames), bool)
        cut[list(video.cuts or ())] = True
        has_cuts |= video.cuts is not None
        rows = {f"has_{a}": np.array(video.has[a], bool) for a in arrays if a != "img"}
        rows |= {"source_frame": np.array(_number_frames(video.frames)).astype(np.int32)}
        for name, values in {**rows, "cut": cut}.items():
            columns.setdefault(name, []).append(values)
    offsets = np.cumsum([0, *map(len, encoded_names)], dtype=np.int64)
    frame_name = np.zeros((offsets[-1], max(part.shape[1] for part in encoded_names)), np.uint8)
    for start, part in zip(offsets, encoded_names, strict=False):
        frame_name[start : start + len(part), : part.shape[1]] = part
    tables = {name: np.concatenate(parts) for name, parts in columns.items()}
    if not has_cuts:
        del tables["cut"]
    tables |= {"video_offset": offsets, "video_size": np.array(sizes, np.int32)}
    return names, {**tables, "frame_name": frame_name}
