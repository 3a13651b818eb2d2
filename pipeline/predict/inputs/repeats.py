"""Repeated frames, as in animation and after a change of frame rate.

A repeated frame has no motion of its own: its flow is zero, or amplified noise. Compression makes
it differ a little from its original, so a repeat is told from slow motion by its neighbours: it
changes far less than the video did just before.
"""

import statistics
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import accumulate, chain, islice
from typing import NamedTuple, Self

import cv2

from vsodpipe.io import video as video_files
from vsodpipe.io.image_arrays import Image
from vsodpipe.predict.inputs.video_source import TimedFrame, VideoSource

THUMBNAIL_SIDE = 216
"""Longer side at which frames are compared."""
MIN_BLOCK_SIDE = 4
"""Pixels along a block that is averaged for it, at least."""
MAX_REPEAT_CHANGE = 20
"""Grey levels by which any block of a repeat differs from the frame before, at most."""
MAX_RELATIVE_CHANGE = 0.3
"""The same limit as a share of the usual change between distinct frames."""
RECENT_CHANGES = 3
"""The usual change is the median of so many, so that no cut or noisy repeat sets it."""
DRIFT_FACTOR = 1.5
"""Factor on both for the difference from the original, which an encoder goes on refining."""
LOOKAHEAD_FRAMES = 8
"""Frames whose changes stand in for these at the start of a video."""
MAX_STREAM_RUN = 12
"""A stream may be live and still for hours, so its runs end after so many frames."""


class Run(NamedTuple):
    """A frame, and the times in seconds at which the video shows it in a row."""

    frame: TimedFrame
    times: list[float]

    @property
    def length(self) -> int:
        return len(self.times)


def find_runs(
    frames: Iterable[TimedFrame], min_frames: int, max_length: int | None = None
) -> Iterator[Run]:
    """Yield the distinct frames of a video. With fewer than `min_frames` of them, it keeps all."""
    runs = _detect_runs(frames, max_length)
    head = list(islice(runs, min_frames))
    if len(head) < min_frames:
        for run in head:
            yield from (Run(TimedFrame(time, run.frame.img), [time]) for time in run.times)
        return
    while head:
        yield head.pop(0)
    yield from runs


def _detect_runs(frames: Iterable[TimedFrame], max_length: int | None) -> Iterator[Run]:
    pairs = ((frame, _make_thumbnail(frame.img)) for frame in frames)
    head = list(islice(pairs, LOOKAHEAD_FRAMES))
    if not head:
        return
    thumbnails = [thumbnail for _, thumbnail in head]
    largest = max(map(_measure_change, thumbnails, thumbnails[1:], strict=False), default=0.0)
    changes = deque([largest] * RECENT_CHANGES, RECENT_CHANGES)
    original, reference = head[0]
    previous = reference
    times = [original.time]
    for frame, thumbnail in chain((head.pop(1) for _ in range(len(head) - 1)), pairs):
        change = _measure_change(reference, thumbnail)
        limit = min(MAX_REPEAT_CHANGE, MAX_RELATIVE_CHANGE * statistics.median(changes))
        is_repeat = change <= DRIFT_FACTOR * limit and _measure_change(previous, thumbnail) <= limit
        previous = thumbnail
        if is_repeat and len(times) != max_length:
            times.append(frame.time)
            continue
        yield Run(original, times)
        original = frame
        reference = thumbnail
        changes.append(change)
        times = [original.time]
    yield Run(original, times)


def _make_thumbnail(image: Image) -> Image:
    height, width = image.shape[:2]
    block = max(MIN_BLOCK_SIDE, round(max(height, width) / THUMBNAIL_SIDE))
    size = (max(1, width // block), max(1, height // block))
    # whole blocks are several times faster
    blocks = image[: size[1] * block, : size[0] * block]
    thumbnail: Image = cv2.resize(blocks, size, interpolation=cv2.INTER_AREA)  # type: ignore[assignment]
    return thumbnail


def _measure_change(first: Image, second: Image) -> float:
    return float(cv2.absdiff(first, second).max())


@dataclass(frozen=True)
class DeduplicatedSource(VideoSource):
    """A video without its repeats. Before `with_exact_length`, its length is an upper bound."""

    min_frames: int = 2
    """Frames that flow needs."""
    run_lengths: tuple[int, ...] = ()
    """How often the video shows each frame; empty before `with_exact_length`."""

    def split_into_runs(self, frames: Iterable[TimedFrame]) -> Iterator[Run]:
        """Yield the runs in all `frames` of the video."""
        return find_runs(frames, self.min_frames, MAX_STREAM_RUN if self.is_stream else None)

    def frames(self, warn: video_files.Warn = video_files.ignore) -> Iterator[TimedFrame]:
        """Yield the distinct frames."""
        return (run.frame for run in self.split_into_runs(super().frames(warn)))

    def read_selected(self, numbers: Collection[int]) -> Iterator[Image]:
        """Yield single distinct frames in order."""
        if self.run_lengths:
            starts = list(accumulate(self.run_lengths, initial=0))
            return super().read_selected([starts[number] for number in numbers])
        frames = enumerate(islice(self.frames(), max(numbers, default=-1) + 1))
        return (frame.img for number, frame in frames if number in numbers)

    def with_exact_length(self) -> Self:
        """Return the source with its exact length; it is read for that, and must be no stream."""
        if self.run_lengths:
            return self
        lengths = tuple(run.length for run in self.split_into_runs(super().frames()))
        return replace(self, length=len(lengths), run_lengths=lengths)

    def is_original(self) -> bool:
        """Return whether it has neither bars nor repeats; it is read for that."""
        return super().is_original() and max(self.with_exact_length().run_lengths) == 1
