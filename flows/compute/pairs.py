"""Flow for every frame of a video, forward and backward, at any gap.

Forward flow leads from frame t to t+gap, backward flow from t to t-gap. The frames that have no
such target, the last frames forward and the first frames backward, follow the *tail rule*:
`backward` (the flow in the opposite direction), `repeat` (the nearest flow), `zero` or `none`.

The entry points are `compute_frame_flows` for a video, and `compute_shot_flows` for a part of one.
Both go through `run_engine`. Pair t consists of the frames t and t+gap, and a `Way` is a direction.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from itertools import chain, islice
from typing import Any

import numpy as np

from vsodpipe.flows import Engine, Flow, Image
from vsodpipe.flows.engines.resized import bypass_upscaling, unwrap_engine
from vsodpipe.flows.flow_options import Tail, Way
from vsodpipe.flows.interface import validate_frames
from vsodpipe.runtime.background import map_ahead
from vsodpipe.runtime.cores import choose_threads

PAIR_BYTES_PER_PIXEL = 22
"""Memory of a pair of frames and its flow in both directions, besides that of the engine."""

_FlowAndReverse = tuple[Flow, Flow | None]


@dataclass(frozen=True)
class FrameFlow:
    """The flow of one frame in one direction."""

    way: Way
    frame: int
    """The index of the frame."""
    flow: Flow
    reverse: Flow | None
    """The flow from its target frame back, if it was computed."""
    pair: int | None
    """The index of the pair that gave this flow; None if the tail rule added it at the end."""
    backward: Flow | None = None
    """The backward flow of the same frame, from `add_backward_flow`."""


def get_frame_range(frame_count: int, way: Way, gap: int, tail: Tail) -> tuple[int, int]:
    """Return the range of frames that have flow: the first, and one past the last."""
    if tail != "none":
        return 0, frame_count
    return (
        (min(gap, frame_count), frame_count)
        if way == "backward"
        else (0, max(0, frame_count - gap))
    )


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
    is_live: bool = False,
) -> Iterator[FrameFlow]:
    """Yield the flow of all frame pairs, then of the frames that the tail rule fills.

    Args:
        engine: Computes the flow.
        images: The frames of the whole video, read lazily; at most 2 * gap at either end are kept.
        ways: The directions to yield.
        gap: The distance between the frames of a pair.
        tail: The tail rule. With `repeat`, copies of the first backward flow come with pair 0.
        check: Called with the number of frames before the tail rule applies; raises for too few.
        with_reverse: Whether to compute `FrameFlow.reverse`, too.
        first_pair: The number of pairs to skip.
        is_live: True avoids computing pairs in parallel, which would delay their flow.
    """
    ends = _VideoEnds(2 * gap)
    direction = "both" if len(ways) == 2 or with_reverse else ways[0]
    last_forward: _FlowAndReverse | None = None
    remaining_images = islice(ends.observe(images), first_pair, None)
    results = run_engine(engine, remaining_images, direction, gap, in_parallel=not is_live)
    for pair, (flow, reverse) in enumerate(results, first_pair):
        if "forward" in ways:
            last_forward = flow, reverse
            yield FrameFlow("forward", pair, flow, reverse, pair)
        if "backward" in ways:
            if reverse is not None:  # the engine gave (forward, backward)
                flow, reverse = reverse, flow
            repeats = range(gap) if tail == "repeat" and pair == 0 else ()
            for frame in (pair + gap, *repeats):
                yield FrameFlow("backward", frame, flow, reverse, pair)

    check(ends.count)
    yield from _compute_tail_flows(engine, ends, ways, gap, tail, last_forward, with_reverse)


def _compute_tail_flows(
    engine: Engine,
    ends: "_VideoEnds",
    ways: Sequence[Way],
    gap: int,
    tail: Tail,
    last_forward: _FlowAndReverse | None,
    with_reverse: bool,
) -> Iterator[FrameFlow]:
    """Yield the flow of the frames without a target frame, by the tail rule.

    `last_forward` is the flow of the last pair, which the rule `repeat` copies.
    """
    tail_length = min(gap, ends.count)
    for way in ways:
        first_frame = ends.count - tail_length if way == "forward" else 0
        frames = range(first_frame, first_frame + tail_length)
        tail_flows: Iterable[_FlowAndReverse] = ()
        if tail == "backward" and ends.count > 1:
            if way == "forward":
                # Swap the halves, so that the flow leads back: frames 6 7 8 9 become 8 9 6 7.
                last_images = list(ends.last)
                clip = last_images[gap:] + last_images[:gap]
            else:
                clip = ends.first
            tail_flows = run_engine(engine, clip, "both" if with_reverse else "forward", gap)
        elif tail == "repeat" and way == "forward" and last_forward is not None:
            tail_flows = [last_forward] * tail_length
        elif tail in ("zero", "backward") and ends.last:  # a lone frame has no neighbour
            zero = np.zeros((*ends.last[-1].shape[:2], 2), np.float32)
            tail_flows = [(zero, zero if with_reverse else None)] * tail_length
        for frame, (flow, reverse) in zip(frames, tail_flows, strict=False):
            yield FrameFlow(way, frame, flow, reverse, None)


def add_backward_flow(results: Iterable[FrameFlow], gap: int) -> Iterator[FrameFlow]:
    """Fill in `FrameFlow.backward` without running the engine again.

    `results` must be the forward flows of consecutive frames, with `reverse`. The backward flow of
    frame t is the `reverse` of frame t-gap. The first `gap` frames get their forward flow instead,
    as by the tail rule `backward`.
    """
    reverses: deque[Flow | None] = deque(maxlen=gap)
    for result in results:
        yield replace(result, backward=reverses[0] if len(reverses) == gap else result.flow)
        reverses.append(result.reverse)


def compute_shot_flows(
    engine: Engine,
    images: Iterable[Image],
    *,
    has_previous: bool = False,
    has_next: bool = False,
    with_reverse: bool = False,
    with_backward: bool = False,
) -> Iterator[tuple[Image, FrameFlow]]:
    """Yield consecutive frames of one shot, each with its forward flow.

    The last frame of a shot has its flow back to the one before it, or zero if there is none. Flow
    keeps the size at which it is computed; see `bypass_upscaling`.

    Args:
        engine: Computes the flow.
        images: Consecutive frames, read lazily. The first and the last may be mere context.
        has_previous: Whether the first image is context, which is not yielded.
        has_next: Whether the last image is context, which is not yielded. If not, it ends the shot.
        with_reverse: Whether to compute `FrameFlow.reverse`, too.
        with_backward: Whether to compute both `FrameFlow.reverse` and `FrameFlow.backward`.
    """
    pending_images: deque[Image] = deque()

    def remember_images() -> Iterator[Image]:
        for number, image in enumerate(images):
            if number or not has_previous:
                pending_images.append(image)
            yield image

    context_pairs = 1 if has_previous else 0
    inner_engine, engine_images = bypass_upscaling(engine, remember_images())
    results = compute_frame_flows(
        inner_engine,
        engine_images,
        ways=("forward",),
        gap=1,
        tail="none" if has_next else "backward",
        check=lambda _: None,
        with_reverse=with_reverse or with_backward,
        first_pair=0 if with_backward else context_pairs,  # only backward flow needs that pair
    )
    if with_backward:
        results = islice(add_backward_flow(results, gap=1), context_pairs, None)
    return ((pending_images.popleft(), result) for result in results)


class _VideoEnds:
    """Counts the frames of a video as they are read, and keeps `length` of them at either end."""

    def __init__(self, length: int) -> None:
        self._length = length
        self.first: list[Image] = []
        self.last: deque[Image] = deque(maxlen=length)
        self.count = 0

    def observe(self, images: Iterable[Image]) -> Iterator[Image]:
        """Yield `images` unchanged."""
        for image in images:
            self.count += 1
            self.last.append(image)
            if len(self.first) < self._length:
                self.first.append(image)
            yield image


def run_engine(
    engine: Engine, frames: Iterable[Image], direction: str, gap: int, in_parallel: bool = False
) -> Iterator[_FlowAndReverse]:
    """Yield the flow of each pair, with its reverse if `direction` is `both`.

    With `in_parallel`, an engine that has `parallel_pairs` computes a pair on each core.
    """
    if in_parallel and getattr(unwrap_engine(engine), "parallel_pairs", False):
        results = _compute_pairs_in_threads(engine, frames, direction, gap)
    elif gap > 1:
        results = engine.clip(frames, direction, gap)
    else:  # simple engines may lack the argument `gap`
        results = engine.clip(frames, direction)
    return results if direction == "both" else ((flow, None) for flow in results)


def _compute_pairs_in_threads(
    engine: Engine, frames: Iterable[Image], direction: str, gap: int
) -> Iterator[Any]:
    """Yield what `engine.clip` would, but compute each pair as a clip of its own, in a thread."""
    frames = validate_frames(frames)
    first = next(frames, None)
    if first is None:
        return
    height, width = first.shape[:2]
    threads = choose_threads(
        engine.plan(height, width, direction).bytes + PAIR_BYTES_PER_PIXEL * height * width
    )

    def pair_frames() -> Iterator[tuple[Image, Image]]:
        recent_frames: deque[Image] = deque(maxlen=gap)
        for frame in chain([first], frames):
            if len(recent_frames) == gap:
                yield recent_frames[0], frame
            recent_frames.append(frame)

    pool = ThreadPoolExecutor(threads, "flow")
    try:
        yield from map_ahead(
            lambda pair: next(engine.clip(pair, direction)), pair_frames(), pool, threads
        )
    finally:
        pool.shutdown(wait=False)  # the garbage collector may close this generator in any thread
