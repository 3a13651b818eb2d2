"""Clips of three frames from still images with masks: `moving_photo(seed, number, photos)`.

The background behind the object is inpainted. The camera moves over it, and the object, or only a
part of it, has its own motion, with dust, reflections, and sometimes a second object. Distractors
stand around it at various depths: clutter, objects of other images, or static copies of itself.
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
from vsodpipe.synthetic.clutter import sample_clutter
from vsodpipe.synthetic.layers import Image, Layer, Mask, Pose
from vsodpipe.synthetic.scenery import Scene
from vsodpipe.synthetic.subjects import (
    Subject,
    Vector,
    sample_dust,
    sample_object_velocity,
    sample_reflections,
)

MIN_OBJECT_SHARE = 0.01
"""Minimum share of an image that its object must cover."""
MIN_OVERLAP = 2
"""Minimum overlap of the two halves of an object in pixels, so that no gap opens between them."""


@dataclass(frozen=True, eq=False)
class Photo:
    """A still image, (H, W, 3) RGB, with the mask of its object, (H, W)."""

    picture: Image
    mask: Mask
    ground: Image
    """The image with its object removed by inpainting."""
    centre: Vector
    """Centre of the object, (x, y)."""
    size: float
    """Length of the object in pixels."""


def photo(picture: Image, mask: Mask) -> Photo | None:
    """Prepare a still image for `moving_photo`; return None if its object is too small.

    Args:
        picture: The image, uint8 RGB (H, W, 3).
        mask: The mask of its object, uint8 (H, W) from 0 to 255.
    """
    inside = (mask > 127).astype(np.uint8)
    if inside.mean() < MIN_OBJECT_SHARE:
        return None
    hole = cv2.dilate((mask > 10).astype(np.uint8), np.ones((9, 9), np.uint8))
    small, gap = (
        cv2.resize(x, None, fx=0.25, fy=0.25, interpolation=cv2.INTER_AREA)
        for x in (picture, 255 * hole)
    )
    smooth = cv2.inpaint(small, gap, 4, cv2.INPAINT_TELEA)
    # fine texture is copied from beside the object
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

    Args:
        seed: Selects a sequence of clips.
        number: Index in that sequence.
        photos: Still images from `photo`.
        still: Share of clips in which only a part of the object moves.
        close_ups: Share of clips in which the object is at least as large as in its image.
    """
    rng = np.random.default_rng([seed, number])
    while True:
        frames, mask = _sample_clip(rng, photos, still, close_ups)
        if training.MIN_OBJECT_SHARE < mask.mean() < training.MAX_OBJECT_SHARE:
            return np.stack(frames), mask


def _sample_clip(
    rng: Generator, photos: Sequence[Photo], still: float, close_ups: float
) -> tuple[list[Image], NDArray[np.bool_]]:
    """Return the frames of a random scene and its mask, which may be of any size."""
    main = _place_on_canvas(rng, photos[int(rng.integers(len(photos)))], close_ups)
    camera = scenery.sample_camera(rng, is_travelling=rng.random() < 0.75)
    bank = np.asarray(cv2.resize(main.ground, textures.BANK[2:0:-1]), np.uint8)[None]
    scene = Scene(rng, bank, camera, rng.uniform(0, 0.6), log_uniform(rng, 2, 30))
    poses = camera.project_plane((rng.normal(0, 0.3), rng.normal(0, 0.2), 1), scene.depth)
    blur = scene.measure_blur(poses, *layers.CENTRE)
    behind = Layer(layers.apply_motion_blur(main.ground, blur), None, poses)
    if rng.random() < 0.5:
        behind.postprocess = partial(scenery.add_relief, scene, poses)
    scene.layers.append(behind)
    background = layers.measure_velocity(poses, *main.centre)
    velocity = sample_object_velocity(rng, background, log_uniform(rng, 0.5, 16))
    at_rest = None
    if rng.random() < still:
        velocity = background
        at_rest = poses
    distractors = list(
        _sample_distractors(scene, main, photos, float(np.hypot(*(velocity - background))))
    )
    last = len(distractors) - rng.binomial(len(distractors), 0.15)  # the nearest may stand in front
    scene.layers += distractors[:last]

    body = list(_sample_body(scene, main, velocity, photos, at_rest))
    position = main.centre - layers.MARGIN
    subject = Subject(position, main.size, velocity, contrast=1, is_object=True)
    ripple_before = len(scene.layers)
    is_on_water = rng.random() < 0.25
    if is_on_water:
        scene.layers += sample_reflections(scene, body, subject)
    for _ in range(rng.integers(1, 4) if rng.random() < 0.45 else 0):  # dust, snow or spray
        larger = replace(subject, size=main.size * log_uniform(rng, 0.8, 2.5))
        cloud = sample_dust(scene, larger, background)
        cloud.texture = 255 - (255 - cloud.texture) // rng.integers(1, 6, dtype=np.uint8)
        strength = log_uniform(rng, 0.3, 5)
        assert cloud.alpha is not None
        cloud.postprocess = partial(
            effects.jitter_region, rng, cloud.alpha, cloud.poses[1], strength, 12
        )
        body.insert(len(body) if rng.random() < 0.2 else 0, cloud)
    scene.layers += body + distractors[last:]
    return training.render_scene(
        scene, ripple_before if is_on_water or rng.random() < 0.2 else None
    )


def _place_on_canvas(rng: Generator, photo: Photo, close_ups: float) -> Photo:
    """Return `photo` on the canvas, with its object near its original position, often smaller."""
    frame = np.array([layers.WIDTH, layers.HEIGHT])
    size = np.array(photo.mask.shape[::-1])
    scale = (frame / size).max()
    scale *= rng.uniform(1, 1.4) if rng.random() < close_ups else log_uniform(rng, 0.22, 1)
    from_middle = (photo.centre - size / 2) * scale
    position = np.clip(from_middle, -0.3 * frame, 0.3 * frame) + rng.normal(0, 0.05, 2) * frame
    position += layers.CENTRE
    ground = _warp_to_canvas(photo.ground, photo, position, scale)
    return Photo(*_place_object(photo, position, scale), ground, position, photo.size * scale)


def _place_object(
    photo: Photo, position: Vector, scale: float, side: int = 1
) -> tuple[Image, Mask]:
    """Return image and mask on a canvas, the object at `position`; with `side` -1, mirrored."""
    image = _warp_to_canvas(photo.picture, photo, position, scale, side)
    return image, _warp_to_canvas(photo.mask, photo, position, scale, side)


def _warp_to_canvas(
    image: Image, photo: Photo, position: Vector, scale: float, side: int = 1
) -> NDArray[np.uint8]:
    """Warp `image`, an image or the mask of `photo`, onto a canvas with the object at `position`.

    Images are padded by reflection, the mask with zeros.
    """
    shrunk = min(scale, 1)
    size = [max(1, round(shrunk * side)) for side in image.shape[1::-1]]
    small = cv2.resize(image, size, interpolation=cv2.INTER_AREA)
    scaling = layers.make_similarity((0, 0), 0, side * scale / shrunk, scale / shrunk)
    pose = (
        layers.make_translation(*position)
        @ scaling
        @ layers.make_translation(*(-shrunk * photo.centre))
    )
    border = cv2.BORDER_CONSTANT if image is photo.mask else cv2.BORDER_REFLECT_101
    canvas = cv2.warpAffine(small, pose[:2], (layers.COLUMNS, layers.ROWS), borderMode=border)
    return np.asarray(canvas, np.uint8)


def _sample_distractors(
    scene: Scene, main: Photo, photos: Sequence[Photo], speed: float
) -> Iterator[Layer]:
    """Yield distractors, the farthest first; some sway, more slowly than the object's `speed`."""
    rng = scene.rng
    size = main.size
    sway = speed * rng.uniform(0, 0.3) * (rng.random() < 0.5)
    has_copies = rng.random() < 0.45
    count = rng.integers(1, 7) if rng.random() < 0.75 else 0
    # the nearest pass fast when the camera travels, but not too fast
    nearest = min(max(0.12 * scene.depth, scene.camera.parallax / 25), scene.depth)
    distances = [log_uniform(rng, nearest, scene.depth) for _ in range(count)]
    if rng.random() < 0.4:  # a crowd
        distances = [scene.depth * rng.uniform(0.6, 1)] * len(distances)
    for distance in sorted(distances, reverse=True):
        if rng.random() < 0.15:
            yield sample_clutter(scene, distance)
            continue
        is_copy = has_copies and rng.random() < 0.7
        photo = main if is_copy else photos[int(rng.integers(len(photos)))]
        scale = size * rng.uniform(0.6, 1.3) / photo.size
        position = main.centre + rng.normal(0, 1, 2) * [max(size, 60), 0.2 * size]
        cut_out = _place_object(photo, position, scale, int(rng.choice([-1, 1])))
        velocity = rng.normal(0, sway, 2)
        poses = scene.camera.project_plane((0, 0, 1), distance)
        poses = [layers.make_translation(*(velocity * t)) @ poses[t + 1] for t in layers.TIMES]
        yield _make_layer(scene, cut_out, poses, position, is_object=False)


def _make_layer(
    scene: Scene, photo: tuple[Image, Mask], poses: list[Pose], position: Vector, is_object: bool
) -> Layer:
    """Return the layer of an image and mask, blurred by its motion at `position`; some jitter."""
    texture, mask = photo
    blur = layers.measure_velocity(poses, *position) * scene.shutter
    blurred = layers.apply_motion_blur(texture, blur)
    alpha = layers.apply_motion_blur(mask, blur)
    layer = Layer(blurred, alpha, poses, mask, is_object)
    if scene.rng.random() < 0.3:
        strength = log_uniform(scene.rng, 0.15, 1.5)
        layer.postprocess = partial(effects.jitter_region, scene.rng, mask, poses[1], strength, 20)
    return layer


def _sample_body(
    scene: Scene, main: Photo, velocity: Vector, photos: Sequence[Photo], at_rest: list[Pose] | None
) -> Iterator[Layer]:
    """Yield the object as two halves, of which one mostly swings, and sometimes a second object.

    Given the poses `at_rest` of the background, one half follows them and only the other moves.
    """
    rng = scene.rng
    centre = main.centre
    size = main.size
    zoom = rng.normal(0, 0.01)
    spin = rng.normal(0, 0.012)
    rotations = [layers.make_similarity(centre, spin * t, 1 + zoom * t) for t in layers.TIMES]
    poses = [
        layers.make_translation(*(velocity * t - layers.MARGIN)) @ rotations[t + 1]
        for t in layers.TIMES
    ]
    poses = at_rest or poses
    cut_outs = [(main.picture, main.mask)]
    if rng.random() < 0.25:
        photo = photos[int(rng.integers(len(photos)))]
        position = centre + rng.normal(0, 0.3, 2) * size
        scale = size * rng.uniform(0.4, 1) / photo.size
        cut_outs.insert(rng.integers(2), _place_object(photo, position, scale))
    rows, columns = np.ogrid[: layers.ROWS, : layers.COLUMNS]
    for texture, mask in cut_outs:
        swing = rng.normal(0, 0.06) * (rng.random() < 0.6)
        if at_rest:
            swing = rng.choice([-1, 1]) * rng.uniform(0.03, 0.12)
        overlap = MIN_OVERLAP + abs(swing) * size / 2
        joint = centre + rng.normal(0, 0.2, 2) * size
        angle = rng.uniform(0, 2 * math.pi)
        beyond = (columns - joint[0]) * math.cos(angle) + (rows - joint[1]) * math.sin(angle)
        swung = [
            p @ layers.make_similarity(joint, swing * t, 1)
            for p, t in zip(poses, layers.TIMES, strict=True)
        ]
        yield _make_layer(scene, (texture, mask * (beyond < overlap)), poses, centre, True)
        yield _make_layer(scene, (texture, mask * (beyond > -MIN_OVERLAP)), swung, centre, True)
