"""The scenes of `make_clip`: a fish, a car, a kite, an elephant and a boat."""

import math
from collections.abc import Callable
from typing import Any

import numpy as np

from vsodpipe.synthetic.layers import Layer
from vsodpipe.synthetic.stage import Stage, make_affine

_TAIL_TO_BODY = make_affine(0.26)
"""From the root of the tail to the middle of the fish."""


def build_layers(seed: int, frames: int, size: tuple[int, int], scene: str) -> list[Layer]:
    """Return the layers of a scene, the farthest first."""
    arrange, speed = _SCENES[scene]
    stage = Stage(np.random.default_rng(seed), frames, size, speed)
    arrange(stage)
    return stage.layers


def _add_fish_scene(stage: Stage) -> None:
    stage.add_scenery("fish-far", 0.15)
    stage.add_scenery("fish-near", 0.8)
    x = 0.10 * stage.width * stage.sample_wave(21)
    y = 0.45 + 0.07 * stage.sample_wave(17)
    swim = make_affine(x, y, 0.06 * stage.sample_wave(17), 0.62 * stage.object_scale)
    beat = stage.sample_wave(1.8)
    stage.add_part(
        "fish-tail",
        swim @ make_affine(-0.26, 0, 0.05 * beat, 0.86 + 0.14 * beat, 1) @ _TAIL_TO_BODY,
    )
    stage.add_part("fish", swim)
    stage.add_part(
        "fish-fin", swim @ make_affine(0.16, 0.06, 0.25 + 0.25 * stage.sample_wave(2.6), 0.95)
    )


def _add_car_scene(stage: Stage) -> None:
    stage.add_ground("car-ground", 0.52)
    stage.add_scenery("car-far", 0.06)
    stage.add_scenery("car-near", 0.2)
    size = 0.80 * stage.object_scale
    x = 0.13 * stage.width * stage.sample_wave(24)
    drive = make_affine(x, 0.875, 0, size)
    stage.add_part("shadow", drive @ make_affine(0, 0, 0, 5.6, 0.9), is_light=True)
    stage.add_part(
        "car",
        drive @ make_affine(0, 0.004 * stage.sample_wave(1.7), 0.004 * stage.sample_wave(2.9)),
    )
    wheel_angle = (x + stage.measure_shift(0.74)) / (0.088 * size)
    for axle in (-0.295, 0.295):
        stage.add_part("car-wheel", drive @ make_affine(axle, -0.088, wheel_angle))


def _add_kite_scene(stage: Stage) -> None:
    stage.add_scenery("kite-far", 0.1)
    stage.add_scenery("kite-near", 0.45)
    x = 0.06 + 0.13 * stage.width * stage.sample_wave(28)
    y = 0.36 + 0.05 * stage.sample_wave(14)
    fly = make_affine(x, y, 0.42 + 0.16 * stage.sample_wave(12), 0.84 * stage.object_scale)
    string = make_affine(x, y, 0, 1, 1.2 - y)
    string[:, 0, 1] = 0.55 * stage.width - x  # to a hand below the frame
    stage.add_part("kite-string", string, is_light=True)
    stage.add_part("kite-tail", fly @ make_affine(0, 0.30, 2.0 + 0.25 * stage.sample_wave(5)))
    stage.add_part("kite", fly)


def _add_elephant_scene(stage: Stage) -> None:
    stage.add_ground("elephant-ground", 0.56)
    stage.add_scenery("elephant-far", 0.04)
    stage.add_scenery("elephant-near", 0.2)
    size = 0.70 * stage.object_scale
    x = 0.05 + 0.08 * stage.width * stage.sample_wave(30)
    phase = 2 * math.pi * 2.5 * (x + stage.measure_shift(0.77)) / size
    walk = make_affine(x, 0.90, 0, size)
    sway = walk @ make_affine(0, 0.006 * np.sin(2 * phase), 0.012 * np.sin(phase))
    nod = sway @ make_affine(0.2, -0.5, 0.03 * np.sin(phase + 1)) @ make_affine(-0.2, 0.5)

    def add_leg(hip: float, start: float, side: str) -> None:
        step = phase + 2 * math.pi * start
        thigh = walk @ make_affine(hip, -0.385, 0.3 * np.sin(step))
        bent = 0.6 * np.clip(-np.cos(step), 0, None)  # only while the foot is in the air
        stage.add_part(f"elephant-{side}shin", thigh @ make_affine(0, 0.20, bent))
        stage.add_part(f"elephant-{side}thigh", thigh)

    stage.add_part("shadow", walk @ make_affine(0, 0, 0, 4.2, 0.9), is_light=True)
    add_leg(-0.17, 0.5, "far-")
    add_leg(0.19, 0.75, "far-")
    stage.add_part(
        "elephant-tail", sway @ make_affine(-0.355, -0.53, 1.75 + 0.12 * stage.sample_wave(5))
    )
    stage.add_part("elephant-body", sway)
    add_leg(-0.25, 0.0, "")
    add_leg(0.12, 0.25, "")
    stage.add_part(
        "elephant-trunk", nod @ make_affine(0.385, -0.535, 1.48 + 0.08 * stage.sample_wave(7))
    )
    stage.add_part("elephant-head", nod)
    fan = 0.90 + 0.10 * stage.sample_wave(4)
    stage.add_part("elephant-ear", nod @ make_affine(0.265, 0, 0, fan, 1) @ make_affine(-0.265))


def _add_boat_scene(stage: Stage) -> None:
    stage.add_ground("boat-ground", 0.55)
    stage.add_scenery("boat-far", 0.04)
    sail = make_affine(
        0.10 * stage.width * stage.sample_wave(26), 0.84, 0, 0.78 * stage.object_scale
    )
    rock = make_affine(0, 0.006 * stage.sample_wave(5), 0.035 * stage.sample_wave(8))
    stage.add_part("boat", sail @ make_affine(0, 0, 0, 1, -0.5) @ rock, opacity=0.3, is_light=True)
    stage.add_part("boat", sail @ rock)
    stage.add_part("boat-foam", sail, is_light=True)


_SCENES: dict[str, tuple[Callable[[Stage], Any], float]] = {
    "fish": (_add_fish_scene, 0.032),
    "car": (_add_car_scene, 0.040),
    "kite": (_add_kite_scene, 0.045),
    "elephant": (_add_elephant_scene, 0.030),
    "boat": (_add_boat_scene, 0.036),
}
"""By name: the function that adds the layers, and the speed in frame heights per frame."""
SCENES = tuple(_SCENES)
"""Names of the scenes."""
