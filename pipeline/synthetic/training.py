"""Synthetic clips of three frames for training: `training_clip(seed, number)`.

A camera rotates and translates through a scene of flat layers, past one to three moving objects
with their shadows, reflections, dust and wakes. Half of the clips are hard: many distractors at all
depths, relief, smoke, spectators. Everything is sampled at random; no images are needed.
"""

import math
from collections.abc import Callable
from functools import cache, partial
from typing import NamedTuple

import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

from vsodpipe.synthetic import effects, layers, scenery
from vsodpipe.synthetic.chance import log_uniform
from vsodpipe.synthetic.clutter import sample_clutter
from vsodpipe.synthetic.layers import Image, Layer
from vsodpipe.synthetic.scenery import Scene
from vsodpipe.synthetic.subjects import Cast, Placement, add_cast_layers, sample_object_velocity
from vsodpipe.synthetic.textures import BANK, Bank, fill_bank

MIN_OBJECT_SHARE = 0.002
"""A clip is sampled again unless its mask covers more than this share of the frame."""
MAX_OBJECT_SHARE = 0.65
"""The mask must also cover less than this share."""
_FRAME_SIZE = np.array([layers.WIDTH, layers.HEIGHT])


class _StaticObject(NamedTuple):
    """An object at rest, before its layer is sampled."""

    distance: float
    sample_layer: Callable[[Scene, float], Layer]


@cache
def _get_texture_bank() -> Bank:
    return fill_bank(np.empty(BANK, np.uint8))


def training_clip(
    seed: int, number: int, textures: Bank | None = None
) -> tuple[NDArray[np.uint8], NDArray[np.bool_]]:
    """Return frames (3, 256, 448, 3) RGB, and the mask (256, 448) of what moves in the middle one.

    The same arguments give the same clip.

    Args:
        seed: Selects a sequence of clips.
        number: Index in that sequence; even numbers are hard clips.
        textures: A bank from `fill_bank`. Without it, the first call renders one, which takes half
            a minute and keeps 284 MB of memory.
    """
    rng = np.random.default_rng([seed, number])
    while True:
        frames, mask = _sample_clip(
            rng, _get_texture_bank() if textures is None else textures, number % 2 == 0
        )
        if MIN_OBJECT_SHARE < mask.mean() < MAX_OBJECT_SHARE:
            break
    if rng.random() < 0.5:
        frames = [frame[:, ::-1] for frame in frames]
        mask = mask[:, ::-1]
    return np.stack(frames), np.ascontiguousarray(mask)


def _sample_clip(
    rng: Generator, bank: Bank, is_hard: bool
) -> tuple[list[Image], NDArray[np.bool_]]:
    """Return the frames of a random scene and its mask, which may be of any size."""
    camera = scenery.sample_camera(rng, is_hard)
    scene = Scene(rng, bank, camera, rng.uniform(0, 0.6), log_uniform(rng, 6, 60))
    scenery.add_far_plane(scene)
    if rng.random() < 0.7 and camera.horizon < layers.HEIGHT * 0.9:
        scenery.add_ground(scene)
    if is_hard:
        for layer, share in ((scene.layers[-1], 0.75), (scene.layers[0], 0.35)):
            if rng.random() < share:
                layer.postprocess = partial(scenery.add_relief, scene, layer.poses)
    static_objects, distance, count = _sample_layout(scene, is_hard)
    behind = [static for static in static_objects if static.distance > distance]
    behind.sort(key=lambda static: -static.distance)
    scene.layers += [static.sample_layer(scene, static.distance) for static in behind]
    cast = _sample_cast(scene, count)
    add_cast_layers(scene, cast)
    first = len(scene.layers) + len(cast.layers_behind)
    scene.layers += cast.layers_behind + cast.bodies + cast.layers_in_front
    if is_hard and rng.random() < 0.3:
        for _ in range(rng.integers(1, 4)):
            smoke = _sample_smoke(rng, cast)
            scene.layers.insert(first if rng.random() < 0.65 else len(scene.layers), smoke)
    if rng.random() < (0.5 if is_hard else 0.35):
        in_front = [static for static in static_objects if static.distance <= distance]
        scene.layers += [static.sample_layer(scene, static.distance) for static in in_front]
    return render_scene(scene, first if cast.is_on_water or rng.random() < 0.2 else None)


def render_scene(scene: Scene, ripple_before: int | None) -> tuple[list[Image], NDArray[np.bool_]]:
    """Return the frames and the mask of a scene; the layers before index `ripple_before` ripple."""
    frames = [np.empty((layers.HEIGHT, layers.WIDTH, 3), np.uint8) for _ in layers.TIMES]
    mask = np.zeros((layers.HEIGHT, layers.WIDTH), bool)
    for number, layer in enumerate(scene.layers):
        if number == ripple_before:
            effects.add_ripples(scene.rng, frames)
        layers.render_layer(layer, frames, [None, mask, None], layer.is_object)
        if layer.postprocess:
            layer.postprocess(frames)
    effects.degrade_frames(scene.rng, frames)
    return frames, mask


def _sample_layout(scene: Scene, is_hard: bool) -> tuple[list[_StaticObject], float, int]:
    """Return the static objects, the distance of the moving object, and its number of bodies."""
    rng = scene.rng
    count = rng.choice(7, p=[0.2, 0.2, 0.2, 0.15, 0.1, 0.1, 0.05])
    distances = [log_uniform(rng, 1.5, min(scene.depth, 25)) for _ in range(count)]
    distances.sort(reverse=True)
    static_objects = [_StaticObject(z, scenery.sample_static_object) for z in distances]
    objects = int(rng.choice([1, 2, 3], p=[0.74, 0.18, 0.08]))
    distance = log_uniform(rng, 1.2, 5)
    if not is_hard:
        return static_objects, distance, objects
    nearest = max(scene.camera.parallax / 28, 1.1)  # anything nearer would move too fast
    distance = max(distance, nearest)
    count = rng.choice(7, p=[0.1, 0.15, 0.2, 0.2, 0.15, 0.1, 0.1])
    clutter = np.exp(rng.uniform(math.log(nearest), math.log(25), count))
    static_objects = [static for static in static_objects if static.distance > nearest]
    static_objects += [
        _StaticObject(z, sample_clutter) for z in sorted(clutter.tolist(), reverse=True)
    ]
    if rng.random() < 0.2:
        crowd = partial(sample_clutter, is_crowd=True)
        for _ in range(rng.integers(1, 3)):
            static_objects.append(
                _StaticObject(max(distance, 1.5) * log_uniform(rng, 1.05, 4), crowd)
            )
    return static_objects, distance, objects


def _sample_cast(scene: Scene, count: int) -> Cast:
    """Return `count` bodies that move together, and sometimes small moving distractors."""
    rng = scene.rng
    speed = log_uniform(rng, 0.5, 16)
    largest = log_uniform(rng, 36, 380) if rng.random() < 0.85 else log_uniform(rng, 250, 520)
    objects: list[Placement] = []
    for number in range(count):
        size = largest * (rng.uniform(0.5, 1.05) if number else 1)
        position = _FRAME_SIZE * [0.5, 0.52] + rng.normal(0, [0.15, 0.14]) * _FRAME_SIZE
        if number:  # beside the first one
            x = rng.normal(0, 0.5) * size + rng.choice([-1, 1]) * size * 0.4
            position = objects[0].centre + [x, rng.normal(0, 0.12) * size]
        objects.append(Placement(position, size))
    far = scene.layers[0]
    behind = scene.layers[1] if len(scene.layers) > 1 and rng.random() < 0.5 else far
    background = layers.measure_velocity(behind.poses, *(objects[0].centre + layers.MARGIN))
    velocity = sample_object_velocity(rng, background, speed)
    others = []
    if rng.random() < 0.22:
        for _ in range(rng.integers(1, 4)):
            x = rng.uniform(0, layers.WIDTH)
            y = scene.camera.horizon + rng.uniform(0, 0.5) * layers.HEIGHT
            others.append(Placement(np.array([x, y]), largest * rng.uniform(0.08, 0.22)))
    is_on_water = rng.random() < 0.3
    is_dusty = rng.random() < 0.28
    return Cast(objects, others, velocity, background, is_on_water, is_dusty)


def _sample_smoke(rng: Generator, cast: Cast) -> Layer:
    """Return smoke, mostly near the object."""
    position, size = cast.objects[0]
    if rng.random() < 0.7:
        centre = rng.normal(0, 0.5, 2) * size * [1, 0.4] + position + [0, size * 0.2]
    else:
        centre = rng.uniform(0, 1, 2) * _FRAME_SIZE
    extent = min(size * log_uniform(rng, 0.3, 2.2), 300)
    drift = cast.background + (cast.velocity - cast.background) * rng.uniform(-0.3, 1)
    return effects.sample_smoke(rng, centre, extent, drift + rng.normal(0, 1.2, 2))
