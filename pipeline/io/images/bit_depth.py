"""Images with more than 8 bits per channel, as cameras, microscopes and depth sensors save them.

A file of 16 bits does not say how many of them its camera used: white is 1023 for one of 10 bits,
and 65535 for one of 16. All frames of a video are therefore read with one range, which is found
from several of them.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Self

import numpy as np
from numpy.typing import NDArray

BIT_DEPTHS = (8, 10, 12, 14, 16)
"""Bit depths of common sensors."""
NARROW_RANGE_DIVISOR = 4
"""Values that span less than 1/4 of the bit range, as in thermal images, are stretched to it."""


@dataclass(frozen=True, slots=True)
class LevelRange:
    """The levels of black and white in the frames of one video."""

    black: int
    white: int

    @classmethod
    def estimate(cls, images: Iterable[NDArray[Any]]) -> Self:
        """Return the range for all `images` (H, W) or (H, W, 3) of one video."""
        percentiles = np.array([np.percentile(image, (0.1, 99.9, 100)) for image in images])
        low = int(percentiles[:, 0].min())
        high = int(percentiles[:, 1].max())
        maximum = int(percentiles[:, 2].max())
        white = next(2**bits - 1 for bits in BIT_DEPTHS if maximum < 2**bits)
        is_narrow = 0 < high - low < (white + 1) / NARROW_RANGE_DIVISOR
        return cls(low, high) if is_narrow else cls(0, white)

    @property
    def is_stretched(self) -> bool:
        """Whether the range is narrower than that of a sensor, so that outliers are clipped."""
        return self.black > 0 or all(self.white != 2**bits - 1 for bits in BIT_DEPTHS)

    def __str__(self) -> str:
        verb = "are stretched" if self.is_stretched else f"use {self.white.bit_length()} of 16 bits"
        return f"{verb}: {self.black} is black and {self.white} is white"

    def to_8_bits(self, image: NDArray[Any]) -> NDArray[np.uint8]:
        """Return the image with levels from 0 to 255; those outside of the range are clipped."""
        levels = np.clip(image.astype(np.int32), self.black, self.white)
        if not self.is_stretched:  # the upper 8 bits
            return (levels >> (self.white.bit_length() - 8)).astype(np.uint8)
        return ((levels - self.black) * 255 // (self.white - self.black)).astype(np.uint8)
