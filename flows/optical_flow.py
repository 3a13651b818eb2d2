"""The flow of any video, frame by frame."""

import os
from collections.abc import Callable, Iterator
from functools import wraps
from typing import Any, cast

from PIL.Image import Image as PilImage

from vsodpipe import flows
from vsodpipe.datasets.given_flow import PairFlows
from vsodpipe.datasets.video_frames import Video, read_frames
from vsodpipe.errors import UsageError
from vsodpipe.flows import pipeline
from vsodpipe.flows.function import Function
from vsodpipe.runtime.python_call import keep_keywords, name_keywords


def _refuse_second_frames[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Explain `optical_flow(first, second, engine=...)`, which Python itself would refuse."""

    @wraps(function)
    def call_checked(*arguments: P.args, **keywords: P.kwargs) -> T:
        second = arguments[1] if len(arguments) > 1 else None
        if hasattr(second, "shape") or isinstance(second, list | tuple | PilImage):
            raise UsageError(
                "optical_flow takes the frames of one video, as in "
                "vp.optical_flow([first, second], engine). For batches of pairs, call "
                "vp.FlowEstimator(engine)(first, second)."
            )
        return function(*arguments, **keywords)

    return call_checked


@name_keywords(advises_command=True)
@_refuse_second_frames
def optical_flow(
    video: Video,
    engine: str | Function | flows.Engine = "raft_large",
    *,
    direction: str = "forward",
    gap: int = 1,
    **options: Any,
) -> Iterator[flows.Flow]:
    """Yield the flow of every pair of frames: float32 (H, W, 2), pixels to the right and down.

    N frames give N - gap flows, computed lazily. For batches of tensors, use `FlowEstimator`.

    Args:
        video: A video file, a folder of frames, or frames in memory, as `read_frames` takes them.
        engine: An engine that `vsodpipe flow --help` lists, such as dis; FILE.py; or a function of
            two frames, uint8 (H, W, 3) each, that returns (H, W, 2).
        direction: forward (from frame t to t + gap), backward, or both, which yields pairs.
        gap: Distance between the two frames of a pair.
        **options: Options of the engine, such as `weights` or `max_side`. RAFT computes on the CPU
            unless `device` names a GPU, such as "cuda".

    Yields:
        The flow of each pair; with direction="both", a tuple of the forward and the backward flow.

    Examples:
        >>> import vsodpipe as vp
        >>> for flow in vp.optical_flow("video.mp4", engine="dis"):
        ...     u, v = flow[..., 0], flow[..., 1]
    """
    if type(engine).__name__ == "FlowEstimator":  # without importing torch
        raise UsageError(
            "engine: call a FlowEstimator itself, as in estimate(first, second). For a video, pass "
            "the engine's name and options, as in vp.optical_flow(video, 'raft_large', updates=12)."
        )
    if not hasattr(engine, "clip"):
        engine = flows.create(engine, **options)
    elif options:
        raise UsageError(
            f"{', '.join(options)}: the engine is already created. Pass its name instead."
        )
    frames = read_frames(video)
    flows.check_clip(direction, gap)
    created = cast(flows.Engine, engine)
    if isinstance(video, str | os.PathLike):
        results = pipeline.compute_recorded_flows(created, frames, direction, gap)
    else:  # the caller's frames may be live
        results = pipeline.require_all_flows(
            lambda given: created.clip(given, direction, gap), frames, gap
        )
    return PairFlows(keep_keywords(results))
