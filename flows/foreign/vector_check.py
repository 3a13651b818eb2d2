"""Test whether given vectors explain the motion between two frames, and name what would.

Flow explains a pair of frames if warping the second along it gives the first. `check_vectors`
tries other axes, signs and scales on a few pairs, and refuses vectors that one of these would mend.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.flows import Flow, Image, warping
from vsodpipe.flows.foreign.sparse_flow import resize_known
from vsodpipe.runtime.progress import Reporter

SAMPLED_PAIRS = 5
"""Frame pairs of a dataset or store that are examined."""
MAX_SIDE = 320
"""Longest side (px) at which frames are compared."""
MOVING_SHARE = 0.25
"""Pixels count if their vector has this share of a long one, which holds at any scale."""
MIN_INSIDE_SHARE = 0.3
"""Share of these pixels that must stay in the frame."""
ERROR_FLOOR = 0.5
"""Grey levels added to warping errors, so that noise does not decide."""
MIN_CHANGE = 3.0
"""Mean difference in grey levels below which two frames show too little motion."""
ERROR_RATIO = 0.6
"""A reading is clearly better than another if it has this share of its error."""
GOOD_ERROR = 0.25
"""Relative error up to which no other reading is tried."""
USELESS_ERROR = 0.95
"""Relative error from which vectors are no better than no motion."""
_SCALES = (1.5, 2, 3, 4, 8, 16, 20, 64)
"""Factors to try, with their inverses: of resized frames, of networks, and of fixed point."""
_REVERSED = "as flow in the other direction"
_NOTHING = "no other direction, axes, sign or scale would"


class FramePair:
    """Two frames, and the `flow` that is said to lead from the `first` to the `second`."""

    def __init__(self, first: Image, second: Image, flow: Flow) -> None:
        self._native_sides = np.array(first.shape[1::-1], np.float32)
        scale = min(1, MAX_SIDE / max(first.shape[:2]))
        size = [max(1, round(side * scale)) for side in first.shape[1::-1]]
        self._frames = [
            cv2.resize(image[..., 1], size, interpolation=cv2.INTER_AREA)
            for image in (first, second)
        ]
        # Zeros may be unknown vectors, and are not judged anyway.
        self.flow = (
            resize_known(flow.astype(np.float32), np.asarray(flow.any(axis=2)), size[::-1]) * scale
        )
        lengths = np.linalg.norm(self.flow, axis=2)
        self._is_moving = lengths > MOVING_SHARE * np.quantile(lengths, 0.99)
        self._change = cv2.absdiff(self._frames[0], self._frames[1])

    @property
    def shows_motion(self) -> bool:
        """Whether the frames differ enough, where the flow moves, to judge it."""
        return bool(self._is_moving.any() and self._change[self._is_moving].mean() >= MIN_CHANGE)

    def measure_error(self, flow: Flow, *, is_reversed: bool = False) -> float:
        """Return the warping error of some `flow`, relative to that of no motion."""
        source, target = self._frames[::-1] if is_reversed else self._frames
        targets = warping.make_pixel_grid(*source.shape) + flow.astype(np.float32)
        is_used = self._is_moving & warping.is_inside(targets)
        if is_used.sum() <= MIN_INSIDE_SHARE * self._is_moving.sum():
            return np.inf
        error = cv2.absdiff(warping.warp_image(target, targets), source)[is_used].mean()
        return float((error + ERROR_FLOOR) / (self._change[is_used].mean() + ERROR_FLOOR))

    def describe_misfit(self) -> str:
        """Return what would explain the frames; empty if the flow does."""
        readings = self.find_readings()
        return "" if readings is None else _describe_readings(readings)

    def find_readings(self) -> list[str] | None:
        """Return the other readings of the flow that explain the frames; None if it needs none."""
        error = self.measure_error(self.flow)
        if error <= GOOD_ERROR:
            return None
        errors = {text: self.measure_error(flow) for text, flow in self._list_readings()}
        errors[_REVERSED] = self.measure_error(self.flow, is_reversed=True)
        best = min(errors.values())
        if best >= ERROR_RATIO * min(error, 1):
            return [] if error >= USELESS_ERROR else None
        first, second, *_ = sorted(errors, key=errors.__getitem__)
        # Under a pan, the other sign and the other direction look the same.
        is_tied = _REVERSED in (first, second) and ERROR_RATIO * errors[second] <= best
        return [first, second] if is_tied else [first]

    def _list_readings(self) -> Iterator[tuple[str, NDArray[Any]]]:
        flow = self.flow
        yield "with swapped axes", flow[..., ::-1]
        yield "with the other sign", -flow
        yield "with swapped axes and the other sign", -flow[..., ::-1]
        if flow[..., 0].any() and flow[..., 1].any():
            yield "with the other sign of u", flow * np.array([-1, 1], np.float32)
            yield "with the other sign of v", flow * np.array([1, -1], np.float32)
        for scale in _SCALES:
            yield f"at another scale, times about {scale}", flow * scale
            yield f"at another scale, divided by about {scale}", flow / scale
        yield "at another scale, times width and height", flow * self._native_sides
        yield "at another scale, times half of width and height", flow * self._native_sides / 2


def _describe_readings(readings: Sequence[str]) -> str:
    return f"they would {', or '.join(readings)}" if readings else _NOTHING


def check_vectors(
    name: str,
    pairs: Iterable[FramePair],
    reporter: Reporter,
    key: str = "flow",
    *,
    is_stored: bool = False,
) -> None:
    """Raise DataError if most `pairs` agree that the vectors `key` follow another convention.

    If no one reading explains the frames, the flow may be poor or simulated, which gets a warning.
    So do vectors that an earlier command has accepted (`is_stored`), whose dataset has to open.
    """
    verdicts = [pair.find_readings() for pair in pairs if pair.shows_motion]
    misfits = [readings for readings in verdicts if readings is not None]
    if 2 * len(misfits) <= len(verdicts):
        return
    votes = Counter(reading for readings in misfits for reading in readings)
    proven = [reading for reading, count in votes.most_common() if 2 * count > len(verdicts)]
    neighbour = "next" if key == "flow" else "previous"
    finding = f"; {_describe_readings(proven)}" if proven else ""
    problem = (
        f"{name}: the vectors of {key} do not explain the motion of the frames{finding}. Expected "
        f"(u, v) in pixels, to the right and down, towards the {neighbour} frame."
    )
    remedy = "Convert them, and run again." if proven else "Check that they belong to these frames."
    if proven and not is_stored:
        raise DataError(f"{problem} {remedy}")
    reporter.warn(f"{problem} {remedy}")
