"""Still and repeated frames, whose flow images show amplified noise."""

from dataclasses import dataclass, field

from vsodpipe.errors import few
from vsodpipe.flows import Flow
from vsodpipe.flows.colour import measure_largest_motion

MIN_MOTION = 1.0
"""A frame whose largest motion is below this (px) counts as still."""


def is_still(flow: Flow, native_size: tuple[int, int]) -> bool:
    """Return whether nothing moves in a frame of `native_size`. Its `flow` may be smaller."""
    limit = MIN_MOTION * max(flow.shape[:2]) / max(native_size)
    # A coarse grid already shows the motion of most frames.
    return all(measure_largest_motion(vectors) < limit for vectors in (flow[::8, ::8], flow))


@dataclass
class StillFrames:
    """Counts the still frames among those whose flow image a command has computed."""

    still: int = 0
    computed: int = 0
    videos: set[str] = field(default_factory=set)
    """The videos that have still frames."""

    def add(self, other: StillFrames) -> None:
        self.still += other.still
        self.computed += other.computed
        self.videos |= other.videos

    def format_warning(self) -> str:
        return (
            f"{self.still} of {self.computed} frames have less than {MIN_MOTION:g} px of motion "
            f"(in {few(sorted(self.videos))}). Flow images of still or repeated frames mostly show "
            "noise."
        )
