"""Flat layers: a texture with an alpha mask, and its pose in each frame.

`render_layer` warps a layer into the frames. The layers of training clips are defined on a canvas:
the frame with a margin around it. Points are (x, y) in pixels, x to the right, y down.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import cv2
import numpy as np
from numpy.random import Generator
from numpy.typing import ArrayLike, NDArray

from vsodpipe.synthetic import textures
from vsodpipe.synthetic.chance import log_uniform

HEIGHT = 256
"""Height of the frames of training clips, in pixels."""
WIDTH = 448
"""Their width."""
MARGIN = 96
"""Pixels of the canvas on each side of the frame."""
ROWS = HEIGHT + 2 * MARGIN
"""Height of the canvas."""
COLUMNS = WIDTH + 2 * MARGIN
"""Width of the canvas."""
CENTRE = np.array([COLUMNS / 2, ROWS / 2])
"""The middle of the canvas."""
TIMES = (-1, 0, 1)
"""Times of the frames of a training clip; the middle one has the mask."""
_MIN_BLUR_LENGTH = 1.5
"""Motion blur that is shorter than this (px) is skipped."""
_MAX_BLUR_LENGTH = 25
"""Longer motion blur (px) is cut to this length."""

Image = NDArray[np.uint8]
"""(H, W, 3) RGB."""
Mask = NDArray[np.uint8]
"""(H, W) 0 to 255."""
Pose = NDArray[np.float64]
"""(3, 3) projective transform from the canvas to a frame."""


@dataclass(eq=False)
class Layer:
    """A texture with its opacity and its pose in each frame."""

    texture: Image
    alpha: Mask | None
    """Opacity; None if the layer fills the frame."""
    poses: Sequence[Pose]
    """One per frame."""
    mask: Mask | None = None
    """Where the layer occludes those behind it in the ground truth; None for nowhere."""
    is_object: bool = False
    """Whether `mask` belongs to the object."""
    alphas: Sequence[Mask] | None = None
    """One `alpha` per frame, for layers that change their shape."""
    postprocess: Callable[[list[Image]], None] | None = None
    """Modifies the frames after this layer has been rendered."""
    is_tiled: bool = False
    """Whether the texture repeats."""


def make_translation(x: float, y: float) -> Pose:
    """Return the transform that translates by (x, y)."""
    return np.array([[1, 0, x], [0, 1, y], [0, 0, 1.0]])


def make_similarity(
    centre: ArrayLike, angle: float, scale: float, scale_y: float | None = None
) -> Pose:
    """Return the transform that scales, then rotates by `angle` radians around `centre`."""
    x, y = np.asarray(centre, float)
    cos = math.cos(angle)
    sin = math.sin(angle)
    rotation = np.array([[cos, -sin, 0], [sin, cos, 0], [0, 0, 1.0]])
    size = np.diag([scale, scale if scale_y is None else scale_y, 1.0])
    return make_translation(x, y) @ rotation @ size @ make_translation(-x, -y)


def measure_velocity(poses: Sequence[Pose], x: float, y: float) -> NDArray[np.float64]:
    """Return how far a point of the canvas moves from the middle frame to the last one, (2,)."""
    start = poses[1] @ [x, y, 1]
    end = poses[2] @ [x, y, 1]
    motion: NDArray[np.float64] = end[:2] / end[2] - start[:2] / start[2]
    return motion


def make_empty_mask() -> Mask:
    """Return an empty mask of the size of the canvas."""
    return np.zeros((ROWS, COLUMNS), np.uint8)


def fill_polygon(image: NDArray[np.uint8], polygon: ArrayLike, colour: ArrayLike = 255) -> None:
    """Fill the polygon `polygon` in `image`, with anti-aliasing."""
    sixteenths = np.round(np.asarray(polygon) * 16).astype(np.int32)
    cv2.fillPoly(image, [sixteenths], np.atleast_1d(colour).tolist(), cv2.LINE_AA, 4)


def sample_surface(
    rng: Generator,
    bank: textures.Bank,
    contrast: float | None = None,
    *,
    texture: textures.Texture | None = None,
    scale: float | None = None,
) -> Image:
    """Return a random crop of a texture at canvas size, its contrast multiplied by `contrast`."""
    if texture is None:
        texture = bank[rng.integers(len(bank))]
    if scale is None:
        scale = log_uniform(rng, 0.4, 1.0)
    width = int(COLUMNS * scale)
    height = int(ROWS * scale)
    x = rng.integers(0, textures.WIDTH - width + 1)
    y = rng.integers(0, textures.HEIGHT - height + 1)
    mirror = rng.random()
    part = texture[y : y + height, x : x + width]
    if mirror < 0.33:
        part = part[:, ::-1]
    elif mirror < 0.66:
        part = part[::-1]
    resized = cv2.resize(part, (COLUMNS, ROWS), interpolation=cv2.INTER_LINEAR)
    image = np.asarray(resized, np.uint8)
    if contrast is None:
        return image
    mean = image[::8, ::8].reshape(-1, 3).mean(0)
    shifted = mean + rng.normal(0, 12, 3)
    levels = (np.arange(256)[:, None] - mean) * contrast + shifted
    return np.asarray(cv2.LUT(image, np.clip(levels, 0, 255).astype(np.uint8)[None]))


def apply_motion_blur(image: NDArray[np.uint8], motion: NDArray[np.float64]) -> NDArray[np.uint8]:
    """Return `image` blurred along `motion`, (2,) in pixels; the same object for little motion."""
    length = math.hypot(*motion)
    if length < _MIN_BLUR_LENGTH:
        return image
    length = min(length, _MAX_BLUR_LENGTH)
    side = int(length) // 2 * 2 + 3
    middle = side // 2
    angle = math.atan2(motion[1], motion[0])
    x = length / 2 * math.cos(angle)
    y = length / 2 * math.sin(angle)
    ends = [(round((middle + s * x) * 16), round((middle + s * y) * 16)) for s in (1, -1)]
    kernel = np.zeros((side, side), np.float32)
    cv2.line(kernel, ends[0], ends[1], [1.0], 1, cv2.LINE_AA, 4)
    kernel = kernel / max(float(kernel.sum()), 1e-6)
    return np.asarray(cv2.filter2D(image, -1, kernel, borderType=cv2.BORDER_REFLECT))


def render_layer(
    layer: Layer, frames: Sequence[Image], id_maps: Sequence[NDArray[Any] | None], value: int
) -> None:
    """Composite a layer over the frames.

    `id_maps` has an array (H, W) for each frame that needs one; it gets `value` where the layer
    occludes those behind it.
    """
    height, width = frames[0].shape[:2]
    border = cv2.BORDER_WRAP if layer.is_tiled else cv2.BORDER_REFLECT_101
    if layer.alpha is None:
        for frame, pose in zip(frames, layer.poses, strict=True):
            frame[:] = _warp(layer.texture, pose, (width, height), border)
        return
    outside = cv2.BORDER_WRAP if layer.is_tiled else cv2.BORDER_CONSTANT
    x, y, w, h = cv2.boundingRect(layer.alpha)
    if not w:
        return
    corners = np.array([[x, x + w, x + w, x], [y, y, y + h, y + h], [1.0] * 4])
    for t, (frame, pose) in enumerate(zip(frames, layer.poses, strict=True)):
        alpha = layer.alpha if layer.alphas is None else layer.alphas[t]
        if layer.is_tiled:
            left = top = 0
            right = width
            bottom = height
        else:
            left, top, right, bottom = _find_bounding_box(pose @ corners, width, height)
        if right <= left or bottom <= top:
            continue
        size = right - left, bottom - top
        place = make_translation(-left, -top) @ pose
        opacity = _warp(alpha, place, size, outside)
        texture = _warp(layer.texture, place, size, border)
        under = frame[top:bottom, left:right]
        weight = opacity.astype(np.float32) * (1 / 255)
        under[:] = cv2.blendLinear(texture, np.ascontiguousarray(under), weight, 1 - weight)
        id_map = id_maps[t]
        if id_map is not None and layer.mask is not None:
            is_same = layer.mask is layer.alpha
            hidden = opacity if is_same else _warp(layer.mask, place, size, outside)
            id_map[top:bottom, left:right][hidden > 127] = value


def _warp(image: Image, pose: Pose, size: tuple[int, int], border: int) -> Image:
    warped = cv2.warpPerspective(image, pose, size, flags=cv2.INTER_LINEAR, borderMode=border)
    return np.asarray(warped)


def _find_bounding_box(
    corners: NDArray[np.float64], width: int, height: int
) -> tuple[int, int, int, int]:
    """Return the bounding box in the frame of `corners` (3, 4): left, top, right, bottom."""
    if (corners[2] < 0.05).any():  # one lies behind the camera
        return 0, 0, width, height
    points = corners[:2] / corners[2]
    left, top = np.maximum(np.floor(points.min(1)).astype(int) - 1, 0).tolist()
    right, bottom = (np.ceil(points.max(1)).astype(int) + 2).tolist()
    return left, top, min(right, width), min(bottom, height)
