"""The three stages through which all flow passes, so that a GPU does not wait for the host.

1. *Prepare.* A thread decodes the frames, and others shrink, pad and pin them.
2. *Launch.* The calling thread copies frames to the device and launches kernels. It yields each
   flow as a `PendingFlow`, without waiting for the device.
3. *Finish.* Threads await the flow, and crop, check and enlarge it. These are the threads of
   `finish_ahead`, or those that encode and write it in `flow` and `pack`.

`launch_flows` runs the first two stages, and `compute_flows` all three. The frames are always taken
from their iterator in the calling thread, and an engine runs there unless it has `parallel_pairs`.
*Live* frames, as from a camera, are not read ahead and wait for no batch: all stages then run in
the calling thread.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass
from functools import cache, partial
from itertools import chain
from typing import Any, cast

import numpy as np

from vsodpipe.errors import DataError, counted
from vsodpipe.flows.interface import Engine, Flow, Image, check_clip, validate_frames
from vsodpipe.runtime.background import map_lazily, postpone_error, read_ahead
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.own_code import read_signature

PREPARED_AHEAD = 2
"""Frames that are prepared in advance, each in a thread. Shrinking 1080p takes up to 20 ms."""
DECODED_AHEAD = PREPARED_AHEAD + 3
"""Frames that are decoded in advance: enough to launch the first pair of a video at once."""
FINISHED_AHEAD = 2
"""Results that `compute_flows` finishes in advance, each in a thread. One of 1080p takes 17 MB."""
LARGE_FRAME_PIXELS = 4 * 10**6
"""The size above which queues are shorter. A flow of 4K takes 66 MB."""
PAIR_BYTES_PER_PIXEL = 22
"""Memory of a pair of frames and its flow in both directions, besides that of the engine."""

PendingFlow = Callable[[], Flow]
"""Waits for a flow, and finishes it. Any thread may call it."""
PendingPair = tuple[PendingFlow, ...]
"""The flow of a pair of frames; with the direction `both`, the forward and the backward flow."""


@dataclass(frozen=True)
class Stages:
    """The work of an engine on one clip."""

    prepare: Callable[[Image], Any] | None
    """Turns a valid frame into what `launch` takes, in any thread; None if it takes frames."""
    launch: Callable[[Iterator[Any]], Generator[PendingPair]]
    """Yields the flow of each pair of the prepared frames."""


class StagedEngine(ABC):
    """Base class of the engines that leave work to the threads of the pipeline."""

    @property
    def reads_ahead(self) -> bool:
        """Whether it collects frames into batches for a GPU, and so is not meant for live ones."""
        return False

    def adapt_to_live_frames(self) -> StagedEngine:
        """Return an engine with the same flow that launches each pair as soon as it is read."""
        return self

    @abstractmethod
    def make_stages(self, direction: str, gap: int, in_parallel: bool) -> Stages:
        """Return the stages of a new clip; the arguments are those of `launch_flows`."""

    def clip(
        self, frames: Iterable[Image], direction: str = "forward", gap: int = 1
    ) -> Iterator[Any]:
        """See `vsodpipe.flows.Engine.clip`."""
        check_clip(direction, gap)
        if self.reads_ahead:  # the caller may reuse the buffer of a frame
            frames = map(np.array, frames)
        stages = self.make_stages(direction, gap, in_parallel=False)
        return _run_all_stages(stages, frames, is_live=not self.reads_ahead)


def adapt_engine_to_live_frames(engine: Engine) -> Engine:
    """Return any engine in its form for live frames; see `StagedEngine.adapt_to_live_frames`."""
    if isinstance(engine, StagedEngine):
        return cast(Engine, engine.adapt_to_live_frames())
    return engine


def split_into_stages(engine: Engine, direction: str, gap: int, in_parallel: bool) -> Stages:
    """Return the stages of any engine. If it has a `clip` of its own, that does all the work."""
    clip = getattr(engine.clip, "__func__", None)
    if isinstance(engine, StagedEngine) and clip is StagedEngine.clip:
        return engine.make_stages(direction, gap, in_parallel)
    if in_parallel and getattr(engine, "parallel_pairs", False):
        return Stages(None, partial(_compute_pairs_in_threads, engine, direction, gap))
    return Stages(None, partial(_compute_clip, engine, direction, gap))


def launch_flows(
    engine: Engine,
    frames: Iterable[Image],
    direction: str,
    gap: int,
    *,
    is_live: bool = False,
    in_parallel: bool = False,
) -> Generator[PendingPair]:
    """Yield what `engine.clip` would, but unfinished. Each flow is finished once, when called.

    Unless the frames are live, some are read ahead, so they must not share a buffer. With
    `in_parallel`, an engine that has `parallel_pairs` computes a pair on each core.
    """
    if is_live:
        engine = adapt_engine_to_live_frames(engine)
    return _launch_stages(split_into_stages(engine, direction, gap, in_parallel), frames, is_live)


def compute_flows(
    engine: Engine, frames: Iterable[Image], direction: str, gap: int, *, in_parallel: bool = False
) -> Generator[Any]:
    """Yield what `engine.clip` would, for frames that are not live; see `launch_flows`."""
    stages = split_into_stages(engine, direction, gap, in_parallel)
    return _run_all_stages(stages, frames, is_live=False)


def compute_recorded_flows(
    engine: Engine, frames: Iterator[Image], direction: str, gap: int
) -> Generator[Any]:
    """Do the same for the frames of a file, which a thread decodes. Few large ones are queued."""
    first = next(frames, None)
    if first is None:
        return
    is_large = first.shape[0] * first.shape[1] > LARGE_FRAME_PIXELS
    frames = chain([first], frames)
    del first
    with read_ahead(frames, 1 if is_large else DECODED_AHEAD) as decoded:
        stages = split_into_stages(engine, direction, gap, in_parallel=False)
        threads = 1 if is_large else FINISHED_AHEAD
        yield from _run_all_stages(stages, decoded, is_live=False, finishing_threads=threads)


def decode_ahead[T](frames: Iterable[T]) -> AbstractContextManager[Iterator[T]]:
    """Have a thread decode `frames` during the block. They must not come from a user's code."""
    return read_ahead(frames, DECODED_AHEAD)


def end_clip_at_error[T](frames: Iterable[T]) -> AbstractContextManager[Iterator[T]]:
    """For an engine with batches: end `frames` at a corrupt one, and raise after the block."""
    return postpone_error(frames)


def finish_ahead[T, R](
    finish: Callable[[T], R], launched: Generator[T], threads: int
) -> Generator[R]:
    """Yield `finish(item)` for the items of `launched`, computed by `threads`; with 0, by none."""
    with closing(launched):  # which ends the threads of an engine, also after NaN
        yield from map_lazily(finish, launched, threads, depth=threads, name="finish")


def _launch_stages(
    stages: Stages, frames: Iterable[Image], is_live: bool
) -> Generator[PendingPair]:
    if stages.prepare is None:
        prepared = (frame for frame in frames)
    else:
        threads = 0 if is_live else min(choose_threads(), PREPARED_AHEAD)
        valid_frames = validate_frames(frames)
        prepared = map_lazily(stages.prepare, valid_frames, threads, PREPARED_AHEAD, "prepare")
    with closing(prepared), closing(stages.launch(prepared)) as pairs:
        for pair in pairs:
            yield tuple(map(cache, pair))


def _run_all_stages(
    stages: Stages, frames: Iterable[Image], is_live: bool, finishing_threads: int = FINISHED_AHEAD
) -> Generator[Any]:
    def finish_pair(pair: PendingPair) -> Any:
        flows = tuple(finish() for finish in pair)
        return flows if len(flows) > 1 else flows[0]

    has_nothing_to_finish = stages.prepare is None
    threads = 0 if is_live or has_nothing_to_finish else finishing_threads
    return finish_ahead(finish_pair, _launch_stages(stages, frames, is_live), threads)


def _compute_clip(
    engine: Engine, direction: str, gap: int, frames: Iterator[Image]
) -> Generator[PendingPair]:
    # a simple engine may lack the argument `gap`, or its default
    omits_gap = gap == 1 and _takes_two_arguments(engine.clip)
    arguments = (direction,) if omits_gap else (direction, gap)
    for result in require_all_flows(lambda given: engine.clip(given, *arguments), frames, gap):
        flows = result if direction == "both" else [result]
        # copies, since the engine may reuse its arrays
        yield tuple(partial(np.asarray, np.array(flow)) for flow in flows)


def require_all_flows[T](
    clip: Callable[[Iterator[Image]], Iterable[T]], frames: Iterable[Image], gap: int
) -> Generator[T]:
    """Yield the results of `clip(frames)`. Raises DataError if they end before the frames do."""
    frame_count = 0
    flow_count = 0

    def count_frames() -> Iterator[Image]:
        nonlocal frame_count
        for frame in frames:
            frame_count += 1
            yield frame

    for result in clip(count_frames()):
        flow_count += 1
        yield result
    if flow_count < frame_count - gap:
        raise DataError(
            f"flow engine: its clip has ended after {counted(flow_count, 'flow')} for "
            f"{frame_count} frames. Yield one for each pair; a StopIteration ends an iterator."
        )


def _takes_two_arguments(function: Callable[..., Any]) -> bool:
    try:
        read_signature(function).bind(None, None)
    except TypeError:
        return False
    return True


def _compute_pairs_in_threads(
    engine: Engine, direction: str, gap: int, frames: Iterator[Image]
) -> Generator[PendingPair]:
    """Compute each pair as a clip of its own, in a thread."""
    frames = validate_frames(frames)
    first = next(frames, None)
    if first is None:
        return
    height, width = first.shape[:2]
    threads = choose_threads(
        engine.plan(height, width, direction).bytes + PAIR_BYTES_PER_PIXEL * height * width
    )

    def compute_pair(pair: tuple[Image, Image]) -> PendingPair:
        result = next(engine.clip(pair, direction))
        flows = result if direction == "both" else [result]
        return tuple(partial(np.asarray, flow) for flow in flows)

    pairs = pair_frames(chain([first], frames), gap)
    yield from map_lazily(compute_pair, pairs, threads, depth=threads, name="flow")


def pair_frames[T](frames: Iterable[T], gap: int) -> Iterator[tuple[T, T]]:
    """Yield the frames t and t + gap."""
    recent_frames: deque[T] = deque(maxlen=gap)
    for frame in frames:
        if len(recent_frames) == gap:
            yield recent_frames[0], frame
        recent_frames.append(frame)
