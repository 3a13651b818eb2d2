"""Random textures: clouds, overlapping shapes, regular patterns and nearly flat colours."""

import math

import cv2
import numpy as np
from numpy.random import Generator
from numpy.typing import NDArray

from vsodpipe.synthetic.chance import log_uniform

Texture = NDArray[np.uint8]
"""(448, 704, 3) RGB."""
Bank = NDArray[np.uint8]
"""(N, 448, 704, 3): the textures of all clips."""

HEIGHT = 448
"""Height of a texture in pixels."""
WIDTH = 704
"""Its width."""
BANK = (300, HEIGHT, WIDTH, 3)
"""Shape of the textures that all clips share."""
PALETTE_SIZE = 12
"""Colours in the palette of a texture."""


def fill_bank(bank: Bank) -> Bank:
    """Render the textures that all clips share into `bank`, of shape BANK; return it."""
    rng = np.random.default_rng(5)
    for number in range(len(bank)):
        bank[number] = sample_texture(rng)
    return bank


def sample_texture(rng: Generator) -> Texture:
    """Return a texture of a random kind, (448, 704, 3) RGB."""
    kind = rng.random()
    palette = _sample_palette(rng)
    if kind < 0.3:
        image = _sample_clouds(rng, palette)
    elif kind < 0.7:
        image = _sample_shapes(rng, palette)
    elif kind < 0.85:
        image = _sample_pattern(rng, palette)
    else:
        image = _sample_gradient(rng, palette)
    if rng.random() < 0.3:  # large areas of light and shade
        image = image * np.exp(_sample_noise(rng, 2.2, 0.05) * rng.uniform(0.05, 0.35))[..., None]
    pixels = np.clip(image, 0, 255).astype(np.uint8)
    if rng.random() < 0.35:  # finer structure: mirrored, then halved
        mirrored = np.pad(pixels, ((0, HEIGHT), (0, WIDTH), (0, 0)), "symmetric")
        halved = cv2.resize(mirrored, (WIDTH, HEIGHT), interpolation=cv2.INTER_AREA)
        pixels = np.asarray(halved, np.uint8)
    return pixels


def _sample_noise(
    rng: Generator, falloff: float, cutoff: float = 0.25, stretch: float = 1.0
) -> NDArray[np.float32]:
    """Return noise (448, 704) with mean 0 and standard deviation 1.

    Its amplitude falls with frequency**`falloff`, and ends near `cutoff` cycles per pixel.
    """
    y = np.fft.fftfreq(HEIGHT)[:, None]
    x = np.fft.rfftfreq(WIDTH)[None]
    frequency = np.hypot(y * stretch, x / stretch)
    shape = np.exp(-((frequency / cutoff) ** 2)) / (frequency + 0.004) ** falloff
    shape[0, 0] = 0
    white = rng.standard_normal((HEIGHT, WIDTH), dtype=np.float32)
    noise = np.fft.irfft2(np.fft.rfft2(white) * shape, s=(HEIGHT, WIDTH))
    return np.asarray(noise / noise.std(), np.float32)


def _sample_palette(rng: Generator) -> NDArray[np.float64]:
    """Return colours (12, 3) that go together: shades of one colour, or of grey."""
    base = rng.uniform(20, 235, 3)
    spread = rng.uniform(10, 70)
    grey = (
        rng.uniform(20, 235, (PALETTE_SIZE, 1)) if rng.random() < 0.5 else np.asarray(base.mean())
    )
    tint = base if rng.random() < 0.6 else base.mean()
    return np.clip(tint * 0.5 + grey * 0.5 + rng.normal(0, spread, (PALETTE_SIZE, 3)), 0, 255)


def _sample_clouds(rng: Generator, palette: NDArray[np.float64]) -> NDArray[np.float64]:
    clouds = _sample_noise(
        rng, rng.uniform(0.7, 2), log_uniform(rng, 0.04, 0.4), log_uniform(rng, 0.5, 2)
    )
    light = clouds[..., None] * rng.uniform(4, 45) * (0.8 + 0.2 * rng.standard_normal(3))
    return palette[0] + light + _sample_noise(rng, 1.2)[..., None] * rng.normal(0, 5, 3)


def _sample_shapes(rng: Generator, palette: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return shapes of one kind that occlude one another, the small ones in front (dead leaves)."""
    image = np.full((HEIGHT, WIDTH, 3), palette[0], np.uint8)
    smallest = log_uniform(rng, 2, 12)
    count = int(log_uniform(rng, 150, 1500))
    kind = rng.integers(3)
    orientation = rng.uniform(0, 180)
    tail = (rng.random(count) + 1e-3) ** (-1 / rng.uniform(1.2, 2.5))  # few are large
    for radius in np.sort(np.minimum(smallest * tail, 130))[::-1]:
        place = (int(rng.uniform(0, WIDTH)), int(rng.uniform(0, HEIGHT)))
        colour = palette[rng.integers(PALETTE_SIZE)] * rng.uniform(0.8, 1.15)
        if kind == 0:
            axes = (int(radius) + 1, int(radius * rng.uniform(0.2, 1)) + 1)
            angle = rng.uniform(0, 360)
            cv2.ellipse(image, place, axes, angle, 0, 360, colour.tolist(), -1, cv2.LINE_AA)
            continue
        if kind == 1:
            sides = (2 * radius, 2 * radius * rng.uniform(0.2, 1))
            corners = cv2.boxPoints((place, sides, orientation + rng.integers(2) * 90))
        else:
            number = rng.integers(3, 7)
            angles = np.sort(rng.uniform(0, 2 * math.pi, number))
            star = np.stack([np.cos(angles), np.sin(angles)], -1) * radius
            corners = star * rng.uniform(0.5, 1.2, (number, 1)) + place
        cv2.fillPoly(image, [corners.astype(np.int32)], colour.tolist(), cv2.LINE_AA)
    grain = _sample_noise(rng, rng.uniform(0.5, 1.5), 0.4)
    return image + grain[..., None] * log_uniform(rng, 1, 15)


def _sample_pattern(rng: Generator, palette: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return bricks, windows or stripes."""
    image = np.full((HEIGHT, WIDTH, 3), palette[0], np.uint8)
    width = int(log_uniform(rng, 8, 90))
    height = int(log_uniform(rng, 8, 90))
    gap = int(rng.uniform(1, min(width, height) * 0.6)) + 1
    is_staggered = rng.random() < 0.5
    for row, y in enumerate(range(0, HEIGHT, height)):
        shift = (row % 2) * width // 2 if is_staggered else 0
        for x in range(-width + shift, WIDTH + shift, width):
            colour = palette[1 + rng.integers(3)].tolist()
            cv2.rectangle(image, (x, y), (x + width - gap, y + height - gap), colour, -1)
    return image + _sample_noise(rng, 1.2, 0.4)[..., None] * log_uniform(rng, 1, 20)


def _sample_gradient(rng: Generator, palette: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return sky, paint or water: a gradient and little else."""
    across, down = rng.normal(0, 25, 2)
    y, x = np.mgrid[:HEIGHT, :WIDTH].astype(np.float32)
    slope = (x / WIDTH - 0.5) * across + (y / HEIGHT - 0.5) * down
    grain = _sample_noise(rng, 1.8, 0.2) * log_uniform(rng, 0.7, 7)
    return palette[0] + slope[..., None] + grain[..., None]
