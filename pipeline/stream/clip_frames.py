"""Choosing the frames of a sample, as indices in one video. A still image is a one-frame video."""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np


class ClipFrames(NamedTuple):
    """Frame indices of a clip; `valid` is False for frames without a mask and for repeated ones."""

    frames: tuple[int, ...]
    valid: tuple[bool, ...]


class LazyGenerator:
    """The random generator of a sample, created on first use, as that takes some time."""

    def __init__(self, *seed: int) -> None:
        self._seed = seed
        self._rng: np.random.Generator | None = None

    def __call__(self) -> np.random.Generator:
        if self._rng is None:
            self._rng = np.random.default_rng(self._seed)
        return self._rng

    def sample_below(self, limit: int) -> int:
        """Return a random number from 0 to `limit` - 1; for 1, the generator is not used."""
        return int(self().integers(limit)) if limit > 1 else 0


def find_shot(cuts: Sequence[int], frame: int, count: int) -> range:
    """Return the frames of the shot that `frame` is in, in a video of `count` frames."""
    after = bisect_right(cuts, frame)
    return range(cuts[after - 1] if after else 0, cuts[after] if after < len(cuts) else count)


def sample_training_clip(
    annotated: Sequence[bool],
    anchor: int,
    length: int,
    steps: Sequence[int],
    rng: LazyGenerator,
    *,
    is_dense: bool,
) -> ClipFrames:
    """Return `length` frames around `anchor`.

    If the video `is_dense`, which means fully annotated, the clip starts at the anchor, with a step
    sampled from `steps`. Otherwise it has consecutive frames, with the anchor at a random position.
    At the end of a video, it is shifted back to fit.
    """
    if is_dense:
        return select_clip(annotated, anchor, length, steps[rng.sample_below(len(steps))])
    return select_clip(annotated, anchor - rng.sample_below(length), length, 1)


def select_clip(annotated: Sequence[bool], start: int, length: int, step: int) -> ClipFrames:
    """Return `length` frames from `start`, `step` apart; those without a mask are not valid.

    A clip that would leave the video is shifted back, too large a step is reduced, and a video
    shorter than the clip repeats its last frame, marked as not valid.
    """
    count = len(annotated)
    step = min(step, max(1, (count - 1) // max(1, length - 1)))
    start = max(0, min(start, count - 1 - (length - 1) * step))
    numbers = range(start, start + length * step, step)
    valid = tuple(f < count and annotated[f] for f in numbers)
    return ClipFrames(tuple(min(f, count - 1) for f in numbers), valid)


def find_group_starts(
    annotated: Sequence[bool], length: int, cuts: Sequence[int] = ()
) -> list[int]:
    """Return the first frames of the windows of each shot that have any ground truth."""
    return [
        first + window.start
        for first, end in pairwise((0, *cuts, len(annotated)))
        for window in split_into_windows(end - first, length)
        if any(annotated[first + frame] for frame in window)
    ]


def sample_references(count: int, number: int, rng: np.random.Generator) -> tuple[int, ...]:
    """Return `number` random frames of a video of `count`, for training.

    As in DPA, the query may be among them. Frames only repeat in videos shorter than `number`.
    """
    rounds = [rng.permutation(count) for _ in range(-(-number // count))]
    return tuple(int(f) for f in np.concatenate(rounds)[:number]) if rounds else ()


def select_even_references(count: int, number: int) -> tuple[int, ...]:
    """Return `number` evenly spaced frames of a video of `count`, for testing.

    As in DPA's release, they are multiples of count // number, so a video shorter than `number`
    repeats its first frame.
    """
    return tuple(i * (count // number) for i in range(number))


def split_into_windows(count: int, length: int, step: int = 1) -> list[range]:
    """Return windows of `length` frames, `step` apart, that cover `count` frames.

    The last ones are shifted back to be full. In a short video, all windows are shorter.
    """
    length = min(length, count // step)
    span = length * step
    starts = [*range(0, count - span, span), count - span]
    return [range(start + n, start + span, step) for start in starts for n in range(step)]
