"""Packing one shard: decode, resize, encode, write. Runs on a worker."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import masks
from vsodpipe.datasets.masks import MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.flows import Flow
from vsodpipe.flows import raw as flow_raw
from vsodpipe.flows.files import STEPS, read_flo, read_kitti, to_steps
from vsodpipe.io import images
from vsodpipe.io.files import read_bytes
from vsodpipe.io.output import OutputFolder
from vsodpipe.store import schema, shards, zarr_format

NOTES_FOLDER = ".done"
"""Folder in an unfinished store that holds the note of each finished shard."""

Size = tuple[int, int]
"""(height, width) in pixels."""
Chunk = tuple[bytes | None, int]
"""An encoded frame, None if the frame lacks the array, and the CRC-32C of its source file."""
Note = dict[str, Any]
"""The summary of a finished shard, from which the store's metadata is made. For each array, `bytes`
is its size; `stored` and `source` list the CRC-32C of each frame and of its source file."""


@dataclass(frozen=True)
class Entry:
    """A frame to pack, with the path or URL of its file for each array."""

    where: str
    """Dataset, video and frame, for error messages."""
    name: str
    native: Size
    files: dict[str, str]
    """Raw flow is a folder."""


@dataclass(frozen=True)
class ShardTask:
    """One shard of each array, with everything that a worker needs."""

    output: OutputFolder
    """Where to write."""
    number: int
    group: schema.SizeGroup
    codecs: dict[str, shards.Codec]
    """Codec of each array."""
    masks: MaskEncoding
    """How mask files are read."""
    entries: tuple[Entry, ...]

    @property
    def note(self) -> str:
        """Name of the file that marks this shard as finished."""
        return f"{NOTES_FOLDER}/{self.group.path or 'all'}-{self.number}.json"


def write_shard(task: ShardTask) -> tuple[int, str, dict[str, Any]]:
    """Write a shard of each array; return its number of frames, and its note's name and content."""
    arrays = ((a, [encode(task, entry, a) for entry in task.entries]) for a in task.codecs)
    note = write_chunks(task.output, task.group, task.number, arrays)
    task.output.write(task.note, json.dumps(note).encode())
    return len(task.entries), task.note, note


def write_chunks(
    output: OutputFolder,
    group: schema.SizeGroup,
    number: int,
    arrays: Iterable[tuple[str, Sequence[Chunk]]],
) -> Note:
    """Write shard `number` of each array from its encoded frames; return the shard's note."""
    note: Note = {"bytes": {}, "stored": {}, "source": {}}
    for array, encoded in arrays:
        data = shards.build_shard([chunk for chunk, _ in encoded], group.shard)
        output.write(zarr_format.name_shard_file(group.named(array), number), data)
        note["bytes"][array] = len(data)
        note["stored"][array] = [shards.crc32c(c) if c is not None else 0 for c, _ in encoded]
        note["source"][array] = [crc for _, crc in encoded]
    return note


def encode(task: ShardTask, entry: Entry, array: str) -> Chunk:
    """Return the encoded frame (None if it lacks `array`) and the CRC-32C of its source."""
    file = entry.files.get(array)
    if file is None:
        return None, 0
    codec = task.codecs[array]
    if array == "flow":
        steps, crc = _read_flow(task, entry, file)
        return shards.encode(steps, codec), crc
    return encode_file(file, array, entry.native, task.group.size, codec, task.masks)


def encode_file(
    file: str, array: str, native: Size, size: Size, codec: shards.Codec, reading: MaskEncoding
) -> Chunk:
    """Return an image file of the size `native` as a frame of `array`, stored at `size`."""
    data = read_bytes(file)
    crc = shards.crc32c(data)
    if codec == "jpeg" and size == native == images.jpeg_size(data):
        images.decode_image(file, data)  # raises DataError for a damaged file
        return data, crc
    image = decode(array, data, file, reading)
    remedy = "Update the manifest: vsodpipe manifest."
    images.check_size(file, image.shape[:2], native, "as in the manifest", remedy)
    return shards.encode(resize_frame(image, size, array == "gt"), codec), crc


def compute_source_crc(entry: Entry, array: str) -> int:
    """Return the CRC-32C of a frame's source, 0 if it has none."""
    file = entry.files.get(array)
    if file is None:
        return 0
    if Path(file).is_dir():  # raw flow
        return shards.crc32c(np.ascontiguousarray(_read_raw_frame(file, entry)))
    return shards.crc32c(read_bytes(file))


def decode(array: str, data: bytes, file: str, reading: MaskEncoding) -> NDArray[np.uint8]:
    """Decode a file of `array` at its original size, to the type in the schema."""
    if array == "gt":
        return masks.decode_mask(file, data, reading).view(np.uint8)
    return (images.decode_depth if array == "depth" else images.decode_image)(file, data)


def resize_frame(image: NDArray[Any], size: Size, is_mask: bool = False) -> NDArray[Any]:
    """Return an image, a mask or flow (H, W, ...) at `size`; flow keeps its units."""
    if image.shape[:2] == size:
        return image
    smaller = size[0] <= image.shape[0] and size[1] <= image.shape[1]
    interpolation = cv2.INTER_AREA if smaller else cv2.INTER_LINEAR
    if is_mask:
        interpolation = cv2.INTER_NEAREST_EXACT
    return cv2.resize(image, size[::-1], interpolation=interpolation)


def _read_flow(task: ShardTask, entry: Entry, file: str) -> tuple[NDArray[np.int16], int]:
    """Return the flow as int16 (2, H, W) at the stored size, and the CRC-32C of its source."""
    flow: Flow
    if Path(file).is_dir():
        steps = _read_raw_frame(file, entry)
        crc = shards.crc32c(np.ascontiguousarray(steps))
        if steps.shape[1:] == task.group.size:
            return steps, crc
        flow = (steps.transpose(1, 2, 0) / np.float32(STEPS)).astype(np.float32)
    else:
        crc = shards.crc32c(read_bytes(file))
        flow = read_flo(file) if file.endswith(".flo") else read_kitti(file)[0]
    remedy = "Run vsodpipe flow with --force."
    images.check_size(entry.where, flow.shape[:2], entry.native, "flow like its frame", remedy)
    return quantize_flow(resize_frame(flow, task.group.size), entry.native, entry.where), crc


def quantize_flow(resized: Flow, native: Size, where: str) -> NDArray[np.int16]:
    """Return flow as it is stored: int16 (2, H, W) in 1/64 pixel of the stored size.

    `resized` is (H, W, 2), still in pixels of the size `native`. `where` names it in errors.
    """
    scale = np.divide(resized.shape[:2], native, dtype=np.float64)[::-1].astype(np.float32)
    # a row at a time: broadcasting over the last axis of two is several times slower
    rows = resized.reshape(len(resized), -1) * np.tile(scale, resized.shape[1])
    scaled = rows.reshape(resized.shape)
    return to_steps(scaled, where).transpose(2, 0, 1)


def _read_raw_frame(folder: str, entry: Entry) -> NDArray[np.int16]:
    """Return the flow of one frame from a folder of raw flow."""
    names, array = _open_raw_folder(folder)
    if entry.name not in names:
        raise DataError(f"{folder}: frame {entry.name} has no flow. Run vsodpipe flow again.")
    return flow_raw.read_entry(Path(folder), array, names[entry.name])


@lru_cache(maxsize=4)
def _open_raw_folder(folder: str) -> tuple[dict[str, int], Any]:
    names, array = flow_raw.open_raw_flow(Path(folder))
    return {name: number for number, name in enumerate(names)}, array
