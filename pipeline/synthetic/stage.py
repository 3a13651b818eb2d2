"""Place the images in `art` as layers of a scene, seen by a hand-held camera.

Scenery repeats sideways and passes at its own speed. The moving object consists of parts. The unit
of length is the height of the frame, and (0, 0) is the middle of its upper edge.
"""

import math
import tomllib
from functools import cache, lru_cache
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import ArrayLike, NDArray

from vsodpipe.synthetic.layers import Layer

_ART = Path(__file__).with_name("art")
_SCENERY_PIXELS = 360
"""Resolution of the scenery in `art`, in pixels per unit."""
_OBJECT_PIXELS = 480
"""Resolution of the parts of objects in `art`, in pixels per unit."""
_SCENERY_TOP = -0.16
"""Height at which images of scenery begin; they end as far below the frame."""
_FAR_SPEED = 0.45
"""Speed of the farthest scenery relative to the nearest; the object moves unlike any of it."""
_CORNERS: dict[str, tuple[float, float]] = tomllib.loads((_ART / "corners.toml").read_text("utf-8"))
"""The upper left corner of the image of each part, in units, relative to its joint."""
Poses = NDArray[np.float64]
"""(T, 3, 3) or (3, 3) transforms of points (x, y, 1)."""


def make_affine(
    x: ArrayLike = 0,
    y: ArrayLike = 0,
    angle: ArrayLike = 0,
    width: ArrayLike = 1,
    height: ArrayLike | None = None,
) -> Poses:
    """Return transforms that scale by (width, height), rotate clockwise and shift by (x, y)."""
    x, y, angle, width, height = np.broadcast_arrays(
        x, y, angle, width, width if height is None else height
    )
    cos = np.cos(angle)
    sin = np.sin(angle)
    zero = np.zeros(x.shape)
    rows = [[cos * width, -sin * height, x], [sin * width, cos * height, y], [zero, zero, zero + 1]]
    return np.moveaxis(np.array(rows, np.float64), (0, 1), (-2, -1))


@cache
def _decode_art(name: str) -> NDArray[np.uint8]:
    """Return an image in `art` as BGR or BGRA."""
    data = np.frombuffer((_ART / f"{name}.webp").read_bytes(), np.uint8)
    return np.asarray(cv2.imdecode(data, cv2.IMREAD_UNCHANGED), np.uint8)


@lru_cache(maxsize=128)
def _load_art(name: str, scale: float) -> tuple[NDArray[np.uint8], NDArray[np.uint8] | None]:
    """Return RGB and alpha (None if opaque) of an image in `art`, resized by `scale`."""
    smaller = cv2.resize(_decode_art(name), None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA)
    image = np.asarray(smaller, np.uint8)
    alpha = np.ascontiguousarray(image[..., 3]) if image.shape[2] == 4 else None
    return np.ascontiguousarray(image[..., 2::-1]), alpha


class Stage:
    """Collects the layers of a scene. Objects move to the right; half the scenes are mirrored."""

    def __init__(
        self, rng: np.random.Generator, frames: int, size: tuple[int, int], speed: float
    ) -> None:
        """`speed` is that of the ground at the lower edge of the frame, in units per frame."""
        self.rng = rng
        self.frame_height = size[0]
        self.width = size[1] / size[0]
        self.object_scale = min(math.sqrt(self.width / 1.5), 1.2)
        """Scale of objects, so that they cover the same share of a narrow and a wide frame."""
        self.t = np.arange(frames)
        self.travel = speed * (self.t + 3 * np.sin(self.t / 16 + rng.uniform(0, 6)))
        self.layers: list[Layer] = []
        mirror = -1 if rng.random() < 0.5 else 1
        # the camera sways, rolls and zooms a little, and never shows the edge of the scenery
        x, y, angle, zoom = (self.sample_wave(period) for period in (9, 11, 13, 23))
        self._camera = (
            make_affine((size[1] - 1) / 2, -0.5, 0, mirror * size[0], size[0])
            @ make_affine(0.006 * x, 0.5 + 0.008 * y, 0.006 * angle, 1.05 + 0.02 * zoom)
            @ make_affine(0, -0.5)
        )

    def sample_wave(self, period: float) -> NDArray[np.float64]:
        """Return a sine wave with a random phase, (T,); a cycle takes 2 pi * `period` frames."""
        return np.sin(self.t / period + self.rng.uniform(0, 6))

    def measure_shift(self, near: float) -> NDArray[np.float64]:
        """Return how far scenery has moved to the left; `near` goes from 0 (far) to 1 (ground)."""
        return self.travel * (_FAR_SPEED + (1 - _FAR_SPEED) * near)

    def add_scenery(self, name: str, near: float) -> None:
        """Add upright scenery at one distance."""
        self._add_tiled_layer(name, make_affine(-self.measure_shift(near), _SCENERY_TOP))

    def add_ground(self, name: str, horizon: float) -> None:
        """Add the ground plane in perspective: nearer rows pass faster."""
        growth = (1 - _FAR_SPEED) / (1 - horizon)
        far = 1 / _FAR_SPEED
        near = 1 / (_FAR_SPEED + growth * (1 - _SCENERY_TOP - horizon))
        start = horizon - _FAR_SPEED / growth
        per_row = (near - far) / 300 * _SCENERY_PIXELS
        plane = [[1, 0, 0], [0, start * per_row, start * far + 1 / growth], [0, per_row, far]]
        self._add_tiled_layer(name, np.array(plane) @ make_affine(-self.travel))

    def _add_tiled_layer(self, name: str, motion: Poses) -> None:
        scale = min(self.frame_height / _SCENERY_PIXELS, 1)
        texture, alpha = _load_art(name, scale)
        start = make_affine(self.rng.uniform(0, 4), 0, 0, 1 / (scale * _SCENERY_PIXELS))
        poses = self._camera @ motion @ start
        self.layers.append(Layer(texture, alpha, [*poses], alpha, is_tiled=True))

    def add_part(
        self, name: str, motion: Poses, opacity: float = 1, is_light: bool = False
    ) -> None:
        """Add a part of the object; lighting effects, such as shadows, are not in the mask."""
        size = math.hypot(*np.atleast_3d(motion).reshape(-1, 3, 3)[0, :2, 0])
        scale = min(self.frame_height * size / _OBJECT_PIXELS, 1)
        texture, alpha = _load_art(name, scale)
        assert alpha is not None
        start = make_affine(*_CORNERS[name], 0, 1 / (scale * _OBJECT_PIXELS))
        poses = self._camera @ motion @ start
        if opacity < 1:
            alpha = (alpha * opacity).astype(np.uint8)
        self.layers.append(
            Layer(texture, alpha, [*poses], None if is_light else alpha, is_object=not is_light)
        )
