"""Fitting flow into 16 bits, so that one outlier of an engine does not end a job."""

from dataclasses import dataclass, field

import numpy as np

from vsodpipe.errors import counted
from vsodpipe.flows import Flow
from vsodpipe.flows.files import STEPS
from vsodpipe.runtime import cluster

MAX_COMPONENT = np.iinfo(np.int16).max / STEPS
"""Largest u or v in pixels that 16-bit flow holds in both directions: just under 512."""


@dataclass
class MotionLimiter:
    """Shortens the vectors of one video that are out of range, and counts them. Thread-safe."""

    video: str
    _counts: list[int] = field(default_factory=list)
    """Shortened vectors of each frame that has some."""

    def limit(self, flow: Flow) -> Flow:
        """Return `flow`, (H, W, 2) in pixels, within the range; all vectors keep their direction.

        NaN and infinity stay, for the encoder to refuse.
        """
        largest = max(-flow.min(), flow.max())
        if largest <= MAX_COMPONENT or not np.isfinite(largest):
            return flow
        larger_component = np.abs(flow).max(axis=2, keepdims=True)
        self._counts.append(int(np.count_nonzero(larger_component > MAX_COMPONENT)))
        limited: Flow = flow * (MAX_COMPONENT / np.maximum(larger_component, MAX_COMPONENT))
        return limited

    def warn(self, remedy: str) -> None:
        """Say how many vectors were shortened, if any."""
        if self._counts:
            cluster.warn_client(
                f"video {self.video}: shortened {counted(sum(self._counts), 'flow vector')} in "
                f"{counted(len(self._counts), 'frame')} to 512 px, the limit of 16-bit flow. "
                f"If that motion is real, {remedy}."
            )
