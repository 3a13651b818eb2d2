"""Synthetic clips with exact masks and exact flow: `make_clip(seed, frames, size=(H, W))`.

A scene is a stack of flat layers (see `scenes`). Masks and flow are computed from the poses of the
layers, not estimated.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import UsageError
from vsodpipe.synthetic.layers import Layer, render_layer
from vsodpipe.synthetic.scenes import SCENES, build_layers

_MIN_SIDE = 32
"""Minimum side of a frame in pixels; below it an object is a few pixels wide."""


@dataclass(frozen=True, eq=False)
class MadeClip:
    """A synthetic video."""

    img: NDArray[np.uint8]
    """(T, H, W, 3) RGB."""
    gt: NDArray[np.bool_]
    """(T, H, W) True on the object, without its shadow and reflection."""
    flow: NDArray[np.float32]
    """(T, H, W, 2) x then y in pixels: the ground-truth flow from frame t to t + 1, also for
    occluded pixels. That of the last frame leads to the one before it (tail rule `backward`)."""


def make_clip(
    seed: int, frames: int, *, size: tuple[int, int] = (120, 160), scene: str | None = None
) -> MadeClip:
    """Return a clip with one moving object, which covers 5 to 25 % of a frame and stays inside.

    Args:
        seed: The same arguments give the same clip.
        frames: Number of frames.
        size: (H, W) in pixels.
        scene: One of `SCENES`; by default consecutive seeds cycle through them.
    """
    if frames < 1 or min(size) < _MIN_SIDE:
        raise UsageError(
            f"synthetic clip: expected at least 1 frame and sides of at least {_MIN_SIDE} px, "
            f"got {frames} frames of {size[0]}x{size[1]}."
        )
    if scene is not None and scene not in SCENES:
        raise UsageError(f"clip: unknown scene {scene!r}. Use one of {', '.join(SCENES)}.")
    return render_clip(build_layers(seed, frames, size, scene or SCENES[seed % len(SCENES)]), size)


def render_clip(layers: Sequence[Layer], size: tuple[int, int]) -> MadeClip:
    """Return the clip that shows the layers, the farthest first; the first one fills the frame."""
    count = len(layers[0].poses)
    img = np.zeros((count, *size, 3), np.uint8)
    layer_ids = np.zeros((count, *size), np.uint8)  # number of the layer at each pixel
    for number, layer in enumerate(layers):
        render_layer(layer, list(img), list(layer_ids), number)
    objects = [number for number, layer in enumerate(layers) if layer.is_object]
    flow = np.zeros((count, *size, 2), np.float32)
    for t in range(count):
        target_frame = t + 1 if t + 1 < count else max(t - 1, 0)
        for number in np.unique(layer_ids[t]).tolist():
            y, x = np.nonzero(layer_ids[t] == number)
            poses = layers[number].poses
            targets = (
                poses[target_frame] @ np.linalg.inv(poses[t]) @ np.stack([x, y, np.ones(len(x))])
            )
            flow[t, y, x] = (targets[:2] / targets[2] - (x, y)).T
    return MadeClip(img, np.isin(layer_ids, objects), flow)
