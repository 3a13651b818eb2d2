"""Writing video files frame by frame, with the timing and audio of another video."""

import math
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
from av.container import InputContainer
from av.packet import Packet
from numpy.typing import NDArray

from vsodpipe.errors import DataError, VsodpipeError, shell
from vsodpipe.io.images import IMAGE_SUFFIXES
from vsodpipe.io.video import open_container, shown
from vsodpipe.runtime.background import read_ahead

CODECS = ("libx264", "libopenh264")
"""H.264 encoders, best first; PyAV's wheels include libx264."""
X264_OPTIONS = {"crf": "22", "preset": "superfast", "bf": "0"}
"""libx264 settings: visually close to the source, and fast. With B-frames, mp4 files with uneven
frame times would end too early."""
ALPHA_FORMATS = {
    "mov": ("prores_ks", {"profile": "4444", "alpha_bits": "16"}, "yuva444p10le"),
    "webm": (
        "libvpx-vp9",
        {"crf": "24", "b": "0", "auto-alt-ref": "0", "deadline": "good", "cpu-used": "4"},
        "yuva420p",
    ),
}
"""File format -> encoder, settings and pixel format for images with transparency."""
TICKS_PER_SECOND = 120_000
"""Ticks of the video clock per second; a frame at any usual rate lasts a whole number of them."""
NTSC_TOLERANCE = 1e-4
"""Relative difference up to which a rate such as 23.976 means 24000/1001."""
MAX_JITTER_SECONDS = 0.001
"""Seconds by which a frame may miss an even rate because its container rounds times."""
BT709 = 1
"""FFmpeg's code for the matrix, primaries and transfer function of BT.709."""
MP4_AUDIO_CODECS = frozenset({"aac", "ac3", "alac", "eac3", "flac", "mp2", "mp3", "opus"})
"""Audio codecs that fit in an mp4 file."""
AUDIO_READ_AHEAD = 64
"""Audio packets to read ahead."""


def find_h264_encoder() -> str:
    """Return the name of the H.264 encoder. Raises VsodpipeError if PyAV has none."""
    for name in CODECS:
        if name in av.codecs_available:
            return name
    raise VsodpipeError(
        f"this PyAV has no H.264 encoder ({', '.join(CODECS)}). Install its wheel: "
        "pip install --force-reinstall --only-binary :all: av"
    )


@contextmanager
def translate_write_errors(file: Path, remedy: str) -> Iterator[None]:
    """Turn an FFmpeg error while writing `file` into a VsodpipeError that ends in `remedy`."""
    try:
        yield
    except av.FFmpegError as error:
        raise VsodpipeError(f"{file}: could not be written: {error.strerror}. {remedy}") from error


def read_comment(file: Path) -> str:
    """Return the comment in a video file's header, empty if there is none."""
    try:
        with open_container(str(file.absolute())) as container:
            tags = container.metadata
            return tags.get("comment") or tags.get("COMMENT", "")  # in WebM
    except av.FFmpegError, ValueError:
        return ""


class AudioTrack:
    """The audio of an open video file, copied without re-encoding; times start at frame 0."""

    def __init__(self, container: InputContainer) -> None:
        self.stream = container.streams.audio[0]
        video = shown(container.name, container)
        self._start = Fraction((video.start_time or 0) * (video.time_base or 0))
        # the last packet is empty
        packets = (p for p in container.demux(self.stream) if p.dts is not None)
        self._stack = ExitStack()
        self._stack.enter_context(container)
        self._packets: Iterator[Any] = self._stack.enter_context(
            read_ahead(packets, AUDIO_READ_AHEAD)
        )
        self._next = next(self._packets, None)

    def read_until(self, time: float) -> Iterator[Packet]:
        """Yield the next packets that begin before `time`, in seconds."""
        end = self._start + time
        while (packet := self._next) is not None and packet.dts * packet.time_base < end:
            self._next = next(self._packets, None)
            shift = round(self._start / packet.time_base)
            packet.dts -= shift
            packet.pts = None if packet.pts is None else packet.pts - shift
            yield packet

    def close(self) -> None:
        self._stack.close()


def open_audio(file: Path | None) -> AudioTrack | None:
    """Return the audio of a video file; None if it has none, or for a folder of frames.

    Raises DataError for a codec that mp4 does not support.
    """
    if file is None or file.suffix.lower() in IMAGE_SUFFIXES:  # a stack
        return None
    container = open_container(str(file.absolute()))
    for stream in container.streams.audio[:1]:
        name = stream.codec_context.codec.canonical_name  # decoders have names such as mp3float
        if name in MP4_AUDIO_CODECS:
            return AudioTrack(container)
        container.close()
        raise DataError(
            f"{file}: mp4 files cannot hold its {name} audio. Leave out --audio, or convert it: "
            f"{shell('ffmpeg', '-i', file, '-c:v', 'copy', '-c:a', 'aac', 'out.mp4')}"
        )
    container.close()
    return None


def to_exact_rate(rate: float) -> Fraction:
    """Return a frame rate as a fraction, such as 24000/1001 for 23.976."""
    ntsc = Fraction(round(rate * 1.001) * 1000, 1001)
    is_ntsc = abs(ntsc - rate) < NTSC_TOLERANCE * rate
    return ntsc if is_ntsc else Fraction(rate).limit_denominator(1001)


class VideoWriter:
    """A video of about `rate` frames per second, with `comment` in its header.

    This is an H.264 mp4 file or, for images with transparency, `form` mov (ProRes 4444) or webm
    (VP9). `pixel` is the pixel aspect ratio, and `sound` the audio to copy. Call `finish` after the
    last frame, and always `close`.
    """

    def __init__(
        self,
        file: Path,
        size: tuple[int, int],
        rate: float = 24.0,
        comment: str = "",
        sound: AudioTrack | None = None,
        form: str = "mp4",
        pixel: Fraction = Fraction(1),
    ) -> None:
        self._rate = to_exact_rate(min(240.0, max(1.0, rate)))
        self._frame_ticks = (
            math.ceil(TICKS_PER_SECOND / self._rate.numerator) * self._rate.denominator
        )
        self._time_base = 1 / (self._frame_ticks * self._rate)
        if form in ALPHA_FORMATS:
            name, options, self._pixel_format = ALPHA_FORMATS[form]
        else:
            name = find_h264_encoder()
            self._pixel_format = "yuv420p"
            options = X264_OPTIONS if name == "libx264" else {}
            size = (size[0] + size[0] % 2, size[1] + size[1] % 2)  # as H.264 needs
        self._size = size
        # index first, so that browsers can start playing early
        flags = {} if form == "webm" else {"movflags": "+faststart"}
        self._container = av.open(str(file.absolute()), "w", format=form, options=flags)
        self._container.metadata["comment"] = comment
        # Any: the stubs also allow an audio stream here
        stream: Any = self._container.add_stream(name, rate=self._rate, options=options)
        context = stream.codec_context
        context.height, context.width = size
        context.pix_fmt = self._pixel_format
        context.time_base = self._time_base
        context.sample_aspect_ratio = pixel
        # players disagree on untagged video
        context.colorspace = context.color_primaries = context.color_trc = BT709
        context.color_range = 1  # 16 to 235
        self._stream = stream
        self._audio = sound
        self._audio_stream = None
        if sound is not None:
            self._audio_stream = self._container.add_stream_from_template(sound.stream)
        self._frame_count = 0
        self._ticks = -1
        """Time of the last frame."""
        self._last_packet: Any = None
        """The last packet, which lasts until the next one begins."""

    def write(self, image: NDArray[np.uint8], time: float | None = None) -> None:
        """Add the next image, uint8 RGB or RGBA (H, W, C), at `time` in seconds (default: evenly).

        Rows and columns that the format needs are repeated at the edge.
        """
        extra_rows, extra_columns = np.subtract(self._size, image.shape[:2])
        if extra_rows or extra_columns:
            image = np.pad(image, [(0, extra_rows), (0, extra_columns), (0, 0)], mode="edge")
        source = av.VideoFrame.from_ndarray(
            np.ascontiguousarray(image), format="rgba" if image.shape[2] == 4 else "rgb24"
        )
        frame = source.reformat(
            format=self._pixel_format, dst_colorspace="ITU709", dst_color_range="MPEG"
        )
        # ProRes stores these in every frame, and takes them from there
        frame.color_primaries = frame.color_trc = BT709
        ticks = self._frame_count * self._frame_ticks
        if time is not None and abs(time - ticks * self._time_base) > MAX_JITTER_SECONDS:
            ticks = round(time / self._time_base)
        self._ticks = max(ticks, self._ticks + 1)
        frame.pts = self._ticks
        frame.time_base = self._time_base
        self._mux_audio(float(self._ticks * self._time_base))
        self._mux_video(self._stream.encode(frame))
        self._frame_count += 1

    def finish(self) -> None:
        """Write the remaining frames and audio."""
        self._mux_video(self._stream.encode())
        if self._last_packet is not None:
            mean = (
                self._last_packet.pts / (self._frame_count - 1)
                if self._frame_count > 1
                else self._frame_ticks
            )
            self._last_packet.duration = round(mean)
            self._container.mux(self._last_packet)
        self._mux_audio(float("inf"))

    def _mux_video(self, packets: Sequence[Any]) -> None:
        for packet in packets:
            if self._last_packet is not None:
                self._last_packet.duration = packet.pts - self._last_packet.pts
                self._container.mux(self._last_packet)
            self._last_packet = packet

    def _mux_audio(self, time: float) -> None:
        for packet in self._audio.read_until(time) if self._audio else ():
            packet.stream = self._audio_stream
            self._container.mux(packet)

    def close(self) -> None:
        self._container.close()
