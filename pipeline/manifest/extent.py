"""The `Extent` of a video: its recording, and its range of frames in that recording.

Every video has one, as `Video.extent`. `stats.recordings.relate_videos` compares two.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from vsodpipe.datasets.naming import frame_names

Span = tuple[int, int]
"""The number of the first frame, and the number after the last."""
UNKNOWN_SPAN = (0, 0)
"""Stands for a range that an earlier release has not recorded. It overlaps no segment."""


@dataclass(frozen=True, slots=True)
class Extent:
    """Where a video lies in its recording. A whole file or folder is its own recording."""

    recording: str
    """The name of the recording."""
    span: Span | None = None
    """None for all its frames."""
    checksum: str | None = None
    """For a segment: tells its recording from others of that name. None if unknown."""

    @property
    def is_segment(self) -> bool:
        return self.span is not None

    def overlaps(self, other: Extent) -> bool:
        """Return whether two extents of one recording have a frame in common."""
        if self.span is None or other.span is None:
            return True
        return max(self.span[0], other.span[0]) < min(self.span[1], other.span[1])

    def as_fields(self) -> dict[str, Any]:
        """Return the fields by which a manifest saves it. A whole video needs none."""
        if not self.is_segment:
            return {}
        return {"recording": self.recording, "span": self.span, "recording_checksum": self.checksum}


def measure_span(names: Sequence[str], default: Span = UNKNOWN_SPAN) -> Span:
    """Return the range of the numbers in the `names` of frames; `default` if they have none."""
    numbers = frame_names.parse_frame_numbers(names).values()
    return (min(numbers), max(numbers) + 1) if len(numbers) == len(names) else default
