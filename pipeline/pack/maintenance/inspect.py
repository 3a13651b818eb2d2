"""The output of `vsodpipe store`, which shows what a store holds.

`describe` returns the values for `--json`, and `format_description` turns them into text.
`write_preview` draws the contact sheet of `--preview`. `has_stored_secrets` finds leaked passwords.
"""

import json
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

import numpy as np
from rich import filesize

from vsodpipe import record_files
from vsodpipe.arrays import SOFT_MASKS, STEPS, sort_names
from vsodpipe.attribute_table import AttributeTable, Value, format_value
from vsodpipe.datasets import array_files
from vsodpipe.errors import DataError, counted, few
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.io import images
from vsodpipe.io.output import OutputFolder
from vsodpipe.io.text import shown
from vsodpipe.manifest import preview as manifest_preview
from vsodpipe.pack.features import feature_index
from vsodpipe.pack.source import SkippedRecord
from vsodpipe.provenance.records.scanned import VIDEOS
from vsodpipe.redaction import has_secrets
from vsodpipe.resolve import differences
from vsodpipe.store import schema
from vsodpipe.store.fetch import Files
from vsodpipe.store.reader import Store
from vsodpipe.store.zip_files import ZipFiles

SUFFIXES = (".jpg", ".jpeg", ".png")
"""File types of a preview."""
LISTED_SIZES = 6
"""The most frequent frame sizes that a description names."""
LISTED_VALUES = 4
"""The most frequent values of an attribute that a description names."""
PREVIEW_ROWS = 24
"""Frames on a contact sheet."""


class ArrayDescription(TypedDict):
    """A pixel array in a `StoreDescription`."""

    frames: int
    """The number of frames that have this array."""
    codec: str


class FeatureDescription(TypedDict):
    """An array of cached features in a `StoreDescription`."""

    shape: list[int]
    """The shape of the features of one frame."""
    provenance: dict[str, Any]
    """The encoder, and the images that it was run on."""


class AttributeDescription(TypedDict):
    """An attribute of the videos in a `StoreDescription`."""

    type: str
    videos: int
    """The number of videos that have a value."""
    distinct: int
    frequent: list[tuple[Value, int]]
    """The most frequent values, each with its number of videos."""


class StoreDescription(TypedDict):
    """The result of `vsodpipe store --json`."""

    store: str
    dataset: str
    compression: str
    exact: bool
    changes: list[str]
    """How the stored pixels differ from the source files; empty for an exact store."""
    videos: int
    frames: int
    sizes: dict[str, int]
    """HEIGHTxWIDTH -> the number of frames."""
    arrays: dict[str, ArrayDescription]
    shards: int
    frames_a_shard: list[int]
    bytes: int
    fingerprint: str
    flow: dict[str, Any] | None
    flow_error: float | None
    renders_flow_images: bool
    cuts: int
    skipped: list[SkippedRecord]
    features: dict[str, FeatureDescription]
    attributes: dict[str, AttributeDescription]
    preview: NotRequired[str]
    """The file of `--preview`."""
    check: NotRequired[dict[str, Any]]
    """The `CheckResult` of `--check`."""


def describe(store: Store) -> StoreDescription:
    """Return the content of a store as JSON values."""
    counts = {key: int(store.has(key).sum()) for key in store.arrays}
    return {
        "store": store.url,
        "dataset": store.dataset,
        "compression": store.metadata["compression"],
        "exact": store.is_exact,
        "changes": [str(change) for change in differences.list_pixel_changes(store)],
        "videos": len(store.videos),
        "frames": len(store),
        "sizes": {"x".join(map(str, g.size)): g.frames for g in store.groups},
        "arrays": {key: {"frames": counts[key], "codec": store.codec(key)} for key in store.arrays},
        "shards": sum(group.shards for group in store.groups),
        "frames_a_shard": [group.shard for group in store.groups],
        "bytes": store.nbytes,
        "fingerprint": store.fingerprint,
        "flow": store.metadata.get("flow"),
        "flow_error": store.flow_error,
        "renders_flow_images": store.name_source("flow_picture") == "flow",
        "cuts": sum(len(store.cuts(video)) for video in range(len(store.videos))),
        "skipped": [
            cast(SkippedRecord, dict(entry)) for entry in store.metadata.get("skipped", ())
        ],
        "features": {
            name: {"shape": list(layout.shape), "provenance": dict(layout.provenance)}
            for name, layout in feature_index.read_layouts(OutputFolder(store.url)).items()
        },
        "attributes": _describe_attributes(store.read_attribute_table()),
    }


def _describe_attributes(table: AttributeTable) -> dict[str, AttributeDescription]:
    counts = {name: Counter(column.values()) for name, column in table.columns.items()}
    return {
        name: {
            "type": kind,
            "videos": counts[name].total(),
            "distinct": len(counts[name]),
            "frequent": counts[name].most_common(LISTED_VALUES),
        }
        for name, kind in table.kinds.items()
    }


def _format_attribute(name: str, attribute: AttributeDescription, video_count: int) -> str:
    values = [
        f"{shown(value, 30) if isinstance(value, str) else format_value(value)} ({count})"
        for value, count in attribute["frequent"]
    ]
    more = attribute["distinct"] - len(values)
    missing = video_count - attribute["videos"]
    return (
        f"  {name}: {attribute['type']}; {', '.join(values) or 'empty'}"
        + (f" and {more} more" if more else "")
        + (f"; missing in {counted(missing, 'video')}" if missing else "")
    )


def format_description(description: StoreDescription) -> list[str]:
    """Return the result of `describe` as lines of text."""
    counts = sorted(description["sizes"].items(), key=lambda entry: -entry[1])
    sizes = few([f"{count} of {size}" for size, count in counts], LISTED_SIZES)
    lines = [
        f"{description['store']}: {description['dataset']}, "
        f"{counted(description['videos'], 'video')}, compression {description['compression']}",
        f"{counted(description['frames'], 'frame')} (height x width): {sizes}",
    ]
    for name, array in description["arrays"].items():
        missing = description["frames"] - array["frames"]
        remark = f", missing in {counted(missing, 'frame')}" if missing else ""
        if name == SOFT_MASKS:
            remark = f", the grey levels of {counted(array['frames'], 'mask')}"
        lines.append(f"  {name}: {array['codec']}{remark}")
    if description["exact"]:
        lines.append("exact: its images and masks have the pixels of their source")
    else:
        lines.append(f"not exact: {'; '.join(description['changes'])}")
    if (max_error := description["flow_error"]) is not None:
        lines.append(f"flow vectors are at most {max_error:g} px from the computed ones")
    if description["renders_flow_images"]:
        lines.append("flow images are rendered from the vectors")
    for name, features in description["features"].items():
        origin = ", ".join(f"{key} {value}" for key, value in features["provenance"].items())
        lines.append(f"  {name}: float16 {'x'.join(map(str, features['shape']))} ({origin})")
    if description["attributes"]:
        lines.append("attributes of the videos:")
    for name, attribute in description["attributes"].items():
        lines.append(_format_attribute(name, attribute, description["videos"]))
    if description["cuts"]:
        lines.append(f"{counted(description['cuts'], 'cut')} between shots")
    lines += [f"skipped: {bad.get('reason')}" for bad in description["skipped"]]
    frame_size = filesize.decimal(description["bytes"] // description["frames"])
    size = f"{filesize.decimal(description['bytes'])}, {frame_size} per frame"
    shards = f"{counted(description['shards'], 'shard')} per array"
    lines.append(f"{size}, {shards}, fingerprint {description['fingerprint']}")
    return lines


def has_stored_secrets(store: Store) -> bool:
    """Return whether the source URLs in a store contain passwords or signatures.

    Earlier versions did not redact them. Only stores of decoded videos record such URLs.
    """
    if "skipped" not in store.metadata or store.container == "hdf5":
        return False
    texts = [json.dumps(store.metadata["skipped"])]
    with suppress(DataError, ValueError, KeyError, TypeError):  # `pack` reports these
        files_class = ZipFiles if store.container == "zip" else Files
        files = files_class(store.url, cache=None, cache_bytes=0)
        (source_list,) = files.read_whole([record_files.SOURCE_LIST])
        videos = json.loads(bytes(source_list))["attributes"]["videos"]
        texts += (f"{v.url} {v.labels.list_files()}" for v in VIDEOS.validate_python(videos))
    return any(map(has_secrets, texts))


def write_preview(file: Path, store: Store) -> int:
    """Write a contact sheet of a store and return its number of rows.

    Frames are evenly spaced; of a video with masks, only frames that have one. Raises DataError for
    a damaged store.
    """
    rows = [
        _make_preview_row(store, video, index) for video, index in _select_preview_frames(store)
    ]
    manifest_preview.save_sheet(file, rows)
    return len(rows)


def _select_preview_frames(store: Store) -> list[tuple[int, int]]:
    """Return evenly spaced pairs of video and frame number."""
    candidates = []
    for video in range(len(store.videos)):
        annotated = store.annotated(video)
        labelled_frames = [frame for frame, has_mask in enumerate(annotated) if has_mask]
        frames = labelled_frames or range(len(annotated))
        candidates += [(video, frame) for frame in frames]
    return images.sample_evenly(candidates, PREVIEW_ROWS)


def _make_preview_row(store: Store, video: int, frame: int) -> manifest_preview.Row:
    """Return one row of the contact sheet: a frame with its mask, flow and maps."""
    index = int(store.offsets[video]) + frame
    names = sort_names((*store.arrays, "flow_picture"))
    arrays = {name: store.read(video, frame, name) for name in names if store.has(name)[index]}
    panels = {"flow": arrays.get("flow_picture")}
    for array in (array for array in store.maps.values() if array.name in arrays):
        panels[array.title] = array_files.render_array(array, arrays[array.name])
    if "flow_backward" in arrays:
        panels["backward flow"] = store.read(video, frame, schema.BACKWARD_IMAGES)
    if "occlusion" in arrays:
        panels["occlusion"] = arrays["occlusion"] == 1
    # The vectors get a panel too, unless the flow image is rendered from them anyway.
    if "flow" in arrays and store.name_source("flow_picture") != "flow":
        # int16 (2, H, W) -> pixels (H, W, 2)
        flow = np.moveaxis(arrays["flow"], 0, -1).astype(np.float32) / np.float32(STEPS)
        panels["flow u, v"] = flow_to_picture(flow)
    label = store.dataset, store.videos[video], store.frames(video)[frame]
    mask = arrays["gt"] == 1 if "gt" in arrays else None
    return manifest_preview.make_row(label, arrays["img"], mask, panels)
