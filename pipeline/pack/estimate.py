"""Estimating the size and duration of a pack, for `--dry-run`.

`estimate_pack` encodes a few frames in memory, and extrapolates by the number of pixels.
"""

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
"""Frames that are encoded for the estimate. The compression `video` takes whole H.264 groups."""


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

    sample_bytes = 0
    for array in add_soft_array(sample.arrays):
        sample_bytes += _count_shard_bytes([row[array].data for row in rows if array in row])
    frame_bytes = sample_bytes / len(rows)
    frames_by_stored_size: dict[Size, float] = defaultdict(float)
    for native_size, frames in sample.frames.items():
        frames_by_stored_size[settings.choose_size(native_size)] += frames
    total_bytes = 0.0
    file_count = 2 * len(schema.TABLES)  # each table has a file of metadata and one of values
    for group_size, frames in frames_by_stored_size.items():
        frames_per_shard = layout.choose_capacity(settings, sample.arrays, group_size)
        shard_files = math.ceil(frames / frames_per_shard) * len(sample.arrays)
        total_bytes += frames * frame_bytes * math.prod(group_size) / math.prod(size)
        total_bytes += shard_files * shards.count_index_bytes(frames_per_shard)
        file_count += shard_files
    native_pixels = sum(
        frames * math.prod(native_size) for native_size, frames in sample.frames.items()
    )
    return PackEstimate(
        videos=sample.videos,
        frames=round(sum(frames_by_stored_size.values())),
        arrays=sample.arrays,
        bytes=round(total_bytes),
        files=1 if settings.container == "hdf5" else file_count,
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
    """Return the bytes that `chunks` take in a shard. Chunks of one H.264 group share bytes."""
    return len(shards.build_shard(chunks, len(chunks))) - shards.count_index_bytes(len(chunks))
