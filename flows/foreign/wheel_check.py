"""Test whether supplied flow images follow the standard colour wheel (`follows_wheel`).

Only such images can be recoloured after a flip or rotation. Other programs swap red and blue, or
take the angle itself for the hue, as HSV images do. So the direction that each colour stands for is
compared with the motion that DIS finds. Opposite directions count as equal, since backward flow
turns as forward flow does.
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
HSV_MARGIN = 0.5
"""Degrees by which the hue itself must fit better for the images to count as HSV."""
MIN_BRIGHTNESS = 160
"""Median of the brightest channel below which an image is dark. On the wheel, it is 255."""

FramesWithImage = tuple[Image, Image, Image]
"""Two consecutive frames, and the flow image of the first."""


def follows_wheel(pairs: Iterable[FramesWithImage]) -> bool | None:
    """Return whether the flow images follow the standard wheel; None if no pair shows motion."""
    measured = (_measure_errors(*pair) for pair in pairs)
    errors = list(islice(filter(None, measured), DECIDING_PAIRS))
    if not errors:
        return None
    wheel_errors, hsv_errors = np.transpose(errors)
    is_hsv = np.median(wheel_errors - hsv_errors) > HSV_MARGIN
    return bool(np.median(wheel_errors) <= MAX_ERROR and not is_hsv)


def shrink_image(image: Image, native_size: tuple[int, int]) -> Image:
    """Return a small copy in the native shape, to which the directions of colours refer."""
    scale = min(1, MAX_SIDE / max(native_size))
    size = [max(1, round(side * scale)) for side in native_size[::-1]]
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA), np.uint8)


def _measure_errors(first: Image, second: Image, image: Image) -> tuple[float, float] | None:
    """Return the mean error in degrees by the wheel, and as HSV; None without clear motion."""
    if np.median(image.max(axis=2)) < MIN_BRIGHTNESS:
        return OUTLIER_ERROR, OUTLIER_ERROR
    ((forward, backward),) = flows.create("dis").clip([first, second], "both")
    lengths = np.linalg.norm(forward, axis=2)
    chroma = np.ptp(image, axis=2)
    is_used = _find_large(lengths, MIN_MOTION) & _find_large(chroma, MIN_CHROMA)
    is_used &= ~find_occlusion(forward, backward)
    if is_used.sum() < MIN_PIXELS:
        return None
    u, v = forward[is_used].T
    directions = np.degrees(np.arctan2(v, u))
    hues = cv2.cvtColor(image.astype(np.float32), cv2.COLOR_RGB2HSV)[is_used][:, 0]
    wheel_error = _compare_directions(colour.decode_hues(hues), directions)
    return wheel_error, _compare_directions(hues, directions)


def _find_large(values: NDArray[np.generic], minimum: float) -> NDArray[np.bool_]:
    largest = float(np.quantile(values.astype(np.float32), 0.999))
    return np.greater(values, max(minimum, MOVING_SHARE * largest))


def _compare_directions(first: NDArray[np.floating], second: NDArray[np.floating]) -> float:
    """Return the mean angle between two sets of lines, whose directions are given in degrees."""
    angles = np.abs((first - second + 90) % 180 - 90)
    return float(np.minimum(angles, OUTLIER_ERROR).mean())
