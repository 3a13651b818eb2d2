"""Run any engine on downscaled frames: less memory and time, less detail.

    engine = Resized(engine, 960)

The flow has the size and pixel units of the original frames.
"""

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from functools import partial
from typing import Any

import cv2
import numpy as np

from vsodpipe.errors import check_whole
from vsodpipe.flows.interface import Engine, Flow, Image, MemoryPlan
from vsodpipe.flows.pipeline import (
    PendingFlow,
    PendingPair,
    StagedEngine,
    Stages,
    adapt_engine_to_live_frames,
    split_into_stages,
)

MIN_SIDE = 32
"""Minimum of `max_side` in pixels; engines fail on smaller frames."""


class Resized(StagedEngine):
    """Wraps an engine and shrinks frames with a side above `max_side`.

    Without `upscales`, the flow keeps the size and the pixel units of the shrunk frames.
    """

    def __init__(self, engine: Engine, max_side: int, *, upscales: bool = True) -> None:
        check_whole("flow max_side", max_side, MIN_SIDE)
        self.engine = engine
        self.max_side = max_side
        self.upscales = upscales
        self.fingerprint: dict[str, object] = {**engine.fingerprint, "max_side": max_side}

    @property
    def say(self) -> Callable[[str], None]:
        """The inner engine's."""
        return self.engine.say

    @say.setter
    def say(self, say: Callable[[str], None]) -> None:
        self.engine.say = say

    def plan(self, height: int, width: int, direction: str = "forward", gap: int = 1) -> MemoryPlan:
        """See `vsodpipe.flows.Engine.plan`."""
        return self.engine.plan(*fit_size(height, width, self.max_side), direction, gap)

    @property
    def reads_ahead(self) -> bool:
        """The inner engine's."""
        return isinstance(self.engine, StagedEngine) and self.engine.reads_ahead

    def adapt_to_live_frames(self) -> Resized:
        """See `StagedEngine`."""
        return Resized(
            adapt_engine_to_live_frames(self.engine), self.max_side, upscales=self.upscales
        )

    def make_stages(self, direction: str, gap: int, in_parallel: bool) -> Stages:
        """See `StagedEngine`."""
        inner = split_into_stages(self.engine, direction, gap, in_parallel)
        size = (0, 0)

        def prepare(frame: Image) -> Any:
            nonlocal size
            size = frame.shape[0], frame.shape[1]  # the same for all frames
            small = downscale_frame(frame, self.max_side)
            return inner.prepare(small) if inner.prepare else small

        def finish(pending: PendingFlow) -> Flow:
            return upscale_flow(pending(), size)

        def launch(frames: Iterator[Any]) -> Generator[PendingPair]:
            with closing(inner.launch(frames)) as pairs:
                for pair in pairs:
                    yield tuple(partial(finish, pending) for pending in pair)

        return Stages(prepare, launch if self.upscales else inner.launch)


def unwrap_engine(engine: Engine) -> Engine:
    """Return the engine that does the work: `engine`, or the one that it wraps."""
    return engine.engine if isinstance(engine, Resized) else engine


def skip_upscaling(engine: Engine) -> Engine:
    """Return an engine whose flow keeps the size and the pixel units of the shrunk frames."""
    if isinstance(engine, Resized):
        return Resized(engine.engine, engine.max_side, upscales=False)
    return engine


def get_flow_size(engine: Engine, height: int, width: int) -> tuple[int, int]:
    """Return the size of the flow that `engine` gives for frames of this size."""
    if isinstance(engine, Resized) and not engine.upscales:
        return fit_size(height, width, engine.max_side)
    return height, width


def fit_size(height: int, width: int, max_side: int) -> tuple[int, int]:
    """Return height and width scaled to fit `max_side`, with the same aspect ratio."""
    longer = max(height, width)
    if longer <= max_side:
        return height, width
    shorter = max(1, round(min(height, width) * max_side / longer))
    return (max_side, shorter) if height == longer else (shorter, max_side)


def downscale_frame(frame: Image, max_side: int) -> Image:
    """Return `frame` as an engine with this `max_side` gets it."""
    height, width = frame.shape[:2]
    small: Image = _resize(frame, fit_size(height, width, max_side), cv2.INTER_AREA)
    return small


def upscale_flow(flow: Flow, size: tuple[int, int]) -> Flow:
    """Return `flow`, (h, w, 2), resized and rescaled to `size` (H, W)."""
    if flow.shape[:2] == size:
        return flow
    ratios = np.array([size[1] / flow.shape[1], size[0] / flow.shape[0]], np.float32)
    large: Flow = _resize(flow, size, cv2.INTER_LINEAR)
    # a row at a time: broadcasting over the last axis of two is several times slower
    rows = large.reshape(size[0], -1)
    rows *= np.tile(ratios, size[1])
    return large


def _resize(array: Any, size: tuple[int, int], interpolation: int) -> Any:
    if array.shape[:2] == size:
        return array
    return cv2.resize(array, (size[1], size[0]), interpolation=interpolation)
