"""Which frames of a video are predicted together. Its length is only known at its end."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from vsodpipe.stream.sampling import clip_samplers

Reach = Callable[[int], int]
"""Returns the number of frames of a video, or the argument if there are more."""


class Group(NamedTuple):
    """Frames that are predicted together; `first` is the first one of this and all later groups."""

    frames: range
    first: int


def split_into_full_groups(reach: Reach, length: int, step: int, start: int) -> Iterator[Group]:
    """Yield groups of `length` frames that are `step` apart, from frame `start` on.

    As in `clip_samplers.split_into_windows`, the last ones are shifted back to be full.
    """
    span = length * step
    while reach(start + span + 1) > start + span:
        for number in range(start, start + step):
            yield Group(range(number, start + span, step), start + (number > start))
        start += span
    last = clip_samplers.split_into_windows(reach(start + span), length, step)[start // length :]
    for number, frames in enumerate(last):
        yield Group(frames, min(group.start for group in last[number:]))


def split_into_uneven_groups(reach: Reach, length: int, step: int, start: int) -> Iterator[Group]:
    """Like `split_into_full_groups`, but each frame is in one group only.

    A remainder of less than half a group joins the last one.
    """
    span = length * step
    while True:
        horizon = start + span + span // 2
        end = reach(horizon)
        if end <= start:
            return
        stop = start + span if end == horizon else end
        for number in range(start, min(start + step, stop)):
            yield Group(range(number, stop, step), number)
        start = stop


def append_next_frame(frames: range, reach: Reach) -> range:
    """Return the `frames` of a group, and the one that comes next unless the video ends."""
    return range(frames.start, reach(frames[-1] + frames.step + 1), frames.step)
