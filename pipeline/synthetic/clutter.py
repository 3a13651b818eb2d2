"""Clutter in the background of a training clip: leaves, stones, posts, boxes and crowds."""

import math
from dataclasses import dataclass
from enum import IntEnum
from functools import partial

import cv2
import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

from vsodpipe.synthetic import effects, layers
from vsodpipe.synthetic.chance import log_uniform
from vsodpipe.synthetic.layers import Image, Layer, Mask
from vsodpipe.synthetic.outlines import (
    Polygon,
    make_capsule,
    sample_blob,
    sample_creature,
    translate_parts,
)
from vsodpipe.synthetic.scenery import Scene


class _Kind(IntEnum):
    """Kinds of clutter; those before CROWD are sampled by number."""

    LEAVES = 0
    STONES = 1
    POSTS = 2
    BOXES = 3
    CROWD = 4


def sample_clutter(scene: Scene, distance: float, is_crowd: bool = False) -> Layer:
    """Return many small distractors at one distance: leaves, stones, posts, boxes or spectators."""
    rng = scene.rng
    camera = scene.camera
    background = scene.layers[rng.integers(len(scene.layers))].texture
    if rng.random() < 0.5:
        texture = scene.sample_surface()
    else:
        texture = np.asarray(cv2.flip(background, int(rng.integers(-1, 2))), np.uint8)
    ground_row = (
        camera.find_ground_row(distance)
        if rng.random() < 0.8
        else rng.uniform(0.2, 1) * layers.ROWS
    )
    painter = _Painter(rng, background, rng.uniform(0, 1), texture.copy(), layers.make_empty_mask())
    size = log_uniform(rng, 5, 45) * (3 / distance) ** 0.4
    kind = _Kind.CROWD if is_crowd else _Kind(int(rng.integers(4)))
    count = int(np.clip(log_uniform(rng, 6, 90) * (15 / size) ** 0.5, 3, 90))
    if is_crowd:
        size = float(np.clip(log_uniform(rng, 0.25, 1.2) * camera.focal / distance, 25, 170))
        count = int(min(layers.COLUMNS / size * rng.uniform(1, 3.5), 26))
        ground_row = camera.find_ground_row(distance)
        if not 0 < ground_row - layers.MARGIN < layers.HEIGHT * 1.2:
            ground_row = rng.uniform(0.3, 0.9) * layers.HEIGHT + layers.MARGIN
    _scatter_shapes(painter, kind, count, size, ground_row)
    share = rng.uniform(0.3, 0.9)
    texture = np.asarray(cv2.addWeighted(painter.texture, share, texture, 1 - share, 0), np.uint8)
    poses = camera.project_plane((0, 0, 1), distance)
    blur = scene.measure_blur(
        poses, layers.COLUMNS / 2, min(max(ground_row - size, 0), layers.ROWS)
    )
    layer = Layer(
        layers.apply_motion_blur(texture, blur),
        layers.apply_motion_blur(painter.mask, blur),
        poses,
        painter.mask,
    )
    if is_crowd or (kind in (_Kind.LEAVES, _Kind.POSTS) and rng.random() < 0.4):
        strength = log_uniform(rng, 0.15, 1.5)
        grain = int(np.clip(size * 0.7, 4, 60))
        layer.postprocess = partial(
            effects.jitter_region, rng, painter.mask, poses[1], strength, grain
        )
    return layer


@dataclass(frozen=True, eq=False)
class _Painter:
    """Paints shapes into a texture and its mask, in colours that resemble the background."""

    rng: Generator
    background: Image
    random_share: float
    """Share of a random colour; the rest is a colour of `background`."""
    texture: Image
    mask: Mask

    def sample_colour(self) -> NDArray[np.float64]:
        place = self.rng.integers(layers.ROWS), self.rng.integers(layers.COLUMNS)
        shared = self.background[place] * self.rng.uniform(0.5, 1.5) * (1 - self.random_share)
        return np.clip(shared + self.random_share * self.rng.uniform(0, 255, 3), 0, 255)

    def fill(self, outline: Polygon, colour: NDArray[np.float64]) -> None:
        layers.fill_polygon(self.mask, outline)
        layers.fill_polygon(self.texture, outline, colour)


def _scatter_shapes(
    painter: _Painter, kind: _Kind, count: int, size: float, ground_row: float
) -> None:
    """Paint `count` shapes of one kind in a few groups, or a row of spectators."""
    rng = painter.rng
    xs = rng.uniform(0, layers.COLUMNS, rng.integers(1, 7))
    ys = rng.uniform(0, layers.ROWS, 7)
    spread = log_uniform(rng, 20, 200)
    height = log_uniform(rng, 2, 10)
    lean = rng.normal(0, 0.15)
    for number in range(count):
        x = xs[number % len(xs)] + rng.normal(0, spread)
        a = size * log_uniform(rng, 0.5, 2)
        if kind == _Kind.CROWD:
            x = (number + rng.normal(0, 0.25)) * layers.COLUMNS / count
            y = ground_row + rng.normal(0, 0.05) * size - size * 0.45
            colours = [painter.sample_colour() for _ in range(3)]
            person = translate_parts(sample_creature(rng, size * rng.uniform(0.85, 1.1)), (x, y))
            for part_number, part in enumerate(person):
                for outline in part.outlines:
                    painter.fill(outline, colours[part_number % 3])
            continue
        if kind == _Kind.LEAVES:
            centre = (x, float(ys[number % len(xs)]) + rng.normal(0, spread * 0.7))
            radii = a * 0.6, a * rng.uniform(0.15, 0.6)
            outline = sample_blob(rng, centre, radii, rng.uniform(0, 3.1), 0.2, 12)
        elif kind == _Kind.STONES:
            centre = (x, ground_row - a * 0.2 + rng.normal(0, 6))
            radii = a * rng.uniform(0.6, 1.6), a * rng.uniform(0.3, 0.9)
            outline = sample_blob(rng, centre, radii, 0, 0.25, 16)
        elif kind == _Kind.POSTS:
            angle = lean + rng.normal(0, 0.2)
            length = a * height
            top = (x + math.sin(angle) * length, ground_row - math.cos(angle) * length)
            outline = make_capsule((x, ground_row), top, a * 0.12 + 0.6, a * 0.06 + 0.5)
        else:
            right = ground_row - a * rng.uniform(0.3, 2.5)
            left = ground_row - a * rng.uniform(0.3, 2.5)
            outline = np.array([[x, ground_row], [x + a, ground_row], [x + a, right], [x, left]])
        painter.fill(outline, painter.sample_colour())
