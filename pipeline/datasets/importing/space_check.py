"""Warn if the frames that an import decodes are not going to fit on the disk."""

import math
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.errors import DataError
from vsodpipe.io import video as video_files
from vsodpipe.io.disk_space import describe_shortage, measure_free_bytes
from vsodpipe.runtime.progress import Reporter

JPEG_PIXEL_BYTES = 0.4
"""Bytes for each pixel of a decoded frame, as for DAVIS at 480p."""


def warn_of_full_disk(
    dataset: Path, videos: Sequence[FoundVideo], stride: int, reporter: Reporter
) -> None:
    """Compare the frames of the video files among `videos` with the free space."""
    needed_bytes = 0.0
    for video in (video for video in videos if not video.frames):
        with suppress(DataError):  # decoding reports it
            frame_count = math.ceil(video_files.length(video.path) / stride)
            needed_bytes += frame_count * math.prod(video_files.size(video.path)) * JPEG_PIXEL_BYTES
    free_bytes = measure_free_bytes(dataset) if needed_bytes else None
    if free_bytes is None or not (
        shortage := describe_shortage("the decoded frames", needed_bytes, free_bytes)
    ):
        return
    fitting_stride = math.ceil(stride * needed_bytes / max(1, free_bytes))
    reporter.warn(
        f"{dataset}: {shortage} Free some space, or choose another disk with --data. With --stride "
        f"{fitting_stride}, they would fit."
    )
