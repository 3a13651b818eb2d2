"""Dense inverse search (Kroeger et al., ECCV 2016) from OpenCV: fast on a CPU, no weights.

    engine = vsodpipe.flows.create("dis", preset="medium")

The result does not depend on the number of OpenCV threads.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import cv2

from vsodpipe.errors import unknown
from vsodpipe.flows import Flow, Image, MemoryPlan, check_clip, pairwise, silent

ENGINES = {"dis": "fast on a CPU"}

PRESETS = {
    "ultrafast": cv2.DISOPTICAL_FLOW_PRESET_ULTRAFAST,
    "fast": cv2.DISOPTICAL_FLOW_PRESET_FAST,
    "medium": cv2.DISOPTICAL_FLOW_PRESET_MEDIUM,
}

MIN_SIDE = 96
"""Frames are padded to this side in pixels. OpenCV reads out of bounds on smaller ones: below 32 px
it can crash the process, below 90 px the flow of a pair depends on earlier pairs."""

_BYTES_PER_PIXEL = 60
"""OpenCV's buffers, measured at 1080p with the largest preset."""


class Dis:
    """Flow between the grey values of two frames; `preset` is `ultrafast`, `fast` or `medium`."""

    def __init__(self, name: str, *, preset: str = "medium") -> None:
        if not isinstance(preset, str) or preset not in PRESETS:
            raise unknown("dis preset", str(preset), PRESETS)
        self._preset = PRESETS[preset]
        # the algorithm changes between OpenCV releases
        self.fingerprint: dict[str, object] = {
            "engine": "dis",
            "preset": preset,
            "opencv": cv2.__version__,
        }
        self.say: Callable[[str], None] = silent

    @property
    def parallel_pairs(self) -> bool:
        """See `vsodpipe.flows.Engine`. A `clip` that replaces ours may need whole clips."""
        return getattr(self.clip, "__func__", None) is Dis.clip

    def plan(self, height: int, width: int, direction: str = "forward", gap: int = 1) -> MemoryPlan:
        """See `vsodpipe.flows.Engine.plan`. Memory only depends on the frame size."""
        check_clip(direction, gap)
        pixels = max(height, MIN_SIDE) * max(width, MIN_SIDE)
        return MemoryPlan(1, "none", pixels * (_BYTES_PER_PIXEL + 3 * (gap + 1)))

    def clip(
        self, frames: Iterable[Image], direction: str = "forward", gap: int = 1
    ) -> Iterator[Any]:
        """See `vsodpipe.flows.Engine.clip`."""
        # one per clip: the object has buffers that threads must not share
        # (Any, because OpenCV's type stubs reject None as initial flow)
        dis: Any = cv2.DISOpticalFlow.create(self._preset)

        def compute_flow(source: Image, target: Image) -> Flow:
            grey = [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in (source, target)]
            return dis.calc(grey[0], grey[1], None)

        return pairwise(compute_flow, frames, direction, gap, least=MIN_SIDE)


create = Dis
