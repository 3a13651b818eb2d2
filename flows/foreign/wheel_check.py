"""Test whether supplied flow images follow the standard colour wheel (`follows_wheel`).

Only such images can be recoloured after a flip or rotation. Other programs swap red and blue, or
take the angle itself for the hue, as HSV images do. So the direction that each colour stands for is
compared with the motion that DIS finds. Backward flow turns as forward flow does, so it may point
the opposite way. But swapping red and blue reverses some directions too, and keeps others. So the
standard wheel also has to fit better than the swapped one.
"""

from collections.abc import Iterable
from itertools import islice

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe import flows
from vsodpipe.flows import Image, colour
from vsodpipe.flows.occlusion import find_occlusion

SAMPLED_PAIRS = 12
"""Frame pairs of a dataset that are examined at most."""
DECIDING_PAIRS = 5
"""Pairs with motion after which no further ones are read."""
MAX_SIDE = 320
"""Longest side (px) at which the motion is estimated."""
MIN_MOTION = 0.25
"""Motion (px at that size) below which its direction is noise."""
MIN_CHROMA = 20
"""Difference between the channels of a pixel below which its hue is noise."""
MOVING_SHARE = 0.3
"""Pixels count if their motion and their chroma have this share of the largest."""
MIN_PIXELS = 30
"""Such pixels that a pair needs."""
MAX_ERROR = 25.0
"""Error (degrees) up to which images follow the wheel. RAFT on DAVIS typically has 4, and 44 with
red and blue swapped."""
OUTLIER_ERROR = 45.0
"""Degrees at which the error of a pixel is cut off, so that failures of DIS do not decide."""
SWAP_MARGIN = 3.0
"""Degrees by which the standard wheel must fit better than that with red and blue swapped."""
BACKWARD_PENALTY = 6.0
"""Degrees that are added to the error of backward flow in that comparison, since it is rare."""
HSV_MARGIN = 0.5
"""Degrees by which the hue itself must fit better for the images to count as HSV."""
MIN_BRIGHTNESS = 160
"""Median of the brightest channel below which an image is dark. On the wheel, it is 255."""

FramesWithImage = tuple[Image, Image, Image]
"""Two consecutive frames, and the flow image of the first."""
_Errors = tuple[float, float]
"""The mean error in degrees of an image as forward flow, and as backward flow."""


def follows_wheel(pairs: Iterable[FramesWithImage]) -> bool | None:
    """Return whether the flow images follow the standard wheel.

    Returns None if no pair shows motion, or only in directions that fit the swapped wheel too.
    """
    measured = (_measure_errors(*pair) for pair in pairs)
    errors = list(islice(filter(None, measured), DECIDING_PAIRS))
    if not errors:
        return None
    wheel_errors, _, hsv_errors = np.min(errors, axis=2).T
    is_hsv = np.median(wheel_errors - hsv_errors) > HSV_MARGIN
    standard, swapped, _ = np.add(errors, (0, BACKWARD_PENALTY)).min(axis=2).mean(axis=0)
    is_swapped = standard - swapped > SWAP_MARGIN + BACKWARD_PENALTY
    if np.median(wheel_errors) > MAX_ERROR or is_hsv or is_swapped:
        return False
    return True if swapped - standard > SWAP_MARGIN else None


def shrink_image(image: Image, native_size: tuple[int, int]) -> Image:
    """Return a small copy in the native shape, to which the directions of colours refer."""
    scale = min(1, MAX_SIDE / max(native_size))
    size = [max(1, round(side * scale)) for side in native_size[::-1]]
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA), np.uint8)


def _measure_errors(first: Image, second: Image, image: Image) -> list[_Errors] | None:
    """Return the errors by the wheel, by the swapped one and as HSV; None without clear motion."""
    if np.median(image.max(axis=2)) < MIN_BRIGHTNESS:
        return [(OUTLIER_ERROR, OUTLIER_ERROR)] * 3
    ((forward, backward),) = flows.create("dis").clip([first, second], "both")
    lengths = np.linalg.norm(forward, axis=2)
    chroma = np.ptp(image, axis=2)
    is_used = _find_large(lengths, MIN_MOTION) & _find_large(chroma, MIN_CHROMA)
    is_used &= ~find_occlusion(forward, backward)
    if is_used.sum() < MIN_PIXELS:
        return None
    u, v = forward[is_used].T
    directions = np.degrees(np.arctan2(v, u))
    hsv = cv2.cvtColor(image.astype(np.float32), cv2.COLOR_RGB2HSV)
    hues = hsv[is_used][:, 0].astype(np.float32)
    swapped_hues = (240 - hues) % 360  # red is at 0 degrees, and blue at 240
    readings = colour.decode_hues(hues), colour.decode_hues(swapped_hues), hues
    return [
        (_compare_directions(shown, directions), _compare_directions(shown, directions + 180))
        for shown in readings
    ]


def _find_large(values: NDArray[np.generic], minimum: float) -> NDArray[np.bool_]:
    largest = float(np.quantile(values.astype(np.float32), 0.999))
    return np.greater(values, max(minimum, MOVING_SHARE * largest))


def _compare_directions(first: NDArray[np.floating], second: NDArray[np.floating]) -> float:
    """Return the mean angle between two sets of directions, which are given in degrees."""
    angles = np.abs((first - second + 180) % 360 - 180)
    return float(np.minimum(angles, OUTLIER_ERROR).mean())
