"""Random shapes of objects: people, animals, vehicles, bicycles, kites, blobs.

An object is a list of parts, the nearest last, around the point (0, 0); x to the right, y down, in
pixels.
"""

import math
from typing import NamedTuple

import numpy as np
from numpy.random import Generator
from numpy.typing import ArrayLike, NDArray

Polygon = NDArray[np.float64]
"""(N, 2) corners of a polygon, x then y."""


_HALF_TURN = np.linspace(-math.pi / 2, math.pi / 2, 7)
_COS = np.cos(_HALF_TURN)[:, None]
_SIN = np.sin(_HALF_TURN)[:, None]


class Joint(NamedTuple):
    """A point that a part rotates around."""

    place: NDArray[np.float64]
    """(2,) x and y."""
    swing: float
    """Angle in radians from one frame to the next."""


class Part(NamedTuple):
    """A rigid part of an object."""

    outlines: list[Polygon]
    joints: list[Joint]
    """From the body outwards: a foot rotates around the hip, then around the knee."""


def sample_object(rng: Generator, size: float) -> list[Part]:
    """Return an object of a random kind, about `size` pixels long."""
    kind = rng.random()
    if kind < 0.36:
        return sample_creature(rng, size)
    if kind < 0.50:
        return _sample_vehicle(rng, size * 1.3)
    if kind < 0.62:  # cyclist
        return translate_parts(_sample_bicycle(rng, size * 0.9), (0, size * 0.3)) + sample_creature(
            rng, size * 0.85
        )
    if kind < 0.72:  # rider on an animal
        return sample_creature(rng, size) + translate_parts(
            sample_creature(rng, size * 0.6), (0, -size * 0.3)
        )
    if kind < 0.76:  # vehicle with a person
        return translate_parts(_sample_vehicle(rng, size), (0, size * 0.25)) + sample_creature(
            rng, size * 0.7
        )
    if kind < 0.80:
        return _sample_kite_flyer(rng, size)
    if kind < 0.92:
        return _sample_blobs(rng, size * 0.5)
    corners = rng.integers(3, 8)
    angles = np.sort(rng.uniform(0, 2 * math.pi, corners))
    star = np.stack([np.cos(angles), np.sin(angles)], -1) * size * 0.5
    return [Part([star * rng.uniform(0.4, 1, (corners, 1))], [])]


def translate_parts(parts: list[Part], offset: ArrayLike) -> list[Part]:
    """Return the parts translated by `offset`, (2,) x and y."""
    shift = np.asarray(offset, float)
    return [
        Part(
            [outline + shift for outline in outlines],
            [Joint(j.place + shift, j.swing) for j in joints],
        )
        for outlines, joints in parts
    ]


def sample_blob(
    rng: Generator,
    centre: ArrayLike,
    radii: tuple[float, float],
    angle: float,
    roughness: float = 0.2,
    corners: int = 48,
) -> Polygon:
    """Return a smooth polygon: an ellipse whose radius is perturbed by random harmonics."""
    x, y = np.asarray(centre, float)
    t = np.linspace(0, 2 * math.pi, corners, endpoint=False)
    waves = np.ones(corners)
    for k in range(2, 7):
        waves += roughness * rng.normal() / k**0.8 * np.cos(k * t + rng.uniform(0, 6.3))
    waves = np.maximum(waves, 0.15)
    a = radii[0] * waves * np.cos(t)
    b = radii[1] * waves * np.sin(t)
    cos = math.cos(angle)
    sin = math.sin(angle)
    return np.stack([x + a * cos - b * sin, y + a * sin + b * cos], -1)


def make_capsule(start: ArrayLike, end: ArrayLike, first: float, last: float) -> Polygon:
    """Return a limb from `start` to `end` with round ends of the radii `first` and `last`."""
    p = np.asarray(start, float)
    q = np.asarray(end, float)
    axis = q - p
    length = np.hypot(*axis) + 1e-6
    across = np.array([-axis[1], axis[0]]) / length
    along = axis / length
    tip = q + last * (_COS * along + _SIN * across)
    return np.concatenate([tip, p + first * (-_COS * along - _SIN * across)])


def sample_creature(rng: Generator, size: float) -> list[Part]:
    """Return a person or an animal with articulated limbs."""
    return _sample_person(rng, size) if rng.random() < 0.55 else _sample_animal(rng, size)


def _sample_person(rng: Generator, size: float) -> list[Part]:
    width = rng.uniform(0.11, 0.2) * size
    rng.uniform(-0.05, 0.05)  # not used, but without it all clips would change
    hip = np.array([0, 0.05 * size])
    lean = rng.uniform(-0.35, 0.35)
    shoulder = hip + np.array([math.sin(lean), -math.cos(lean)]) * 0.33 * size
    radii = width * rng.uniform(0.8, 1.2), width * rng.uniform(0.7, 1.2)
    body = make_capsule(shoulder, hip, *radii)
    head = shoulder + np.array([rng.uniform(-0.06, 0.1) * size, -0.17 * size])
    head_radius = 0.085 * size * rng.uniform(0.8, 1.3)
    limbs = [_Limb(hip, width * 0.5, 0.45 * size, 0.45)] * 2
    limbs += [_Limb(shoulder, width * 0.32, 0.36 * size, 0.9)] * 2
    behind, in_front = _sample_limbs(rng, limbs, size)
    return behind + _sample_torso(rng, body, shoulder, head, width, head_radius) + in_front


def _sample_animal(rng: Generator, size: float) -> list[Part]:
    width = rng.uniform(0.12, 0.24) * size
    shoulder = np.array([-0.33 * size, rng.uniform(-0.06, 0.06) * size])
    hip = np.array([0.33 * size, 0])
    length = rng.uniform(0.25, 0.6) * size
    radii = width * rng.uniform(0.8, 1.2), width * rng.uniform(0.8, 1.2)
    body = make_capsule(shoulder, hip, *radii)
    head = shoulder + np.array([-rng.uniform(0.1, 0.28), -rng.uniform(-0.05, 0.35)]) * size
    head_radius = rng.uniform(0.07, 0.13) * size
    tail = []
    if rng.random() < 0.6:
        end = hip + np.array([rng.uniform(0.1, 0.3), rng.uniform(-0.2, 0.3)]) * size
        tail = [Part([make_capsule(hip, end, 0.025 * size, 0.015 * size)], [Joint(hip, 0.15)])]
    fore = width * 0.4
    hind = width * 0.45
    limbs = [
        _Limb(shoulder, fore, length, 0.45),
        _Limb(shoulder + [0.06 * size, 0], fore, length, 0.45),
        _Limb(hip, hind, length, 0.45),
        _Limb(hip - [0.05 * size, 0], hind, length, 0.45),
    ]
    behind, in_front = _sample_limbs(rng, limbs, size)
    return tail + behind + _sample_torso(rng, body, shoulder, head, width, head_radius) + in_front


class _Limb(NamedTuple):
    """An arm or a leg before it has a posture."""

    root: NDArray[np.float64]
    radius: float
    length: float
    spread: float
    """Standard deviation of its angle in radians."""


def _sample_limbs(rng: Generator, limbs: list[_Limb], size: float) -> tuple[list[Part], list[Part]]:
    """Return the limbs behind the body and those in front of it, each of two or three pieces."""
    behind: list[Part] = []
    in_front: list[Part] = []
    for number, (root, radius, length, spread) in enumerate(limbs):
        upper = rng.normal(0, spread)
        lower = upper + rng.normal(0, 0.5)
        swing = abs(rng.normal(0, 0.12)) + 0.01
        knee = root + np.array([math.sin(upper), math.cos(upper)]) * length * 0.5
        end = knee + np.array([math.sin(lower), math.cos(lower)]) * length * 0.5
        swing = swing * (1 if rng.random() < 0.5 else -1)
        outlines = [make_capsule(knee, end, radius * 0.65, radius * 0.45)]
        if rng.random() < 0.6:
            toes = end + [rng.uniform(-0.08, 0.08) * size, 0.01 * size]
            outlines.append(make_capsule(end, toes, radius * 0.45, radius * 0.35))
        hip = Joint(root, swing)
        side = in_front if number % 2 else behind
        side.append(Part([make_capsule(root, knee, radius, radius * 0.65)], [hip]))
        side.append(Part(outlines, [hip, Joint(knee, rng.normal(0, 0.12))]))
    return behind, in_front


def _sample_torso(
    rng: Generator,
    body: Polygon,
    shoulder: NDArray[np.float64],
    head: NDArray[np.float64],
    width: float,
    radius: float,
) -> list[Part]:
    """Return the body, and the neck with the head."""
    neck = make_capsule(shoulder, head, width * 0.45, radius * 0.6)
    radii = radius * rng.uniform(1, 1.5), radius
    skull = sample_blob(rng, head, radii, rng.uniform(-0.6, 0.6), 0.05)
    return [Part([body], []), Part([neck, skull], [Joint(shoulder, rng.normal(0, 0.03))])]


def _sample_vehicle(rng: Generator, size: float) -> list[Part]:
    a = size * 0.5
    b = size * rng.uniform(0.12, 0.25)
    hull = [[-1, 0.2], [-1, -0.6], [-0.6, -0.9], [0.7, -0.9], [1, -0.4], [1, 0.5], [-0.98, 0.5]]
    cabin = np.array(
        [
            [-a * rng.uniform(0.4, 0.95), -b * 0.8],
            [-a * rng.uniform(0.2, 0.5), -b * rng.uniform(1.4, 2.4)],
            [a * rng.uniform(0.1, 0.8), -b * rng.uniform(1.4, 2.4)],
            [a * rng.uniform(0.5, 0.95), -b * 0.8],
        ]
    )
    radius = b * rng.uniform(0.35, 0.6)
    wheels = []
    for x in (-a * rng.uniform(0.5, 0.7), a * rng.uniform(0.5, 0.7)):
        hub = np.array([x, b * 0.45])
        wheel = sample_blob(rng, hub, (radius, radius), 0, 0)
        wheels.append(Part([wheel], [Joint(hub, rng.uniform(0.1, 0.5))]))
    return [Part([np.array(hull) * [a, b], cabin], []), *wheels]


def _sample_bicycle(rng: Generator, size: float) -> list[Part]:
    radius = size * rng.uniform(0.2, 0.27)
    tyre = radius * rng.uniform(0.1, 0.35)
    a = size * 0.3
    top = -radius * 1.1
    points = [(-a, 0.0), (a, 0.0), (-a * 0.3, top), (a * 0.7, top), (0.0, 0.0)]
    tube = size * rng.uniform(0.012, 0.035)
    ends = ((0, 2), (2, 3), (3, 1), (4, 2), (4, 3), (0, 4))
    frame = [make_capsule(points[i], points[j], tube, tube) for i, j in ends]
    wheels = [
        Part([_make_ring(x, radius, tyre)], [Joint(np.array([x, 0.0]), 0.2)]) for x in (-a, a)
    ]
    return [*wheels, Part(frame, [])]


def _make_ring(x: float, radius: float, width: float) -> Polygon:
    """Return a hollow wheel around (x, 0)."""
    t = np.linspace(0, 2 * math.pi, 30)
    inner = radius - width
    back = t[::-1]
    outside = np.stack([x + radius * np.cos(t), radius * np.sin(t)], -1)
    return np.concatenate([outside, np.stack([x + inner * np.cos(back), inner * np.sin(back)], -1)])


def _sample_kite_flyer(rng: Generator, size: float) -> list[Part]:
    person = sample_creature(rng, size * 0.6)
    kite = np.array([rng.uniform(-0.6, 0.6), -rng.uniform(0.5, 1)]) * size
    line = make_capsule((0, 0), kite, 0.006 * size, 0.006 * size)
    radii = size * rng.uniform(0.1, 0.4), size * rng.uniform(0.05, 0.15)
    wing = sample_blob(rng, kite, radii, rng.uniform(-0.5, 0.5))
    return [*person, Part([line], []), Part([wing], [])]


def _sample_blobs(rng: Generator, radius: float) -> list[Part]:
    """Return one to three smooth shapes that rotate against each other."""
    parts = []
    for number in range(rng.integers(1, 4)):
        a = radius / (1 + 0.6 * number)
        centre = rng.normal(0, radius * 0.4, 2) * (number > 0)
        radii = a, a * rng.uniform(0.3, 1)
        outline = sample_blob(rng, centre, radii, rng.uniform(0, 3.1), rng.uniform(0.05, 0.35))
        joints = [Joint(np.zeros(2), rng.normal(0, 0.04))] if number else []
        parts.append(Part([outline], joints))
    return parts
