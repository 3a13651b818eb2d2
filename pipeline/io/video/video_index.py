"""Indexing a video file, so that workers can decode any part of it, frame for frame the same.

Headers cannot be trusted with the number of frames, and seeking is not exact in every file. So one
pass decodes the whole file and notes seek points, each with a checksum of its frame. A reader that
does not find that frame after seeking decodes from the start instead.

Some videos have few seek points or none. A reader that had to skip many frames therefore leaves its
decoder open for the next one, so that a process which reads a video part by part decodes it once.
Within `keep_decoders_open`, every reader does.
"""

import atexit
import os
import threading
import zlib
from collections import Counter, deque
from collections.abc import Hashable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, pairwise
from pathlib import Path
from typing import NamedTuple

import av
import numpy as np
from av.container import InputContainer
from av.video.frame import VideoFrame
from av.video.reformatter import VideoReformatter
from av.video.stream import VideoStream

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import video
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.remote.seekable_file import RemoteFile
from vsodpipe.io.video import Location, stacks
from vsodpipe.io.video.thumbnails import Change, Thumbnail, compare_thumbnails, make_thumbnail
from vsodpipe.runtime.background import check_cancelled
from vsodpipe.runtime.stamps import read_stamp

MIN_SEEK_DISTANCE = 64
"""Minimum number of frames between two seek points; decoding fewer is quicker than seeking."""
MAX_SKIPPED_FRAMES = 512
"""A decoder stays open if it skipped more frames to reach the first wanted one."""
MAX_OPEN_DECODERS = 4
"""Decoders that stay open in a process, whose threads may read different videos."""
MAX_REORDER = 32
"""Frames by which a timestamp can be out of place; encoders put up to 16 B-frames in a row."""
SEEK_MARGIN = 1
"""Seconds before a keyframe at which the second attempt to find it starts."""
OVERLAP = 2
"""Frames at the end of one part of a video with which the next part may begin."""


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
    """Time of each frame in seconds, ascending; NaN if it has none."""
    changes: list[Change]
    """How the thumbnail of each frame differs from that of the next."""
    seek_points: list[SeekPoint]
    distortion: str = ""
    """Why the frames have another shape than a player shows; else empty."""


def index_video(location: Location, thumbnail: tuple[int, int], limit: int) -> VideoIndex:
    """Decode a whole video, comparing its frames at the size `thumbnail` (height, width).

    Raises DataError for a damaged video, and for one of more than `limit` frames.
    """
    if video.is_stack(location):
        return index_images(stacks.decode_frames(Path(str(location))), thumbnail)
    distortions: list[str] = []
    frames = video.decode(location, None, limit, say=distortions.append)
    return replace(index_frames(location, frames, thumbnail), distortion="".join(distortions))


def index_frames(
    location: Location, frames: Iterator[VideoFrame], thumbnail: tuple[int, int], start: int = 0
) -> VideoIndex:
    """Do the same for consecutive `frames` of a video, from the frame number `start` on."""
    times: list[float] = []
    changes: list[Change] = []
    points: list[SeekPoint] = []
    reformatter = VideoReformatter()
    previous = None
    first = None
    pts_counts: Counter[int | None] = Counter()
    size = (0, 0)
    for number, frame in enumerate(frames, start):
        check_cancelled()
        if first is None:
            first = frame
            size = video.make_converter(location, frame)(frame).shape[:2]
        pts_counts[frame.pts] += 1
        is_due = number - (points[-1].frame if points else start) >= MIN_SEEK_DISTANCE
        if is_due and frame.key_frame and frame.pts is not None and has_same_format(frame, first):
            points.append(SeekPoint(number, frame.pts, compute_checksum(frame)))
        small = reformatter.reformat(frame, *thumbnail[::-1], "gray", interpolation="AREA")
        grey = np.asarray(small.to_ndarray(), np.uint8).copy()
        if previous is not None:
            changes.append(compare_thumbnails(previous, grey))
        previous = grey
        times.append(np.nan if frame.time is None else frame.time)
    # the checksum cannot tell equal frames apart, so the timestamp has to
    points = [point for point in points if pts_counts[point.pts] == 1]
    return VideoIndex(size, read_frame_times(times, location), changes, points)


def read_frame_times(stamps: Sequence[float], location: Location) -> list[float]:
    """Return the times at which frames are shown, given the timestamps that a decoder has set."""
    times = order_times(stamps)
    steps = np.diff(times)
    if not len(steps) or not steps.max() > 1.5 * np.median(steps):
        return times
    # FFmpeg assumes that an AVI shows each frame one packet late, which misplaces a gap.
    shown = video.read_times_from_packets(location)
    missing = len(times) - len(shown)
    if not shown or not 0 <= missing <= MAX_REORDER:
        return times
    shown += (shown[-1] + np.median(steps) * np.arange(1, missing + 1)).tolist()
    return [time - shown[0] + times[0] for time in shown]


def order_times(stamps: Sequence[float]) -> list[float]:
    """Return the timestamps of a decoder in ascending order.

    The frames come in the order in which they are shown. But AVI and ASF only store when they are
    decoded, so B-frames have the timestamps of their neighbours. In recordings that were joined,
    the clock starts anew: each then continues the one before. With a NaN, nothing is changed.
    """
    if not (np.diff(stamps) < 0).any() or np.isnan(stamps).any():
        return list(stamps)
    starts = [0]
    for number, (previous, stamp) in enumerate(pairwise(stamps), 1):
        if stamp < previous and stamp <= stamps[max(starts[-1], number - MAX_REORDER)]:
            starts.append(number)
    recordings = [np.sort(part) for part in np.split(np.array(stamps, float), starts[1:])]
    steps = np.concatenate([np.diff(part) for part in recordings])
    step = np.median(steps if len(steps) else np.abs(np.diff(stamps)))
    for earlier, later in pairwise(recordings):
        later += earlier[-1] + step - later[0]
    return [float(time) for part in recordings for time in part]


def index_images(
    frames: Iterator[tuple[float, video.LazyImage]], thumbnail: tuple[int, int]
) -> VideoIndex:
    """Do the same as `index_video` for frames that are images, given with their times.

    Raises DataError if they differ in size.
    """
    times: list[float] = []
    thumbnails: list[Thumbnail] = []
    size = (0, 0)
    for number, (time, load) in enumerate(frames):
        check_cancelled()
        image = load()
        if times and image.shape[:2] != size:
            raise DataError(
                f"frame {number} has {image.shape[1]}x{image.shape[0]} px, the first one "
                f"{size[1]}x{size[0]}. Use one size for a video."
            )
        size = image.shape[:2]
        thumbnails.append(make_thumbnail(image, thumbnail))
        times.append(time)
    return VideoIndex(size, times, [compare_thumbnails(*p) for p in pairwise(thumbnails)], [])


def read_frames(
    location: Location,
    numbers: Sequence[int],
    seek_point: SeekPoint | None,
    needed_size: video.Size | None = None,
) -> Iterator[Image]:
    """Yield the frames with these ascending `numbers`, decoding from `seek_point` if it is valid.

    `needed_size` is as in `RgbConverter`. Raises DataError if the video has fewer frames.
    """
    decoder = _open_decoders.take((_identify_file(location), needed_size), numbers, seek_point)
    decoder = decoder or _Decoder(location, seek_point, needed_size)
    try:
        for number in numbers[:-1]:
            yield decoder.read_frame(number)
        last = decoder.read_frame(numbers[-1])
        # before the last frame, after which the caller need not come back
        is_wanted = decoder.has_skipped_far or _open_decoders.is_keeping_all
        should_stay_open = is_wanted and not decoder.is_finished()
    except BaseException:
        decoder.close()
        raise
    if should_stay_open:
        _open_decoders.add(decoder)
    else:
        decoder.close()
    yield last


def keep_decoders_open() -> AbstractContextManager[None]:
    """Return a block for reading consecutive parts of videos, in which no part has to seek."""
    return _open_decoders.keep_all()


class _Decoder:
    """Reads frames of a video by ascending number, from a seek point on."""

    def __init__(
        self, location: Location, point: SeekPoint | None, needed_size: video.Size | None
    ) -> None:
        self.identity = _identify_file(location), needed_size
        self.position = -1
        """The number of the last frame that was read."""
        self.has_skipped_far = False
        self._location = location
        self._frames = _decode_from(location, point, needed_size)
        self._ahead: tuple[int, video.LazyImage] | None = None
        self._recent: deque[tuple[int, Image]] = deque(maxlen=OVERLAP)

    def can_read(self, numbers: Sequence[int]) -> bool:
        """Return whether these frames are still to come, or among the last that were read."""
        recent = dict(self._recent)
        return all(number > self.position or number in recent for number in numbers)

    def read_frame(self, wanted: int) -> Image:
        """Return a frame that it `can_read`. Raises DataError if the video ends before it."""
        if wanted <= self.position:
            return dict(self._recent)[wanted]
        ahead = [self._ahead] if self._ahead else []
        self._ahead = None
        for skipped, (number, load) in enumerate(chain(ahead, self._frames)):
            if number == wanted:
                self.has_skipped_far |= self.position < 0 and skipped > MAX_SKIPPED_FRAMES
                self.position = number
                image = load()
                self._recent.append((number, image))
                return image
        raise DataError(f"{self._location}: has no frame {wanted}: it has changed. Run again.")

    def is_finished(self) -> bool:
        """Return whether the last frame of the video has been read."""
        self._ahead = self._ahead or next(self._frames, None)
        return self._ahead is None

    def close(self) -> None:
        """Close the file."""
        self._frames.close()


class _OpenDecoders:
    """The decoders of this process that wait for the next part of their video."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._decoders: list[_Decoder] = []
        self._blocks = 0

    @property
    def is_keeping_all(self) -> bool:
        """Whether a block of `keep_all` is open."""
        return self._blocks > 0

    @contextmanager
    def keep_all(self) -> Iterator[None]:
        """Keep every unfinished decoder until the last such block ends."""
        with self._lock:
            self._blocks += 1
        try:
            yield
        finally:
            with self._lock:
                self._blocks -= 1
                unwanted = [d for d in self._decoders if not (self._blocks or d.has_skipped_far)]
                self._decoders = [d for d in self._decoders if d not in unwanted]
            for decoder in unwanted:
                self._discard(decoder)

    def take(
        self, identity: Hashable, numbers: Sequence[int], point: SeekPoint | None
    ) -> _Decoder | None:
        """Return the decoder that is nearest to these frames, unless seeking `point` is nearer."""
        with self._lock:
            usable = [d for d in self._decoders if d.identity == identity and d.can_read(numbers)]
            nearest = max(usable, key=lambda decoder: decoder.position, default=None)
            if nearest is None:
                return None
            self._decoders.remove(nearest)
        if point is not None and point.frame - nearest.position > MIN_SEEK_DISTANCE:
            self._discard(nearest)
            return None
        return nearest

    def add(self, decoder: _Decoder) -> None:
        """Keep `decoder` open, in place of the oldest if there are too many."""
        with self._lock:
            self._decoders.append(decoder)
        self.trim(MAX_OPEN_DECODERS)

    def trim(self, count: int = 0) -> None:
        """Close all decoders but the `count` newest."""
        with self._lock:
            oldest = [self._decoders.pop(0) for _ in range(len(self._decoders) - count)]
        for decoder in oldest:
            self._discard(decoder)

    @staticmethod
    def _discard(decoder: _Decoder) -> None:
        with suppress(VsodpipeError):  # of reading frames that nobody has asked for
            decoder.close()


_open_decoders = _OpenDecoders()
atexit.register(_open_decoders.trim)


def _identify_file(location: Location) -> Hashable:
    """Return a value that differs for another file, and for another version of this one."""
    if isinstance(location, RemoteFile):
        return location
    return os.path.abspath(location), read_stamp(location)


def _decode_from(
    location: Location, point: SeekPoint | None, needed_size: video.Size | None
) -> video.NumberedFrames:
    """Yield numbered frames from `point` on, or from the start if seeking misses its frame."""
    if point is not None:
        with video.open_stream(location) as (container, stream):
            stream.codec_context.thread_type = "AUTO"
            frames = seek_keyframe(container, stream, point.pts)
            first = next(frames, None)
            if first and compute_checksum(first) == point.checksum:
                convert = video.make_converter(location, first, needed_size)
                for number, frame in enumerate(chain([first], frames), point.frame):
                    yield number, partial(convert, frame)
                return
    with closing(video.decode_lazily(location, video.ignore, needed_size=needed_size)) as timed:
        yield from ((number, load) for number, (_, load) in enumerate(timed))


def seek_keyframe(container: InputContainer, stream: VideoStream, pts: int) -> Iterator[VideoFrame]:
    """Return the frames from the keyframe with this timestamp on; none if seeking misses it."""
    if stream.codec_context.name == "h264":
        # The first packet names the build of x264, whose old faults the decoder has to repeat.
        with suppress(av.FFmpegError):
            next(container.demux(stream)).decode()
    with suppress(av.FFmpegError):  # not every container can seek
        # MPEG-TS seeks by the time of decoding, and so may land just behind the keyframe.
        for target in (pts, pts - round(SEEK_MARGIN / (stream.time_base or 1))):
            container.seek(target, stream=stream)
            frames = container.decode(stream)
            # only keyframes: in AVI, the timestamps of the frames between them are out of order
            first = next((f for f in frames if f.key_frame and (f.pts or 0) >= pts), None)
            if first and first.pts == pts:
                return chain([first], frames)
    return iter(())


def has_same_format(frame: VideoFrame, first: VideoFrame) -> bool:
    """Return whether a converter made for `frame` does what the one of the `first` frame does."""
    keys = ("height", "width", "colorspace", "color_primaries", "color_trc", "rotation")
    return all(getattr(frame, key) == getattr(first, key) for key in keys)


def compute_checksum(frame: VideoFrame) -> int:
    """Return the CRC-32 of a frame's first plane, without the padding of its rows."""
    plane = frame.planes[0]
    rows = np.frombuffer(plane, np.uint8)[: plane.height * plane.line_size]
    return zlib.crc32(rows.reshape(plane.height, -1)[:, : plane.width].tobytes())
