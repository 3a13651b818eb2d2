"""The scene of a video, as networks that take flow get it: without bars and repeated frames."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path

from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.images import sample_evenly
from vsodpipe.io.video import bars
from vsodpipe.predict.inputs import repeats
from vsodpipe.predict.inputs.video_source import TimedFrame, VideoSource
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.map_records import get_details
from vsodpipe.stream.reading.readers import Reader

OUTDATED = "because an earlier version was misled by the video's bars or repeated frames"
SAMPLED_VIDEOS = 16
"""Training videos that are searched for bars, in three frames each."""
MIN_SHARE_WITH_BARS = 0.25
"""Share of the training videos with bars from which a network counts as trained with them."""


def are_bars_common(readers: Sequence[Reader]) -> bool:
    """Return whether enough training videos have bars for a network to get used to them."""
    videos = [(reader, video) for reader in readers for video in range(len(reader.videos))]
    sample = sample_evenly(videos, SAMPLED_VIDEOS)
    count = 0
    for reader, video in sample:
        frames = sample_evenly(range(len(reader.frames(video))), 3)
        with suppress(DataError):  # training reports a damaged frame
            colour = bars.find_bar_colour(reader.read(video, frames[0], "img"))
            if colour is not None:
                images = [reader.read(video, frame, "img") for frame in frames]
                has_one_size = len({image.shape for image in images}) == 1
                count += has_one_size and bars.find_bars(images, colour) is not None
    return count >= max(1, MIN_SHARE_WITH_BARS * len(sample))


def crop_bars(source: VideoSource, reporter: Reporter) -> tuple[VideoSource, Iterator[TimedFrame]]:
    """Return the `source` without the bars that all its frames have, and these frames.

    It is only read twice if its first frame may have bars. A stream is never cropped.
    """
    frames = source.frames(reporter.warn)
    first = next(frames)
    colour = None if source.is_stream else bars.find_bar_colour(first.img)
    if colour is not None:
        with reporter.task(
            f"look for bars in {source.video.name}", source.length, "frame"
        ) as counter:

            def images() -> Iterator[Image]:
                for frame in source.frames():
                    yield frame.img
                    counter.advance()

            source = replace(source, bars=bars.find_bars(images(), colour))
    return source, (TimedFrame(time, source.crop(img)) for time, img in chain([first], frames))


def has_bars_or_repeats(read_images: Callable[[], Iterable[Image]]) -> bool:
    """Return whether a video, which the function reads from its start, is more than its scene."""
    colour = bars.find_bar_colour(next(iter(read_images())))
    if colour is not None and bars.find_bars(read_images(), colour):
        return True
    return has_repeats(read_images)


def has_repeats(read_images: Callable[[], Iterable[Image]]) -> bool:
    """Return whether a video, which the function reads from its start, has repeated frames."""
    runs = repeats.find_runs((TimedFrame(0.0, image) for image in read_images()), 2)
    return any(run.length > 1 for run in runs)


def is_unchecked(metadata_file: Path) -> bool:
    """Return whether the metadata in `metadata_file` predate the check of the scene."""
    record = derived.read_record(metadata_file)
    return record is not None and "scene" not in get_details(record)


class OriginalFrames:
    """The frames of a video in ascending order, as they are in the file; read only if asked for."""

    def __init__(self, source: VideoSource) -> None:
        self._source = source
        self._frames = enumerate(source.frames())

    def read_frame(self, number: int, fallback: Image) -> TimedFrame:
        """Return a frame; a stream cannot be read again, so its repeats get `fallback`."""
        if self._source.is_stream:
            return TimedFrame(number / self._source.fps, fallback)
        return next(frame for at, frame in self._frames if at == number)
