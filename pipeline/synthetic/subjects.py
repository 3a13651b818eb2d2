"""The moving objects of a training clip, with their shadows, reflections and dust."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import cv2
import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

from vsodpipe.synthetic import effects, layers
from vsodpipe.synthetic.chance import log_uniform
from vsodpipe.synthetic.layers import Image, Layer, Pose
from vsodpipe.synthetic.outlines import Joint, sample_blob, sample_object, translate_parts
from vsodpipe.synthetic.scenery import Scene

Vector = NDArray[np.float64]
"""(2,) x and y in pixels."""
_BLUR_MARGIN = 16
"""Pixels around a blurred part whose texture is blurred too."""


class Placement(NamedTuple):
    """Where a body is in the middle frame, and its length in pixels."""

    centre: Vector
    size: float


@dataclass(eq=False)
class Cast:
    """All moving bodies of a scene, and their layers."""

    objects: list[Placement]
    """The bodies that are in the mask, the nearest first."""
    distractors: list[Placement]
    """Small moving distractors, which are not."""
    velocity: Vector
    """Motion of the object per frame."""
    background: Vector
    """Motion of what lies behind it."""
    is_on_water: bool
    is_dusty: bool
    layers_behind: list[Layer] = field(default_factory=list)
    """Reflections, and dust behind."""
    bodies: list[Layer] = field(default_factory=list)
    """The farthest first."""
    layers_in_front: list[Layer] = field(default_factory=list)
    """Dust and spray in front."""


def sample_object_velocity(rng: Generator, background: Vector, speed: float) -> Vector:
    """Return the motion of an object, which always differs from that of the background."""
    pan = np.hypot(*background)
    if pan > 1.2 and rng.random() < 0.72:  # the camera follows it
        velocity = rng.normal(0, 0.15 * pan + 0.3, 2) * [1, 0.6]
    else:
        angle = rng.normal(0, 0.4) + (math.pi if rng.random() < 0.5 else 0)
        velocity = background + speed * np.array([math.cos(angle), math.sin(angle)])
    if np.hypot(*(velocity - background)) < 0.4:
        velocity = background + [rng.choice([-1, 1]) * rng.uniform(0.5, 3), 0]
    return np.asarray(velocity)


@dataclass(frozen=True, eq=False)
class Subject:
    """A moving body before its layers are sampled."""

    position: Vector
    """Its centre in the middle frame."""
    size: float
    """Its length in pixels."""
    velocity: Vector
    """Its motion per frame."""
    contrast: float
    is_object: bool
    """Whether it belongs to the mask."""


def add_cast_layers(scene: Scene, cast: Cast) -> None:
    """Add the layers of all bodies to `cast`, those of the object last."""
    rng = scene.rng
    speed = np.hypot(*(cast.velocity - cast.background))
    for position, size in cast.distractors:
        velocity = layers.measure_velocity(scene.layers[0].poses, *(position + layers.MARGIN))
        velocity = velocity + rng.normal(0, 0.5 * speed + 0.3, 2) * [1, 0.3]
        contrast = log_uniform(rng, 0.3, 1.1)
        _add_subject(scene, cast, Subject(position, size, velocity, contrast, is_object=False))
    contrast = log_uniform(rng, 0.12, 1.1)
    for number in reversed(range(len(cast.objects))):
        position, size = cast.objects[number]
        velocity = cast.velocity + rng.normal(0, 0.2, 2) * speed if number else cast.velocity
        _add_subject(scene, cast, Subject(position, size, velocity, contrast, is_object=True))


def _add_subject(scene: Scene, cast: Cast, subject: Subject) -> None:
    """Add the layers of a subject with a random shape to `cast`."""
    rng = scene.rng
    size = subject.size
    is_rigid = rng.random() < 0.25
    bank = scene.textures
    bases = [bank[rng.integers(len(bank))] for _ in range(rng.integers(1, 4))]
    scale = rng.uniform(0.5, 1.0)
    zoom = rng.normal(0, 0.008)
    spin = rng.normal(0, 0.006 if is_rigid else 0.015)
    side = int(rng.choice([-1, 1]))
    tilt = rng.normal(0, 0.15)
    acceleration = rng.normal(0, 0.12) * np.hypot(*subject.velocity)
    poses = []
    for t in layers.TIMES:
        position = subject.position + subject.velocity * t + [acceleration * t * t * 0.5, 0]
        poses.append(_make_pose(position, spin * t, 1 + zoom * t))
    posture = layers.make_similarity(layers.CENTRE, tilt, side, 1)
    parts = translate_parts(sample_object(rng, size), layers.CENTRE)
    swing = log_uniform(rng, 0.3, 1.8)
    surfaces = []
    for texture in bases:
        contrast = subject.contrast * rng.uniform(0.5, 1.2)
        base_texture = layers.sample_surface(rng, bank, contrast, texture=texture, scale=scale)
        surfaces.append(_add_markings(scene, base_texture, subject))
    if subject.is_object and not cast.is_on_water and rng.random() < 0.5:
        cast.bodies.append(_sample_shadow(scene, size, poses))
    body = []
    for part in parts:
        mask = layers.make_empty_mask()
        for outline in part.outlines:
            layers.fill_polygon(mask, outline @ posture[:2, :2].T + posture[:2, 2])
        if not mask.any():
            continue
        swings = [0 if is_rigid else side * swing * t for t in layers.TIMES]
        part_poses = [
            pose @ _articulate(part.joints, posture, s)
            for pose, s in zip(poses, swings, strict=True)
        ]
        texture = surfaces[rng.integers(len(surfaces))]
        body.append(_make_part_layer(mask, texture, part_poses, scene.shutter, subject.is_object))
    if subject.is_object and cast.is_on_water:
        cast.layers_behind += sample_reflections(scene, body, subject)
    if subject.is_object and cast.is_dusty:
        for _ in range(rng.integers(1, 4)):
            dust = sample_dust(scene, subject, cast.background)
            (cast.layers_in_front if rng.random() < 0.3 else cast.layers_behind).append(dust)
    cast.bodies += body


def _make_pose(position: Vector, angle: float, scale: float) -> Pose:
    """Return the transform that rotates and scales the canvas and centres it on `position`."""
    return (
        layers.make_translation(*position)
        @ layers.make_similarity((0, 0), angle, scale)
        @ layers.make_translation(*-layers.CENTRE)
    )


def _add_markings(scene: Scene, base_texture: Image, subject: Subject) -> Image:
    """Return the texture `base_texture` with random markings and shading from above."""
    rng = scene.rng
    size = subject.size
    coat = base_texture
    if rng.random() < 0.6:
        grain = max(int(size * log_uniform(rng, 0.06, 0.5)), 4)
        spots = effects.sample_smooth_noise(rng, grain)
        share = np.clip((spots - rng.normal(0, 0.4)) * rng.uniform(2, 12) + 0.5, 0, 1)
        if rng.random() < 0.45:
            markings = layers.sample_surface(
                rng, scene.textures, subject.contrast * rng.uniform(0.5, 1.5)
            )
        else:  # the colours of the background
            behind = scene.layers[rng.integers(len(scene.layers))].texture
            flipped = cv2.flip(behind, int(rng.integers(-1, 2)))
            gain = rng.uniform(0.85, 1.15)
            offset = rng.normal(0, 6)
            markings = np.asarray(cv2.convertScaleAbs(flipped, None, gain, offset), np.uint8)
        coat = np.asarray(cv2.blendLinear(markings, coat, share, 1 - share), np.uint8)
    if rng.random() < 0.5:
        height = np.clip((np.arange(layers.ROWS) - layers.ROWS / 2) / size, -0.6, 0.6)
        light = np.clip(1 - height * rng.uniform(0.1, 1.1), 0.15, 1.8).astype(np.float32)
        lights = np.ascontiguousarray(np.broadcast_to(light[:, None, None], coat.shape))
        coat = np.asarray(cv2.multiply(coat, lights, dtype=cv2.CV_8U), np.uint8)
    return coat


def _articulate(joints: Sequence[Joint], posture: Pose, swing: float) -> Pose:
    """Return the transform of a part that rotates around its joints, one after another."""
    pose = np.eye(3)
    for position, angle in joints:
        centre = (posture @ [*position, 1])[:2]
        pose = pose @ layers.make_similarity(centre, angle * swing, 1)
    return pose


def _make_part_layer(
    mask: NDArray[np.uint8], texture: Image, poses: list[Pose], shutter: float, is_object: bool
) -> Layer:
    """Return a part of a body, blurred by its own motion."""
    x, y, width, height = cv2.boundingRect(mask)
    velocity = layers.measure_velocity(poses, x + width / 2, y + height / 2) * shutter
    alpha = layers.apply_motion_blur(mask, velocity)
    if alpha is not mask:
        rows = slice(max(y - _BLUR_MARGIN, 0), y + height + _BLUR_MARGIN)
        columns = slice(max(x - _BLUR_MARGIN, 0), x + width + _BLUR_MARGIN)
        texture = texture.copy()
        texture[rows, columns] = layers.apply_motion_blur(texture[rows, columns], velocity)
    return Layer(texture, alpha, poses, mask, is_object)


def _sample_shadow(scene: Scene, size: float, poses: list[Pose]) -> Layer:
    """Return a shadow on the ground."""
    rng = scene.rng
    x = layers.COLUMNS / 2 + rng.normal(0, 0.2) * size
    y = layers.ROWS / 2 + size * rng.uniform(0.3, 0.55)
    radii = size * rng.uniform(0.3, 0.7), size * rng.uniform(0.04, 0.15)
    alpha = layers.make_empty_mask()
    layers.fill_polygon(alpha, sample_blob(rng, (x, y), radii, 0, 0.1))
    soft = cv2.blur(alpha, (5, 5)) * rng.uniform(0.25, 0.7)
    return Layer(np.zeros((layers.ROWS, layers.COLUMNS, 3), np.uint8), soft.astype(np.uint8), poses)


def sample_reflections(scene: Scene, body: list[Layer], subject: Subject) -> list[Layer]:
    """Return a body mirrored on water."""
    surface_row = subject.position[1] + subject.size * scene.rng.uniform(0.15, 0.5)
    share = scene.rng.uniform(0.2, 0.8)
    mirror = np.array([[1, 0, 0], [0, -1, 2 * surface_row], [0, 0, 1.0]])
    mirrored = []
    for layer in body:
        assert layer.alpha is not None
        alpha = (layer.alpha * share).astype(np.uint8)
        if alpha.any():
            mirrored.append(Layer(layer.texture, alpha, [mirror @ pose for pose in layer.poses]))
    return mirrored


def sample_dust(scene: Scene, subject: Subject, background: Vector) -> Layer:
    """Return dust, snow or a wake that partly follows a subject."""
    rng = scene.rng
    size = subject.size
    velocity = subject.velocity
    alpha = layers.make_empty_mask()
    length = size * rng.uniform(0.15, 0.6)
    behind = np.sign(velocity[0] - background[0]) * rng.uniform(-0.2, 0.8) * size
    centre = layers.COLUMNS / 2 - behind, layers.ROWS / 2 + size * rng.uniform(0.1, 0.5)
    radii = length, length * rng.uniform(0.1, 0.6)
    layers.fill_polygon(alpha, sample_blob(rng, centre, radii, rng.normal(0, 0.2), 0.5))
    grain = int(log_uniform(rng, 3, 20))
    steps = rng.random((layers.ROWS // grain + 1, layers.COLUMNS // grain + 1)).astype(np.float32)
    density = cv2.resize(steps, (layers.COLUMNS, layers.ROWS), interpolation=cv2.INTER_LINEAR)
    softness = int(rng.uniform(1, 15))
    soft = cv2.blur(alpha, (softness, softness))
    veil = soft * np.clip(density * rng.uniform(1, 2.5), 0, 1) * rng.uniform(0.4, 1)
    drift = velocity + (background - velocity) * rng.uniform(0, 1)
    texture = layers.sample_surface(rng, scene.textures)
    haze = np.full_like(texture, rng.uniform(90, 255))
    poses = []
    for t in layers.TIMES:
        position = subject.position + drift * t + rng.normal(0, 1.2, 2)
        poses.append(_make_pose(position, rng.normal(0, 0.03), 1 + rng.normal(0, 0.03)))
    mixed = np.asarray(cv2.addWeighted(texture, 0.4, haze, 0.6, 0), np.uint8)
    return Layer(mixed, veil.astype(np.uint8), poses)
