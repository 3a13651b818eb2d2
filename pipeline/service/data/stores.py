"""The videos and frames of stores, for listings and the viewer."""

import os
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe import record_files
from vsodpipe.datasets.masks.objects import colour_objects
from vsodpipe.io import images
from vsodpipe.pack.sources.decoded.label_arrays import to_file_list
from vsodpipe.provenance.records.scanned import Labels
from vsodpipe.runtime.stamps import Stamp
from vsodpipe.store.reader import Store

JPEG_QUALITY = 88
"""Quality of the images in the viewer."""
OPEN_STORES = 8
"""Number of stores that stay open for the viewer."""
_ARRAYS = {"img": "img", "gt": "gt", "flow": "flow_picture", "objects": "object_ids"}
"""The array that is shown for each key; a store with only vectors renders its flow images."""


def locate_metadata(store: Path) -> Path:
    """Return the file of a store that changes last when it is packed."""
    return store / "zarr.json" if store.is_dir() else store


def is_decoded(store: Path) -> bool:
    """Return whether a store was made by decoding videos, and so lists their files."""
    return (store / record_files.SOURCE_LIST).is_file()


def list_label_files(labels: Labels) -> list[str]:
    """Return the masks and maps of a stored video, behind the links that `pack` has made."""
    entries = (entry for files in labels.list_files().values() for entry in files)
    files = (file for entry in entries for file in to_file_list(entry or ()))
    return list(map(_follow_link, files))


def _follow_link(file: str) -> str:
    """Return the target of a link. Unlike `realpath`, this keeps the spelling of the data root."""
    if not os.path.islink(file):
        return file
    return os.path.normpath(os.path.join(os.path.dirname(file), os.readlink(file)))


def open_store(path: Path) -> Store:
    """Return the store at `path` as it is now. Raises DataError and OSError."""
    return _open_version(path, Stamp.from_status(locate_metadata(path).stat()))


@lru_cache(OPEN_STORES)
def _open_version(path: Path, _stamp: Stamp) -> Store:
    return Store(str(path))


def describe_store(metadata: Path) -> dict[str, Any]:
    """Return the counts and settings of the store with this file of `locate_metadata`."""
    store = Store(str(metadata.parent if metadata.name == "zarr.json" else metadata))
    flow = store.metadata["flow"] or store.metadata["flow_vectors"]["record"] or {}
    return {
        "dataset": store.dataset,
        "bytes": store.nbytes,
        "videos": len(store.videos),
        "frames": len(store),
        "masks": int(store.has("gt").sum()),
        "size": store.stored if len(store.groups) == 1 else None,
        "compression": store.metadata["compression"],
        "fingerprint": flow.get("fingerprint"),
        "engine": name_engine(flow) if flow else None,
    }


def name_engine(record: Mapping[str, Any]) -> str:
    """Return the name of the engine in the metadata of flow."""
    return str(record.get("engine", {}).get("engine", "unknown"))


def list_videos(store: Store) -> list[dict[str, Any]]:
    """Return the name of each video, and its numbers of frames and masks."""
    return [
        {"name": name, "frames": len(store.frames(video)), "masks": sum(store.annotated(video))}
        for video, name in enumerate(store.videos)
    ]


def list_keys(store: Store, video: int, frame: int) -> list[str]:
    """Return which of img, gt, flow and objects a frame has."""
    index = store.offsets[video] + frame
    return [key for key, array in _ARRAYS.items() if store.has(array)[index]]


def render_frame(store: Store, video: int, frame: int, key: str) -> tuple[bytes, str]:
    """Return img, gt, flow or objects of a frame as an image file, and its media type."""
    if key == "gt":
        return images.encode_png(store.read(video, frame, "gt") * np.uint8(255)), "image/png"
    image = store.read(video, frame, _ARRAYS[key])
    if key == "objects":
        return images.encode_png(colour_objects(image)), "image/png"
    return images.encode_jpeg(image, JPEG_QUALITY), "image/jpeg"
