"""Reading the alpha channel of a video file, as editors export a matte."""

from collections.abc import Iterator
from pathlib import Path

import av
import numpy as np
from av.video.frame import VideoFrame
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.io import video
from vsodpipe.io.files import summarise_error
from vsodpipe.io.video.video_colour import make_rotation

_WEBM_DECODERS = {"vp8": "libvpx", "vp9": "libvpx-vp9"}
"""WebM has the alpha channel beside each frame, where FFmpeg's default decoders ignore it."""


def decode_alpha(path: Path) -> Iterator[NDArray[np.uint8]]:
    """Yield the opacity (H, W) of each upright frame; nothing for a video without alpha channel."""
    if video.is_stack(path):
        return
    for frame in _decode_with_alpha(path):
        if not any(component.is_alpha for component in frame.format.components):
            return
        image = np.asarray(frame.to_ndarray(format="rgba"), np.uint8)
        yield np.ascontiguousarray(make_rotation(frame)(image)[..., 3])


def _decode_with_alpha(path: Path) -> Iterator[VideoFrame]:
    with video.open_stream(path) as (container, stream):
        tags = {key.lower(): value for key, value in stream.metadata.items()}
        name = _WEBM_DECODERS.get(stream.codec_context.name)
        if name is None or tags.get("alpha_mode") != "1":
            yield from video.decode(path, None)
            return
        try:
            decoder = av.VideoCodecContext.create(name, "r")
            for packet in container.demux(stream):
                yield from decoder.decode(packet)  # type: ignore[misc]  # it decodes only video
        except (av.FFmpegError, ValueError) as error:
            raise DataError(
                f"{path}: its alpha channel cannot be decoded ({summarise_error(error)}). Export "
                "the masks as ProRes 4444, or as PNG images."
            ) from error
