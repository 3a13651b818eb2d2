"""Repeated frames, as in animation and after a change of frame rate.

A repeated frame has no motion of its own: its flow is zero, or amplified noise. Compression makes
it differ a little from its original, so a repeat is told from slow motion by its neighbours: it
changes far less than the video did just before.
"""

import statistics
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import accumulate, chain, islice, pairwise
from typing import NamedTuple, Self

import cv2

from vsodpipe.io import video as video_files
from vsodpipe.io.memory import Image
from vsodpipe.predict.inputs.video_source import Film, Frame

THUMBNAIL_SIDE = 216
"""Longer side at which frames are compared."""
SMALLEST_BLOCK = 4
"""Pixels along a block that is averaged for it, at least."""
MOST_NOISE = 20
"""Grey levels by which any block of a repeat differs from the frame before, at most."""
MOST_SHARE = 0.3
"""The same limit as a share of the usual change between distinct frames."""
RECENT = 3
"""The usual change is the median of so many, so that no cut or noisy repeat sets it."""
DRIFT = 1.5
"""Factor on both for the difference from the original, which an encoder goes on refining."""
LOOKAHEAD = 8
"""Frames whose changes stand in for these at the start of a video."""
LONGEST_IN_STREAM = 12
"""A stream may be live and still for hours, so its runs end after so many frames."""


class Run(NamedTuple):
    """A frame, and how many times in a row the video shows it."""

    frame: Frame
    length: int


def find_runs(frames: Iterable[Frame], least: int, longest: int | None = None) -> Iterator[Run]:
    """Yield the distinct frames of a video. One with fewer than `least` keeps all its frames."""
    runs = _runs(frames, longest)
    head = list(islice(runs, least))
    if len(head) < least:
        for run in head:
            yield from [Run(run.frame, 1)] * run.length
        return
    while head:
        yield head.pop(0)
    yield from runs


def _runs(frames: Iterable[Frame], longest: int | None) -> Iterator[Run]:
    pairs = ((frame, _thumbnail(frame.img)) for frame in frames)
    head = list(islice(pairs, LOOKAHEAD))
    if not head:
        return
    largest = max((_change(a[1], b[1]) for a, b in pairwise(head)), default=0.0)
    changes = deque([largest] * RECENT, RECENT)
    original, reference = head[0]
    previous = reference
    length = 1
    for frame, thumbnail in chain((head.pop(1) for _ in range(len(head) - 1)), pairs):
        change = _change(reference, thumbnail)
        limit = min(MOST_NOISE, MOST_SHARE * statistics.median(changes))
        is_repeat = change <= DRIFT * limit and _change(previous, thumbnail) <= limit
        previous = thumbnail
        if is_repeat and length != longest:
            length += 1
            continue
        yield Run(original, length)
        original = frame
        reference = thumbnail
        changes.append(change)
        length = 1
    yield Run(original, length)


def _thumbnail(image: Image) -> Image:
    height, width = image.shape[:2]
    block = max(SMALLEST_BLOCK, round(max(height, width) / THUMBNAIL_SIDE))
    size = (max(1, width // block), max(1, height // block))
    # whole blocks are several times faster
    blocks = image[: size[1] * block, : size[0] * block]
    thumbnail: Image = cv2.resize(blocks, size, interpolation=cv2.INTER_AREA)  # type: ignore[assignment]
    return thumbnail


def _change(first: Image, second: Image) -> float:
    return float(cv2.absdiff(first, second).max())


@dataclass(frozen=True)
class DistinctFilm(Film):
    """A film without its repeats. Until it is `counted`, its length is an upper bound."""

    least: int = 2
    """Frames that flow needs."""
    run_lengths: tuple[int, ...] = ()
    """How often the video shows each frame; empty until it is counted."""

    def runs(self, frames: Iterable[Frame]) -> Iterator[Run]:
        """Yield the runs in all `frames` of the video."""
        return find_runs(frames, self.least, LONGEST_IN_STREAM if self.is_stream else None)

    def frames(self, warn: video_files.Warn = video_files.ignore) -> Iterator[Frame]:
        """Yield the distinct frames."""
        return (run.frame for run in self.runs(super().frames(warn)))

    def some(self, numbers: Collection[int]) -> Iterator[Image]:
        """Yield single distinct frames in order."""
        if self.run_lengths:
            starts = list(accumulate(self.run_lengths, initial=0))
            return super().some([starts[number] for number in numbers])
        frames = enumerate(islice(self.frames(), max(numbers, default=-1) + 1))
        return (frame.img for number, frame in frames if number in numbers)

    def counted(self) -> Self:
        """Return the film with its exact length; it is read for that, and must be no stream."""
        if self.run_lengths:
            return self
        lengths = tuple(run.length for run in self.runs(super().frames()))
        return replace(self, length=len(lengths), run_lengths=lengths)

    def is_original(self) -> bool:
        """Return whether it has neither bars nor repeats; it is read for that."""
        return super().is_original() and max(self.counted().run_lengths) == 1
