"""Flow visualisation: hue is direction, saturation is magnitude, white is no motion.

The colour wheel of Baker et al., "A Database and Evaluation Methodology for Optical Flow" (IJCV
2011), computed as in Princeton's RAFT and torchvision, but normalised per frame. torchvision
normalises per batch, so its colours depend on the batch.

Colours come from a lookup table of the unit disc in steps of 1/512 of its radius. They differ from
the formula by at most 2 of 255 levels (1 in all measurements), and this is six times as fast.
"""

from functools import cache

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import Flow, Image

Component = NDArray[np.float32]
"""u or v of flow, (H, W) in pixels."""

_SEGMENTS = (
    (15, 1, True),  # red to yellow
    (6, 0, False),  # to green
    (4, 2, True),  # to cyan
    (11, 1, False),  # to blue
    (13, 0, True),  # to magenta
    (6, 2, False),  # to red
)
"""Segments of the wheel: number of hues, the channel that changes, and whether it rises."""
_TABLE_RADIUS = 512
"""Table entries per radius. A channel changes by about one level per entry (255 per radius
outwards, 550 around the disc), so the nearest entry is within about 0.6 levels."""
_MAX_REMAP_SIDE = 2**15 - 1
"""Size limit of OpenCV's remap, in pixels."""
_HUE_STEPS = 16
"""Table entries per degree of hue."""


def _make_colour_wheel() -> NDArray[np.float32]:
    """Return the 55 hues as float32 RGB in 0..255, (55, 3)."""
    hues = []
    colour = [255.0, 0.0, 0.0]
    for count, channel, rises in _SEGMENTS:
        for i in range(count):
            level = 255 * i // count
            colour[channel] = level if rises else 255 - level
            hues.append(tuple(colour))
        colour[channel] = 255 if rises else 0
    return np.array(hues, np.float32)


_INK = np.ascontiguousarray(255 - _make_colour_wheel().T)
"""What each hue subtracts from white, (channel, hue)."""
_INK_TO_NEXT = np.roll(_INK, -1, axis=1) - _INK
"""Its difference to the next hue."""


def flow_to_picture(flow: Flow, radius: float | None = None, longest: float | None = None) -> Image:
    """Return the flow image of `flow`, uint8 RGB (H, W, 3).

    Args:
        flow: (H, W, 2) in pixels.
        radius: Magnitude in pixels at which colours saturate; by default the largest of `flow`.
        longest: The result of `longest_motion`, if you already have it.
    """
    return render_components(*_split_components(flow), radius, longest)


def render_components(
    u: Component, v: Component, radius: float | None = None, longest: float | None = None
) -> Image:
    """Return the flow image of `u` and `v`, which are overwritten; see `flow_to_picture`."""
    if radius is not None and not 0 < radius < np.inf:
        raise UsageError(f"flow colours: expected a radius above 0 px, got {radius}.")
    if longest is None:
        longest = measure_longest(u, v)
    if radius is None:
        scale = np.float32(_TABLE_RADIUS / (longest + np.finfo(np.float32).eps))
        u *= scale
        v *= scale
    else:
        for axis in (u, v):
            axis /= np.float32(radius)
        if longest > radius:
            beyond = np.maximum(np.hypot(u, v), 1)
            u /= beyond
            v /= beyond
        u *= _TABLE_RADIUS
        v *= _TABLE_RADIUS
    # The wheel has a seam where v changes its sign (also of zero), so the table has two halves.
    row = np.abs(v)
    row += np.signbit(v) * np.float32(_TABLE_RADIUS + 1)
    u += _TABLE_RADIUS
    if max(u.shape) >= _MAX_REMAP_SIDE:
        return np.asarray(
            _make_lookup_table()[np.rint(row).astype(np.intp), np.rint(u).astype(np.intp)]
        )
    return np.asarray(cv2.remap(_make_lookup_table(), u, row, cv2.INTER_NEAREST), np.uint8)


def turned(picture: Image, *, mirrored: bool, angle: float = 0.0) -> Image:
    """Return a flow image recoloured as if its vectors had been flipped and rotated.

    Only the colours change; pixels do not move.

    Args:
        picture: The flow image, uint8 RGB (H, W, 3).
        mirrored: Whether to swap left and right first.
        angle: Counter-clockwise rotation in degrees.
    """
    hue, saturation, value = cv2.split(cv2.cvtColor(picture.astype(np.float32), cv2.COLOR_RGB2HSV))
    table = _make_hue_table(mirrored, angle)
    hue = table[np.rint(hue * _HUE_STEPS).astype(np.intp)]
    recoloured = cv2.cvtColor(cv2.merge((hue, saturation, value)), cv2.COLOR_HSV2RGB)
    return np.rint(recoloured).astype(np.uint8)


def _make_hue_table(mirrored: bool, angle: float) -> NDArray[np.float32]:
    """Return the hue in degrees that each hue becomes, in steps of 1 / _HUE_STEPS degrees."""
    wheel_hues = cv2.cvtColor(_make_colour_wheel()[None], cv2.COLOR_RGB2HSV)[0, :, 0]
    positions = np.arange(len(wheel_hues))
    last = len(wheel_hues) - 1  # a whole turn
    position = np.interp(np.arange(360 * _HUE_STEPS + 1) / _HUE_STEPS, wheel_hues, positions)
    position = (1.5 * last - position if mirrored else position) - angle / 360 * last
    return np.interp(position % last, positions, wheel_hues).astype(np.float32)


def longest_motion(flow: Flow) -> float:
    """Return the largest motion of `flow`, (H, W, 2), in pixels. Raises DataError for NaN."""
    return measure_longest(*_split_components(flow))


def _split_components(flow: Flow) -> tuple[Component, Component]:
    """Return copies of u and v. Raises DataError unless `flow` is (H, W, 2)."""
    if flow.ndim != 3 or flow.shape[2] != 2 or not flow.size:
        raise DataError(f"flow colours: expected flow (H, W, 2), got {flow.shape}.")
    u, v = (np.asarray(axis, np.float32) for axis in cv2.split(np.asarray(flow, np.float32)))
    return u, v


def measure_longest(u: Component, v: Component) -> float:
    """Return the largest motion of the components `u` and `v`. Raises DataError for NaN."""
    # not cv2.magnitude, whose last bit depends on where the array lies in memory
    with np.errstate(over="ignore", invalid="ignore"):
        squares = np.square(u)
        squares += np.square(v)
        longest = float(np.sqrt(squares.max()))
    if not np.isfinite(longest):  # NaN and infinity propagate
        raise DataError(f"flow colours: expected finite numbers, got a motion of {longest} px.")
    return longest


@cache
def _make_lookup_table() -> Image:
    """Return the lookup table of the unit disc, (2 * (R + 1), 2 * R + 1, 3) for radius R.

    The columns are u from -1 to 1; the rows |v| from 0 to 1, for v down and then for v up.
    """
    down = np.arange(_TABLE_RADIUS + 1, dtype=np.float32) / _TABLE_RADIUS
    u = (np.arange(-_TABLE_RADIUS, _TABLE_RADIUS + 1, dtype=np.float32) / _TABLE_RADIUS)[None]
    v = np.concatenate([down, -down])[:, None]
    length = np.minimum(np.hypot(u, v), 1)
    # -pi..pi onto the positions 0..54 of the wheel
    position = (np.arctan2(-v, -u) / np.float32(np.pi) + 1) / 2 * (_INK.shape[1] - 1)
    hue = position.astype(np.intp)
    fraction = position - hue
    table = np.empty((*length.shape, 3), np.uint8)
    for channel in range(3):
        ink = _INK[channel][hue] + fraction * _INK_TO_NEXT[channel][hue]
        table[..., channel] = 255 - length * ink
    return table
