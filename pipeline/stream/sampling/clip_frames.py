"""Choosing the frames of a sample, as indices in one video. A still image is a one-frame video."""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise

import numpy as np


class LazyGenerator:
    """The random generator of a sample, created on first use, as that takes some time."""

    def __init__(self, *seed: int) -> None:
        self._seed = seed
        self._rng: np.random.Generator | None = None

    def __call__(self) -> np.random.Generator:
        if self._rng is None:
            self._rng = np.random.default_rng(self._seed)
        return self._rng


def find_shot(cuts: Sequence[int], frame: int, count: int) -> range:
    """Return the frames of the shot that `frame` is in, in a video of `count` frames."""
    after = bisect_right(cuts, frame)
    return range(cuts[after - 1] if after else 0, cuts[after] if after < len(cuts) else count)


def select_clip(shot: range, start: int, length: int, step: int) -> tuple[int, ...]:
    """Return `length` frames of a `shot` from `start` on, `step` apart.

    A clip that would leave the shot is shifted back, too large a step is reduced, and a shot
    shorter than the clip repeats its last frame.
    """
    last = shot[-1]
    step = min(step, max(1, (len(shot) - 1) // max(1, length - 1)))
    start = max(shot.start, min(start, last - (length - 1) * step))
    return tuple(min(frame, last) for frame in range(start, start + length * step, step))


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
