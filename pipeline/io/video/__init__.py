"""Reading video files, one frame at a time, with FFmpeg through PyAV.

Frames come as a player shows them: upright, with the colours that the tags specify, without the
parts that an edit list cuts. Each stored frame comes once, whatever the frame rate. Non-square
pixels and interlacing are left as they are, and `alpha` reads transparency.
`stacks` reads files of several images.

Read this file first.
"""

import dataclasses
import functools
import itertools
import os
import threading
from collections import deque
from collections.abc import Callable, Container, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from fractions import Fraction
from pathlib import Path
from typing import BinaryIO

import av
import numpy as np
from av.container import InputContainer
from av.packet import Packet
from av.stream import Disposition
from av.video.frame import VideoFrame
from av.video.stream import VideoStream

from vsodpipe.errors import DataError, shell
from vsodpipe.io import images
from vsodpipe.io.files import summarise_error
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.images.bit_depth import LevelRange
from vsodpipe.io.remote.seekable_file import RemoteFile
from vsodpipe.io.video import signatures, stacks
from vsodpipe.io.video.video_colour import RgbConverter, read_deep_grey
from vsodpipe.runtime.stamps import Stamp, read_stamp

Warn = Callable[[str], None]
Location = str | Path | RemoteFile
"""A video file on a disk, or at a URL."""
Size = tuple[int, int]
LazyImage = Callable[[], Image]
"""Converts a decoded frame to RGB, which frames that are skipped do not need."""
NumberedFrames = Generator[tuple[int, LazyImage]]


def ignore(_: str) -> None:
    """Ignore damage, as `warn` of a second pass over a video whose damage was already reported."""


_PLAYLIST_FORMATS = {"concat", "concatf", "dash", "hls", "imf", "rtsp", "sdp", "image2", "tty"}
"""FFmpeg formats that refer to other files or accept any text."""
_FORMATS = ",".join(sorted(av.formats_available - _PLAYLIST_FORMATS))
_STILL_DISPOSITIONS = (
    Disposition.attached_pic | Disposition.timed_thumbnails | Disposition.dependent
)
"""Streams that are no video; `dependent` are the tiles of HEIC photos."""
_BROADCAST_FORMATS = frozenset({"mpeg", "mpegts"})
"""Formats of recordings that may start before the first complete frame."""
_DEFAULT_FPS = 24.0
"""Frame rate of files whose header has none."""
_PLACEHOLDER_BYTES = 8
"""The size up to which a packet of MPEG-4 has a header, but no pixels."""
_PIXEL_TOLERANCE = 0.02
"""Pixels this near to square come from rounding a width, as to 854."""
_MAX_FPS = 240
"""A higher rate in a header is that of the container's clock, not of the frames."""


def frames(
    path: Location,
    wanted: Container[int] | None = None,
    warn: Warn | None = None,
    say: Warn = ignore,
) -> Iterator[Image]:
    """Yield the frames of the video file `path` as uint8 RGB (H, W, 3), all of the same size.

    `wanted` selects frames by number; the others are decoded but not converted. Raises DataError if
    the file is missing, holds no video, or ends well before the length in its header. After the
    last frame, damaged frames are reported to `warn`; without it they raise DataError. `say`
    is told if the frames have another shape than a player shows.
    """
    for number, (_, image) in enumerate(decode_lazily(path, warn, say)):
        if wanted is None or number in wanted:
            yield image()


def times(path: Location, warn: Warn | None = None) -> Iterator[float]:
    """Yield the timestamp of each frame of `path` in seconds, NaN if it has none.

    All frames are decoded, as headers may give a wrong count. Errors and `warn` as in `frames`.
    """
    return (time for time, _ in decode_lazily(path, warn))


def timed_frames(
    path: str | Path, warn: Warn | None = None, say: Warn = ignore
) -> Iterator[tuple[float, Image]]:
    """Yield time and image of each frame, as `times` and `frames` do, in one pass."""
    return ((time, image()) for time, image in decode_lazily(path, warn, say))


def decode_lazily(
    path: Location, warn: Warn | None, say: Warn = ignore, needed_size: Size | None = None
) -> Generator[tuple[float, LazyImage]]:
    """Yield each frame's time and a function that converts it to RGB.

    `warn` and `say` are as in `frames`, and `needed_size` as in `RgbConverter`.
    """
    if is_stack(path):
        yield from stacks.decode_frames(Path(str(path)))
        return
    convert: RgbConverter | None = None
    for frame in decode(path, warn, say=lambda text: say(f"{path}: {text}")):
        if convert is None:
            convert = make_converter(path, frame, needed_size)
        yield frame.time if frame.time is not None else np.nan, functools.partial(convert, frame)


def make_converter(
    path: Location, first: VideoFrame, needed_size: Size | None = None
) -> RgbConverter:
    """Return the converter to RGB for the video `path`, given its `first` frame."""
    if read_deep_grey(first) is None:
        return RgbConverter(str(path), first, needed_size=needed_size)
    if isinstance(path, RemoteFile):  # a copy without the bytes, which the cache would keep
        return RgbConverter(
            str(path), first, _estimate_level_range(dataclasses.replace(path), None)
        )
    return RgbConverter(path, first, _estimate_level_range(Path(path), read_stamp(path)))


@functools.lru_cache(maxsize=256)
def _estimate_level_range(path: Path | RemoteFile, _stamp: Stamp | None) -> LevelRange:
    """Return the range of a grey video of more than 8 bits, from several of its frames."""
    step = max(1, -(-length(path) // images.SAMPLED))
    sample = map(read_deep_grey, itertools.islice(decode(path, ignore), 0, None, step))
    return LevelRange.estimate(levels for levels in sample if levels is not None)


def check_end(path: str | Path) -> int:
    """Return the approximate number of frames of `path`, without decoding them.

    Raises DataError if the file ends well before the length in its header.
    """
    if is_stack(path):
        return stacks.count_frames(Path(path))
    with open_stream(path) as (container, stream):
        end = 0.0
        count = 0
        for packet in _demux_packets(container, stream):
            end = max(end, _get_packet_end(packet, stream))
            count += packet.stream is stream and packet.size > 0
        _check_end(path, container, stream, end, count)
    return count


def is_stack(path: Location) -> bool:
    """Return whether Pillow reads `path`. Many WebP files from the web are called `.gif`."""
    if isinstance(path, RemoteFile):
        return False
    if Path(path).suffix.lower() in images.IMAGE_SUFFIXES:
        return True
    with suppress(OSError), open(path, "rb") as file:
        return file.read(12)[8:] == b"WEBP"
    return False


def length(path: Location) -> int:
    """Return the number of frames of `path` estimated from its header, 0 if unknown."""
    if is_stack(path):
        return stacks.count_frames(Path(str(path)))
    with open_stream(path) as (container, stream):
        return _estimate_length(container, stream)


def _estimate_length(container: InputContainer, stream: VideoStream) -> int:
    estimate = round(_get_duration(container, stream) * _get_frame_rate(stream))
    count = min(stream.frames, estimate) if estimate > 0 else stream.frames
    count = count or estimate
    return count if 0 < count < 2**31 else 0


def size(path: Location) -> tuple[int, int]:
    """Return the (height, width) of the first frame of `path`, upright. Errors as in `frames`."""
    height, width = next(frames(path)).shape[:2]
    return height, width


def rate(path: Location) -> float:
    """Return the frame rate in the header of `path`; 24 if it is missing or implausible."""
    if is_stack(path):
        return _DEFAULT_FPS
    with open_stream(path) as (_, stream):
        fps = _get_frame_rate(stream)
        return fps if 1 <= fps <= _MAX_FPS else _DEFAULT_FPS


def pixel(path: Location) -> Fraction:
    """Return the pixel aspect ratio (width / height) of the upright frames of `path`."""
    if is_stack(path):
        return Fraction(1)
    with open_stream(path) as (_, stream):
        ratio = stream.sample_aspect_ratio
        shape = Fraction(ratio.numerator, ratio.denominator) if ratio else Fraction(1)
        context = stream.codec_context
        is_rotated = shape != 1 and size(path) != (context.height, context.width)
        return 1 / shape if is_rotated else shape


def read_pixel_ratio(path: Location) -> float:
    """Return `pixel` as a number, which is 1 for pixels that are square except for rounding."""
    ratio = float(pixel(path))
    return ratio if abs(ratio - 1) > _PIXEL_TOLERANCE else 1.0


def _get_frame_rate(stream: VideoStream) -> float:
    return float(stream.average_rate or stream.guessed_rate or 0)


def _get_duration(container: InputContainer, stream: VideoStream) -> float:
    """Return the duration of the video in the header, else that of the file, else 0."""
    if container.format.name == "avi" and stream.frames and _get_frame_rate(stream):
        # FFmpeg would estimate it from the file size
        return stream.frames / _get_frame_rate(stream)
    if stream.duration and stream.time_base:
        return float(stream.duration * stream.time_base)
    return (container.duration or 0) / av.time_base


_log_lock = threading.RLock()  # the garbage collector may close a video at any moment
_log_levels: list[int | None] = []
"""PyAV's level before each open video; the first is restored when the last video closes."""


@contextmanager
def _silence_ffmpeg() -> Iterator[None]:
    """Turn off FFmpeg's messages, which can make PyAV hang. Older torchvision turns them on."""
    with _log_lock:
        _log_levels.append(av.logging.get_level())
        av.logging.set_level(None)
    try:
        yield
    finally:
        with _log_lock:
            if (level := _log_levels.pop()) is not None:
                if _log_levels:
                    _log_levels[0] = level  # the program has set it meanwhile
                else:
                    av.logging.set_level(level)


@contextmanager
def open_stream(path: Location) -> Iterator[tuple[InputContainer, VideoStream]]:
    """Open the file `path` and its video stream. Raises DataError if there is none."""
    if not isinstance(path, RemoteFile) and not Path(path).is_file():
        raise DataError(f"{path}: no such video file.", path=path)
    with _silence_ffmpeg(), ExitStack() as stack:
        source: str | BinaryIO
        if isinstance(path, RemoteFile):
            source = stack.enter_context(path.open())
        else:  # absolute, as FFmpeg takes text before a colon for a protocol
            source = str(Path(path).absolute())
        try:
            container = stack.enter_context(open_container(source))
        except (av.FFmpegError, ValueError) as error:
            signatures.check_signature(str(path), _read_head(path))
            raise DataError(
                f"{path}: not a video that FFmpeg can read, or an incomplete one "
                f"({summarise_error(error)}). Download it again, or convert it to H.264 mp4."
            ) from error
        if not signatures.has_own_signature(container.format.name):
            signatures.check_signature(str(path), _read_head(path), container.format.name)
        yield container, shown(str(path), container)


def _read_head(path: Location) -> bytes:
    """Return the bytes with the signature of a file; none if it cannot be read."""
    with (
        suppress(OSError),
        path.open() if isinstance(path, RemoteFile) else open(path, "rb") as file,
    ):
        return file.read(signatures.HEAD_BYTES)
    return b""


def read_times_from_packets(path: Location) -> list[float]:
    """Return the times of H.264 or HEVC frames in a file that stores only times of decoding.

    A frame is shown when the decoder returns it, so the frames that it still holds at the end are
    missing. The list is empty for other files.
    """
    if is_stack(path):
        return []
    times: list[float] = []
    with open_stream(path) as (container, stream), suppress(av.FFmpegError):
        context = stream.codec_context
        if container.format.name not in ("avi", "asf") or context.name not in ("h264", "hevc"):
            return []
        context.thread_count = 1  # threads would hold further frames
        for packet in container.demux(stream):
            if packet.size and packet.dts is not None and (times or packet.decode()):
                times.append(float(packet.dts * (stream.time_base or 0)))
    return times


def open_container(source: str | BinaryIO) -> InputContainer:
    """Open an absolute path or a file object. Its title and other tags may be in any encoding."""
    options = {"format_whitelist": _FORMATS, "protocol_whitelist": "file"}
    return av.open(source, "r", container_options=options)


def shown(path: str | Path, container: InputContainer) -> VideoStream:
    """Return the stream that a player shows of `container`, the opened `path`; no cover image."""
    videos = [s for s in container.streams.video if not s.disposition & _STILL_DISPOSITIONS]
    if not videos:
        still = "only a cover image, or tiles of a photo (save it as PNG)"
        what = still if container.streams.video else "no video"
        raise DataError(f"{path}: contains {what}. Choose a video file.")
    best = container.streams.best("video")
    stream = next((s for s in videos if s is best), videos[0])
    if stream.codec_context is None:
        raise DataError(f"{path}: FFmpeg does not know its codec. Convert it to H.264 mp4.")
    images.check_pixels(path, stream.codec_context.height, stream.codec_context.width)
    return stream


def decode(
    path: Location, warn: Warn | None, limit: int | None = None, say: Warn = ignore
) -> Iterator[VideoFrame]:
    """Yield the decoded frames of `path`, not yet as RGB; `warn` and `say` as in `frames`.

    Corruption spreads to all frames predicted from a corrupt one, up to the next keyframe. Raises
    DataError for more than `limit` frames, at once if the header tells.
    """
    count = 0
    end = 0.0
    is_corrupt = False
    damaged: list[int] = []  # numbers of corrupt and missing frames
    pending_pts: set[int] = set()  # times of packets that gave no frame yet
    recent: deque[VideoFrame] = deque(maxlen=2)
    first_numbers: dict[Size, int] = {}  # of the frames of each size
    with open_stream(path) as (container, stream):
        _check_limit(path, _estimate_length(container, stream), limit)
        is_broadcast = container.format.name in _BROADCAST_FORMATS
        stream.codec_context.thread_type = "AUTO"
        stream.codec_context.options = {"max_pixels": str(images.MAX_PIXELS)}
        for packet in _demux_packets(container, stream):
            end = max(end, _get_packet_end(packet, stream))
            if packet.stream is not stream:
                continue
            if packet.pts is not None and not packet.is_discard and not is_placeholder(packet):
                pending_pts.add(packet.pts)
            if packet.is_corrupt and not is_broadcast:  # the file ends within it
                continue
            try:
                frames = packet.decode()  # an empty packet flushes the decoder
            except av.FFmpegError:
                # a recording may start before the first complete frame
                if packet.size and (count or not is_broadcast):
                    damaged.append(count)
                    is_corrupt = True
                continue
            for frame in frames:
                is_corrupt = frame.is_corrupt or (is_corrupt and not frame.key_frame)
                if is_corrupt:
                    damaged.append(count)
                first_numbers.setdefault((frame.height, frame.width), count)
                recent.append(frame)
                count += 1
                _check_limit(path, count, limit)
                if frame.pts is not None:
                    pending_pts = {pts for pts in pending_pts if pts > frame.pts}
                yield frame
        damaged += [count] * sum(not _is_second_field(pts, recent) for pts in pending_pts)
        _check_end(path, container, stream, end, count)
        if distortion := describe_distortion(stream, first_numbers):
            say(distortion)
    if not count:
        raise DataError(f"{path}: no frame can be decoded. Get the file again.")
    if damaged:
        message = (
            f"{path}: damaged video: {len(damaged)} of {count} frames are corrupt or "
            f"missing, starting at frame {damaged[0]}."
        )
        if warn is None:
            raise DataError(f"{message} Get the file again.")
        warn(message)


def _is_second_field(pts: int, last_frames: Sequence[VideoFrame]) -> bool:
    """Return whether a packet belongs to the last frame: camcorders write one for each field."""
    stamps = [frame.pts for frame in last_frames if frame.pts is not None]
    if not stamps or not last_frames[-1].interlaced_frame:
        return False
    return len(stamps) == 1 or 0 < pts - stamps[1] < 0.75 * (stamps[1] - stamps[0])


def describe_distortion(stream: VideoStream, first_numbers: Mapping[Size, int]) -> str:
    """Return why frames have another shape than a player shows; empty if they have not.

    `first_numbers` has the number of the first frame of each (height, width), in order.
    """
    sizes = list(first_numbers)
    if len(sizes) > 1:
        first, second = (f"{height}x{width}" for height, width in sizes[:2])
        return (
            f"its frames change from {first} to {second} (height x width) at frame "
            f"{first_numbers[sizes[1]]}, and are resized to the first size. To keep their shape, "
            "split the file there."
        )
    ratio = stream.sample_aspect_ratio
    if ratio and abs(ratio - 1) > _PIXEL_TOLERANCE:
        return (
            f"its pixels have the aspect ratio {ratio.numerator}:{ratio.denominator}, so its "
            "frames are squeezed, unlike in a player, unless they are packed with --size short:N. "
            "To make the pixels square, convert the file with FFmpeg's option "
            "-vf 'scale=trunc(iw*sar/2)*2:ih,setsar=1'"
        )
    return ""


def is_placeholder(packet: Packet) -> bool:
    """Return whether a packet of XviD or DivX only fills a tick, and need not give a frame."""
    if packet.size > _PLACEHOLDER_BYTES or packet.stream is None:
        return False
    return bool(packet.stream.codec_context.name == "mpeg4")


def _check_limit(path: Location, frames: int, limit: int | None) -> None:
    if limit is not None and frames > limit:
        raise DataError(f"{path}: has more than {limit} frames, the limit of a video. Split it.")


def _get_packet_end(packet: Packet, stream: VideoStream) -> float:
    """Return the time in seconds at which a packet ends, 0 if it does not count."""
    if packet.pts is None or not packet.time_base:
        return 0.0
    if packet.stream is not stream and stream.duration:
        return 0.0
    # FFmpeg makes the timestamps before a wrap of MPEG-TS's clock negative.
    start = min(0, stream.start_time or 0) * (stream.time_base or 0)
    return float((packet.pts + (packet.duration or 0)) * packet.time_base - start)


def _check_end(
    path: Location, container: InputContainer, stream: VideoStream, end: float, frames: int
) -> None:
    """Raise DataError if a file with this many `frames` ends too early, at `end` seconds."""
    expected = _get_duration(container, stream)
    fps = _get_frame_rate(stream) or _DEFAULT_FPS
    # some headers give the rate of a clock, with few frames on its ticks
    slack = max(0.01 * expected, 2 / fps, 2 * end / max(frames, 1))
    is_truncated = end < expected - slack
    if "matroska" in container.format.name:  # its header may count a longer last frame
        is_truncated = _is_matroska_truncated(path)
    if is_truncated:
        raise DataError(
            f"{path}: expected {round(expected * fps)} frames, only {frames} could "
            "be read. Get the file again, or re-encode the readable part: "
            f"{shell('ffmpeg', '-i', path, '-c:v', 'libx264', 'out.mp4')}"
        )


def _demux_packets(container: InputContainer, stream: VideoStream) -> Iterator[Packet]:
    """Yield the packets of video and audio; some headers only give their common length."""
    with suppress(IndexError):  # raised by PyAV at the end if a stream appeared late
        yield from container.demux([stream, *container.streams.audio])


def _is_matroska_truncated(path: Location) -> bool:
    """Return whether a Matroska or WebM file is shorter than its header says."""
    with path.open() if isinstance(path, RemoteFile) else open(path, "rb") as file:
        head = file.read(4096)
        file_size = file.seek(0, os.SEEK_END)
    start = head.find(b"\x18\x53\x80\x67") + 4  # the segment, which holds everything else
    if not 4 <= start < len(head) - 8 or not head[start]:
        return False
    width = 9 - head[start].bit_length()
    unknown = (1 << 7 * width) - 1  # live recordings
    size = int.from_bytes(head[start : start + width], "big") & unknown
    return size != unknown and start + width + size > file_size
