"""Index parts of a long video file without decoding the rest.

The packets of a file tell the time of each frame, and reading them takes a fraction of a second for
an hour of video. That holds only if each packet gives one frame, with its timestamp. So `Recording`
relies on packets for the formats that promise this, checks their headers with `picture_order`, and
compares them with each frame that it decodes. Otherwise it decodes the whole file once.
"""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import av
import numpy as np
from av import VideoFrame
from numpy.typing import NDArray

from vsodpipe.io import video
from vsodpipe.io.video import Location, video_index
from vsodpipe.io.video.picture_order import PictureOrder
from vsodpipe.io.video.video_index import SeekPoint, VideoIndex
from vsodpipe.runtime.background import check_cancelled

_TIMED_FORMATS = {"mov", "matroska", "mpegts", "flv"}
"""Containers that store when a frame is shown; AVI only stores when it is decoded."""
_WHOLE_FRAME_CODECS = {
    "h264",
    "hevc",
    "vp9",
    "av1",
    "mpeg2video",
    "mjpeg",
    "prores",
    "ffv1",
    "mpeg4",
}


class InexactPacketsError(Exception):
    """The decoded frames are not those that the packets have announced."""


class _Packets(NamedTuple):
    stamps: NDArray[np.int64]
    """The timestamps of the shown frames, ascending, in units of `time_base`."""
    key_stamps: NDArray[np.int64]
    time_base: float
    is_exact: bool


class Recording:
    """A video file of which parts are indexed. The arguments are those of `index_video`.

    Attributes:
        times: The seconds from the first frame to each frame; NaN without timestamps.
        is_sought: Whether only the parts are decoded.
        clock_offset: The seconds at which a player shows the first frame, as sound may precede it.
    """

    def __init__(
        self, location: Location, thumbnail: tuple[int, int], limit: int, *, may_seek: bool = True
    ) -> None:
        self._location = location
        self._thumbnail = thumbnail
        self.is_sought = may_seek and not video.is_stack(location)
        if self.is_sought:
            self._packets = _read_packets(location)
            self._first = next(video.decode(location, None, limit))
            self.is_sought = self._packets.is_exact and self._first.pts == self._packets.stamps[0]
        if self.is_sought:
            stamps = self._packets.stamps
            self.times: NDArray[Any] = (stamps - stamps[0]) * self._packets.time_base
            first_time = stamps[0] * self._packets.time_base
        else:
            self._whole = video_index.index_video(location, thumbnail, limit)
            self.times = np.array(self._whole.times) - self._whole.times[0]
            first_time = self._whole.times[0]
        self.clock_offset = 0.0
        if not video.is_stack(location):
            with video.open_stream(location) as (container, stream):
                offset = first_time - (container.start_time or 0) / av.time_base
                self._distortion = video.describe_distortion(stream, {})
            if len(self.times) > 1 and offset > self.times[1] / 2:
                self.clock_offset = float(offset)

    def index_part(self, span: range) -> VideoIndex:
        """Return the index of these frames. Seek points count the frames of the whole file.

        After an InexactPacketsError, open the recording again without `may_seek`.
        """
        if not self.is_sought:
            points = self._whole.seek_points
            before = [point for point in points if point.frame <= span.start]
            return VideoIndex(
                self._whole.size,
                self._whole.times[span.start : span.stop],
                self._whole.changes[span.start : span.stop - 1],
                before[-1:] + [point for point in points if point.frame in span[1:]],
                self._whole.distortion,
            )
        start_points: list[SeekPoint] = []
        frames = self._decode_span(span, start_points)
        index = video_index.index_frames(self._location, frames, self._thumbnail, span.start)
        points = start_points + index.seek_points
        return replace(index, seek_points=points, distortion=self._distortion)

    def _decode_span(self, span: range, start_points: list[SeekPoint]) -> Iterator[VideoFrame]:
        """Yield the frames of `span`. The keyframe before them is added to `start_points`."""
        stamps, keys = self._packets.stamps, self._packets.key_stamps
        key = int(keys[keys <= stamps[span.start]].max(initial=stamps[0]))
        key_number = int(np.searchsorted(stamps, key))
        with video.open_stream(self._location) as (container, stream):
            stream.codec_context.thread_type = "AUTO"
            frames = (
                video_index.seek_keyframe(container, stream, key)
                if key_number
                else container.decode(stream)
            )
            for number in range(key_number, span.stop):
                try:
                    frame = next(frames)
                except (StopIteration, av.FFmpegError) as error:
                    raise InexactPacketsError from error
                is_usual = video_index.has_same_format(frame, self._first) and not frame.is_corrupt
                if frame.pts != stamps[number] or not is_usual:
                    raise InexactPacketsError
                if number == key_number > 0:
                    start_points.append(SeekPoint(number, key, video_index.compute_checksum(frame)))
                if number >= span.start:
                    yield frame


def _read_packets(location: Location, *, is_checked: bool = True) -> _Packets:
    """Return the timestamps of a file. Unless `is_checked`, they never count as exact."""
    stamps, key_stamps = array("q"), array("q")
    with video.open_stream(location) as (container, stream):
        is_exact = is_checked and container.format.name.partition(",")[0] in _TIMED_FORMATS
        codec = stream.codec_context.codec.canonical_name
        is_exact &= codec in _WHOLE_FRAME_CODECS
        order = PictureOrder(codec, stream.codec_context.extradata or b"")
        try:
            for packet in container.demux(stream):
                if packet.size and packet.pts is not None and is_exact:
                    order.add_packet(packet, packet.pts)
                if not packet.size or packet.is_discard:
                    continue
                if packet.pts is None or packet.is_corrupt or video.is_placeholder(packet):
                    is_exact = False
                if packet.pts is not None:
                    stamps.append(packet.pts)
                    if packet.is_keyframe:
                        check_cancelled()
                        key_stamps.append(packet.pts)
        except av.FFmpegError, IndexError:  # decoding the whole file tells whether it matters
            is_exact = False
        time_base = float(stream.time_base or 0)
    shown, keys = np.unique(np.array(stamps)), np.array(key_stamps)
    # In recordings that were joined, the clock starts anew.
    is_exact = is_exact and 0 < len(shown) == len(stamps) and bool((np.diff(keys) > 0).all())
    return _Packets(shown, keys, time_base, is_exact and order.is_regular())


def measure_times(
    location: Location, timestamps: Sequence[float] | NDArray[Any], numbers: Iterable[int]
) -> list[float]:
    """Return the seconds from the first frame of a recording to its frames with these `numbers`.

    The list is empty if timestamps are missing, or are all the same, as in a TIFF file.
    """
    if (len(timestamps) > 1 and not timestamps[-1] > timestamps[0]) or _has_assumed_rate(location):
        return []
    times = [round(float(timestamps[number] - timestamps[0]), 9) for number in numbers]
    return [] if np.isnan(times).any() else times


def _has_assumed_rate(location: Location) -> bool:
    """Return whether a file is only a series of frames, which FFmpeg gives 25 a second."""
    if video.is_stack(location):
        return False
    with video.open_stream(location) as (container, _):
        name: str = container.format.name
    return name in ("mjpeg", "mjpeg_2000", "mpjpeg", "obu", "av1") or name.endswith("_pipe")


def count_dropped_frames(times: Sequence[float] | NDArray[Any]) -> int:
    """Return how many frames a constant frame rate would add between these ascending `times`."""
    steps = np.diff(times)
    steps = steps[steps > 0]
    if not len(steps):
        return 0
    usual_step = np.quantile(steps, 0.25, method="lower")
    if (steps < 1.75 * usual_step).all():  # rounded timestamps, or jitter
        return 0
    return max(0, round(steps.sum() / steps[steps < 1.75 * usual_step].mean()) - len(steps))


def read_dropped_frames(location: Location) -> int:
    """Do the same for a video file, without decoding it."""
    if video.is_stack(location):
        return 0
    return count_dropped_frames(_read_packets(location, is_checked=False).stamps)


def read_exact_times(location: Location) -> NDArray[np.float64]:
    """Return the seconds of the frames of a video file; none if only decoding could tell them."""
    if video.is_stack(location) or not (packets := _read_packets(location)).is_exact:
        return np.empty(0)
    return np.multiply(packets.stamps, packets.time_base, dtype=np.float64)
