"""What the headers of videos tell of their store, for estimates. Nothing is scanned."""

import math
from collections import defaultdict
from collections.abc import Sequence

from vsodpipe.datasets.discovery import locations
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.pack.source import (
    SourceSample,
)
from vsodpipe.pack.sources.decoded import (
    decode,
)
from vsodpipe.pack.writer.rows import RowReader
from vsodpipe.provenance.records.scanned import compress
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.store.settings import Size

MEASURED_VIDEOS = 16
"""Videos whose headers an estimate reads."""


def take_sample(
    videos: Sequence[FoundVideo], settings: DecodeSettings, frames: int, *, skip_bad: bool
) -> SourceSample:
    """Return frame counts by the headers of a few `videos`, and a reader of the first `frames`."""
    step = math.ceil(len(videos) / MEASURED_VIDEOS)
    sample = videos[::step]
    counts: dict[Size, float] = defaultdict(float)
    measured: list[tuple[Size, RowReader]] = []
    faults = []
    for video in sample:
        try:
            count, size, reader = measure_video(video, settings, frames)
        except DataError as error:
            if not skip_bad:
                raise
            faults.append(error)
            continue
        counts[size] += count * len(videos) / len(sample)
        measured.append((size, reader))
    if not measured:
        raise faults[0]
    good_count = round(len(videos) * len(measured) / len(sample))
    size, reader = measured[0]
    names = [video.name for video in videos]
    return SourceSample(good_count, counts, settings.computed_arrays, size, [reader], names)


def measure_video(
    video: FoundVideo, settings: DecodeSettings, max_frames: int
) -> tuple[float, Size, RowReader]:
    """Look at the header of a video, without scanning it.

    Returns:
        The approximate number of frames to store, their native size, and a reader for the first
        `max_frames` of them.
    """
    rate = None
    stamp = video.stamp or locations.read_stamp(video.url)
    if video.frames:
        length = len(video.frames)
        size = images.image_size(video.frames[0].img)
    else:
        location = locations.locate_file(video.url, stamp)
        length = video_files.length(location)
        size = video_files.size(location)
        if settings.timed_flag:
            rate = video_files.rate(location)
    count, step = settings.estimate_frames(length, rate, video.url)
    # Stay in the first half, since a header may promise more frames than there are.
    numbers = range(0, max(1, length // 2), round(step))[:max_frames]
    first_frames = [str(video.frames[n].img) for n in numbers] if video.frames else list(numbers)
    part = decode.ShotPart(len(first_frames), has_previous=False, has_next=False)
    arrays = settings.computed_arrays
    reader = decode.DecodedRows(
        arrays, (part,), video.url, stamp, compress(first_frames), None, video=video.name
    )
    return count, size, reader
