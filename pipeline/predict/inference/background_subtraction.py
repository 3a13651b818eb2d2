"""What networks miss of the things that move before a camera that stands still.

Of several things, they mark the fastest and nearest, and nothing that is only a few pixels large,
such as fish in a tank. But if the camera stands still, other frames show what is behind them, and
what differs from that moves.
"""

from collections.abc import Generator, Iterator
from itertools import islice, repeat
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.io.memory import Image
from vsodpipe.predict.inference.frame_predictor import Saliency
from vsodpipe.predict.inputs.video_source import Film
from vsodpipe.runtime.background import read_ahead

WIDTH = 432
"""Longer side at which frames are compared."""
VIEWS, APART = 16, 64
"""Frames that a background is computed from, and the largest distance between them."""
USUAL, STILL = 0.6, 9
"""What is usual at a pixel: this share of the views differ less from the background. If the camera
stands still, that is up to `STILL` grey levels at three of four pixels."""
LEAST, SPREAD = 14, 2
"""What moves differs by so many grey levels, and by this many times what is usual there."""
SMALL, LARGE = 0.08, 0.4
"""Longest side as a share of `WIDTH`: of small things, which networks blur, and of any missed."""
COVERED, TINY = 0.4, 0.05
"""A thing is missed if the network marks less of it than this share: with a shadow, it marks half.
Specks, smaller than this share of the largest thing, do not count."""
AROUND = np.ones((3, 3), np.uint8)


class Background:
    """What a fixed camera sees behind all that moves."""

    def __init__(self, views: NDArray[np.uint8]) -> None:
        """Use some frames, (N, h, w, 3)."""
        self.picture = np.median(views, 0).astype(np.float32)
        differences = np.abs(views - self.picture).max(-1)
        usual = np.quantile(differences, USUAL, 0).astype(np.float32)
        self.is_fixed = bool(np.percentile(usual, 75) <= STILL)
        self._least = LEAST + SPREAD * cv2.blur(usual, (3, 3))

    def corrected(self, saliency: Saliency, img: Image) -> Saliency:
        """Return the map of a frame, (H, W) in 0..1: missed things added, small ones sharper."""
        small = _small(img)
        change = np.abs(small - self.picture).max(-1) / self._least
        marked = cv2.resize(saliency, change.shape[::-1]) > 0.5
        moving = (marked | (change > 1)).astype(np.uint8)
        _, things, about, _ = cv2.connectedComponentsWithStats(moving)
        length, area = about[:, 2:4].max(1) / WIDTH, about[:, 4]
        share = np.bincount(things.ravel(), marked.ravel(), len(area)) / area
        # what has left its place is a thing in the background, not in the frame: compare the edges
        outline = (moving > cv2.erode(moving, AROUND)) * (_edges(small) - _edges(self.picture))
        is_here = np.bincount(things.ravel(), outline.ravel(), len(area)) > 0
        is_thing = is_here & (area > max(TINY * area[1:].max(initial=0), 8))
        is_thing[0] = False  # the ground

        def inside(chosen: NDArray[np.bool_]) -> Saliency:
            around = cv2.dilate((chosen & is_thing)[things].astype(np.float32), AROUND)
            return np.asarray(cv2.resize(around, saliency.shape[::-1]), np.float32)

        levels = cv2.resize((change - 0.5).clip(0, 1), saliency.shape[::-1])
        missed = inside((length < LARGE) & (share < COVERED))
        return np.where(inside(length < SMALL) > 0.5, levels, np.maximum(saliency, missed * levels))


def backgrounds(film: Film, start: int = 0) -> Generator[Background | None]:
    """Yield the background of each frame from number `start` on, None if the camera moves.

    It is that of a thousand frames around. Short films have none, nor streams, read only once.
    """
    if film.is_stream or film.length < VIEWS:
        yield from repeat(None)
    step = film.length // (VIEWS * -(-film.length // (VIEWS * APART)))
    background, last = None, 0
    with read_ahead(_parts(film, step), 1) as parts:
        for background in parts:
            last += VIEWS * step
            yield from repeat(background, min(last - start, VIEWS * step))  # none if negative
    yield from repeat(background)


def _parts(film: Film, step: int) -> Iterator[Background | None]:
    """Yield the background of each `VIEWS` frames, which are `step` apart."""
    images = film.some(range(0, film.length, step))
    while len(views := [_small(image) for image in islice(images, VIEWS)]) == VIEWS:
        are_alike = len({view.shape for view in views}) == 1  # else reading the film says why
        # every ninth pixel is enough to tell whether the camera stands still
        is_fixed = are_alike and Background(np.stack(views)[:, ::3, ::3]).is_fixed
        yield Background(np.stack(views)) if is_fixed else None


def _small(image: Image) -> Image:
    """Return a frame at the size at which frames are compared."""
    height, width = image.shape[:2]
    scale = WIDTH / max(height, width)
    size = (max(1, round(width * scale)), max(1, round(height * scale)))
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA), np.uint8)


def _edges(image: NDArray[Any]) -> NDArray[Any]:
    """Return how much the colours around each pixel differ, (H, W)."""
    return np.max(cv2.morphologyEx(image.astype(np.float32), cv2.MORPH_GRADIENT, AROUND), -1)
