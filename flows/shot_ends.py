"""What stored flow holds at the ends of shots, and what a sample gets in its place.

Flow files and stores have an entry for every frame, also where no next frame exists. The published
networks expect these entries in flow images, but as vectors they may point backwards or cross a
cut. `FlowRule.classify_frames` gives each frame a `FlowStatus`, by which `ClassifiedFlow`
corrects the vectors and flags the frames of a sample.

For backward flow, the *end* of a shot is its start.
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from itertools import pairwise
from typing import Any, Self

import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import Flow, warping

Statuses = NDArray[np.uint8]
"""The `FlowStatus` of each frame of a video."""


class FlowStatus(IntEnum):
    """What the stored flow of a frame is. Stores keep these numbers, with 0 for no statement."""

    MEASURED = 1
    """It was computed or supplied for the step from this frame."""
    REVERSED = 2
    """It leads in the opposite direction, within the shot."""
    FILLED = 3
    """It repeats the nearest flow of the shot, or is zero."""
    UNUSABLE = 4
    """It crosses a cut, is missing, or may be reversed."""


@dataclass(frozen=True)
class FlowRule:
    """How the flow of a dataset was made, as far as that decides the ends of shots."""

    stride: int = 1
    """The frames that its vectors span; negative for backward flow."""
    tail: str | None = None
    """The tail rule of `compute.pairs`; None for given flow."""
    stops_at_cuts: bool = False
    """Whether the tail rule was applied to each shot, instead of to each video."""

    @classmethod
    def from_record(cls, record: Mapping[str, Any] | None, key: str, stops_at_cuts: bool) -> Self:
        """Return the rule for `key`, flow or flow_backward, from the metadata of the flow."""
        record = record or {}
        is_backward = key == "flow_backward" or record.get("direction") == "backward"
        gap = record.get("gap", 1)
        return cls(-gap if is_backward else gap, record.get("tail"), stops_at_cuts)

    def classify_frames(self, length: int, cuts: Sequence[int]) -> Statuses:
        """Return the status of each frame of a whole video."""
        statuses = np.full(length, FlowStatus.MEASURED, np.uint8)
        end_status = _STATUS_BY_TAIL.get(self.tail, FlowStatus.FILLED)
        for start, stop in pairwise((0, *(cuts if self.stops_at_cuts else ()), length)):
            shot = statuses[start:stop]
            ends = shot[-self.stride :] if self.stride > 0 else shot[: -self.stride]
            ends[:] = end_status
        self.mark_crossings(statuses, cuts)
        return statuses

    def mark_crossings(self, statuses: Statuses, cuts: Sequence[int]) -> None:
        """Mark the frames as unusable whose stored flow compares frames of two shots."""
        if not len(cuts):
            return
        frames = np.arange(len(statuses))
        partners = frames + np.where(statuses == FlowStatus.MEASURED, self.stride, -self.stride)
        own_shots, partner_shots = np.searchsorted(cuts, (frames, partners), "right")
        statuses[own_shots != partner_shots] = FlowStatus.UNUSABLE


def classify_supplied_end(flow: Flow, neighbour: Flow | None = None) -> FlowStatus:
    """Return the status of the flow (H, W, 2) that a user has supplied for the last frame.

    Many programs fill that frame with zeros, or with the flow back to its `neighbour`. Such flow
    takes the moving pixels of the neighbour at least half of their way back.
    """
    has_moved = neighbour is not None and neighbour.any()
    if not flow.any():
        return FlowStatus.FILLED if has_moved or neighbour is None else FlowStatus.MEASURED
    if neighbour is None or not has_moved:
        return FlowStatus.MEASURED
    targets = warping.make_pixel_grid(*flow.shape[:2]) + neighbour
    onward = warping.warp_image(flow, targets)
    leads_back = np.vdot(neighbour, onward) < -np.vdot(neighbour, neighbour) / 2
    return FlowStatus.REVERSED if leads_back else FlowStatus.MEASURED


def list_end_frames(key: str, length: int, cuts: Sequence[int]) -> list[int]:
    """Return the frame at which flow or flow_backward ends, and its neighbour if there is one.

    The list is empty if a cut lies between the two.
    """
    frames = [0, 1] if key == "flow_backward" else [length - 1, length - 2]
    if length == 1:
        return frames[:1]
    return [] if max(frames) in cuts else frames


_STATUS_BY_TAIL: dict[str | None, FlowStatus] = {
    "backward": FlowStatus.REVERSED,
    "none": FlowStatus.UNUSABLE,
}


@dataclass(frozen=True)
class ClassifiedFlow:
    """The status of the flow of a video's frames, with the `stride` and `cuts` behind it."""

    statuses: Statuses
    stride: int
    cuts: Sequence[int]

    def flag_measured(self, frames: Sequence[int]) -> NDArray[np.bool_]:
        """Return which of these frames have flow that was computed or supplied for them."""
        return np.equal(self.statuses.take(frames), FlowStatus.MEASURED.value)

    def extrapolate_vectors(
        self,
        frames: Sequence[int],
        fields: NDArray[np.float32],
        read_field: Callable[[int], NDArray[np.float32]],
    ) -> None:
        """Correct the stored `fields` of these `frames` in place.

        Reversed vectors are negated. Unusable ones become the nearest measured vectors of the
        shot, which `read_field` returns for a frame, or else zero.
        """
        for position, status in enumerate(self.statuses.take(frames).tolist()):
            if status == FlowStatus.REVERSED:
                np.subtract(0, fields[position], out=fields[position])
            elif status == FlowStatus.UNUSABLE:
                source = self._find_measured(frames[position])
                if source is None:
                    fields[position] = 0
                elif source in frames:
                    fields[position] = fields[frames.index(source)]
                else:
                    fields[position] = read_field(source)

    def _find_measured(self, frame: int) -> int | None:
        """Return the nearest frame of the shot with measured flow, against its direction."""
        step = -1 if self.stride > 0 else 1
        shot = bisect_right(self.cuts, frame)
        for other in range(frame + step, frame - self.stride + step, step):
            if not 0 <= other < len(self.statuses) or bisect_right(self.cuts, other) != shot:
                break
            if self.statuses[other] == FlowStatus.MEASURED:
                return other
        return None
