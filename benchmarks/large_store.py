"""Stores of millions of tiny frames, made in seconds and small on disk.

A few real videos are packed, and their first shard stands for all shards of the large store, as
hard links. Its tables repeat to match, so every checksum holds.
"""

import json
import os
import shutil
import tempfile
from pathlib import Path
from typing import Any

import av
import cv2
import numpy as np

import vsodpipe as vp
from vsodpipe import record_files
from vsodpipe.store import schema, zarr_format
from vsodpipe.store.content_hash import hash_content
from vsodpipe.store.fetch import Files

SIDE = 8
"""Height and width of the stored frames in pixels."""
VIDEO_SIDE = 32
"""Height and width of the video files in pixels."""
SEED_FRAMES = 256
"""Frames that fill the first shard, as no shard of videos has more."""
MAX_LINKS = 30_000
"""Hard links to one file; file systems have limits."""


def write_clip(file: Path, frames: int, seed: int, masks: Path | None = None) -> None:
    """Write a video of a pan over random colours, and its masks into a folder below `masks`."""
    colours = np.random.default_rng(seed).integers(256, size=(4, 4, 3), dtype=np.uint8)
    image = cv2.resize(colours, (VIDEO_SIDE, VIDEO_SIDE))
    file.parent.mkdir(parents=True, exist_ok=True)
    with av.open(str(file), "w") as container:
        stream = container.add_stream("mpeg4", 24, width=VIDEO_SIDE, height=VIDEO_SIDE)
        for number in range(frames):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(np.roll(image, number, 1))))
        container.mux(stream.encode())
    if masks is not None:
        (masks / file.stem).mkdir(parents=True)
        mask = np.zeros((VIDEO_SIDE, VIDEO_SIDE), np.uint8)
        mask[8:24, 8:20] = 255
        for number in range(frames):
            cv2.imwrite(str(masks / file.stem / f"{number:05d}.png"), mask)


def write_large_store(out: Path, videos: int, length: int = 100) -> None:
    """Write a zarr store of `videos` with `length` frames and masks each."""
    with tempfile.TemporaryDirectory() as work:
        folder = Path(work)
        for number in range(-(-SEED_FRAMES // length)):
            write_clip(folder / f"clips/{number}.mp4", length, number, folder / "masks")
        seed = folder / out.name
        vp.commands.pack(folder / "clips", masks=folder / "masks", size=SIDE, out=seed, quiet=True)
        enlarge_store(seed, out, videos, length)


def enlarge_store(seed: Path, out: Path, videos: int, length: int) -> None:
    """Write a store of `videos` from a `seed`, whose videos of `length` frames fill a shard."""
    parts = zarr_format.load(Files(str(seed), None, 0))
    (group,) = parts.about.groups
    group = group.model_copy(update={"frames": videos * length})
    sizes = {array: [group.bytes[array][0]] * group.shards for array in parts.about.arrays}
    tables = _repeat_tables(parts.tables, videos, length, group.shard)
    names = [f"video{number:07d}" for number in range(videos)]
    metadata = json.loads((seed / zarr_format.METADATA_FILE).read_bytes())["attributes"]
    metadata |= {"videos": names, "groups": [{**group.model_dump(mode="json"), "bytes": sizes}]}
    metadata["fingerprint"] = hash_content(metadata, tables)
    files = dict(zarr_format.encode_metadata_files(metadata, tables, {}, {}))
    files[record_files.SOURCE_LIST] = _repeat_sources(
        json.loads((seed / record_files.SOURCE_LIST).read_bytes()), names
    )
    for name, data in files.items():
        (out / name).parent.mkdir(parents=True, exist_ok=True)
        (out / name).write_bytes(data)
    for array in sizes:
        shards = [out / zarr_format.name_shard_file(array, n) for n in range(group.shards)]
        for number, shard in enumerate(shards):
            shard.parent.mkdir(parents=True)
            if number % MAX_LINKS:
                os.link(shards[number - number % MAX_LINKS], shard)
            else:
                shutil.copy(seed / zarr_format.name_shard_file(array, 0), shard)


def _repeat_tables(seed: schema.Tables, videos: int, length: int, shard: int) -> schema.Tables:
    """Return tables in which the checksums repeat with each shard, and the rest with each video."""
    tables = {
        "video_offset": np.arange(videos + 1, dtype=np.int64) * length,
        "video_size": seed["video_size"][:1].repeat(videos, axis=0),
    }
    for name in seed.keys() - tables.keys():
        period = shard if name.endswith("crc32c") else length
        tables[name] = np.resize(seed[name][:period], (videos * length, *seed[name].shape[1:]))
    return tables


def _repeat_sources(sources: dict[str, Any], names: list[str]) -> bytes:
    """Return the list of video files with one entry for each name, so that `pack` can add more."""
    first = sources["attributes"]["videos"][0]
    entries = []
    for number, name in enumerate(names):
        frames = {**first["frames"], "content": f"{number:016x}"}
        entries.append({**first, "name": name, "url": f"{name}.mp4", "frames": frames})
    sources["attributes"]["videos"] = entries
    return json.dumps(sources).encode()
