"""Rasterise polygons as COCO does: whole coordinates are the corners of pixels."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray
from pycocotools import mask as coco_mask

MAX_PERIMETER = 2**21
"""Longest boundary in pixels, which bounds the memory that pycocotools takes."""


def rasterise_polygons(
    polygons: Sequence[NDArray[np.float64]], height: int, width: int
) -> NDArray[np.uint8]:
    """Return a mask (H, W) that is 1 where the centre of a pixel lies in one of the `polygons`.

    Each has x and y (n, 2). Raises ValueError for a boundary longer than MAX_PERIMETER.
    """
    for vertices in polygons:
        edges = vertices - np.roll(vertices, 1, axis=0)
        if not np.abs(edges).max(axis=1).sum() <= MAX_PERIMETER:  # also NaN
            raise ValueError("a polygon far larger than the image")
    # pycocotools would take two vertices for a box
    outlines = [vertices.ravel().tolist() for vertices in polygons if len(vertices) > 2]
    if not outlines:
        return np.zeros((height, width), np.uint8)
    return coco_mask.decode(coco_mask.merge(coco_mask.frPyObjects(outlines, height, width)))
