"""Read a whole video, or any of its frames, as one clip, for `VideoDataset.read`.

The entry point is `read_video`. It checks that the clip fits into memory, and fills it chunk by
chunk. The result is a batch of size 1, so its tensors are (1, frames, ...).
"""

from collections.abc import Iterable
from typing import SupportsIndex

from rich import filesize
from torch import Tensor

from vsodpipe.errors import UsageError, counted
from vsodpipe.runtime.cores import measure_free_memory
from vsodpipe.stream.batching.collate import Batch
from vsodpipe.stream.reading.visit_reader import VisitReader
from vsodpipe.stream.sampling.anchor_table import AnchorTable
from vsodpipe.stream.sampling.clip_samplers import parse_frames

FrameChoice = Iterable[SupportsIndex] | slice | None

CHUNK_FRAMES = 16
"""Frames that are read at a time. Only so many are in memory at their size before resizing."""
TRANSFORM_COPIES = 3
"""Float copies of a clip that a transform is assumed to hold at a time, including its result."""


def choose_frames(frames: FrameChoice, video: str, frame_count: int) -> tuple[int, ...]:
    """Return the indices that the argument `frames` selects. Raises UsageError for invalid ones."""
    if frames is None:
        return tuple(range(frame_count))
    if not isinstance(frames, slice):
        return parse_frames(frames, video, frame_count, "frames")
    try:
        indices = tuple(range(frame_count)[frames])
    except TypeError, ValueError:
        indices = ()
    if not indices:
        raise UsageError(
            f"frames: {frames} selects no frame of {video}. Use a part of slice(0, {frame_count})."
        )
    return indices


def read_video(
    table: AnchorTable,
    reader: VisitReader,
    name: str,
    frames: FrameChoice,
    *,
    uint8: bool,
    has_transform: bool,
) -> Batch:
    """Read frames of a video as a batch of one clip, before any transform.

    Args:
        table: The dataset's index of videos and frames.
        reader: Reads the pixels.
        name: The video, as VIDEO or DATASET/VIDEO.
        frames: Frame indices, a slice, or None for all frames.
        uint8: Whether images stay in 0..255.
        has_transform: Whether a transform will follow, which needs memory too.

    Raises:
        UsageError: For an unknown video or frame, or if the clip would not fit into memory.
    """
    reader_index, video_index = table.find_video(name)
    indices = choose_frames(frames, name, table.count_frames(reader_index, video_index))
    frame_bytes = reader.count_frame_bytes(reader_index, video_index, uint8=uint8)
    if has_transform:
        frame_bytes += TRANSFORM_COPIES * reader.count_frame_bytes(
            reader_index, video_index, uint8=False
        )
    _check_memory(name, len(indices), frame_bytes)
    # Flow that leads to the next frame of the clip needs one more frame on each side of a chunk.
    margin = 1 if reader.composes_user_clips else 0
    clip: Batch = {}
    for start in range(0, len(indices), CHUNK_FRAMES):
        stop = start + CHUNK_FRAMES
        start_with_margin = max(0, start - margin)
        chunk_frames = table.describe_clip(
            reader_index, video_index, indices[start_with_margin : stop + margin]
        )
        chunk = reader.read_plain_clip(chunk_frames, uint8=uint8)
        if not clip:  # the first chunk shows the keys and shapes
            clip = _allocate_clip(chunk, len(indices))
        without_margin = slice(start - start_with_margin, stop - start_with_margin)
        clip["frame_names"][0] += chunk["frame_names"][0][without_margin]
        for key, value in chunk.items():
            if _is_per_frame(value):
                clip[key][0, start:stop] = value[0, without_margin]
    return clip


def _is_per_frame(value: object) -> bool:
    """Return whether an entry of a batch is (B, T, ...); an attribute of the video is (B,)."""
    return isinstance(value, Tensor) and value.ndim > 1


def _check_memory(name: str, frame_count: int, frame_bytes: int) -> None:
    """Raise UsageError if the frames of the video `name` would exceed the free memory."""
    needed_bytes = frame_count * frame_bytes
    free_bytes = measure_free_memory()
    if needed_bytes > free_bytes:
        # a third, as a loop still holds one part while it reads the next
        frames_per_part = max(1, free_bytes // frame_bytes // 3)
        raise UsageError(
            f"{name}: {counted(frame_count, 'frame')} would take {filesize.decimal(needed_bytes)} "
            f"of memory, but {filesize.decimal(free_bytes)} are free. Give the dataset a smaller "
            f"size, or read the video in parts: read({name!r}, slice(0, {frames_per_part}))"
        )


def _allocate_clip(chunk: Batch, frame_count: int) -> Batch:
    """Return a batch like `chunk` with room for `frame_count` frames; images are channels-last."""
    clip = {**chunk, "frame_names": [[]]}
    for key, value in chunk.items():
        if isinstance(value, Tensor) and value.ndim == 5:
            channels, height, width = value.shape[2:]
            clip[key] = value.new_empty(1, frame_count, height, width, channels).movedim(-1, 2)
        elif _is_per_frame(value):
            clip[key] = value.new_empty(1, frame_count)
    return clip
