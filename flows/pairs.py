"""Flow for every frame of a video, forward and backward, at any gap.

Flow forward leads from frame t to t+gap, flow backward from t to t-gap. The frames without such a
partner, the last ones forward and the first ones backward, follow the tail rule.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Literal

import numpy as np

from vsodpipe.flows import Engine, Flow, Image

Tail = Literal["backward", "repeat", "zero", "none"]
Way = Literal["forward", "backward"]


@dataclass(frozen=True)
class FrameFlow:
    """The flow of one frame in one direction."""

    way: Way
    frame: int
    flow: Flow
    reverse: Flow | None
    """The flow from its target frame back, if it was computed."""
    pair: int | None
    """The number of the frame pair that it comes with; None after the last pair."""


def window(frames: int, way: Way, gap: int, tail: Tail) -> tuple[int, int]:
    """Return the range of frames that have flow: the first, and one past the last."""
    if tail != "none":
        return 0, frames
    return (min(gap, frames), frames) if way == "backward" else (0, max(0, frames - gap))


def flows(
    engine: Engine,
    images: Iterable[Image],
    ways: Sequence[Way],
    gap: int,
    tail: Tail,
    check: Callable[[int], None],
) -> Iterator[tuple[Way, int, Flow]]:
    """Yield (direction, frame number, flow) of every frame; see `compute_frame_flows`."""
    for result in compute_frame_flows(engine, images, ways, gap, tail, check):
        yield result.way, result.frame, result.flow


def compute_frame_flows(
    engine: Engine,
    images: Iterable[Image],
    ways: Sequence[Way],
    gap: int,
    tail: Tail,
    check: Callable[[int], None],
    *,
    with_reverse: bool = False,
    first_pair: int = 0,
) -> Iterator[FrameFlow]:
    """Yield the flow of all pairs from `first_pair` on, then of the frames filled by `tail`.

    Copies of the first backward flow (tail `repeat`) come with the first pair. `images` are those
    of the whole video, read as needed; at most 2 * gap at either end are kept. `check` is called
    with their number before the tail rule is applied, and raises for too few.
    """
    start: list[Image] = []
    end: deque[Image] = deque(maxlen=2 * gap)
    seen = 0

    def kept() -> Iterator[Image]:
        nonlocal seen
        for image in images:
            seen += 1
            end.append(image)
            if len(start) < 2 * gap:
                start.append(image)
            yield image

    direction = "both" if len(ways) == 2 or with_reverse else ways[0]
    last: tuple[Flow, Flow | None] | None = None
    remaining = islice(kept(), first_pair, None)
    for pair, (flow, reverse) in enumerate(_clip(engine, remaining, direction, gap), first_pair):
        if "forward" in ways:
            last = flow, reverse
            yield FrameFlow("forward", pair, flow, reverse, pair)
        if "backward" in ways:
            if reverse is not None:
                flow, reverse = reverse, flow
            repeats = range(gap) if tail == "repeat" and pair == 0 else ()
            for frame in (pair + gap, *repeats):
                yield FrameFlow("backward", frame, flow, reverse, pair)
    check(seen)
    partnerless = min(gap, seen)
    for way in ways:
        frames = range(seen - partnerless, seen) if way == "forward" else range(partnerless)
        fills: Iterable[tuple[Flow, Flow | None]] = ()
        if tail == "backward":
            # backward flow belongs to the later frame of each pair
            order = [*end][gap:] + [*end][:gap] if way == "forward" else start
            fills = _clip(engine, order, "both" if with_reverse else "forward", gap)
        elif tail == "repeat" and way == "forward" and last is not None:
            fills = [last] * partnerless
        elif tail == "zero" and end:
            zero = np.zeros((*end[-1].shape[:2], 2), np.float32)
            fills = [(zero, zero)] * partnerless
        for frame, (flow, reverse) in zip(frames, fills, strict=False):
            yield FrameFlow(way, frame, flow, reverse, None)


def _clip(
    engine: Engine, frames: Iterable[Image], direction: str, gap: int
) -> Iterator[tuple[Flow, Flow | None]]:
    """Yield the flow of each pair, with its reverse if `direction` is `both`."""
    # simple engines may lack the argument `gap`
    results = engine.clip(frames, direction, gap) if gap > 1 else engine.clip(frames, direction)
    return results if direction == "both" else ((flow, None) for flow in results)
