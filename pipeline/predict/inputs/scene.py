"""The scene of a video, as networks that take flow get it: without bars and repeated frames."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import chain
from pathlib import Path

from vsodpipe.io import derived
from vsodpipe.io.memory import Image
from vsodpipe.predict.inputs import bars, repeats, scene_check
from vsodpipe.predict.inputs.video_source import Film, Frame
from vsodpipe.runtime.progress import Reporter

OUTDATED = "because an earlier version was misled by the video's bars or repeated frames"


def crop_bars(film: Film, reporter: Reporter) -> tuple[Film, Iterator[Frame]]:
    """Return the film without the bars that all its frames have, and these frames.

    It is only read twice if its first frame may have bars. A stream is never cropped.
    """
    frames = film.frames(reporter.warn)
    first = next(frames)
    colour = None if film.is_stream else bars.bar_colour(first.img)
    if colour is not None:
        with reporter.task(f"look for bars in {film.video.name}", film.length, "frame") as counter:

            def images() -> Iterator[Image]:
                for frame in film.frames():
                    yield frame.img
                    counter.advance()

            film = replace(film, bars=bars.find_bars(images(), colour))
    return film, (Frame(time, film.crop(img)) for time, img in chain([first], frames))


def has_bars_or_repeats(read_images: Callable[[], Iterable[Image]]) -> bool:
    """Return whether a video, which the function reads from its start, is more than its scene."""
    colour = bars.bar_colour(next(iter(read_images())))
    if colour is not None and bars.find_bars(read_images(), colour):
        return True
    runs = repeats.find_runs((Frame(0.0, image) for image in read_images()), 2)
    return any(run.length > 1 for run in runs)


def is_unchecked(note: Path) -> bool:
    """Return whether the metadata in `note` are of maps made without a look at the scene."""
    record = derived.read(note)
    return record is not None and scene_check.METADATA not in record.made


class Originals:
    """The frames of a video in rising order, as they are in the file; read only if asked for."""

    def __init__(self, film: Film) -> None:
        self._film = film
        self._frames = enumerate(film.frames())

    def frame(self, number: int, stand_in: Image) -> Frame:
        """Return a frame; a stream cannot be read again, so its repeats get `stand_in`."""
        if self._film.is_stream:
            return Frame(number / self._film.fps, stand_in)
        return next(frame for at, frame in self._frames if at == number)
