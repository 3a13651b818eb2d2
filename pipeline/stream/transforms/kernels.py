"""Image operations in OpenCV that equal torchvision's up to rounding.

The augmentation of recipes and the v2 transforms of users both run on them. They take one image,
uint8 RGB (H, W, 3) unless they say otherwise, so that it stays in the CPU cache. The result is
written to `out` if that is given, a contiguous array of its shape and type.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

Image = NDArray[Any]
"""(H, W, C) or (H, W)."""

_LUMA = np.array([0.2989, 0.587, 0.114])
"""Weights of red, green and blue in grey."""
_BOX_SHARE = 9 / 13
"""Share of a 3x3 box filter in the smoothing that a sharpness of 0 gives."""
_TRUNCATE = -0.499
"""Added to a value, it makes OpenCV round down, as torchvision does."""
_FLOAT_TO_LEVELS = 255.999
"""The factor with which torchvision turns 0..1 into uint8."""


def adjust_brightness(image: Image, factor: float, out: Image | None = None) -> Image:
    """Blend an image with black."""
    return _scale_levels(image, factor, 0.0, out)


def adjust_contrast(image: Image, factor: float, out: Image | None = None) -> Image:
    """Blend an image with its mean grey."""
    mean_grey = float(_LUMA @ cv2.mean(image)[:3]) + _TRUNCATE
    return _scale_levels(image, factor, (1 - factor) * mean_grey, out)


def adjust_saturation(image: Image, factor: float, out: Image | None = None) -> Image:
    """Blend an image with its grey version."""
    mix = factor * np.eye(3) + (1 - factor) * _LUMA
    offset = np.full((3, 1), (2 - factor) * _TRUNCATE)  # of the grey and of the result
    return cv2.transform(image, np.hstack([mix, offset]), out)


def adjust_sharpness(image: Image, factor: float, out: Image | None = None) -> Image:
    """Blend an image with its smoothed version; the border stays as it is."""
    blur = (1 - factor) * _BOX_SHARE
    sharpened = cv2.addWeighted(image, 1 - blur, cv2.blur(image, (3, 3)), blur, _TRUNCATE, out)
    sharpened[[0, -1]] = image[[0, -1]]
    sharpened[:, [0, -1]] = image[:, [0, -1]]
    return sharpened


def adjust_hue(image: Image, turns: float, out: Image | None = None) -> Image:
    """Shift the hue by a fraction of the colour circle."""
    # as float, since uint8 has only 256 hues
    colours = convert_to_float(image)
    cv2.cvtColor(colours, cv2.COLOR_RGB2HSV, colours)
    colours[..., 0] += np.float32(turns % 1 * 360)
    cv2.cvtColor(colours, cv2.COLOR_HSV2RGB, colours)
    return _scale_levels(colours, _FLOAT_TO_LEVELS, 0.0, out)


def _scale_levels(image: Image, factor: float, offset: float, out: Image | None) -> Image:
    """Return image * factor + offset as uint8, rounded down and clipped."""
    return cv2.addWeighted(image, factor, image, 0.0, offset + _TRUNCATE, out, cv2.CV_8U)


def convert_to_float(image: Image, out: Image | None = None) -> Image:
    """Return an image as float32 in 0..1."""
    return cv2.addWeighted(image, 1 / 255, image, 0.0, 0.0, out, cv2.CV_32F)


def normalize(
    image: Image, mean: Sequence[float], std: Sequence[float], out: Image | None = None
) -> Image:
    """Return (image - mean) / std of a float32 image."""
    scale = 1 / np.asarray(std, np.float64)
    return cv2.transform(image, np.column_stack([np.diag(scale), -scale * np.asarray(mean)]), out)


def make_rotation(size: tuple[int, int], angle: float, stretch: float = 1.0) -> NDArray[Any]:
    """Return the matrix (2, 3) that rotates an image of `size` (H, W) about its centre.

    `angle` is in degrees, counter-clockwise. For an image that was resized to another aspect ratio,
    `stretch` is its width/height ratio divided by the original one; this avoids a shear.
    """
    linear = cv2.getRotationMatrix2D((0, 0), angle, 1.0)[:, :2] * [[1, stretch], [1 / stretch, 1]]
    centre = (np.array(size[::-1]) - 1) / 2
    return np.column_stack([linear, centre - linear @ centre])


def warp(
    image: Image,
    matrix: NDArray[Any],
    fill: Sequence[float],
    *,
    nearest: bool,
    out: Image | None = None,
) -> Image:
    """Apply an affine `matrix` to an image of any type, bilinearly unless `nearest`."""
    if image.shape[2:] == (2,):  # with two channels, OpenCV would round positions to 1/32 pixel
        planes = zip(cv2.split(image), (fill[0], fill[-1]), strict=True)
        return cv2.merge(
            [warp(plane, matrix, [value], nearest=nearest) for plane, value in planes], out
        )
    interpolation = cv2.INTER_NEAREST if nearest else cv2.INTER_LINEAR
    return cv2.warpAffine(image, matrix, image.shape[1::-1], out, interpolation, borderValue=fill)


def rotate(
    image: Image,
    angle: float,
    fill: Sequence[float] | None,
    *,
    nearest: bool,
    out: Image | None = None,
) -> Image:
    """Rotate an image (H, W, C) of any type; `fill` has the value of each channel outside it."""
    size = image.shape[:2]
    rotated = warp(image, make_rotation(size, angle), fill or (0,), nearest=nearest, out=out)
    if fill is not None and not nearest:
        # torchvision blends the edge with black, and the result with the fill
        edge, coverage = _find_edge(size, angle)
        pixels = rotated.reshape(-1, len(fill))
        outside = (1 - coverage) * np.asarray(fill)
        blended = (pixels[edge] - outside) * coverage + outside
        pixels[edge] = np.rint(blended).clip(0, 255) if image.dtype == np.uint8 else blended
    return rotated


@lru_cache(1)  # all images of a sample share size and angle
def _find_edge(size: tuple[int, int], angle: float) -> tuple[NDArray[np.intp], NDArray[Any]]:
    """Find the pixels that a rotated image covers only in part.

    Returns:
        Their flat indices, (n,), and the covered fraction of each, (n, 1).
    """
    coverage = warp(np.ones(size, np.float32), make_rotation(size, angle), (0,), nearest=False)
    edge = np.flatnonzero((coverage > 0) & (coverage < 1))
    return edge, coverage.reshape(-1, 1)[edge]
