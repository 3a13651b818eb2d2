"""Frames as H.264, in short closed groups.

The chunk of a frame is a complete Annex B stream: the frames of its group from the first up to
itself. So each chunk decodes by itself, and can be copied to any shard without being encoded again.
The chunks of a group begin with the same bytes, which a shard holds once.

Colours are converted by OpenCV (BT.601, limited range, 4:2:0): FFmpeg's conversion darkens, and its
result depends on the processor.
"""

import re
import threading
from collections.abc import Mapping, Sequence
from fractions import Fraction
from itertools import accumulate, pairwise
from typing import Any

import av
import cv2
import numpy as np
from av.video.plane import VideoPlane
from numpy.typing import NDArray

from vsodpipe.errors import UsageError

GROUP_FRAMES = 3
"""Frames per group. Longer groups are smaller, but a random frame has more frames before it."""
MAX_GROUP_FRAMES = 8
"""The longest groups that stores have. One store can have groups of any length up to this."""
LARGE_FRAME_PIXELS = 1080 * 1920
"""Frames with more pixels than this get the longest groups."""
RATE_FACTOR = 16
"""x264's constant rate factor for images: about 38 dB, as JPEG at quality 90. Lower is better."""
MAX_SIDE = 8192
"""Longest side in pixels. x264 takes twice that, but flow has its components above each other."""

_ENCODER = "libx264"
_X264_PARAMETERS = "cpu-independent=1:ipratio=1"
"""The same bytes on every processor; a fixed quantiser also holds for the first frame."""
_START_CODE = b"\0\0\1"
_SEI = 6
"""Type of the unit in which x264 writes its version and settings, 700 bytes for each group."""
_PACKET_START = re.compile(b"\0\0\0\1[^\x68]")
"""A long start code begins a frame, except that of the picture parameter set (0x68)."""


def check_encoder(size: tuple[int, int]) -> None:
    """Raise UsageError if PyAV cannot encode frames and flow of `size`, (height, width)."""
    if max(size) > MAX_SIDE:
        raise UsageError(
            f"--compression video: expected sides of at most {MAX_SIDE} px, got "
            f"{size[0]}x{size[1]}. Choose a smaller --size, or --compression small."
        )
    if _ENCODER not in av.codecs_available:
        raise UsageError(
            "--compression video: this build of PyAV has no x264. Install the one from PyPI "
            "(pip install --force-reinstall av), or use --compression small."
        )


def choose_group_frames(size: tuple[int, int]) -> int:
    """Return the frames per group for frames of `size`, (height, width).

    Short groups make random clips cheaper to decode. Large frames get long groups: a shard holds
    only a few of them, and its end would leave many frames in groups of one or two.
    """
    return MAX_GROUP_FRAMES if size[0] * size[1] > LARGE_FRAME_PIXELS else GROUP_FRAMES


def encode_packets(frames: Sequence[av.VideoFrame], quality: Mapping[str, str]) -> list[bytes]:
    """Return a packet for each frame of a closed group. `quality` has x264's `crf` or `qp`."""
    encoder = av.CodecContext.create(_ENCODER, "w")
    assert isinstance(encoder, av.VideoCodecContext)
    encoder.width = frames[0].width
    encoder.height = frames[0].height
    encoder.pix_fmt = frames[0].format.name
    encoder.time_base = Fraction(1, 25)
    encoder.framerate = Fraction(25)
    encoder.thread_count = 1
    # without B-frames, no frame depends on a later one
    encoder.options = {
        "tune": "psnr,fastdecode",
        "bf": "0",
        "x264-params": _X264_PARAMETERS,
        **quality,
    }
    for number, frame in enumerate(frames):
        frame.pts = number
    packets = [bytes(packet) for frame in (*frames, None) for packet in encoder.encode(frame)]
    return [_remove_banner(packet) for packet in packets]


def _remove_banner(packet: bytes) -> bytes:
    prefix, *units = packet.split(_START_CODE)
    return _START_CODE.join([prefix, *(unit for unit in units if unit[0] & 0x1F != _SEI)])


class _StreamDecoder:
    """Decodes streams, and continues where it stopped if a stream extends the previous one."""

    def __init__(self, max_pixels: int) -> None:
        self.max_pixels = max_pixels
        self._context = av.CodecContext.create("h264", "r")
        self._context.thread_count = 1  # threads would delay frames, and not survive a fork
        self._context.options = {"err_detect": "explode", "max_pixels": str(max_pixels)}
        self._stream = b""
        self._frame: av.VideoFrame | None = None

    def decode(self, stream: bytes) -> av.VideoFrame:
        """Return the last frame of `stream`. Raises ValueError if it is damaged."""
        assert isinstance(self._context, av.VideoCodecContext)
        frame = self._frame
        position = len(self._stream)
        self._frame = None  # until the decoder's state is known again
        if frame is None or not stream.startswith(self._stream):
            self._context.flush_buffers()
            frame = None
            position = 0
        starts = (match.start() for match in _PACKET_START.finditer(stream, position + 1))
        for start, end in pairwise(dict.fromkeys([position, *starts, len(stream)])):
            try:
                frames = self._context.decode(av.Packet(stream[start:end]))
            except av.FFmpegError as error:
                raise ValueError(f"not H.264: {error.strerror}") from error
            if len(frames) != 1 or frames[0].is_corrupt:
                raise ValueError("incomplete H.264 frame")
            (frame,) = frames
        if frame is None:
            raise ValueError("empty H.264 stream")
        self._stream = stream
        self._frame = frame
        return frame


class _Decoders(threading.local):
    """The decoders of a thread, by the bits of a sample."""

    def __init__(self) -> None:
        self.by_depth: dict[int, _StreamDecoder] = {}


_decoders = _Decoders()


def decode_last_frame(stream: bytes, size: tuple[int, int], depth: int) -> av.VideoFrame:
    """Return the last frame of a stream. Frames of a group are cheapest in their order.

    Raises ValueError unless it has `size`, (height, width), and `depth` bits per sample.
    """
    max_pixels = (size[0] + 64) * (size[1] + 64)  # FFmpeg counts its padding
    decoder = _decoders.by_depth.get(depth)
    if decoder is None or decoder.max_pixels != max_pixels:
        decoder = _decoders.by_depth[depth] = _StreamDecoder(max_pixels)
    frame = decoder.decode(stream)
    actual_depth = frame.format.components[0].bits
    if (frame.height, frame.width) != size or actual_depth != depth:
        raise ValueError(
            f"expected {size[1]}x{size[0]} with {depth} bits, got "
            f"{frame.width}x{frame.height} with {actual_depth}"
        )
    return frame


def encode_group(images: Sequence[NDArray[np.uint8]]) -> list[bytes]:
    """Return the chunks of a group of consecutive RGB frames, (H, W, 3)."""
    frames = [_convert_to_yuv(image) for image in images]
    return list(accumulate(encode_packets(frames, {"crf": str(RATE_FACTOR)})))


def decode_image(chunk: bytes, out: NDArray[Any]) -> None:
    """Decode the frame of a chunk into `out`, RGB (H, W, 3). Raises ValueError if that fails."""
    height, width = out.shape[:2]
    size = (height + height % 2, width + width % 2)
    frame = decode_last_frame(chunk, size, depth=8)
    if frame.format.name != "yuv420p":
        raise ValueError(f"expected yuv420p, got {frame.format.name}")
    luma, *chroma = (view_plane(plane, np.uint8) for plane in frame.planes)
    # from two planes, OpenCV converts without a copy of the large one
    planes = luma, cv2.merge(chroma)
    if size == (height, width) and out.flags.c_contiguous:
        cv2.cvtColorTwoPlane(*planes, cv2.COLOR_YUV2RGB_NV12, out)
    else:
        out[...] = cv2.cvtColorTwoPlane(*planes, cv2.COLOR_YUV2RGB_NV12)[:height, :width]


def view_plane(plane: VideoPlane, dtype: type[np.integer]) -> NDArray[Any]:
    """Return the samples of a decoded plane, (H, W), in the decoder's memory."""
    return np.frombuffer(memoryview(plane), dtype).reshape(plane.height, -1)[:, : plane.width]


def _convert_to_yuv(image: NDArray[np.uint8]) -> av.VideoFrame:
    """Return an RGB image as YUV 4:2:0, with its last row and column repeated to even sides."""
    padding = (0, image.shape[0] % 2, 0, image.shape[1] % 2)
    even = cv2.copyMakeBorder(np.ascontiguousarray(image), *padding, cv2.BORDER_REPLICATE)
    height, width = even.shape[:2]
    planes = cv2.cvtColor(even, cv2.COLOR_RGB2YUV_I420)
    # OpenCV takes the colour of 2x2 pixels from the first of them; their mean is closer
    means = cv2.resize(even, (width // 2, height // 2), interpolation=cv2.INTER_AREA)
    blocks = cv2.resize(means, (width, height), interpolation=cv2.INTER_NEAREST)
    planes[height:] = cv2.cvtColor(blocks, cv2.COLOR_RGB2YUV_I420)[height:]
    return av.VideoFrame.from_ndarray(np.asarray(planes, np.uint8), "yuv420p")
