"""Flow vectors and their flags as a training sample has them, computed while a video is read.

Flow is computed within each shot. Its ends get the vectors that `flows.shot_ends` makes of the
stored flow of the training, which follow from the tail rule of that flow.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from functools import partial
from itertools import chain, groupby, islice, repeat, tee
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import Engine, Flow, Image
from vsodpipe.flows.compute.engine_errors import FramePlace, locate_errors
from vsodpipe.flows.engines.resized import get_flow_size, skip_upscaling
from vsodpipe.flows.flow_options import FlowOptions, Tail
from vsodpipe.flows.pipeline import PendingFlow, launch_flows

Inputs = dict[str, NDArray[Any]]
PendingInputs = dict[str, PendingFlow]


def flag_measured(shot_numbers: Iterable[int], gap: int) -> Iterator[Inputs]:
    """Yield `flow_valid` and `flow_backward_valid` of each frame, given the number of its shot."""
    own, before, after = tee(shot_numbers, 3)
    earlier_shots = chain(repeat(None, gap), before)
    later_shots = chain(islice(after, gap, None), repeat(None))
    for shot, earlier, later in zip(own, earlier_shots, later_shots, strict=False):
        yield {
            "flow_valid": np.array(shot == later),
            "flow_backward_valid": np.array(shot == earlier),
        }


def compute_vectors(
    engine: Engine,
    numbered_images: Iterable[tuple[int, Image]],
    options: FlowOptions,
    stops_at_cuts: bool,
    check_length: Callable[[int], None],
    is_live: bool,
    place: FramePlace,
) -> Generator[PendingInputs]:
    """Yield `flow` of each frame, and `flow_backward` if `options` has both directions.

    Args:
        engine: Computes the flow, which is enlarged to the frames only for flow images.
        numbered_images: The frames, each with the number of its shot.
        options: The gap, directions and tail rule of the training.
        stops_at_cuts: Whether the training had the tail rule at cuts too.
        check_length: Is called with the length of the video; raises if it is too short.
        is_live: Whether the frames may come from a camera, so that none is read ahead.
        place: Where the frames come from, which the errors of the engine name.
    """
    length = 0
    has_ended = False

    def count_images() -> Iterator[tuple[int, Image]]:
        nonlocal length, has_ended
        for numbered in numbered_images:
            length += 1
            yield numbered
        check_length(length)
        has_ended = True

    def choose_tail(is_end_of_video: bool) -> Tail:
        return options.tail if is_end_of_video or stops_at_cuts else "repeat"

    for shot, numbered in groupby(count_images(), key=lambda pair: pair[0]):
        yield from _compute_shot(
            engine if options.is_flow_image else skip_upscaling(engine),
            (image for _, image in numbered),
            options,
            choose_tail(shot == 0),
            lambda: choose_tail(has_ended),
            is_live,
            place,
            first_frame=length - 1,
        )


def _negate_flow(pending: PendingFlow) -> Flow:
    return 0 - pending()


def _compute_shot(
    engine: Engine,
    images: Iterable[Image],
    options: FlowOptions,
    start_tail: Tail,
    choose_end_tail: Callable[[], Tail],
    is_live: bool,
    place: FramePlace,
    first_frame: int,
) -> Iterator[PendingInputs]:
    """Yield the vectors of one shot. Only its last frame shows whether the video ends with it."""
    gap = options.gap
    has_backward = options.direction == "both"
    recent_images: deque[Image] = deque(maxlen=2 * gap)
    reverses: deque[PendingFlow] = deque(maxlen=gap)
    """The backward flow of the next `gap` frames."""
    length = 0

    def remember_images() -> Iterator[Image]:
        nonlocal length
        for image in images:
            length += 1
            recent_images.append(image)
            yield image

    def make_zeros() -> PendingFlow:
        size = get_flow_size(engine, *recent_images[-1].shape[:2])
        return np.zeros((*size, 2), np.float32).view

    last_flow = None
    first_reverse = None
    direction = "both" if has_backward else "forward"
    launch = partial(
        launch_flows, engine, direction=direction, gap=gap, is_live=is_live, in_parallel=not is_live
    )
    with closing(locate_errors(launch, remember_images(), place, first_frame)) as launched:
        for pending in launched:
            flow = pending[0]
            inputs = {"flow": flow}
            if has_backward:
                reverse = pending[1]
                first_reverse = first_reverse or reverse
                if len(reverses) == gap:
                    inputs["flow_backward"] = reverses[0]
                elif start_tail == "backward":
                    inputs["flow_backward"] = partial(_negate_flow, flow)
                else:
                    is_zero = start_tail == "zero"
                    inputs["flow_backward"] = make_zeros() if is_zero else first_reverse
                reverses.append(reverse)
            last_flow = flow
            yield inputs

    end_tail = choose_end_tail()
    for back in range(min(gap, length), 0, -1):  # counted from the end of the shot
        has_previous = length - back >= gap
        if last_flow is None or end_tail == "zero":
            inputs = {"flow": make_zeros()}
        elif end_tail == "backward" and has_previous:
            pair = [recent_images[-back], recent_images[-back - gap]]
            launch = partial(launch_flows, engine, direction="forward", gap=1, is_live=True)
            (pending,) = locate_errors(launch, pair, place, first_frame + length - back)
            # Flow images keep the reversed direction, as the stored ones do.
            flow = pending[0] if options.is_flow_image else partial(_negate_flow, pending[0])
            inputs = {"flow": flow}
        else:
            inputs = {"flow": last_flow}
        if has_backward:
            backward = reverses[-back] if has_previous else first_reverse
            inputs["flow_backward"] = make_zeros() if backward is None else backward
        yield inputs
