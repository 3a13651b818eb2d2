"""The frames of any video with their times: a file, a folder of pictures, or pictures in memory."""

from collections.abc import Collection, Iterable, Iterator, Sized
from dataclasses import dataclass, replace
from fractions import Fraction
from math import isfinite
from pathlib import Path
from typing import Any, NamedTuple, Self

from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.video_frames import read_frames
from vsodpipe.errors import DataError
from vsodpipe.io import images as io_images
from vsodpipe.io import video as video_files
from vsodpipe.io.memory import Image
from vsodpipe.predict.inputs.bars import Bars

FPS = 24.0
"""Default frames per second, for pictures and for files without a frame rate."""


class Frame(NamedTuple):
    """A frame and its time in seconds."""

    time: float
    img: Image


@dataclass(frozen=True)
class Film:
    """A video that is read frame by frame."""

    video: VideoFiles
    length: int
    """Number of frames: an estimate for a file, and 0 for a stream."""
    fps: float
    """Frames per second, where the frames have no times."""
    pictures: Iterable[Any] = ()
    """Frames in memory; a stream if they can only be read once."""
    pixel: Fraction = Fraction(1)
    """Width of a pixel when played, relative to its height."""
    bars: Bars | None = None
    """What is cropped from every frame."""

    @property
    def is_stream(self) -> bool:
        """Whether the frames can only be read once."""
        return isinstance(self.pictures, Iterator)

    def name(self, frame: int) -> str:
        """Return the name of a frame: its file name, or its number."""
        return self.video.frames[frame].name if self.video.frames else f"{frame:05d}"

    def frames(self, warn: video_files.Warn = video_files.ignore) -> Iterator[Frame]:
        """Yield the frames as uint8 RGB (H, W, 3); `warn` is called for damaged ones.

        Raises DataError for frames that cannot be decoded or differ in size.
        """
        timed: Iterator[tuple[float, Image]]
        if self.video.file is not None:
            timed = _rising(video_files.timed_frames(self.video.file, warn), self.fps)
        else:
            pictures = self.video.images() if self.video.frames else read_frames(self.pictures)
            timed = ((number / self.fps, image) for number, image in enumerate(pictures))
        size: tuple[int, ...] = ()
        for number, (time, image) in enumerate(timed):
            size = size or image.shape
            self._check_size(number, image, size)
            yield Frame(time, self.crop(image))
        if not size:
            raise DataError("video: expected at least one frame, got none.")

    def pick(self, numbers: Collection[int]) -> dict[int, Image]:
        """Return single frames by number, reading no further than needed."""
        chosen = dict(zip(sorted(numbers), self.some(numbers), strict=False))
        for number, image in chosen.items():
            self._check_size(number, image, next(iter(chosen.values())).shape)
        return chosen

    def some(self, numbers: Collection[int]) -> Iterator[Image]:
        """Yield single frames in order."""
        return map(self.crop, self._some(numbers))

    def crop(self, image: Image) -> Image:
        """Return a frame of the video without the `bars`."""
        return self.bars.crop(image) if self.bars else image

    def is_original(self) -> bool:
        """Return whether the frames are those of the video, so that its stored flow fits."""
        return self.bars is None

    def _some(self, numbers: Collection[int]) -> Iterator[Image]:
        if self.video.file is not None:
            return video_files.frames(self.video.file, numbers, video_files.ignore)
        if files := self.video.frames:
            return (io_images.read_image(files[number].img) for number in sorted(numbers))
        frames = enumerate(read_frames(self.pictures))
        return (image for number, image in frames if number in numbers)

    def counted(self) -> Self:
        """Return the film with its exact length; a file is decoded for that, a stream is kept."""
        if self.video.file is not None:
            times = video_files.times(self.video.file, video_files.ignore)
            return replace(self, length=sum(1 for _ in times))
        if self.is_stream:
            pictures = tuple(self.pictures)
            return replace(self, length=len(pictures), pictures=pictures)
        return self

    def _check_size(self, number: int, image: Image, expected: tuple[int, ...]) -> None:
        files = self.video.frames
        place = self.video.file or (files[0].img.parent if files else "video")
        like, remedy = "like the first frame", "Resize the frames to one size."
        where = f"{place}, frame {self.name(number)}"
        io_images.check_size(where, image.shape[:2], expected[:2], like, remedy)


def of_files(video: VideoFiles, fps: float | None = None) -> Film:
    """Return a video file or a folder of frames, which has `fps` frames per second.

    Raises DataError for a file that ends too early.
    """
    if video.file is None:
        return Film(video, len(video.frames), fps or FPS)
    length, rate = video_files.check_end(video.file), video_files.rate(video.file)
    return Film(video, length, rate, pixel=video_files.pixel(video.file))


def of_pictures(pictures: Iterable[Any]) -> Film:
    """Return a film of frames in memory, in any form that `read_frames` takes."""
    read_frames(pictures)  # checks what it is
    length = len(pictures) if isinstance(pictures, Sized) else 0
    return Film(VideoFiles("frames in memory", Path()), length, FPS, pictures)


def _rising(frames: Iterator[tuple[float, Image]], fps: float) -> Iterator[tuple[float, Image]]:
    """Yield the frames of a file with times from 0; a time that does not increase is replaced."""
    start, last = None, -1 / fps
    for stamp, image in frames:
        if start is None and isfinite(stamp):
            start = stamp - last - 1 / fps
        time = stamp - (start or 0.0)
        last = time if time > last + 1e-6 else last + 1 / fps
        yield last, image
