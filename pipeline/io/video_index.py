"""Indexing a video file, so that workers can decode any part of it, frame for frame the same.

Headers cannot be trusted with the number of frames, and seeking is not exact in every file. So one
pass decodes the whole file and notes seek points, each with a checksum of its frame. A reader that
does not find that frame after seeking decodes from the start instead.
"""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import av
import cv2
import numpy as np
from av.video.frame import VideoFrame
from av.video.reformatter import VideoReformatter
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.io import stacks, video
from vsodpipe.io.memory import Image
from vsodpipe.io.video import Location

MIN_SEEK_DISTANCE = 64
"""Minimum number of frames between two seek points; decoding fewer is quicker than seeking."""


class SeekPoint(NamedTuple):
    """A keyframe: its number, its timestamp in the stream's time base, and its checksum."""

    frame: int
    pts: int
    checksum: int


@dataclass(frozen=True)
class VideoIndex:
    """What one pass over a video found."""

    size: tuple[int, int]
    """(height, width) of the upright frames."""
    times: list[float]
    """Timestamp of each frame in seconds; NaN if it has none."""
    changes: list[float]
    """Mean difference between the grey thumbnails of each frame and the next."""
    seek_points: list[SeekPoint]


def index_video(location: Location, thumbnail: tuple[int, int], limit: int) -> VideoIndex:
    """Decode a whole video, comparing its frames at the size `thumbnail` (height, width).

    Raises DataError for a damaged video, and for one of more than `limit` frames.
    """
    if video.is_stack(location):
        return index_images(stacks.decode_frames(Path(str(location))), thumbnail)
    times: list[float] = []
    changes: list[float] = []
    points: list[SeekPoint] = []
    reformatter = VideoReformatter()
    previous = None
    first = None
    last_pts = None
    is_seekable = True
    size = (0, 0)
    for number, frame in enumerate(video.decode(location, None, limit)):
        if first is None:
            first = frame
            size = video.make_converter(location, frame)(frame).shape[:2]
        is_seekable &= frame.pts is not None and (last_pts is None or frame.pts > last_pts)
        last_pts = frame.pts
        is_due = number - (points[-1].frame if points else 0) >= MIN_SEEK_DISTANCE
        if is_seekable and is_due and frame.key_frame and _has_same_format(frame, first):
            points.append(SeekPoint(number, int(frame.pts or 0), _compute_checksum(frame)))
        small = reformatter.reformat(frame, *thumbnail[::-1], "gray", interpolation="AREA")
        grey = small.to_ndarray().astype(np.int16)
        if previous is not None:
            changes.append(float(np.abs(grey - previous).mean()))
        previous = grey
        times.append(np.nan if frame.time is None else frame.time)
    return VideoIndex(size, times, changes, points if is_seekable else [])


def index_images(
    frames: Iterator[tuple[float, video.LazyImage]], thumbnail: tuple[int, int]
) -> VideoIndex:
    """Do the same as `index_video` for frames that are images, given with their times.

    Raises DataError if they differ in size.
    """
    times: list[float] = []
    thumbnails: list[NDArray[np.int16]] = []
    size = (0, 0)
    for number, (time, load) in enumerate(frames):
        image = load()
        if times and image.shape[:2] != size:
            raise DataError(
                f"frame {number} has {image.shape[1]}x{image.shape[0]} px, the first one "
                f"{size[1]}x{size[0]}. Use one size for a video."
            )
        size = image.shape[:2]
        grey = cv2.cvtColor(np.ascontiguousarray(image[::4, ::4]), cv2.COLOR_RGB2GRAY)
        small = cv2.resize(grey, thumbnail[::-1], interpolation=cv2.INTER_AREA)
        thumbnails.append(small.astype(np.int16))
        times.append(time)
    pairs = zip(thumbnails, thumbnails[1:], strict=False)
    return VideoIndex(size, times, [float(np.abs(a - b).mean()) for a, b in pairs], [])


def read_frames(
    location: Location, numbers: Sequence[int], seek_point: SeekPoint | None
) -> Iterator[Image]:
    """Yield the frames with these ascending `numbers`, decoding from `seek_point` if it is valid.

    Raises DataError if the video has fewer frames.
    """
    remaining = iter(numbers)
    wanted = next(remaining)
    with closing(_decode_from(location, seek_point)) as frames:
        for number, load in frames:
            if number == wanted:
                yield load()
                wanted = next(remaining, -1)
                if wanted < 0:
                    return
    raise DataError(f"{location}: has no frame {wanted}: it has changed. Run again.")


def _decode_from(location: Location, point: SeekPoint | None) -> video.NumberedFrames:
    """Yield numbered frames from `point` on, or from the start if seeking misses its frame."""
    if point is not None:
        with video.open_stream(location) as (container, stream):
            stream.thread_type = "AUTO"
            first = None
            frames: Iterator[VideoFrame] = iter(())
            with suppress(av.FFmpegError):  # not every container can seek
                container.seek(point.pts, stream=stream)
                frames = (f for f in container.decode(stream) if (f.pts or 0) >= point.pts)
                first = next(frames, None)
            if first and first.pts == point.pts and _compute_checksum(first) == point.checksum:
                convert = video.make_converter(location, first)
                for number, frame in enumerate(chain([first], frames), point.frame):
                    yield number, partial(convert, frame)
                return
    with closing(video.decode_lazily(location, video.ignore)) as timed:
        yield from ((number, load) for number, (_, load) in enumerate(timed))


def _has_same_format(frame: VideoFrame, first: VideoFrame) -> bool:
    """Return whether a converter made for `frame` does what the one of the `first` frame does."""
    keys = ("height", "width", "colorspace", "color_primaries", "color_trc", "rotation")
    return all(getattr(frame, key) == getattr(first, key) for key in keys)


def _compute_checksum(frame: VideoFrame) -> int:
    """Return the CRC-32 of a frame's first plane, without the padding of its rows."""
    plane = frame.planes[0]
    rows = np.frombuffer(plane, np.uint8)[: plane.height * plane.line_size]  # type: ignore[call-overload]
    return zlib.crc32(rows.reshape(plane.height, -1)[:, : plane.width].tobytes())
