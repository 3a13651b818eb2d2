"""What the parsers of label exports share: their result type, object names, and polygons."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName

MAX_COORDINATE = 2**20
"""Largest absolute coordinate of a polygon, in pixels."""
ELLIPSE_VERTICES = 120
"""Vertices of the polygon that approximates an ellipse."""
ExportFrames = Iterator[tuple[str | int, LabelledFrame]]
"""Pairs of a name and a frame. The name is `VIDEO/FRAME`, `FRAME`, or CVAT's frame number."""


def make_object_name(label: str, *tracks: object) -> ObjectName:
    """Return an object's name from its class and the first of the track IDs that is not None."""
    return ObjectName(label, next((str(track) for track in tracks if track is not None), ""))


def parse_polygon(numbers: Iterable[Any]) -> NDArray[np.float64]:
    """Return the polygon (n, 2) in `x, y, x, y, ...` or in pairs of these."""
    points = np.array(list(numbers), np.float64).reshape(-1, 2)
    if not np.isfinite(points).all() or np.abs(points).max(initial=0) > MAX_COORDINATE:
        raise ValueError("a polygon far outside of the image")
    return points


def ellipse_to_polygon(
    centre: Sequence[float], axes: Sequence[float], degrees: float = 0
) -> NDArray[np.float64]:
    """Return the polygon of an ellipse; `axes` are half its width and height."""
    angles = np.linspace(0, 2 * np.pi, ELLIPSE_VERTICES, endpoint=False)
    rotation = np.radians(degrees)
    x, y = centre
    dx = axes[0] * np.cos(angles)
    dy = axes[1] * np.sin(angles)
    return np.column_stack(
        [
            x + dx * np.cos(rotation) - dy * np.sin(rotation),
            y + dx * np.sin(rotation) + dy * np.cos(rotation),
        ]
    )
