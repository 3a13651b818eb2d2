"""The static part of a synthetic scene: camera, far plane, ground, relief, standing objects.

In camera coordinates x points right, y down and z forward. The ground lies 1 below the camera,
which is the unit of all distances. The images of static planes move as the camera rotates and
translates.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

import cv2
import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

from vsodpipe.synthetic import effects, layers
from vsodpipe.synthetic.chance import log_uniform
from vsodpipe.synthetic.layers import Image, Layer, Pose
from vsodpipe.synthetic.outlines import sample_blob, sample_object, translate_parts
from vsodpipe.synthetic.textures import Bank


@dataclass(frozen=True, eq=False)
class Camera:
    """Intrinsics and motion of the camera."""

    focal: float
    """Focal length in pixels."""
    horizon: float
    """Row of the horizon in the frame."""
    rotation: NDArray[np.float64]
    """(3,) rotation vector per frame."""
    translation: NDArray[np.float64]
    """(3,) translation per frame."""
    acceleration: NDArray[np.float64]
    """(3,) relative acceleration of rotation and of translation; the third value is not used."""
    parallax: float
    """Roughly how far the image of something at distance 1 moves per frame, in pixels."""

    def project_plane(self, normal: Sequence[float], distance: float) -> list[Pose]:
        """Return the poses of the plane with this normal, `distance` from the camera."""
        to_image = np.array(
            [[self.focal, 0, layers.WIDTH / 2], [0, self.focal, self.horizon], [0, 0, 1.0]]
        )
        from_image = np.linalg.inv(to_image)
        poses = []
        for t in layers.TIMES:
            rotation = self.rotation * (t + 0.5 * self.acceleration[0] * t * t)
            translation = self.translation * (t + 0.5 * self.acceleration[1] * t * t)
            homography = (
                cv2.Rodrigues(rotation)[0]
                + np.outer(translation, np.asarray(normal, float)) / distance
            )
            poses.append(
                to_image
                @ homography
                @ from_image
                @ layers.make_translation(-layers.MARGIN, -layers.MARGIN)
            )
        return poses

    def find_ground_row(self, distance: float) -> float:
        """Return the row of the canvas where something at this distance stands on the ground."""
        return self.horizon + layers.MARGIN + self.focal / distance


def sample_camera(rng: Generator, is_travelling: bool) -> Camera:
    """Return a random camera; one that `is_travelling` mostly moves far, and may track a point."""
    focal = layers.WIDTH * log_uniform(rng, 0.8, 3)
    horizon = rng.uniform(-0.4, 0.75) * layers.HEIGHT
    kind = rng.random()
    pan = 0 if kind < 0.1 else log_uniform(rng, 0.3, 22)
    if kind < 0.25:
        pan *= 0.15
    angle = rng.normal(0, 0.35) + (math.pi if rng.random() < 0.5 else 0)
    if rng.random() < 0.2:
        angle = rng.uniform(0, 6.3)
    rotation = np.array(
        [pan * math.sin(angle) / focal, -pan * math.cos(angle) / focal, rng.normal(0, 0.004)]
    )
    if kind < 0.07:  # on a tripod
        rotation = rotation * 0
    shift = 0 if rng.random() < 0.25 else log_uniform(rng, 0.2, 14)
    depth = log_uniform(rng, 2, 6)  # the distance at which points move by `shift` px
    direction = rng.normal(0, 1, 3) * [1, 0.15, 0.8]
    direction /= np.linalg.norm(direction)
    if is_travelling:
        shift = 0 if rng.random() < 0.08 else log_uniform(rng, 1, 18)
    translation = (
        direction * shift * depth / focal * np.array([1, 1, 1.5 if is_travelling else 2.5])
    )
    if is_travelling:
        target = log_uniform(rng, 2, 8)
        if rng.random() < 0.5:  # tracks a point this far away
            follow = np.array([translation[1], -translation[0], 0]) / target
            rotation = rotation * log_uniform(rng, 0.03, 0.5) + follow
    return Camera(focal, horizon, rotation, translation, rng.normal(0, 0.15, 3), shift * depth)


@dataclass(eq=False)
class Scene:
    """A scene under construction."""

    rng: Generator
    textures: Bank
    camera: Camera
    shutter: float
    """Exposure time as a share of the frame interval, which sets the length of motion blur."""
    depth: float
    """Distance of the far plane."""
    layers: list[Layer] = field(default_factory=list)
    """The farthest first."""

    def sample_surface(self, low: float = 0.25) -> Image:
        """Return a random texture of at least `low` times its own contrast."""
        return layers.sample_surface(self.rng, self.textures, log_uniform(self.rng, low, 1.1))

    def measure_blur(self, poses: Sequence[Pose], x: float, y: float) -> NDArray[np.float64]:
        """Return how far a point of the canvas moves while the shutter is open."""
        return layers.measure_velocity(poses, x, y) * self.shutter


def add_far_plane(scene: Scene) -> None:
    """Add the background plane, which fills the frame."""
    rng = scene.rng
    poses = scene.camera.project_plane((rng.normal(0, 0.3), rng.normal(0, 0.2), 1), scene.depth)
    blur = scene.measure_blur(poses, layers.COLUMNS / 2, layers.ROWS / 2)
    scene.layers.append(Layer(layers.apply_motion_blur(scene.sample_surface(), blur), None, poses))


def add_ground(scene: Scene) -> None:
    """Add the ground, from its uneven far edge to the camera."""
    rng = scene.rng
    edge = scene.camera.find_ground_row(scene.depth)
    top = max(edge, 0)
    x = np.linspace(0, layers.COLUMNS, 20)
    y = top + np.cumsum(rng.normal(0, log_uniform(rng, 0.3, 4), 20))
    y = np.maximum(y, edge - 0.2 * scene.camera.focal / scene.depth)
    if top >= layers.ROWS:
        return
    mask = layers.make_empty_mask()
    layers.fill_polygon(
        mask,
        np.concatenate([np.stack([x, y], -1), [[layers.COLUMNS, layers.ROWS], [0, layers.ROWS]]]),
    )
    poses = scene.camera.project_plane((0, 1, 0), 1.0)
    blur = scene.measure_blur(
        poses, layers.COLUMNS / 2, min(max(top + 40, layers.ROWS * 0.7), layers.ROWS)
    )
    scene.layers.append(
        Layer(layers.apply_motion_blur(scene.sample_surface(), blur), mask, poses, mask)
    )


def add_relief(scene: Scene, poses: Sequence[Pose], frames: list[Image]) -> None:
    """Warp the frames as if a plane had stones and ledges, with parallax of their own."""
    rng = scene.rng
    camera = scene.camera
    height = np.zeros((layers.ROWS, layers.COLUMNS), np.float32)
    for _ in range(rng.integers(1, 4)):
        grain = int(log_uniform(rng, 8, 130))
        bumps = effects.sample_smooth_noise(rng, grain)
        if rng.random() < 0.6:  # with steps instead of slopes
            shifted = bumps - rng.uniform(-0.8, 0.8)
            bumps = np.clip(shifted * log_uniform(rng, 2, 25), -0.7, 0.7)
        height += bumps * (grain**0.3 / 3)
    below = (effects.Y - camera.horizon) / camera.focal
    nearness = np.clip(np.maximum(below, 1 / min(scene.depth, 15)), 0, 1)
    strength = log_uniform(rng, 0.08, 0.8) * nearness
    x, y, z = camera.translation
    across = camera.focal * x - (effects.X - layers.WIDTH / 2) * z
    down = camera.focal * y - (effects.Y - camera.horizon) * z
    limit = min(1.0, 14 / (np.percentile(strength * np.hypot(across, down), 95) + 1e-6))
    for t, frame, pose in zip(layers.TIMES, frames, poses, strict=True):
        if t == 0:
            continue
        warped_height = cv2.warpPerspective(
            height,
            pose,
            (layers.WIDTH, layers.HEIGHT),
            flags=cv2.INTER_LINEAR,
            borderMode=cv2.BORDER_REFLECT_101,
        )
        shift = warped_height * strength * (limit * t)
        effects.warp_in_place(frame, np.stack([-shift * across, -shift * down], -1))


def sample_static_object(scene: Scene, distance: float) -> Layer:
    """Return a wall, a bush or an object that does not move."""
    rng = scene.rng
    mask = layers.make_empty_mask()
    ground_row = (
        scene.camera.find_ground_row(distance)
        if rng.random() < 0.8
        else rng.uniform(0, layers.ROWS)
    )
    x = rng.uniform(0, layers.COLUMNS)
    height = log_uniform(rng, 20, 260)
    width = log_uniform(rng, 5, 160)
    centre = np.array([x, ground_row - height / 2])
    kind = rng.random()
    if kind < 0.4:
        left = x - width / 2
        right = x + width / 2
        tops = left + rng.normal(0, 4), right + rng.normal(0, 4)
        top = ground_row - height
        layers.fill_polygon(
            mask, [[left, ground_row], [tops[0], top], [tops[1], top], [right, ground_row]]
        )
    elif kind < 0.8:
        layers.fill_polygon(mask, sample_blob(rng, centre, (width / 2, height / 2), 0, 0.3))
    else:
        for part in translate_parts(sample_object(rng, height * 0.8), centre):
            for outline in part.outlines:
                layers.fill_polygon(mask, outline)
    poses = scene.camera.project_plane((0, 0, 1), distance)
    blur = scene.measure_blur(poses, x, min(max(ground_row - height / 2, 0), layers.ROWS))
    texture = layers.apply_motion_blur(scene.sample_surface(0.2), blur)
    return Layer(texture, layers.apply_motion_blur(mask, blur), poses, mask)
