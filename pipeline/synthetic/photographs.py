"""Clips of three frames in which objects of photographs move: `moving_photo(seed, number, photos)`.

The ground behind the object is filled in. The camera moves over it, and the object, or only a part
of it, moves by itself, with dust, reflections, and sometimes another thing. Others stand around,
near and far: clutter, objects of other photographs, or still copies of the one that moves.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

import cv2
import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

from vsodpipe.synthetic import effects, layers, scenery, textures, training
from vsodpipe.synthetic.chance import log_uniform
from vsodpipe.synthetic.layers import Layer, Mask, Picture, Pose
from vsodpipe.synthetic.scenery import Scene
from vsodpipe.synthetic.training import Vector

LEAST = 0.01
"""Share of a photograph that its object covers at least."""
OVERLAP = 2
"""Pixels by which two parts overlap at least, so that no gap opens between them."""


@dataclass(frozen=True, eq=False)
class Photo:
    """A photograph, (H, W, 3) RGB, with the mask of its object, (H, W)."""

    picture: Picture
    mask: Mask
    ground: Picture
    """The picture without its object."""
    centre: Vector
    """Of the object."""
    size: float
    """Length of the object in pixels."""


def photo(picture: Picture, mask: Mask) -> Photo | None:
    """Return a photograph without its object; None if the object is too small."""
    inside = (mask > 127).astype(np.uint8)
    if inside.mean() < LEAST:
        return None
    hole = cv2.dilate((mask > 10).astype(np.uint8), np.ones((9, 9), np.uint8))
    small, gap = (
        cv2.resize(x, None, fx=0.25, fy=0.25, interpolation=cv2.INTER_AREA)
        for x in (picture, 255 * hole)
    )
    smooth = cv2.inpaint(small, gap, 4, cv2.INPAINT_TELEA)
    # the fine structure comes from beside the object
    beside = np.roll(picture, picture.shape[1] // 2, 1)
    grain = beside - cv2.blur(beside, (13, 13)).astype(np.float32)
    share = cv2.blur(hole.astype(np.float32), (7, 7))[..., None]
    filling = cv2.resize(smooth, mask.shape[::-1]) + grain
    ground = np.clip(picture * (1 - share) + filling * share, 0, 255).astype(np.uint8)
    x, y, width, height = cv2.boundingRect(inside)
    centre = np.array([x + width / 2, y + height / 2])
    return Photo(picture, mask, ground, centre, max(width, height))


def moving_photo(
    seed: int, number: int, photos: Sequence[Photo], still: float = 0, close_ups: float = 0.5
) -> tuple[NDArray[np.uint8], NDArray[np.bool_]]:
    """Return frames and mask as `training_clip` does, with the object of one of `photos`.

    In a share of `still` clips, only a part of it moves. In a share of `close_ups`, the object is
    at least as large as in its image.
    """
    rng = np.random.default_rng([seed, number])
    while True:
        frames, mask = _scene(rng, photos, still, close_ups)
        if training.SHARE[0] < mask.mean() < training.SHARE[1]:
            return np.stack(frames), mask


def _scene(
    rng: Generator, photos: Sequence[Photo], still: float, close_ups: float
) -> tuple[list[Picture], NDArray[np.bool_]]:
    """Return the frames of a scene, and its mask, whatever part of the frame that covers."""
    star = _on_canvas(rng, photos[int(rng.integers(len(photos)))], close_ups)
    camera = scenery.camera(rng, is_travelling=rng.random() < 0.75)
    bank = np.asarray(cv2.resize(star.ground, textures.BANK[2:0:-1]), np.uint8)[None]
    scene = Scene(rng, bank, camera, rng.uniform(0, 0.6), log_uniform(rng, 2, 30))
    poses = camera.poses((rng.normal(0, 0.3), rng.normal(0, 0.2), 1), scene.depth)
    way = scene.blur(poses, *layers.CENTRE)
    behind = Layer(layers.motion_blur(star.ground, way), None, poses)
    if rng.random() < 0.5:
        behind.after = partial(scenery.relief, scene, poses)
    scene.layers.append(behind)
    background = layers.velocity(poses, *star.centre)
    way = training.own_motion(rng, background, log_uniform(rng, 0.5, 16))
    way, at_rest = (background, poses) if rng.random() < still else (way, None)
    others = list(_others(scene, star, photos, float(np.hypot(*(way - background)))))
    last = len(others) - rng.binomial(len(others), 0.15)  # the nearest may stand in front
    scene.layers += others[:last]

    body = list(_body(scene, star, way, photos, at_rest))
    place = star.centre - layers.MARGIN
    subject = training.Subject(place, star.size, way, contrast=1, is_object=True)
    restless = len(scene.layers)
    if is_on_water := rng.random() < 0.25:
        scene.layers += training.reflections(scene, body, subject)
    for _ in range(rng.integers(1, 4) if rng.random() < 0.45 else 0):  # dust, snow or spray
        larger = replace(subject, size=star.size * log_uniform(rng, 0.8, 2.5))
        cloud = training.dust_cloud(scene, larger, background)
        cloud.texture = 255 - (255 - cloud.texture) // rng.integers(1, 6, dtype=np.uint8)
        strength = log_uniform(rng, 0.3, 5)
        assert cloud.alpha is not None
        cloud.after = partial(effects.stir, rng, cloud.alpha, cloud.poses[1], strength, 12)
        body.insert(len(body) if rng.random() < 0.2 else 0, cloud)
    scene.layers += body + others[last:]
    return training.drawn(scene, restless if is_on_water or rng.random() < 0.2 else None)


def _on_canvas(rng: Generator, photo: Photo, close_ups: float) -> Photo:
    """Return a photograph that fills the canvas, its object about where it was, or farther away."""
    frame, size = np.array([layers.WIDTH, layers.HEIGHT]), np.array(photo.mask.shape[::-1])
    scale = (frame / size).max()
    scale *= rng.uniform(1, 1.4) if rng.random() < close_ups else log_uniform(rng, 0.22, 1)
    from_middle = (photo.centre - size / 2) * scale
    place = np.clip(from_middle, -0.3 * frame, 0.3 * frame) + rng.normal(0, 0.05, 2) * frame
    place += layers.CENTRE
    ground = _moved(photo.ground, photo, place, scale)
    return Photo(*_object(photo, place, scale), ground, place, photo.size * scale)


def _object(photo: Photo, place: Vector, scale: float, side: int = 1) -> tuple[Picture, Mask]:
    """Return picture and mask on a canvas, the object at `place`; with `side` -1, mirrored."""
    picture = _moved(photo.picture, photo, place, scale, side)
    return picture, _moved(photo.mask, photo, place, scale, side)


def _moved(
    picture: Picture, photo: Photo, place: Vector, scale: float, side: int = 1
) -> NDArray[np.uint8]:
    """Return a canvas with a picture of `photo`, its object at `place`.

    Mirror images surround a picture, and nothing a mask.
    """
    shrunk = min(scale, 1)
    size = [max(1, round(shrunk * side)) for side in picture.shape[1::-1]]
    small = cv2.resize(picture, size, interpolation=cv2.INTER_AREA)
    turned = layers.similarity((0, 0), 0, side * scale / shrunk, scale / shrunk)
    pose = layers.translation(*place) @ turned @ layers.translation(*(-shrunk * photo.centre))
    border = cv2.BORDER_CONSTANT if picture is photo.mask else cv2.BORDER_REFLECT_101
    canvas = cv2.warpAffine(small, pose[:2], (layers.COLUMNS, layers.ROWS), borderMode=border)
    return np.asarray(canvas, np.uint8)


def _others(scene: Scene, star: Photo, photos: Sequence[Photo], speed: float) -> Iterator[Layer]:
    """Yield things around the object, the farthest first; some sway, slower than it moves."""
    rng, size = scene.rng, star.size
    sway = speed * rng.uniform(0, 0.3) * (rng.random() < 0.5)
    has_copies = rng.random() < 0.45
    count = rng.integers(1, 7) if rng.random() < 0.75 else 0
    # the nearest pass fast when the camera travels, but do not rush past
    nearest = min(max(0.12 * scene.depth, scene.camera.parallax / 25), scene.depth)
    distances = [log_uniform(rng, nearest, scene.depth) for _ in range(count)]
    if rng.random() < 0.4:  # a crowd
        distances = [scene.depth * rng.uniform(0.6, 1)] * len(distances)
    for distance in sorted(distances, reverse=True):
        if rng.random() < 0.15:
            yield scenery.clutter(scene, distance)
            continue
        is_copy = has_copies and rng.random() < 0.7
        photo = star if is_copy else photos[int(rng.integers(len(photos)))]
        scale = size * rng.uniform(0.6, 1.3) / photo.size
        place = star.centre + rng.normal(0, 1, 2) * [max(size, 60), 0.2 * size]
        thing = _object(photo, place, scale, rng.choice([-1, 1]))
        way, poses = rng.normal(0, sway, 2), scene.camera.poses((0, 0, 1), distance)
        poses = [layers.translation(*(way * t)) @ poses[t + 1] for t in layers.TIMES]
        yield _layer(scene, thing, poses, place, is_object=False)


def _layer(
    scene: Scene, photo: tuple[Picture, Mask], poses: list[Pose], place: Vector, is_object: bool
) -> Layer:
    """Return a picture with its mask, blurred by its motion at `place`; some stir."""
    texture, mask = photo
    way = layers.velocity(poses, *place) * scene.shutter
    blurred, alpha = layers.motion_blur(texture, way), layers.motion_blur(mask, way)
    layer = Layer(blurred, alpha, poses, mask, is_object)
    if scene.rng.random() < 0.3:
        strength = log_uniform(scene.rng, 0.15, 1.5)
        layer.after = partial(effects.stir, scene.rng, mask, poses[1], strength, 20)
    return layer


def _body(
    scene: Scene, star: Photo, way: Vector, photos: Sequence[Photo], at_rest: list[Pose] | None
) -> Iterator[Layer]:
    """Yield two halves of what moves; mostly, one swings. Now and then, something moves along.

    Given the poses of what is `at_rest`, one half keeps to them, and the other swings.
    """
    rng, centre, size = scene.rng, star.centre, star.size
    zoom, spin = rng.normal(0, 0.01), rng.normal(0, 0.012)
    turns = [layers.similarity(centre, spin * t, 1 + zoom * t) for t in layers.TIMES]
    poses = [layers.translation(*(way * t - layers.MARGIN)) @ turns[t + 1] for t in layers.TIMES]
    poses = at_rest or poses
    things = [(star.picture, star.mask)]
    if rng.random() < 0.25:
        photo, place = photos[int(rng.integers(len(photos)))], centre + rng.normal(0, 0.3, 2) * size
        scale = size * rng.uniform(0.4, 1) / photo.size
        things.insert(rng.integers(2), _object(photo, place, scale))
    rows, columns = np.ogrid[: layers.ROWS, : layers.COLUMNS]
    for texture, mask in things:
        swing = rng.normal(0, 0.06) * (rng.random() < 0.6)
        if at_rest:
            swing = rng.choice([-1, 1]) * rng.uniform(0.03, 0.12)
        overlap = OVERLAP + abs(swing) * size / 2
        joint, angle = centre + rng.normal(0, 0.2, 2) * size, rng.uniform(0, 2 * math.pi)
        beyond = (columns - joint[0]) * math.cos(angle) + (rows - joint[1]) * math.sin(angle)
        swung = [
            p @ layers.similarity(joint, swing * t, 1)
            for p, t in zip(poses, layers.TIMES, strict=True)
        ]
        yield _layer(scene, (texture, mask * (beyond < overlap)), poses, centre, True)
        yield _layer(scene, (texture, mask * (beyond > -OVERLAP)), swung, centre, True)
