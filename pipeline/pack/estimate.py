"""Estimating the size and duration of a pack, for `--dry-run`."""

import math
import time
from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from vsodpipe.pack.source import PackSource, SourceSample
from vsodpipe.pack.writer import encode, layout
from vsodpipe.pack.writer.soft_masks import add_soft_array
from vsodpipe.store import h264, schema, shards
from vsodpipe.store.settings import Size

MEASURED_FRAMES = 4
"""Frames that are encoded to measure size and time; of the compression `video`, whole groups."""


@dataclass(frozen=True)
class PackEstimate:
    """What a pack would write into a new store."""

    videos: int
    frames: int
    arrays: tuple[str, ...]
    bytes: int
    files: int
    seconds: float
    """With one process, extrapolated from the measured frames."""
    measured: int
    """Number of frames that were measured."""


def estimate_pack(source: PackSource[Any]) -> PackEstimate:
    """Return what packing all of `source` would write, measured on its first frames."""
    settings = source.context.settings
    sample = _take_sample(source)
    size = settings.choose_size(sample.size)
    segment = encode.Segment(source.dataset, sample.size, sample.readers)
    started = time.perf_counter()
    with encode.open_encoder(source.context, [segment], [size]) as encoder:
        pending = encoder.submit_segments([segment], size, lambda: None)
    rows = pending.wait()
    pending.warn()
    seconds_per_pixel = (time.perf_counter() - started) / len(rows) / math.prod(sample.size)
    if source.context.get_engine is None:  # so few frames leave further threads idle
        seconds_per_pixel *= min(1, len(rows) / encoder.threads)
    arrays = add_soft_array(sample.arrays)
    columns = ([row[array].data for row in rows if array in row] for array in arrays)
    frame_bytes = sum(map(_count_shard_bytes, columns)) / len(rows)
    groups: dict[Size, float] = defaultdict(float)
    for native, frames in sample.frames.items():
        groups[settings.choose_size(native)] += frames
    total_bytes = 0.0
    files = 2 * len(schema.TABLES)
    for group_size, frames in groups.items():
        capacity = layout.choose_capacity(settings, sample.arrays, group_size)
        shard_files = math.ceil(frames / capacity) * len(sample.arrays)
        total_bytes += frames * frame_bytes * math.prod(group_size) / math.prod(size)
        total_bytes += shard_files * shards.count_index_bytes(capacity)
        files += shard_files
    native_pixels = sum(frames * math.prod(native) for native, frames in sample.frames.items())
    return PackEstimate(
        videos=sample.videos,
        frames=round(sum(groups.values())),
        arrays=sample.arrays,
        bytes=round(total_bytes),
        files=1 if settings.container == "hdf5" else files,
        seconds=seconds_per_pixel * native_pixels,
        measured=len(rows),
    )


def _take_sample(source: PackSource[Any]) -> SourceSample:
    """Return a sample of `source` with the frames to measure."""
    settings = source.context.settings
    if settings.compression != "video":
        return source.take_sample(MEASURED_FRAMES)
    frames = 2 * h264.GROUP_FRAMES
    sample = source.take_sample(frames)
    group_frames = h264.choose_group_frames(settings.choose_size(sample.size))
    return source.take_sample(group_frames) if group_frames > frames else sample


def _count_shard_bytes(chunks: list[shards.Data]) -> int:
    """Return what `chunks` take in a shard, where they may overlap."""
    return len(shards.build_shard(chunks, len(chunks))) - shards.count_index_bytes(len(chunks))
