"""How much consecutive frames differ, measured on tiny grey copies of them."""

from typing import NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.io.image_arrays import Image

Thumbnail = NDArray[np.uint8]
"""Grey, (height, width)."""

MAX_BAR_LEVEL = 20
"""Brightest grey level of a black bar."""
MAX_BAR_SPREAD = 2
"""Largest difference between the grey levels of a bar."""
MIN_CONTRAST = 1.0
"""Standard deviation in grey levels below which a thumbnail shows nothing."""


class Change(NamedTuple):
    """The difference between two thumbnails."""

    level: float
    """Mean absolute difference in grey levels."""
    similarity: float
    """Their correlation within black bars, from -1 to 1, whatever their brightness and contrast."""


def make_thumbnail(image: Image, size: tuple[int, int]) -> Thumbnail:
    """Return the thumbnail of an RGB `image`; `size` is (height, width)."""
    # columns are skipped last: copying every fourth RGB pixel takes longer than converting all
    grey = np.ascontiguousarray(cv2.cvtColor(image[::4], cv2.COLOR_RGB2GRAY)[:, ::4])
    return np.asarray(cv2.resize(grey, size[::-1], interpolation=cv2.INTER_AREA), np.uint8)


def compare_thumbnails(before: Thumbnail, after: Thumbnail) -> Change:
    """Return the change from one thumbnail to the next."""
    pair = np.stack((before, after)).astype(np.float64)
    level = float(np.abs(pair[0] - pair[1]).mean())
    content = pair[:, _find_content(pair, (0, 2)), _find_content(pair, (0, 1))].reshape(2, -1)
    content = content - content.mean(1, keepdims=True)
    products = content @ content.T / content.shape[1]
    contrasts = np.sqrt(products.diagonal())
    if contrasts.min() < MIN_CONTRAST:  # two blank frames are alike, a blank one and another not
        return Change(level, float(contrasts.max() < 2 * MIN_CONTRAST))
    return Change(level, float(products[0, 1] / contrasts.prod()))


def _find_content(pair: NDArray[np.float64], axes: tuple[int, int]) -> slice:
    """Return the rows, or columns, between black bars that both thumbnails have on both sides."""
    brightest = pair.max(axes)
    is_bar = (brightest <= MAX_BAR_LEVEL) & (brightest <= pair.min() + MAX_BAR_SPREAD)
    width = int(np.argmin(is_bar & is_bar[::-1]))
    if width:
        width = min(width + 1, (len(is_bar) - 1) // 2)  # the next line is partly a bar
    return slice(width, len(is_bar) - width)
