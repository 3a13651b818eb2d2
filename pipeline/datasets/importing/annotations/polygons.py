"""Rasterise polygons as COCO does: whole coordinates are the corners of pixels.

A pixel belongs to a polygon if its centre is inside. Like pycocotools, this traces the boundary on
a finer grid, so that both agree on centres that lie on an edge, too.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

SUBPIXELS = 5
"""Cells of the fine grid per pixel."""
CENTRE = SUBPIXELS // 2
"""The cell of a pixel that holds its centre."""
MAX_PERIMETER = 2**21
"""Longest boundary in pixels, which bounds the memory."""


def fill_polygon(mask: NDArray[Any], vertices: NDArray[np.float64], value: int = 255) -> None:
    """Set the pixels of `mask` (H, W) inside a polygon to `value`.

    `vertices` (n, 2) are x and y. Raises ValueError for a boundary longer than MAX_PERIMETER.
    """
    if len(vertices) < 3:
        return
    height, width = mask.shape
    x, y = _trace_boundary(vertices)
    # where the boundary crosses the centre line of a column, the pixels below change sides
    columns, cell = np.divmod(np.minimum(x[:-1], x[1:]), SUBPIXELS)
    crosses = (x[:-1] != x[1:]) & (cell == CENTRE) & (columns >= 0) & (columns < width)
    if not crosses.any():
        return
    columns = columns[crosses]
    crossing_y = np.minimum(y[:-1], y[1:])[crosses]
    rows = np.ceil((crossing_y - CENTRE) / SUBPIXELS).astype(np.int64).clip(0, height)

    # Within the bounding box, a pixel is inside if an odd number of crossings lies above it.
    top = rows.min()
    left = columns.min()
    crossings = np.zeros((rows.max() - top + 1, columns.max() - left + 1), np.bool_)
    np.logical_xor.at(crossings, (rows - top, columns - left), True)
    inside = np.logical_xor.accumulate(crossings, axis=0)[:-1]
    mask[top : top + inside.shape[0], left : left + inside.shape[1]][inside] = value


def _trace_boundary(vertices: NDArray[np.float64]) -> NDArray[np.int64]:
    """Return x and y (2, m) of the cells along the closed boundary, in order."""
    starts = _round_half_up(vertices * SUBPIXELS)
    ends = np.roll(starts, -1, axis=0)
    spans = ends - starts
    lengths = np.abs(spans).max(axis=1)
    if lengths.sum() > MAX_PERIMETER * SUBPIXELS:
        raise ValueError("a polygon far larger than the image")
    # each edge is computed from its lower end, so that its direction does not change the rounding
    is_mostly_horizontal = np.abs(spans[:, 0]) == lengths
    is_reversed = np.where(is_mostly_horizontal, spans[:, 0], spans[:, 1]) < 0
    origins = np.where(is_reversed[:, None], ends, starts)
    slopes = np.where(is_reversed[:, None], -spans, spans) / np.maximum(lengths, 1)[:, None]

    # For each cell: its edge, and its step along that edge. Edges of the lengths 2 and 1 give
    # edges = [0, 0, 0, 1, 1] and steps = [0, 1, 2, 0, 1].
    edges = np.repeat(np.arange(len(starts)), lengths + 1)
    steps = np.arange(len(edges)) - np.searchsorted(edges, edges)
    steps = np.where(is_reversed[edges], lengths[edges] - steps, steps)
    return _round_half_up(origins[edges] + slopes[edges] * steps[:, None]).T


def _round_half_up(values: NDArray[np.floating]) -> NDArray[np.int64]:
    """Round as C does with `(int)(value + 0.5)`."""
    return (values + 0.5).astype(np.int64)
