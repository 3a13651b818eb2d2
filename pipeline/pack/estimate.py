"""Estimating the size and duration of a pack, for `--dry-run`.

`estimate_pack` encodes a few frames in memory, and extrapolates by the number of pixels.
"""

import math
import time
from collections import defaultdict
from dataclasses import dataclass
from typing import Any

from vsodpipe.pack.source import PackSource, SourceSample
from vsodpipe.pack.writer import layout, shard_writer
from vsodpipe.store import h264, schema, shards
from vsodpipe.store.settings import Size

MEASURED_FRAMES = 4
"""Frames that are encoded for the estimate. The compression `video` takes whole H.264 groups."""


@dataclass(frozen=True)
class PackEstimate:
    """The numbers of videos, frames, bytes and files that a new store would have."""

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
    stored_size = settings.choose_size(sample.size)

    # Encode the sample, and time it.
    segment = shard_writer.Segment(source.dataset, sample.size, sample.readers)
    started = time.perf_counter()
    with shard_writer.open_encoder(source.context, [segment], [stored_size]) as encoder:
        pending = encoder.submit_segments([segment], stored_size, advance=lambda: None)
    encoded_frames = pending.wait()
    pending.warn()
    seconds_per_pixel = (
        (time.perf_counter() - started) / len(encoded_frames) / math.prod(sample.size)
    )
    if source.context.get_engine is None:
        # Without flow, frames are encoded in parallel; but the sample may leave some threads idle.
        seconds_per_pixel *= min(1, len(encoded_frames) / encoder.threads)

    sample_bytes = 0
    for array in layout.add_soft_array(sample.arrays):
        sample_bytes += _count_shard_bytes(
            [row[array].data for row in encoded_frames if array in row]
        )
    frame_bytes = sample_bytes / len(encoded_frames)

    # Extrapolate to all frames. Each stored size has shards of its own.
    frames_by_stored_size: dict[Size, float] = defaultdict(float)
    for native_size, frame_count in sample.frame_counts.items():
        frames_by_stored_size[settings.choose_size(native_size)] += frame_count
    total_bytes = 0.0
    file_count = 2 * len(schema.TABLES)  # each table has a file of metadata and one of values
    for group_size, frame_count in frames_by_stored_size.items():
        frames_per_shard = layout.choose_capacity(settings, sample.arrays, group_size)
        shard_files = math.ceil(frame_count / frames_per_shard) * len(sample.arrays)
        total_bytes += frame_count * frame_bytes * math.prod(group_size) / math.prod(stored_size)
        total_bytes += shard_files * shards.count_index_bytes(frames_per_shard)
        file_count += shard_files
    native_pixels = sum(
        frame_count * math.prod(native_size)
        for native_size, frame_count in sample.frame_counts.items()
    )
    return PackEstimate(
        videos=sample.video_count,
        frames=round(sum(frames_by_stored_size.values())),
        arrays=sample.arrays,
        bytes=round(total_bytes),
        files=1 if settings.container == "hdf5" else file_count,
        seconds=seconds_per_pixel * native_pixels,
        measured=len(encoded_frames),
    )


def _take_sample(source: PackSource[Any]) -> SourceSample:
    """Return the first frames of `source`; for `--compression video`, at least one H.264 group.

    The length of a group depends on the frame size, which is known only after a first sample.
    """
    settings = source.context.settings
    if settings.compression != "video":
        return source.take_sample(MEASURED_FRAMES)
    frame_count = 2 * h264.GROUP_FRAMES
    sample = source.take_sample(frame_count)
    group_frames = h264.choose_group_frames(settings.choose_size(sample.size))
    return source.take_sample(group_frames) if group_frames > frame_count else sample


def _count_shard_bytes(chunks: list[shards.Data]) -> int:
    """Return the bytes that `chunks` take in a shard. Chunks of one H.264 group share bytes."""
    return len(shards.build_shard(chunks, len(chunks))) - shards.count_index_bytes(len(chunks))
