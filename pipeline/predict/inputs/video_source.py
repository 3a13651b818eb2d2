"""The frames of any video with their times: a file, a folder of images, or images in memory."""

from collections.abc import Collection, Iterable, Iterator, Sized
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from fractions import Fraction
from math import isfinite
from pathlib import Path
from typing import Any, NamedTuple, Self

from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.video_frames import read_frames
from vsodpipe.errors import DataError
from vsodpipe.flows import pipeline
from vsodpipe.io import images as io_images
from vsodpipe.io import video as video_files
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.video.bars import Bars

DEFAULT_FPS = 24.0
"""Default frames per second, for images and for files without a frame rate."""


class TimedFrame(NamedTuple):
    """A frame and its time in seconds."""

    time: float
    img: Image


@dataclass(frozen=True)
class VideoSource:
    """A video that is read frame by frame."""

    video: VideoFiles
    length: int
    """Number of frames: an estimate for a file, and 0 for a stream."""
    fps: float
    """Frames per second, where the frames have no times."""
    images: Iterable[Any] = ()
    """Frames in memory; a stream if they can only be read once."""
    pixel_aspect_ratio: Fraction = Fraction(1)
    """Width of a pixel when played, relative to its height."""
    bars: Bars | None = None
    """What is cropped from every frame."""

    @property
    def is_stream(self) -> bool:
        """Whether the frames can only be read once."""
        return isinstance(self.images, Iterator)

    def frame_name(self, frame: int) -> str:
        """Return the name of a frame: its file name, or its number."""
        return self.video.frames[frame].name if self.video.frames else f"{frame:05d}"

    def frames(self, warn: video_files.Warn = video_files.ignore) -> Iterator[TimedFrame]:
        """Yield the frames as uint8 RGB (H, W, 3); `warn` is called for damaged ones.

        Raises DataError for frames that cannot be decoded or differ in size.
        """
        timed: Iterator[tuple[float, Image]]
        if self.video.file is not None:
            timed = _normalise_times(
                video_files.timed_frames(self.video.file, warn, warn), self.fps
            )
        else:
            images = self.video.images() if self.video.frames else read_frames(self.images)
            if self.is_stream:  # a camera may reuse its buffer
                images = (image.copy() for image in images)
            timed = ((number / self.fps, image) for number, image in enumerate(images))
        size: tuple[int, ...] = ()
        for number, (time, image) in enumerate(timed):
            size = size or image.shape
            self._check_size(number, image, size)
            yield TimedFrame(time, self.crop(image))
        if not size:
            raise DataError("video: expected at least one frame, got none.")

    def decode_ahead(
        self, frames: Iterator[TimedFrame]
    ) -> AbstractContextManager[Iterator[TimedFrame]]:
        """Have a thread read its `frames` during the block, unless they are the caller's."""
        is_on_disk = self.video.file is not None or self.video.frames
        return pipeline.decode_ahead(frames) if is_on_disk else nullcontext(frames)

    def read_by_number(self, numbers: Collection[int]) -> dict[int, Image]:
        """Return the frames with these `numbers`, reading no further than needed."""
        chosen = dict(zip(sorted(numbers), self.read_selected(numbers), strict=False))
        for number, image in chosen.items():
            self._check_size(number, image, next(iter(chosen.values())).shape)
        return chosen

    def read_selected(self, numbers: Collection[int]) -> Iterator[Image]:
        """Yield the frames with these `numbers` in order."""
        return map(self.crop, self._decode_selected(numbers))

    def crop(self, image: Image) -> Image:
        """Return a frame of the video without the `bars`."""
        return self.bars.crop(image) if self.bars else image

    def is_original(self) -> bool:
        """Return whether the frames are those of the video, so that its stored flow fits."""
        return self.bars is None

    def _decode_selected(self, numbers: Collection[int]) -> Iterator[Image]:
        if self.video.file is not None:
            return video_files.frames(self.video.file, numbers, video_files.ignore)
        files = self.video.frames
        if files:
            return (io_images.read_image(files[number].img) for number in sorted(numbers))
        frames = enumerate(read_frames(self.images))
        return (image for number, image in frames if number in numbers)

    def with_exact_length(self) -> Self:
        """Return the source with its exact length; a file is decoded for that, a stream is kept."""
        if self.video.file is not None:
            times = video_files.times(self.video.file, video_files.ignore)
            return replace(self, length=sum(1 for _ in times))
        if self.is_stream:
            images = tuple(self.images)
            return replace(self, length=len(images), images=images)
        return self

    def _check_size(self, number: int, image: Image, expected: tuple[int, ...]) -> None:
        files = self.video.frames
        location = self.video.file or (files[0].img.parent if files else "video")
        remedy = "Resize the frames to one size."
        where = f"{location}, frame {self.frame_name(number)}"
        io_images.check_size(where, image.shape[:2], expected[:2], "like the first frame", remedy)


def open_video(video: VideoFiles, fps: float | None = None) -> VideoSource:
    """Return a video file or a folder of frames, which has `fps` frames per second.

    Raises DataError for a file that ends too early.
    """
    if video.file is None:
        return VideoSource(video, len(video.frames), fps or DEFAULT_FPS)
    length = video_files.check_end(video.file)
    rate = video_files.rate(video.file)
    return VideoSource(video, length, rate, pixel_aspect_ratio=video_files.pixel(video.file))


def wrap_frames(images: Iterable[Any]) -> VideoSource:
    """Return a source of frames in memory, in any form that `read_frames` takes."""
    read_frames(images)  # checks what it is
    length = len(images) if isinstance(images, Sized) else 0
    return VideoSource(VideoFiles("frames in memory", Path()), length, DEFAULT_FPS, images)


def _normalise_times(
    frames: Iterator[tuple[float, Image]], fps: float
) -> Iterator[tuple[float, Image]]:
    """Yield the frames of a file with times from 0; a time that does not increase is replaced."""
    start = None
    last = -1 / fps
    for stamp, image in frames:
        if start is None and isfinite(stamp):
            start = stamp - last - 1 / fps
        time = stamp - (start or 0.0)
        last = time if time > last + 1e-6 else last + 1 / fps
        yield last, image
