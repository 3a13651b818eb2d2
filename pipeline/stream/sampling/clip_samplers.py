"""Choose the frames of a sample within one video, around one frame, its *anchor*.

`sample_even_clip` and `sample_training_clip` are built in, and are called exactly like a user's
`clip_sampler`. `warn_of_other_generators` and `parse_frames` check a user's sampler and its result.

A *shot* is the frames between two cuts, and `cuts` are the first frames of new shots. *References*
are extra frames that a network such as DPA takes beside the current frame, its query. A still image
is a video of one frame.
"""

import logging
import math
import operator
from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, NamedTuple, SupportsIndex

import numpy as np

from vsodpipe.errors import UsageError
from vsodpipe.stream.transforms import isolation
from vsodpipe.stream.transforms.random_state import seed_generators

log = logging.getLogger(__name__)


TRIALS = 8
"""Trial calls that test whether a user's sampler takes random numbers from outside `rng`."""


class LazyGenerator:
    """The random generator of a sample, created on first use, as that takes some time."""

    def __init__(self, *seed: int) -> None:
        self._seed = seed
        self._rng: np.random.Generator | None = None

    def __call__(self) -> np.random.Generator:
        if self._rng is None:
            self._rng = np.random.default_rng(self._seed)
        return self._rng


class SampleFrames(NamedTuple):
    """The frames of a sample."""

    reader_index: int
    """Index of its dataset."""
    video: int
    anchor: int
    """The frame that names the sample. Frames are indices in the video."""
    frames: tuple[int, ...]
    valid: tuple[bool, ...]
    """Whether each of `frames` counts in the loss."""
    references: tuple[int, ...]
    rng: LazyGenerator
    """Random generator for the augmentation."""
    padding: int = 0
    """How many of the last `frames` only fill the clip of a short shot."""


@dataclass(frozen=True, slots=True)
class Anchor:
    """The frame for which a clip sampler chooses a clip. Frames are counted from 0 in the video."""

    video: str
    """The name of the video, as DATASET/VIDEO."""
    frame: int
    shot: range
    """The frames between the two cuts around `frame`; without cuts, the whole video."""
    annotated: Sequence[int]
    """The frames of `shot` that have a mask, in order."""
    epoch: int
    """The epoch of the VideoLoader or of the training stage, from 0; otherwise always 0."""


ClipSampler = Callable[[Anchor, np.random.Generator], Iterable[SupportsIndex]]


def sample_even_clip(
    anchor: Anchor, rng: np.random.Generator, *, length: int, steps: Sequence[int]
) -> tuple[int, ...]:
    """Return `length` frames from the anchor on, at a distance that is sampled from `steps`."""
    step = steps[_sample_below(len(steps), rng)]
    return select_clip(anchor.shot, anchor.frame, length, step)


def sample_training_clip(
    anchor: Anchor, rng: np.random.Generator, *, length: int, steps: Sequence[int]
) -> tuple[int, ...]:
    """Return the clip of a recipe: that of `sample_even_clip` in a fully annotated shot.

    With sparse masks, the clip has consecutive frames, and the anchor is at a random position.
    """
    if len(anchor.annotated) == len(anchor.shot):
        return sample_even_clip(anchor, rng, length=length, steps=steps)
    start = anchor.frame - _sample_below(length, rng)
    return select_clip(anchor.shot, start, length, 1)


def _sample_below(limit: int, rng: np.random.Generator) -> int:
    """Return a random number from 0 to `limit` - 1. For 1, `rng` keeps its state."""
    return int(rng.integers(limit)) if limit > 1 else 0


def warn_of_other_generators(sampler: ClipSampler, anchor: Anchor) -> None:
    """Warn if a copy of `sampler` returns different clips for the same anchor and `rng`."""
    clips = set()
    # an error of the user's code will come again, with the first real sample
    with suppress(Exception), isolation.isolate(sampler) as duplicate:
        for seed in range(TRIALS):
            seed_generators([seed])
            frames = duplicate(anchor, np.random.default_rng(0))
            clips.add(tuple(map(operator.index, frames)))
    if len(clips) > 1:
        log.warning(
            "clip_sampler: returns different frames for the same anchor and rng, so batches depend "
            "on the workers, and resuming is not exact. Take all random numbers from rng."
        )


def parse_frames(frames: Any, video: str, frame_count: int, argument: str) -> tuple[int, ...]:
    """Validate frame indices from the user, and return them as a tuple of ints.

    Args:
        frames: A list, array or tensor of indices.
        video: The name of the video, for error messages.
        frame_count: The length of the video.
        argument: The argument that gave the frames, for error messages.

    Raises:
        UsageError: If there is no index, or one is no integer or lies outside the video.
    """
    try:
        values = frames.tolist() if hasattr(frames, "tolist") else list(frames)
        are_flags = any(isinstance(value, (bool, np.bool_)) for value in values)
        indices = () if are_flags else tuple(map(operator.index, values))
    except TypeError:
        indices = ()
    if not indices:
        one_line = " ".join(repr(frames).split())
        raise UsageError(
            f"{argument}: expected frames of {video} as a list of integers, such as [0], got "
            f"{one_line:.80}."
        )
    for index in indices:
        if not 0 <= index < frame_count:
            raise UsageError(
                f"{argument}: frame {index} is outside {video}, which has the frames 0 to "
                f"{frame_count - 1}. Keep the frames within that range."
            )
    return indices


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
