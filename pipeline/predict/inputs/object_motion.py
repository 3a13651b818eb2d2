"""Whether a segmented object moves by itself, or only with the camera.

The camera's motion is a homography, fitted to the flow outside the object. A pixel moves by itself
if its flow differs from the camera's, and also explains the other frame better. Slow objects show
over a longer distance in time.
"""

from collections import deque
from collections.abc import Sequence
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows import warping
from vsodpipe.flows.engines.dis import MIN_SIDE
from vsodpipe.io.image_arrays import Image

WORKING_SIDE = 432
"""Longer side at which frames are compared, at most; the distances below are in its pixels."""
MAX_FRAME_GAP = 8
"""Longest distance between two frames that are compared."""
MAX_PAN = 0.1
"""How far the camera may have moved between them, as a share of the shorter side."""
MIN_RESIDUAL_FLOW = 0.7
"""Difference between the flow of a moving pixel and the camera's."""
MIN_PHOTOMETRIC_GAIN = 2.0
"""Grey levels by which its flow explains the other frame better."""
MIN_MOVING_SHARE = 0.01
"""Share of the object that has to move."""
MIN_MOVING_PIXELS = 4
"""The same for tiny objects."""
CHECK_INTERVAL = 4
"""Distance between the checks of an object that moves, as long as its mask stays alike."""
GRID_SPACING = 8
"""Spacing of the points that the camera's motion is fitted to."""
MAX_INLIER_RESIDUAL = 1.0
"""Largest residual of a point of the background."""

Mask = NDArray[np.bool_]


class Comparison(NamedTuple):
    """What moves by itself between two frames, and how far the camera moves."""

    moving: Mask
    pan: float


class ObjectMotion:
    """Examines the distinct frames of a video in order."""

    def __init__(self) -> None:
        self._dis: Any = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST)
        self._dis.setFinestScale(1)
        self._history: deque[NDArray[Any]] = deque(maxlen=MAX_FRAME_GAP)
        self._moving_objects: list[Mask] = []
        self._unchecked = 0

    def find_static_objects(self, img: Image, masks: Sequence[Mask]) -> list[bool]:
        """Return for each mask of the next frame whether it has an object that does not move."""
        grey = _to_small_grey(img)
        size = grey.shape[::-1]
        objects = [cv2.resize(mask.view(np.uint8) * 255, size) > 0 for mask in masks]
        is_alike = self._moving_objects and all(
            map(_is_alike, objects, self._moving_objects, strict=False)
        )
        if is_alike and self._unchecked < CHECK_INTERVAL - 1:
            is_static = [False] * len(objects)
            self._unchecked += 1
        else:
            is_static = self._check_objects(grey, objects)
            self._moving_objects = [] if any(is_static) else objects
            self._unchecked = 0
        self._history.append(grey)
        return is_static

    def _check_objects(self, grey: NDArray[Any], objects: Sequence[Mask]) -> list[bool]:
        """Compare a frame with the one before and, if an object rests, with an earlier one."""
        is_static = [bool(mask.any()) for mask in objects]
        gap = 1
        while any(is_static) and self._history:
            background = ~np.any(objects, axis=0)
            moving, pan = self._compare_frames(grey, self._history[-gap], background)
            for number, mask in enumerate(objects):
                is_static[number] &= not _is_moving(mask, moving)
            longer = min(len(self._history), int(MAX_PAN * min(grey.shape) / max(pan, 1)))
            if gap > 1 or longer <= 1:
                break
            gap = longer
        return is_static

    def _compare_frames(
        self, now: NDArray[Any], earlier: NDArray[Any], background: Mask
    ) -> Comparison:
        grid = warping.make_pixel_grid(*now.shape)
        by_flow = grid + self._dis.calc(now, earlier, None)
        points = np.zeros_like(background)
        points[GRID_SPACING // 2 :: GRID_SPACING, GRID_SPACING // 2 :: GRID_SPACING] = True
        if (points & background).sum() >= 0.1 * points.sum():
            points &= background
        by_camera = warping.fit_camera(by_flow, points, MAX_INLIER_RESIDUAL)

        def measure_error(positions: NDArray[Any]) -> NDArray[Any]:
            warped = warping.warp_image(earlier, positions)
            return cv2.blur(cv2.absdiff(now, warped).astype(np.float32), (5, 5))

        differs = cv2.magnitude(*cv2.split(by_flow - by_camera)) > MIN_RESIDUAL_FLOW
        moving = (
            warping.is_inside(by_camera, margin=1)
            & differs
            & (measure_error(by_camera) - measure_error(by_flow) > MIN_PHOTOMETRIC_GAIN)
        )
        pan = float(np.linalg.norm((by_camera - grid)[points], axis=1).mean())
        return Comparison(moving, pan)


def _is_alike(mask: Mask, earlier: Mask) -> bool:
    return bool(2 * (mask & earlier).sum() >= (mask | earlier).sum())


def _is_moving(mask: Mask, moving: Mask) -> bool:
    return bool((mask & moving).sum() >= max(MIN_MOVING_PIXELS, MIN_MOVING_SHARE * mask.sum()))


def _to_small_grey(img: Image) -> NDArray[Any]:
    """Return a frame in grey, smoothed against noise, at a size that DIS can take."""
    height, width = img.shape[:2]
    scale = min(1.0, WORKING_SIDE / max(height, width))
    size = [max(MIN_SIDE, round(side * scale)) for side in (width, height)]
    grey = cv2.resize(cv2.cvtColor(img, cv2.COLOR_RGB2GRAY), size, interpolation=cv2.INTER_AREA)
    return cv2.GaussianBlur(grey, (0, 0), 0.8)
