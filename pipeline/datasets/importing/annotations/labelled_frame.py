"""`LabelledFrame`: the shapes that a label file has for one frame, in any tool's format.

Parsers add polygons and bitmaps, and `render_regions` rasterises them. Rendering is deferred, so
that listing the frames of a large export costs little.
"""

from collections.abc import Callable, Container, Sequence
from typing import NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.importing.annotations import polygons
from vsodpipe.datasets.masks.objects import Region
from vsodpipe.io import images

SUBPIXEL_BITS = 4
"""Fractional bits of the coordinates when LabelMe's polygons are rasterised: 1/16 pixel."""
BACKGROUND_LABELS = ("background", "_background_", "__background__")
"""Classes whose shapes cut holes into those below them."""
VOID_LABEL = "__ignore__"
"""The class of shapes that are neither object nor background."""
MAX_PATCH_RATIO = 2
"""Largest side of an object's bitmap, in sides of its frame; it may stick out of the frame."""

Canvas = NDArray[np.uint8]
Decode = Callable[[], NDArray[np.bool_]]
"""Returns a bitmap (H, W). It is called only after the size of the bitmap was checked."""


class ObjectName(NamedTuple):
    """Identifies an object across the frames of a video, by class and track."""

    label: str
    track: str = ""
    """The ID of the track or group. Without an ID, all shapes of a class form one object."""


class _Shape(NamedTuple):
    name: ObjectName
    draw: Callable[[Canvas], None]
    is_object: bool
    """False for a hole or a void region."""


class LabelledFrame:
    """The shapes in one frame. A frame without shapes is labelled as empty.

    Args:
        height: The height of the frame in pixels.
        width: Its width.
        classes: The foreground classes. Objects of other classes are dropped.
        omits_empty: Whether the label format leaves out frames that show no object.
    """

    def __init__(
        self, height: int, width: int, classes: Container[str], *, omits_empty: bool = True
    ) -> None:
        if height * width > images.MAX_PIXELS:
            raise ValueError(f"{width}x{height} pixels are more than {images.MAX_PIXELS}")
        self.size = height, width
        self.omits_empty = omits_empty
        self.has_objects = False
        """Whether there are any shapes, also of other classes."""
        self.has_holes = False
        """Whether there are shapes of the background."""
        self.is_cvat_video = False
        """Whether CVAT has taken the frame from a video, and so has numbered it from 0."""
        self._classes = classes
        self._shapes: list[_Shape] = []

    @property
    def names(self) -> list[ObjectName]:
        """The object of each shape that is foreground."""
        return [shape.name for shape in self._shapes if shape.is_object]

    def add_polygons(self, name: ObjectName, *parts: NDArray[np.float64]) -> None:
        """Add an object made of polygons (n, 2). As in COCO, integers are the corners of pixels."""

        def draw(canvas: Canvas) -> None:
            canvas[:] = polygons.rasterise_polygons(parts, *self.size)

        self._add_shape(name, draw)

    def add_contour(self, name: ObjectName, points: NDArray[np.float64]) -> None:
        """Add a polygon (n, 2) that also covers the pixels on its outline, as LabelMe draws it."""

        def draw(canvas: Canvas) -> None:
            fixed_points = np.rint(points * 2**SUBPIXEL_BITS).astype(np.int32)
            cv2.fillPoly(canvas, [fixed_points], 1, shift=SUBPIXEL_BITS)

        self._add_shape(name, draw)

    def add_mask(self, name: ObjectName, decode: Decode, size: Sequence[int]) -> None:
        """Add a bitmap of the whole frame, for which the export states this `size` (H, W)."""

        def draw(canvas: Canvas) -> None:
            if tuple(size) != self.size:
                raise self._make_size_error(size)
            canvas[:] = decode()

        self._add_shape(name, draw)

    def add_patch(
        self, name: ObjectName, decode: Decode, size: Sequence[int], x: int, y: int
    ) -> None:
        """Add a bitmap of `size` (H, W) with its upper left pixel at (`x`, `y`)."""

        def draw(canvas: Canvas) -> None:
            if any(side > MAX_PATCH_RATIO * own for side, own in zip(size, self.size, strict=True)):
                raise self._make_size_error(size)
            # Crop the bitmap where it sticks out of the frame.
            canvas_part = canvas[max(y, 0) :, max(x, 0) :]
            bitmap = decode()[max(-y, 0) :, max(-x, 0) :]
            bitmap = bitmap[: canvas_part.shape[0], : canvas_part.shape[1]]
            canvas_part[: bitmap.shape[0], : bitmap.shape[1]] = bitmap

        self._add_shape(name, draw)

    def _make_size_error(self, size: Sequence[int]) -> ValueError:
        return ValueError(
            f"a mask of {size[1]}x{size[0]} pixels in an image of {self.size[1]}x{self.size[0]}"
        )

    def _add_shape(self, name: ObjectName, draw: Callable[[Canvas], None]) -> None:
        """Store a shape as an object, a hole or a void region; drop it if its class is not wanted.

        A background or void class counts as an object if the user has selected it by name.
        """
        self.has_objects = True
        if name.label == VOID_LABEL or name.label.lower() in BACKGROUND_LABELS:
            takes_any_class = "" in self._classes  # only true without a filter
            if takes_any_class or name.label not in self._classes:
                self.has_holes |= name.label != VOID_LABEL
                self._shapes.append(_Shape(name, draw, is_object=False))
                return
        if name.label in self._classes:
            self._shapes.append(_Shape(name, draw, is_object=True))

    def render_regions(self) -> tuple[dict[ObjectName, Region], NDArray[np.bool_]]:
        """Rasterise the shapes. Holes and void regions erase the shapes added before them.

        Returns:
            The flat pixel indices of each object, which may overlap, and the void mask (H, W).
        """
        regions: dict[ObjectName, Region] = {}
        is_void = np.zeros(self.size, np.bool_)
        for shape in self._shapes:
            canvas = np.zeros(self.size, np.uint8)
            shape.draw(canvas)
            is_drawn = canvas.view(np.bool_)
            is_void[is_drawn] = not shape.is_object and shape.name.label == VOID_LABEL
            if shape.is_object:
                if shape.name in regions:  # merge with the object's earlier shapes
                    is_drawn.put(regions[shape.name], True)
                regions[shape.name] = np.flatnonzero(is_drawn)
            else:
                regions = {name: region[~is_drawn.take(region)] for name, region in regions.items()}
        return regions, is_void
