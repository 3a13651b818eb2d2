"""Which frames of a video are predicted together. Its length is only known at its end."""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeVar

from vsodpipe.stream import sampling

T = TypeVar("T")
Reach = Callable[[int], int]
"""Returns the number of frames of a video, or the argument if there are more."""


class Group(NamedTuple):
    """Frames that are predicted together; `first` is the first one of this and all later groups."""

    frames: range
    first: int


def full_groups(reach: Reach, length: int, step: int, start: int) -> Iterator[Group]:
    """Yield the `sampling.windows` of a video: the last ones are shifted back to be full."""
    span = length * step
    while reach(start + span + 1) > start + span:
        for number in range(start, start + step):
            yield Group(range(number, start + span, step), start + (number > start))
        start += span
    last = sampling.windows(reach(start + span), length, step)[start // length :]
    for number, frames in enumerate(last):
        yield Group(frames, min(group.start for group in last[number:]))


def uneven_groups(reach: Reach, length: int, step: int, start: int) -> Iterator[Group]:
    """Yield groups that have each frame once. A rest of under half a group joins the last one."""
    span = length * step
    while (end := reach(far := start + span + span // 2)) > start:
        stop = start + span if end == far else end
        for number in range(start, min(start + step, stop)):
            yield Group(range(number, stop, step), number)
        start = stop


def with_next(frames: range, reach: Reach) -> range:
    """Return the frames of a group, and the one that comes next unless the video ends."""
    return range(frames.start, reach(frames[-1] + frames.step + 1), frames.step)


def batches(
    samples: Iterable[tuple[Group, T]], size: Callable[[], int]
) -> Iterator[list[tuple[Group, T]]]:
    """Yield samples of one length in lists of up to `size()`, which may change over time."""
    batch: list[tuple[Group, T]] = []
    for group, sample in samples:
        if batch and len(group.frames) != len(batch[0][0].frames):
            yield batch
            batch = []
        batch.append((group, sample))
        if len(batch) >= size():
            yield batch
            batch = []
    if batch:
        yield batch
