"""Clip samplers: functions that choose the frames of a clip around one frame, its *anchor*.

`sample_even_clip` and `sample_training_clip` are built in, and are called exactly like a user's
`clip_sampler`. `warn_of_other_generators` and `parse_frames` check a user's sampler and its result.
"""

import logging
import operator
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, SupportsIndex

import numpy as np

from vsodpipe.errors import UsageError
from vsodpipe.stream.sampling.clip_frames import select_clip
from vsodpipe.stream.transforms import isolation
from vsodpipe.stream.transforms.random_state import seed_generators

log = logging.getLogger(__name__)

TRIALS = 8
"""Trial calls that test whether a user's sampler takes random numbers from outside `rng`."""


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
