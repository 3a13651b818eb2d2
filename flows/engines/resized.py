"""Run any engine on downscaled frames: less memory and time, less detail.

    engine = Resized(engine, 960)

The flow has the size and pixel units of the original frames.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import cv2
import numpy as np

from vsodpipe.errors import check_whole
from vsodpipe.flows.interface import Engine, Flow, Image, MemoryPlan, validate_frames

MIN_SIDE = 32
"""Minimum of `max_side` in pixels; engines fail on smaller frames."""


class Resized:
    """Wraps an engine and shrinks frames with a side above `max_side`."""

    def __init__(self, engine: Engine, max_side: int) -> None:
        check_whole("flow max_side", max_side, MIN_SIDE)
        self.engine = engine
        self.max_side = max_side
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

    def clip(
        self, frames: Iterable[Image], direction: str = "forward", gap: int = 1
    ) -> Iterator[Any]:
        """See `vsodpipe.flows.Engine.clip`."""
        size = (0, 0)

        def note_size() -> Iterator[Image]:
            nonlocal size
            for frame in frames:
                size = np.shape(frame)[:2]
                yield frame

        flows = self.engine.clip(self.downscale_frames(note_size()), direction, gap)
        if direction == "both":
            return (tuple(upscale_flow(flow, size) for flow in pair) for pair in flows)
        return (upscale_flow(flow, size) for flow in flows)

    def downscale_frames(self, frames: Iterable[Image]) -> Iterator[Image]:
        """Yield the frames as `engine` gets them."""
        for frame in validate_frames(frames):
            height, width = frame.shape[:2]
            yield _resize(frame, fit_size(height, width, self.max_side), cv2.INTER_AREA)


def unwrap_engine(engine: Engine) -> Engine:
    """Return the engine that does the work: `engine`, or the one that it wraps."""
    return engine.engine if isinstance(engine, Resized) else engine


def bypass_upscaling(engine: Engine, frames: Iterable[Image]) -> tuple[Engine, Iterable[Image]]:
    """Return the engine that does the work, and its frames; their flow is in their own pixels."""
    if isinstance(engine, Resized):
        return engine.engine, engine.downscale_frames(frames)
    return engine, frames


def fit_size(height: int, width: int, max_side: int) -> tuple[int, int]:
    """Return height and width scaled to fit `max_side`, with the same aspect ratio."""
    longer = max(height, width)
    if longer <= max_side:
        return height, width
    shorter = max(1, round(min(height, width) * max_side / longer))
    return (max_side, shorter) if height == longer else (shorter, max_side)


def upscale_flow(flow: Flow, size: tuple[int, int]) -> Flow:
    """Return `flow`, (h, w, 2), resized and rescaled to `size` (H, W)."""
    if flow.shape[:2] == size:
        return flow
    ratios = np.array([size[1] / flow.shape[1], size[0] / flow.shape[0]], np.float32)
    return _resize(flow, size, cv2.INTER_LINEAR) * ratios


def _resize(array: Any, size: tuple[int, int], interpolation: int) -> Any:
    if array.shape[:2] == size:
        return array
    return cv2.resize(array, (size[1], size[0]), interpolation=interpolation)
