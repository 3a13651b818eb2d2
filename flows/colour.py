"""Flow visualisation: hue is direction, saturation is magnitude, white is no motion.

The colour wheel of Baker et al., "A Database and Evaluation Methodology for Optical Flow" (IJCV
2011), computed as in Princeton's RAFT and torchvision, but normalised per frame. torchvision
normalises per batch, so its colours depend on the batch.

`flow_to_picture` renders flow (H, W, 2), and `measure_largest_motion` measures it.
`render_components` and `measure_longest` do the same for planar flow (2, H, W) in any unit.
`turned` recolours a flow image after a flip or rotation.

Colours come from a lookup table of the unit disc in steps of 1/512 of its radius. They differ from
the formula by at most 2 of 255 levels (1 in all measurements), and this is six times as fast.
"""

from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import Flow, Image

__all__ = ["flow_to_picture", "turned"]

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
_FINITE_ALPHA = 64
"""With this last byte, every colour of the table reads as an ordinary float, never as NaN."""
_HUE_STEPS = 16
"""Table entries per degree of hue."""
_STRIP_PIXELS = 150_000
"""Pixels that are rendered at a time, so that all steps work in the processor's cache. Smaller
strips are no faster, and make threads wait for the GIL more often."""


class Components(NamedTuple):
    """Flow as two planes, u and v, in any unit and dtype, such as the int16 of a store."""

    values: NDArray[Any]
    """(2, H, W)."""
    unit: tuple[float, float] = (1, 1)
    """Pixels in a unit of u, and of v."""

    def convert_strips(self) -> Iterator[tuple[slice, NDArray[np.float32]]]:
        """Split the flow into horizontal strips that fit into the processor's cache.

        Yields:
            The slice of rows, and a float32 copy of their vectors in pixels, (2, rows, W).
        """
        _, height, width = self.values.shape
        step = max(1, _STRIP_PIXELS // width)
        for start in range(0, height, step):
            rows = slice(start, start + step)
            vectors = self.values[:, rows].astype(np.float32, order="C")
            if self.unit != (1, 1):
                for component, unit in zip(vectors, self.unit, strict=True):
                    component *= np.float32(unit)
            yield rows, vectors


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
    """Return the flow image of `flow` in the Middlebury colour wheel, uint8 RGB (H, W, 3).

    Args:
        flow: (H, W, 2) in pixels.
        radius: Magnitude in pixels at which colours saturate; by default the largest of `flow`.
        longest: The length of the longest vector in pixels, if you already have it.

    Examples:
        >>> import numpy as np
        >>> from vsodpipe.flows.colour import flow_to_picture
        >>> flow_to_picture(np.zeros((1, 1, 2), np.float32)).tolist()
        [[[255, 255, 255]]]
    """
    return render_components(_split_components(flow), radius, longest)


def render_components(
    components: Components,
    radius: float | None = None,
    longest: float | None = None,
    out: Image | None = None,
) -> Image:
    """Return the flow image of `components`, in the C-contiguous `out` if it is given.

    See `flow_to_picture` for `radius` and `longest`.
    """
    if radius is not None and not 0 < radius < np.inf:
        raise UsageError(f"flow colours: expected a radius above 0 px, got {radius}.")
    if longest is None:
        longest = measure_longest(components)
    if out is None:
        out = np.empty((*components.values.shape[1:], 3), np.uint8)
    for rows, vectors in components.convert_strips():
        if radius is None:
            vectors *= np.float32(_TABLE_RADIUS / (longest + np.finfo(np.float32).eps))
        else:
            vectors /= np.float32(radius)
            if longest > radius:  # shorten the vectors that would leave the unit disc
                vectors /= np.maximum(np.hypot(*vectors), 1)
            vectors *= _TABLE_RADIUS
        _look_up_colours(vectors, out[rows])
    return out


def _look_up_colours(vectors: NDArray[np.float32], out: Image) -> None:
    """Write the colour of each vector to `out`.

    `vectors` is (2, H, W), scaled so that a length of `_TABLE_RADIUS` is full saturation. The array
    is overwritten with table coordinates.
    """
    column, row = vectors
    column += _TABLE_RADIUS
    # The wheel has a seam where v changes its sign (also of zero), so the table has two halves.
    row_offset = np.signbit(row).astype(np.float32)
    row_offset *= _TABLE_RADIUS + 1
    np.abs(row, out=row)
    row += row_offset
    table = _make_lookup_table()
    if max(row.shape) >= _MAX_REMAP_SIDE:
        colours = table[np.rint(row).astype(np.intp), np.rint(column).astype(np.intp)]
    else:
        colours = np.asarray(cv2.remap(table, column, row, cv2.INTER_NEAREST))
    cv2.cvtColor(colours.view(np.uint8).reshape(*row.shape, 4), cv2.COLOR_RGBA2RGB, out)


def turned(picture: Image, *, mirrored: bool, angle: float = 0.0) -> Image:
    """Return a flow image recoloured as if its vectors had been flipped and rotated.

    Only the colours change; pixels do not move.

    Args:
        picture: The flow image, uint8 RGB (H, W, 3).
        mirrored: Whether to swap left and right first.
        angle: Counter-clockwise rotation in degrees.

    Examples:
        >>> import numpy as np
        >>> from vsodpipe.flows.colour import flow_to_picture, turned
        >>> image = flow_to_picture(np.ones((8, 8, 2), np.float32))
        >>> flipped = turned(image[:, ::-1], mirrored=True)
    """
    hue, saturation, value = cv2.split(cv2.cvtColor(picture.astype(np.float32), cv2.COLOR_RGB2HSV))
    table = _make_hue_table(mirrored, angle)
    hue = table[np.rint(hue * _HUE_STEPS).astype(np.intp)]
    recoloured = cv2.cvtColor(cv2.merge((hue, saturation, value)), cv2.COLOR_HSV2RGB)
    return np.rint(recoloured).astype(np.uint8)


def decode_hues(hues: NDArray[np.floating]) -> NDArray[np.float64]:
    """Return the direction that each HSV hue shows on the wheel, in degrees from right to down."""
    wheel_hues, _ = _locate_hues()
    return np.asarray(np.interp(hues, wheel_hues, np.linspace(0, 360, len(wheel_hues))))


def _make_hue_table(mirrored: bool, angle: float) -> NDArray[np.float32]:
    """Return the hue in degrees that each hue becomes, in steps of 1 / _HUE_STEPS degrees."""
    wheel_hues, positions = _locate_hues()
    full_turn = len(wheel_hues) - 1
    if mirrored:  # a direction d becomes 180° - d, which equals 540° - d
        positions = 1.5 * full_turn - positions
    positions = (positions - angle / 360 * full_turn) % full_turn
    return np.interp(positions, np.arange(full_turn + 1), wheel_hues).astype(np.float32)


@cache
def _locate_hues() -> tuple[NDArray[Any], NDArray[np.float64]]:
    """Relate HSV hues to the colour wheel, on which they are unevenly spaced.

    Returns:
        The HSV hue in degrees of each of the wheel's 55 colours, and the inverse: the fractional
        wheel index of each HSV hue, in steps of 1 / _HUE_STEPS degrees.
    """
    wheel_hues = cv2.cvtColor(_make_colour_wheel()[None], cv2.COLOR_RGB2HSV)[0, :, 0]
    steps = np.arange(360 * _HUE_STEPS + 1) / _HUE_STEPS
    return wheel_hues, np.interp(steps, wheel_hues, np.arange(len(wheel_hues)))


def measure_largest_motion(flow: Flow) -> float:
    """Return the largest motion of `flow`, (H, W, 2), in pixels. Raises DataError for NaN."""
    return measure_longest(_split_components(flow))


def _split_components(flow: Flow) -> Components:
    """Return u and v. Raises DataError unless `flow` is (H, W, 2)."""
    if flow.ndim != 3 or flow.shape[2] != 2 or not flow.size:
        raise DataError(f"flow colours: expected flow (H, W, 2), got {flow.shape}.")
    return Components(flow.transpose(2, 0, 1))


def measure_longest(components: Components) -> float:
    """Return the largest motion of `components` in pixels. Raises DataError for NaN."""
    largest_squares = []
    # not cv2.magnitude, whose last bit depends on where the array lies in memory
    with np.errstate(over="ignore", invalid="ignore"):
        for _, vectors in components.convert_strips():
            squares_u, squares_v = np.square(vectors, out=vectors)
            squares_u += squares_v
            largest_squares.append(squares_u.max())
        longest = float(np.sqrt(np.max(largest_squares)))
    if not np.isfinite(longest):  # NaN and infinity propagate
        raise DataError(f"flow colours: expected finite numbers, got a motion of {longest} px.")
    return longest


@cache
def _make_lookup_table() -> NDArray[np.float32]:
    """Return the lookup table of the unit disc, (2 * (R + 1), 2 * R + 1) for radius R.

    The columns are u from -1 to 1; the rows |v| from 0 to 1, for v down and then for v up. An
    entry is the four bytes of RGBA, viewed as one float32, which OpenCV looks up fastest.
    """
    down = np.arange(_TABLE_RADIUS + 1, dtype=np.float32) / _TABLE_RADIUS
    u = (np.arange(-_TABLE_RADIUS, _TABLE_RADIUS + 1, dtype=np.float32) / _TABLE_RADIUS)[None]
    v = np.concatenate([down, -down])[:, None]
    length = np.minimum(np.hypot(u, v), 1)
    # -pi..pi onto the positions 0..54 of the wheel
    position = (np.arctan2(-v, -u) / np.float32(np.pi) + 1) / 2 * (_INK.shape[1] - 1)
    hue = position.astype(np.intp)
    fraction = position - hue
    table = np.full((*length.shape, 4), _FINITE_ALPHA, np.uint8)
    for channel in range(3):
        ink = _INK[channel][hue] + fraction * _INK_TO_NEXT[channel][hue]
        table[..., channel] = 255 - length * ink
    return table.view(np.float32)[..., 0]
