"""Effects that make synthetic frames harder: rippling water and leaves, smoke, noise, JPEG."""

import cv2
import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

from vsodpipe.synthetic import layers
from vsodpipe.synthetic.chance import log_uniform
from vsodpipe.synthetic.layers import Image, Layer, Mask, Pose
from vsodpipe.synthetic.outlines import sample_blob

Y, X = np.mgrid[: layers.HEIGHT, : layers.WIDTH].astype(np.float32)
"""Row and column of each pixel of a frame."""

_NOISE_MARGIN = 64
"""Pixels by which the noise is larger than a frame, so that random crops of it differ."""
_NOISE_SHAPE = (layers.HEIGHT + _NOISE_MARGIN, layers.WIDTH + _NOISE_MARGIN, 3)
_NOISE = np.random.default_rng(0).standard_normal(_NOISE_SHAPE).astype(np.float32)
"""Sensor noise, sampled once for speed."""
_OPAQUE_ALPHA = 185
"""Smoke with a higher alpha (of 255) removes the object behind it from the mask."""


def jitter_region(
    rng: Generator, mask: Mask, pose: Pose, strength: float, grain: int, frames: list[Image]
) -> None:
    """Perturb the pixels under `mask` with a smooth random warp, different in every frame.

    `strength` is in pixels; points `grain` pixels apart move independently.
    """
    coverage = cv2.blur(cv2.warpPerspective(mask, pose, (layers.WIDTH, layers.HEIGHT)), (9, 9))
    weight = coverage.astype(np.float32)[..., None] / 255
    for frame in frames:
        shape = layers.HEIGHT // grain + 2, layers.WIDTH // grain + 2, 2
        shift = _upsample(
            rng.normal(0, strength, shape), (layers.HEIGHT, layers.WIDTH), cv2.INTER_LINEAR
        )
        warp_in_place(frame, shift * weight)


def add_ripples(rng: Generator, frames: list[Image]) -> None:
    """Perturb everything above or below a random row, as water and leaves move."""
    grain = int(log_uniform(rng, 4, 26))
    strength = log_uniform(rng, 0.3, 3.5)
    edge = rng.uniform(-0.3, 0.7) * layers.HEIGHT
    below = rng.random() < 0.7
    weight = np.clip((Y - edge) / 20 if below else (edge - Y) / 20 + 3, 0, 1)[..., None]
    for frame in frames:
        shape = max(layers.HEIGHT // grain, 2), max(layers.WIDTH // grain, 2), 2
        shift = _upsample(
            rng.normal(0, strength, shape), (layers.HEIGHT, layers.WIDTH), cv2.INTER_CUBIC
        )
        warp_in_place(frame, shift * weight)


def sample_smoke(
    rng: Generator, centre: NDArray[np.float64], size: float, velocity: NDArray[np.float64]
) -> Layer:
    """Return smoke or dust around a point of the frame that moves by `velocity` per frame.

    It changes its shape; it occludes the object only where it is dense.
    """
    clouds = sum(sample_smooth_noise(rng, grain) * grain**0.5 for grain in (5, 14, 40, 110))
    clouds = np.asarray(clouds)
    clouds /= clouds.std()
    shape = layers.make_empty_mask()
    radii = size * rng.uniform(0.4, 1), size * rng.uniform(0.25, 0.7)
    layers.fill_polygon(
        shape, sample_blob(rng, centre + layers.MARGIN, radii, rng.normal(0, 0.4), 0.35)
    )
    softness = int(size * rng.uniform(0.1, 0.5)) * 2 + 3
    soft = cv2.blur(cv2.blur(shape, (softness, softness)), (softness, softness))
    density = np.clip(clouds * rng.uniform(0.05, 0.45) + rng.uniform(0.5, 1.1), 0, 1)
    alpha = np.clip(soft * density * log_uniform(rng, 0.35, 1.1), 0, 250)
    grey = rng.uniform(60, 250)
    tint = np.ones(3)
    if rng.random() < 0.4:
        tint = np.array([1, rng.uniform(0.8, 1), rng.uniform(0.6, 1)])
    light = (np.roll(clouds, 9, 0) * log_uniform(rng, 1, 25))[..., None]
    texture = np.clip(np.clip(grey * tint, 0, 255) + light, 0, 255).astype(np.uint8)
    growth = rng.normal(0, 0.03)
    corner = layers.make_translation(-layers.MARGIN, -layers.MARGIN)
    poses = [
        layers.make_translation(*velocity * t)
        @ layers.make_similarity(centre, 0, 1 + growth * t)
        @ corner
        for t in layers.TIMES
    ]
    grain = int(log_uniform(rng, 8, 50))
    strength = log_uniform(rng, 0.3, 4)
    y, x = np.mgrid[: layers.ROWS, : layers.COLUMNS].astype(np.float32)
    visible = alpha.astype(np.uint8)
    alphas = []
    for _ in layers.TIMES:
        coarse = rng.normal(0, strength, (layers.ROWS // grain + 2, layers.COLUMNS // grain + 2, 2))
        shift = _upsample(coarse, (layers.ROWS, layers.COLUMNS), cv2.INTER_LINEAR)
        moved = cv2.remap(visible, x + shift[..., 0], y + shift[..., 1], cv2.INTER_LINEAR)
        alphas.append(np.asarray(moved, np.uint8))
    thick = (alpha > _OPAQUE_ALPHA).astype(np.uint8) * 255
    return Layer(texture, visible, poses, thick, alphas=alphas)


def degrade_frames(rng: Generator, frames: list[Image]) -> None:
    """Add camera and codec artefacts in place: blur, noise, changing exposure, JPEG."""
    strength = log_uniform(rng, 0.3, 5)
    is_blurred = rng.random() < 0.4
    blur = rng.uniform(0.4, 1.3)
    gain = rng.normal(0, 0.02)
    offset = rng.normal(0, 1.5)
    quality = int(rng.uniform(35, 95)) if rng.random() < 0.3 else None
    for t, frame in zip(layers.TIMES, frames, strict=True):
        image = cv2.GaussianBlur(frame, (5, 5), blur) if is_blurred else frame
        y, x = rng.integers(_NOISE_MARGIN, size=2)
        noise = _NOISE[y : y + layers.HEIGHT, x : x + layers.WIDTH]
        changed = image * (1 + gain * t) + (offset * t + strength * noise)
        frame[:] = np.clip(changed, 0, 255)
        if quality is not None:
            data = cv2.imencode(".jpg", frame, [cv2.IMWRITE_JPEG_QUALITY, quality])[1]
            frame[:] = np.asarray(cv2.imdecode(data, cv2.IMREAD_COLOR))


def sample_smooth_noise(rng: Generator, grain: int) -> NDArray[np.float32]:
    """Return smooth noise on the canvas, with a wavelength of about `grain` pixels."""
    coarse = rng.standard_normal((layers.ROWS // grain + 2, layers.COLUMNS // grain + 2))
    return _upsample(coarse, (layers.ROWS, layers.COLUMNS), cv2.INTER_CUBIC)


def _upsample(
    coarse: NDArray[np.float64], size: tuple[int, int], interpolation: int
) -> NDArray[np.float32]:
    """Return an array resized to `size` (rows, columns)."""
    enlarged = cv2.resize(coarse.astype(np.float32), size[::-1], interpolation=interpolation)
    return np.asarray(enlarged, np.float32)


def warp_in_place(frame: Image, shift: NDArray[np.floating]) -> None:
    """Warp `frame` in place: each pixel takes the value at an offset of `shift` (H, W, 2)."""
    x = (X + shift[..., 0]).astype(np.float32)
    y = (Y + shift[..., 1]).astype(np.float32)
    frame[:] = cv2.remap(frame, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REFLECT_101)
