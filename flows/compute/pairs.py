"""Flow for every frame of a video, forward and backward, at any gap.

Forward flow leads from frame t to t+gap, backward flow from t to t-gap. The frames that have no
such target, the last frames forward and the first frames backward, follow the *tail rule*:
`backward` (the flow in the opposite direction), `repeat` (the nearest flow), `zero` or `none`.

The entry points are `compute_frame_flows` for a video, and `compute_shot_flows` for a part of one.
Both go through `flows.pipeline`. Pair t has the frames t and t+gap, and a `Way` is a direction.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice

import numpy as np

from vsodpipe.flows import Engine, Flow, Image
from vsodpipe.flows.compute.engine_errors import FramePlace, locate_errors
from vsodpipe.flows.engines.resized import get_flow_size, skip_upscaling
from vsodpipe.flows.flow_options import Tail, Way
from vsodpipe.flows.pipeline import PendingFlow, PendingPair, launch_flows


@dataclass(frozen=True)
class FrameFlow:
    """The flow of one frame in one direction.

    It is finished by the first thread that reads it, which should not be that of the engine.
    """

    way: Way
    frame: int
    """The index of the frame."""
    pending: PendingPair
    """Its flow, and the reverse if that was computed."""
    pair: int | None
    """The index of the pair that gave this flow; None if the tail rule added it at the end."""
    pending_backward: PendingFlow | None = None

    @property
    def flow(self) -> Flow:
        return self.pending[0]()

    @property
    def reverse(self) -> Flow | None:
        """The flow from its target frame back, if it was computed."""
        return self.pending[1]() if len(self.pending) > 1 else None

    @property
    def backward(self) -> Flow | None:
        """The backward flow of the same frame, from `add_backward_flow`."""
        return self.pending_backward() if self.pending_backward else None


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
    place: FramePlace,
    *,
    with_reverse: bool = False,
    first_pair: int = 0,
    is_live: bool = False,
) -> Generator[FrameFlow]:
    """Yield the flow of all frame pairs, then of the frames that the tail rule fills.

    Args:
        engine: Computes the flow.
        images: The frames of the whole video, read lazily; at most 2 * gap at either end are kept.
        ways: The directions to yield.
        gap: The distance between the frames of a pair.
        tail: The tail rule. With `repeat`, copies of the first backward flow come with pair 0.
        check: Called with the number of frames before the tail rule applies; raises for too few.
        place: Where the `images` come from, which the errors of the engine name.
        with_reverse: Whether to compute `FrameFlow.reverse`, too.
        first_pair: The number of pairs to skip.
        is_live: Whether the frames may come from a camera, so that none is read ahead.
    """
    ends = _VideoEnds(2 * gap)
    direction = "both" if len(ways) == 2 or with_reverse else ways[0]
    last_forward: PendingPair | None = None
    remaining_images = islice(ends.observe(images), first_pair, None)
    launch = partial(
        launch_flows, engine, direction=direction, gap=gap, is_live=is_live, in_parallel=not is_live
    )
    with closing(locate_errors(launch, remaining_images, place, first_pair)) as launched:
        for pair, pending in enumerate(launched, first_pair):
            if "forward" in ways:
                last_forward = pending
                yield FrameFlow("forward", pair, pending, pair)
            if "backward" in ways:
                repeats = range(gap) if tail == "repeat" and pair == 0 else ()
                for frame in (pair + gap, *repeats):  # of both, the backward flow is the second
                    yield FrameFlow("backward", frame, pending[::-1], pair)

    check(ends.count)
    yield from _compute_tail_flows(engine, ends, ways, gap, tail, last_forward, with_reverse, place)


def _compute_tail_flows(
    engine: Engine,
    ends: _VideoEnds,
    ways: Sequence[Way],
    gap: int,
    tail: Tail,
    last_forward: PendingPair | None,
    with_reverse: bool,
    place: FramePlace,
) -> Iterator[FrameFlow]:
    """Yield the flow of the frames without a target frame, by the tail rule.

    `last_forward` is the flow of the last pair, which the rule `repeat` copies.
    """
    tail_length = min(gap, ends.count)
    for way in ways:
        first_frame = ends.count - tail_length if way == "forward" else 0
        frames = range(first_frame, first_frame + tail_length)
        tail_flows: Iterable[PendingPair] = ()
        if tail == "backward" and ends.count > 1:
            if way == "forward":
                # Swap the halves, so that the flow leads back: frames 6 7 8 9 become 8 9 6 7.
                last_images = list(ends.last)
                clip = last_images[gap:] + last_images[:gap]
            else:
                clip = ends.first
            direction = "both" if with_reverse else "forward"
            launch = partial(launch_flows, engine, direction=direction, gap=gap)
            tail_flows = locate_errors(launch, clip, place, first_frame)
        elif tail == "repeat" and way == "forward" and last_forward is not None:
            tail_flows = [last_forward] * tail_length
        elif tail in ("zero", "backward") and ends.last:  # a lone frame has no neighbour
            size = get_flow_size(engine, *ends.last[-1].shape[:2])
            zeros = np.zeros((*size, 2), np.float32)
            tail_flows = [(zeros.view,) * (2 if with_reverse else 1)] * tail_length
        for frame, pending in zip(frames, tail_flows, strict=False):
            yield FrameFlow(way, frame, pending, None)


def add_backward_flow(results: Iterable[FrameFlow], gap: int) -> Iterator[FrameFlow]:
    """Fill in `FrameFlow.backward` without running the engine again.

    `results` must be the forward flows of consecutive frames, with `reverse`. The backward flow of
    frame t is the `reverse` of frame t-gap. The first `gap` frames get their forward flow instead,
    as by the tail rule `backward`.
    """
    reverses: deque[PendingFlow] = deque(maxlen=gap)
    for result in results:
        forward, reverse = result.pending
        yield replace(result, pending_backward=reverses[0] if len(reverses) == gap else forward)
        reverses.append(reverse)


def compute_shot_flows(
    engine: Engine,
    images: Iterable[Image],
    place: FramePlace,
    *,
    has_previous: bool = False,
    has_next: bool = False,
    with_reverse: bool = False,
    with_backward: bool = False,
) -> Iterator[tuple[Image, FrameFlow]]:
    """Yield consecutive frames of one shot, each with its forward flow.

    The last frame of a shot has its flow back to the one before it, or zero if there is none. Flow
    keeps the size at which it is computed; see `skip_upscaling`.

    Args:
        engine: Computes the flow.
        images: Consecutive frames, read lazily. The first and the last may be mere context.
        place: Where the `images` come from, which the errors of the engine name.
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
    results: Iterator[FrameFlow] = compute_frame_flows(
        skip_upscaling(engine),
        remember_images(),
        ways=("forward",),
        gap=1,
        tail="none" if has_next else "backward",
        check=lambda _: None,
        place=place,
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
