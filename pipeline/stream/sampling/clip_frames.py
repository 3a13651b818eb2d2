"""Index arithmetic that chooses the frames of a sample within one video.

A *shot* is the frames between two cuts, and `cuts` are the first frames of new shots. *References*
are extra frames that a network such as DPA takes beside the current frame, its query. A still image
is a video of one frame.
"""

import math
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


def find_shot(cuts: Sequence[int], frame: int, frame_count: int) -> range:
    """Return the frames of the shot that `frame` is in, in a video of `frame_count` frames."""
    next_cut = bisect_right(cuts, frame)
    start = cuts[next_cut - 1] if next_cut else 0
    stop = cuts[next_cut] if next_cut < len(cuts) else frame_count
    return range(start, stop)


def select_clip(shot: range, start: int, length: int, step: int) -> tuple[int, ...]:
    """Return `length` frames of a `shot` from `start` on, `step` apart.

    A clip that would leave the shot is shifted back, too large a step is reduced, and a shot
    shorter than the clip repeats its last frame.
    """
    last = shot[-1]
    largest_step = max(1, (len(shot) - 1) // max(1, length - 1))
    step = min(step, largest_step)
    latest_start = last - (length - 1) * step
    start = max(shot.start, min(start, latest_start))
    return tuple(min(frame, last) for frame in range(start, start + length * step, step))


def find_group_starts(
    annotated: Sequence[bool], length: int, cuts: Sequence[int] = ()
) -> list[int]:
    """Split each shot into windows of `length` frames, and return where the annotated ones start.

    These are the samples of a recipe with `data.sample="group"`. `annotated` says which frames of
    the video have ground truth; one such frame is enough for a window.
    """
    starts = []
    for shot_start, shot_end in pairwise((0, *cuts, len(annotated))):
        for window in split_into_windows(shot_end - shot_start, length):
            if any(annotated[shot_start + frame] for frame in window):
                starts.append(shot_start + window.start)
    return starts


def sample_references(
    frame_count: int, reference_count: int, rng: np.random.Generator
) -> tuple[int, ...]:
    """Return random reference frames of a video, for training.

    As in DPA, the query may be among them. Frames repeat only if the video has too few.
    """
    rounds = [rng.permutation(frame_count) for _ in range(math.ceil(reference_count / frame_count))]
    return tuple(int(f) for f in np.concatenate(rounds)[:reference_count]) if rounds else ()


def select_even_references(frame_count: int, reference_count: int) -> tuple[int, ...]:
    """Return evenly spaced reference frames for testing: 3 of 10 frames are (0, 3, 6).

    As in DPA's release, a video with too few frames repeats its first frame.
    """
    return tuple(i * (frame_count // reference_count) for i in range(reference_count))


def split_into_windows(frame_count: int, length: int, step: int = 1) -> list[range]:
    """Cover a video with windows of `length` frames, whose frames are `step` apart.

    The last windows are shifted back to be full. In a short video, all windows are shorter.

        5 frames, length 2:           (0, 1), (2, 3), (3, 4)
        4 frames, length 2, step 2:   (0, 2), (1, 3)
    """
    length = min(length, frame_count // step)
    span = length * step
    starts = [*range(0, frame_count - span, span), frame_count - span]
    return [range(start + n, start + span, step) for start in starts for n in range(step)]
