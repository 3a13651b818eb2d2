"""Background subtraction, to add what networks miss in videos from a static camera.

Of several objects, networks segment the fastest and nearest, and none that is only a few pixels
large, such as fish in a tank. With a static camera, the median of many frames shows the background,
and what differs from it moves.
"""

import math
from collections.abc import Generator, Iterator
from itertools import islice, repeat
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.io.image_arrays import Image
from vsodpipe.predict.inference.frame_predictor import Saliency
from vsodpipe.predict.inputs.video_source import VideoSource
from vsodpipe.runtime.background import read_ahead

WORKING_SIDE = 432
"""Longer side at which frames are compared."""
FRAMES_PER_BACKGROUND = 16
"""Frames that one background is the median of."""
MAX_FRAME_STRIDE = 64
"""Largest distance between them."""
NOISE_QUANTILE = 0.6
"""The noise of a pixel is this quantile of its differences from the background."""
MAX_STATIC_NOISE = 9
"""The camera is static if three of four pixels have at most this noise, in grey levels."""
MIN_DIFFERENCE = 14
"""Grey levels by which a moving pixel differs from the background, besides its noise."""
NOISE_FACTOR = 2
"""Multiple of a pixel's noise that is added to `MIN_DIFFERENCE`."""
MAX_SMALL_SIDE = 0.08
"""Networks blur components up to this share of `WORKING_SIDE`, so their saliency is replaced."""
MAX_MISSED_SIDE = 0.4
"""Larger components, as a share of `WORKING_SIDE`, are never added."""
MAX_MISSED_COVERAGE = 0.4
"""A component is missed if the network segments less of it; with a shadow, it segments half."""
MIN_RELATIVE_AREA = 0.05
"""Components are ignored up to this share of the largest one."""
MIN_AREA = 8
"""Components are ignored up to so many pixels."""
KERNEL = np.ones((3, 3), np.uint8)


class Background:
    """What a static camera sees behind all that moves, estimated from `frames` (N, h, w, 3)."""

    def __init__(self, frames: NDArray[np.uint8]) -> None:
        self.image = np.median(frames, 0).astype(np.float32)
        differences = np.abs(frames - self.image).max(-1)
        noise = np.quantile(differences, NOISE_QUANTILE, 0).astype(np.float32)
        self.is_static = bool(np.percentile(noise, 75) <= MAX_STATIC_NOISE)
        self._threshold = MIN_DIFFERENCE + NOISE_FACTOR * cv2.blur(noise, (3, 3))

    def refine(self, saliency: Saliency, img: Image) -> Saliency:
        """Add missed objects to the `saliency` (H, W) of `img`, and sharpen small ones."""
        small = _downscale(img)
        change = np.abs(small - self.image).max(-1) / self._threshold
        segmented = cv2.resize(saliency, change.shape[::-1]) > 0.5
        moving = (segmented | (change > 1)).astype(np.uint8)
        _, labels, stats, _ = cv2.connectedComponentsWithStats(moving)
        side = stats[:, [cv2.CC_STAT_WIDTH, cv2.CC_STAT_HEIGHT]].max(1) / WORKING_SIDE
        area = stats[:, cv2.CC_STAT_AREA]
        coverage = np.bincount(labels.ravel(), segmented.ravel(), len(area)) / area
        # an object that has left its place leaves a ghost, whose edges are in the background
        boundary = moving > cv2.erode(moving, KERNEL)
        edge_gain = boundary * (_detect_edges(small) - _detect_edges(self.image))
        is_in_frame = np.bincount(labels.ravel(), edge_gain.ravel(), len(area)) > 0
        min_area = max(MIN_RELATIVE_AREA * area[1:].max(initial=0), MIN_AREA)
        is_object = is_in_frame & (area > min_area)
        is_object[0] = False  # the background

        def to_mask(is_chosen: NDArray[np.bool_]) -> Saliency:
            dilated = cv2.dilate((is_chosen & is_object)[labels].astype(np.float32), KERNEL)
            return np.asarray(cv2.resize(dilated, saliency.shape[::-1]), np.float32)

        foreground = cv2.resize((change - 0.5).clip(0, 1), saliency.shape[::-1])
        missed = to_mask((side < MAX_MISSED_SIDE) & (coverage < MAX_MISSED_COVERAGE))
        is_small = to_mask(side < MAX_SMALL_SIDE) > 0.5
        return np.where(is_small, foreground, np.maximum(saliency, missed * foreground))


def estimate_backgrounds(source: VideoSource, start: int = 0) -> Generator[Background | None]:
    """Yield the background of each frame of `source` from `start` on; None if the camera moves.

    One background serves up to a thousand frames. Short videos have none, nor do streams, which can
    be read only once.
    """
    if source.is_stream or source.length < FRAMES_PER_BACKGROUND:
        yield from repeat(None)
    sections = math.ceil(source.length / (FRAMES_PER_BACKGROUND * MAX_FRAME_STRIDE))
    stride = source.length // (FRAMES_PER_BACKGROUND * sections)
    section_length = FRAMES_PER_BACKGROUND * stride
    background = None
    end = 0
    with read_ahead(_estimate_sections(source, stride), 1) as backgrounds:
        for background in backgrounds:
            end += section_length
            yield from repeat(background, min(end - start, section_length))  # none if negative
    yield from repeat(background)


def _estimate_sections(source: VideoSource, stride: int) -> Iterator[Background | None]:
    """Yield the background of each `FRAMES_PER_BACKGROUND` frames, which are `stride` apart."""
    images = source.read_selected(range(0, source.length, stride))
    while True:
        frames = [_downscale(image) for image in islice(images, FRAMES_PER_BACKGROUND)]
        if len(frames) < FRAMES_PER_BACKGROUND:
            return
        has_one_size = len({frame.shape for frame in frames}) == 1  # else decoding raises an error
        # every ninth pixel is enough to tell whether the camera is static
        is_static = has_one_size and Background(np.stack(frames)[:, ::3, ::3]).is_static
        yield Background(np.stack(frames)) if is_static else None


def _downscale(image: Image) -> Image:
    """Return a frame at the size at which frames are compared."""
    height, width = image.shape[:2]
    scale = WORKING_SIDE / max(height, width)
    size = (max(1, round(width * scale)), max(1, round(height * scale)))
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA), np.uint8)


def _detect_edges(image: NDArray[Any]) -> NDArray[Any]:
    """Return the morphological gradient (H, W), the largest of the three channels."""
    return np.max(cv2.morphologyEx(image.astype(np.float32), cv2.MORPH_GRADIENT, KERNEL), -1)
