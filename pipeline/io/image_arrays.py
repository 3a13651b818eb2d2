"""Conversion of images in memory (numpy, torch, PIL) to arrays.

This module lies outside `images/`, so that importing it does not load OpenCV.
"""

import math
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL.Image import Image as PilImage

from vsodpipe.errors import DataError

Image = NDArray[np.uint8]
"""Levels of 0 to 255: grey (H, W) or RGB (H, W, 3)."""

RANGE_TOLERANCE = 0.02
"""Allowed overshoot of 0..1, as resizing may produce."""
MIN_CONTRAST = 32
"""Levels of 255 that the middle 90 % of a frame's values span, below which it looks flat."""


def to_array(value: Any) -> NDArray[Any]:
    """Return `value`, an array, tensor (on any device) or PIL image, as a numpy array."""
    if hasattr(value, "detach"):
        value = value.detach().cpu()
        value = value.float() if value.is_floating_point() else value  # numpy has no bfloat16
    return np.asarray(value)


def to_channels_last(value: Any, counts: tuple[int, ...]) -> NDArray[Any]:
    """Return an image (H, W, C) or (C, H, W) as (H, W, C), where C is one of `counts`.

    If both axes fit, tensors count as channels-first and arrays as channels-last.
    """
    array = to_array(value)
    if array.ndim != 3:
        return array
    fits_first = array.shape[0] in counts
    fits_last = array.shape[2] in counts
    is_channels_first = fits_first and (hasattr(value, "detach") or not fits_last)
    return array.transpose(1, 2, 0) if is_channels_first else array


def to_rgb(image: Any) -> NDArray[np.uint8]:
    """Return `image` as uint8 RGB (H, W, 3).

    Accepts uint8 or floats in 0..1 of shape (H, W, 3), (3, H, W) or (H, W), and PIL images with 8
    bits. Raises DataError for anything else.
    """
    if isinstance(image, PilImage) and image.mode[0] not in "IF":
        image = image.convert("RGB")  # the first frame of a GIF has a palette
    array = to_channels_last(image, (1, 3))
    if array.ndim == 2:
        array = array[..., None]
    if array.ndim != 3 or array.shape[2] not in (1, 3) or not array.size:
        what = type(image).__name__
        raise DataError(f"image: expected (H, W, 3) or (3, H, W), got {array.shape or what}.")
    if array.dtype.kind == "f":
        low, high = float(array.min()), float(array.max())
        if not (low >= -RANGE_TOLERANCE and high <= 1 + RANGE_TOLERANCE):
            raise DataError(
                f"image: expected floats in 0..1, got {low:.3g} to {high:.3g}. "
                + propose_scaling(low, high)
            )
        array = np.rint(array.clip(0, 1) * 255).astype(np.uint8)
    if array.dtype != np.uint8:
        raise DataError(f"image: expected uint8 or floats in 0..1, got {array.dtype}.")
    return np.ascontiguousarray(np.broadcast_to(array, (*array.shape[:2], 3)))


def propose_scaling(low: float, high: float) -> str:
    """Return how to bring frames into 0..1, given their extremes."""
    if not math.isfinite(high - low):
        return "Replace the values that are not finite."
    if low >= 0 and 255 / 2 < high <= 255:
        return "For values in 0..255, divide by 255."
    black, white = round_range(low, high)
    shifted = f"(frames {'-' if black > 0 else '+'} {abs(black):.12g})" if black else "frames"
    scaling = f"scale all frames alike, as with {shifted} / {white - black:.6g}."
    return (
        f"Undo a normalisation by mean and std, or {scaling}" if low < 0 else scaling.capitalize()
    )


def round_range(low: float, high: float) -> tuple[float, float]:
    """Return a range of round numbers that holds these values, as 0 to 7.1."""
    if low == high:
        low, high = min(low, 0), max(high, 0)
    step = 10.0 ** (math.floor(math.log10(high - low or 1)) - 1)
    return math.floor(low / step) * step, math.ceil(high / step) * step


def loses_contrast(original: NDArray[Any], converted: Image) -> bool:
    """Return whether a frame is flat in 8 bits, although the `original` has many more levels."""

    def select_middle(image: NDArray[Any]) -> NDArray[Any]:
        step = max(1, min(image.shape[:2]) // 128)
        values = np.sort(image[::step, ::step], axis=None)
        margin = len(values) // 20
        return values[margin : len(values) - margin]

    levels = int(np.ptp(select_middle(converted))) + 1
    if levels > MIN_CONTRAST:
        return False
    return len(np.unique(select_middle(original))) > max(8, 4 * levels)


def quantise_maps(name: str, maps: NDArray[Any]) -> NDArray[np.uint8]:
    """Quantise saliency maps of any shape to 0..255, as `vsodpipe test` does.

    Raises DataError, naming the argument `name`, for values outside 0..1 and for types other than
    float and uint8.
    """
    if maps.dtype == np.uint8:
        return maps
    if maps.dtype.kind != "f":
        raise DataError(
            f"{name}: expected saliency as floats in 0..1 or uint8 levels, got {maps.dtype}. "
            f"Convert masks with {name}.float() or {name}.astype(float)."
        )
    low, high = float(maps.min()), float(maps.max())
    if not (low >= 0 and high <= 1):
        raise DataError(
            f"{name}: expected saliency in 0..1, got {low:.3g} to {high:.3g}. "
            f"If these are logits, pass {name}.sigmoid()."
        )
    return np.rint(maps.astype(np.float32, copy=False) * 255).astype(np.uint8)
