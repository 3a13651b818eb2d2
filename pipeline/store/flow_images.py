"""Rendering flow images from stored vectors. The reader imports this only when it needs one."""

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import STEPS
from vsodpipe.flows import colour
from vsodpipe.flows.colour import Components
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.store import bounded_flow
from vsodpipe.store.shards import Codec, Data, decode_into


def decode_motion(
    chunk: Data, codec: Codec, size: tuple[int, int], native: tuple[int, int]
) -> Components:
    """Return u and v of flow stored at `size`; their unit is in pixels of the `native` size.

    Stretching a frame turns its vectors; these have their original directions, and all the
    precision of the chunk. Raises ValueError if decoding fails.
    """
    units = np.empty((2, *size), np.int16)
    units_per_pixel = STEPS
    if codec == "bounded-flow":
        units_per_pixel = bounded_flow.decode_units(bytes(chunk), units)
    else:
        decode_into(chunk, codec, units)
    unit_u = native[1] / size[1] / units_per_pixel
    unit_v = native[0] / size[0] / units_per_pixel
    return Components(units, (unit_u, unit_v))


def measure_longest(
    chunks: Iterable[Data], codec: Codec, size: tuple[int, int], native: tuple[int, int]
) -> float:
    """Return the longest vector in `chunks`, in native pixels; see `decode_motion`."""
    return max(colour.measure_longest(decode_motion(c, codec, size, native)) for c in chunks)


def render_motion(
    motion: Components, rule: str, measure_video: Callable[[], float], out: NDArray[Any]
) -> None:
    """Write the flow image of a colour `rule`. `measure_video` returns the longest vector."""
    # without motion, any radius gives white
    radius = (measure_video() or 1.0) if rule == "video" else _parse_radius(rule)
    colour.render_components(motion, radius, out=out)


@cache
def _parse_radius(rule: str) -> float | None:
    return FlowOptions(colour=rule).parse_radius()
