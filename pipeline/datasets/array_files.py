"""Read and write the file of one per-frame array, such as a mask, a depth map or a user's map.

An array's role (`mask`, `labels`, `scalar`, `float`, `image`; see `arrays`) fixes its dtype and
channels. `read_array` decodes an image or `.npy` file to that form, and `encode_array` is the
inverse. `detect_role` guesses the role of a `--map` from its files.

Depth and thermal maps (`arrays.USUAL_MAPS`) are special: they are reduced to 8 bits, which
`warn_of_lost_precision` reports, and stored in grey unless `choose_stored_array` finds colours.
"""

import io
import logging
import re
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageSequence

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.datasets.masks import (
    encoding_detection,
    mask_decoding,
    mask_survey,
    mask_values,
    objects,
)
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.io import images, numpy_files
from vsodpipe.io.files import read_bytes
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.runtime.stamps import Stamp, read_stamp

log = logging.getLogger(__name__)

_MAX_TINT = 8
"""Levels by which compression may tint a grey image."""

MAX_COMPARED_FILES = 256
"""Files of a series whose stamps are all compared for each file that is scaled to 8 bits."""
COMPARISON_SECONDS = 0.5
"""Interval of that comparison in a longer series, where it would take more time than decoding."""

NUMPY_SUFFIX = ".npy"
MAX_LABELS = 256
"""A map with more distinct values than this is not taken for labels."""


def read_array(array: Array, path: str | Path) -> NDArray[Any]:
    """Return the file of an `array` with the type and the dimensions of its role.

    Raises DataError if the file does not fit the role.
    """
    return decode_array(array, path, read_bytes(path))


def decode_array(
    array: Array, path: str | Path, data: bytes, encoding: MaskEncoding = WHITE_ON_BLACK
) -> NDArray[Any]:
    """Decode `data`, the content of `path`, as `read_array` does."""
    role = array.role
    if array.origin == "masks":  # the ground truth
        return mask_decoding.decode_mask(path, data, encoding).view(np.uint8)
    if needs_scaling(array, path, data):
        return _scale_to_8_bits(array, path, data)
    if role.channels == 3 and role.dtype == "uint8" and not _is_numpy(path):
        return images.decode_image(path, data)
    if array.channels > role.channels:  # stored in grey and repeated in a sample, as depth is
        return images.decode_depth(path, data)
    if role.name == "labels" and not _is_numpy(path):
        return objects.decode_labels(path, data)
    values = decode_values(path, data)
    if role.name == "mask":
        grey = values.max(axis=2) if values.ndim == 3 else values
        return (grey > grey.max() / 2).view(np.uint8)
    return _cast_to_role(array, path, values)


def _cast_to_role(array: Array, path: str | Path, values: NDArray[Any]) -> NDArray[Any]:
    """Cast `values` to the dtype of the array's role. Raises DataError if they do not fit."""
    role = array.role
    if values.ndim != len(role.dimensions):
        expected = "three channels" if role.channels == 3 else "one channel"
        raise _make_role_error(array, path, f"expected {expected}, got {values.shape}")
    converted = values.astype(role.dtype)
    # A role with a scale, such as 255 for 1.0, would misread values of another dtype.
    has_wrong_scale = role.scale > 1 and values.dtype != converted.dtype
    keeps_values = role.dtype == "float32" or np.array_equal(converted, values)
    if has_wrong_scale or not keeps_values:
        raise _make_role_error(array, path, f"its {values.dtype} values are no {role.dtype}")
    return converted


def read_size(path: Path) -> tuple[int, ...]:
    """Return the (height, width) of an image from its header, or of a `.npy` file."""
    if _is_numpy(path):
        return decode_values(path, read_bytes(path)).shape[:2]
    return images.image_size(path)


def read_loadable_size(array: Array, path: Path) -> tuple[int, ...]:
    """Return the (height, width) of a map's file. Raises DataError unless samples can have it."""
    return read_array(choose_stored_array(array, [path]), path).shape[:2]


def needs_scaling(array: Array, path: str | Path, data: bytes | None = None) -> bool:
    """Return whether a file is a depth or thermal map of any range: NumPy or float TIFF."""
    if array.key not in arrays.USUAL_MAPS:
        return False
    if not str(path).lower().endswith((".tif", ".tiff")):
        return _is_numpy(path)
    with images.stored(path, io.BytesIO(data or read_bytes(path))) as image:
        return image.mode == "F"


def _make_role_error(array: Array, path: str | Path, problem: str) -> DataError:
    remedy = "Save all its files alike"
    if array.is_own and array.role.name != "float":
        remedy += (
            f", or give it another role, as in {spell_options(map=f'{array.key}:float=FOLDER')}"
        )
    return DataError(
        f"{path}: does not fit the role {array.role.name} of {array.key}: {problem}. {remedy}."
    )


def _scale_to_8_bits(array: Array, path: str | Path, data: bytes) -> NDArray[np.uint8]:
    """Return a depth or thermal map with 8 bits, which is what the networks take.

    All such files of a folder share one range. Pixels without a finite value are black.
    """
    values = decode_values(path, data)
    if values.dtype != np.uint8:
        if "://" in str(path):
            raise DataError(f"{path}: float {array.key} is scaled by folder. Download or pack it.")
        low, high = _find_value_range(Path(path))
        levels = (values.astype(np.float64) - low) * (255 / (high - low or 1))
        values = np.rint(np.nan_to_num(levels, posinf=0, neginf=0)).astype(np.uint8)
    if array.role.channels == 3:
        return values if values.ndim == 3 else np.dstack([values] * 3)
    if values.ndim == 3:
        raise _make_role_error(array, path, f"expected one channel, got {values.shape}")
    return values


def _find_value_range(file: Path) -> tuple[float, float]:
    """Return the values that become black and white when a file is scaled to 8 bits.

    They are the extremes of its series: the files of its folder whose names differ only in digits.
    A series within 0..1 keeps the range 0..1.
    """
    key = file.parent, _strip_digits(file.name), read_stamp(file.parent)
    series = _measure_series(*key)
    if series.has_changed(file):
        _measure_series.cache_clear()
        series = _measure_series(*key)
    return (0.0, 1.0) if 0 <= series.low and series.high <= 1 else (series.low, series.high)


@dataclass
class _Series:
    """The extremes of some files, and the stamps that the files had when they were read."""

    low: float
    high: float
    stamps: dict[Path, Stamp | None]
    compared_at: float = field(default_factory=time.monotonic)

    def has_changed(self, wanted: Path) -> bool:
        """Return whether a file was overwritten since, at least the `wanted` one."""
        is_recent = time.monotonic() - self.compared_at < COMPARISON_SECONDS
        if len(self.stamps) > MAX_COMPARED_FILES and is_recent:
            return read_stamp(wanted) != self.stamps.get(wanted)
        is_changed = any(read_stamp(file) != stamp for file, stamp in self.stamps.items())
        self.compared_at = time.monotonic()
        return is_changed


@lru_cache(maxsize=16)
def _measure_series(folder: Path, name: str, _folder_stamp: Stamp | None) -> _Series:
    """Read the files whose `name` without digits is the same, such as `depth_.npy`."""
    low = np.inf
    high = -np.inf
    stamps = {}
    for file in folder.iterdir():
        if _strip_digits(file.name) != name:
            continue
        stamps[file] = read_stamp(file)
        values = decode_values(file, read_bytes(file))
        finite = values[np.isfinite(values)]
        if finite.size:
            low = min(low, float(finite.min()))
            high = max(high, float(finite.max()))
    return _Series(low, high, stamps)


def _strip_digits(name: str) -> str:
    return re.sub(r"[0-9]+", "", name)


def warn_of_lost_precision(array: Array, files: Iterable[Path]) -> None:
    """Warn of those `files` of a depth or thermal map that are scaled to 8 bits."""
    for file in files:
        if needs_scaling(array, file) and decode_values(file, read_bytes(file)).dtype != np.uint8:
            low, high = _find_value_range(file)
            log.warning(
                f"{array.key} has 8 bits, so each folder is scaled: in {file.parent}, {low:g} is "
                f"black and {high:g} is white. To keep the values, give the map another name, as "
                f"in {spell_options(map=f'raw_{array.key}=FOLDER')}."
            )


def _is_numpy(path: str | Path) -> bool:
    return str(path).lower().endswith(NUMPY_SUFFIX)


def check_storable(array: Array, path: str | Path, data: bytes) -> None:
    """Raise DataError if a file has colours that `array`, from `choose_stored_array`, lacks."""
    if array.channels > array.role.channels and _has_colours(path, data, _MAX_TINT):
        raise DataError(
            f"{path}: is in colour, unlike other {array.key} images. Save all of them alike."
        )


def _has_colours(path: str | Path, data: bytes, tolerance: int = 0) -> bool:
    """Return whether the channels of a pixel differ by more than `tolerance` levels."""
    if _is_numpy(path):
        return False
    with images.stored(path, io.BytesIO(data)) as image:
        if image.mode not in ("P", "RGB", "RGBA"):
            return False
    return bool(np.ptp(images.decode_image(path, data), axis=2).max() > tolerance)


def choose_stored_array(array: Array, files: Iterable[str | Path]) -> Array:
    """Return the array for storing `files`: the colour variant of `array` if they have colours."""
    if array.channels == array.role.channels:
        return array
    sample = images.sample_evenly(list(files), mask_survey.SAMPLE_SIZE)
    if not any(_has_colours(file, read_bytes(file)) for file in sample):
        return array
    variants = (variant for variant in arrays.TABLE.values() if variant.key == array.key)
    return next((variant for variant in variants if variant.role.channels == array.channels), array)


def decode_values(path: str | Path, data: bytes) -> NDArray[Any]:
    """Return the values in an image or `.npy` file as they are: (H, W), or (H, W, 3) in colour."""
    if _is_numpy(path):
        try:
            values = np.squeeze(numpy_files.load_array(data))
        except (ValueError, OSError, EOFError, MemoryError) as error:
            raise DataError(f"{path}: not an array of numbers. Save it with numpy.save.") from error
        is_numeric = values.dtype.kind in "buif"  # bool, unsigned, integer or float
        has_image_shape = values.ndim == 2 or values.shape[2:] == (3,)
        if not (is_numeric and has_image_shape):
            raise DataError(
                f"{path}: expected a map (height, width), got {values.dtype} {values.shape}."
            )
        return values
    with images.stored(path, io.BytesIO(data)) as image:
        if image.mode == "F" and getattr(image, "n_frames", 1) == 3:  # float TIFF, 3 pages
            return np.dstack([np.array(page) for page in ImageSequence.Iterator(image)])
    with images.opened(path, io.BytesIO(data)) as image:
        if image.mode == "F" or image.mode.startswith("I"):  # floats, or more than 8 bits
            return np.array(image)
        values = np.array(image.convert("L" if image.mode in ("1", "L", "LA") else "RGB"))
    is_grey_as_rgb = values.ndim == 3 and not np.ptp(values, axis=2).any()
    return values[..., 0] if is_grey_as_rgb else values


def encode_array(array: Array, values: NDArray[Any]) -> tuple[str, bytes]:
    """Return suffix and content of a file from which `decode_array` gives these `values` back."""
    if array.role.name == "mask":
        return ".png", images.encode_png(values * np.uint8(255))
    if values.dtype == np.uint8:
        return ".png", images.encode_png(values)
    buffer = io.BytesIO()
    if array.role.dtype == "float32":
        # Pillow has no float RGB, so each channel is a page
        first_page, *further_pages = map(Image.fromarray, np.moveaxis(np.atleast_3d(values), 2, 0))
        first_page.save(
            buffer,
            "TIFF",
            compression="tiff_deflate",
            save_all=bool(further_pages),
            append_images=further_pages,
        )
        return ".tif", buffer.getvalue()
    has_palette = values.max() < len(objects.PALETTE)
    image = Image.fromarray(values.astype(np.uint8) if has_palette else values)
    if has_palette:
        image.putpalette(objects.PALETTE.tobytes())
    image.save(buffer, "PNG", compress_level=3)
    return ".png", buffer.getvalue()


def render_array(array: Array, values: NDArray[Any]) -> NDArray[np.uint8]:
    """Return an array as an image to look at: (H, W), or RGB (H, W, 3)."""
    if array.role.name == "labels":
        return objects.colour_objects(values)
    if array.role.dtype == "float32":
        finite = np.nan_to_num(values, nan=0, posinf=0, neginf=0)
        return np.asarray(cv2.normalize(finite, finite, 0, 255, cv2.NORM_MINMAX), np.uint8)
    return np.asarray(values * np.uint8(255) if array.role.is_discrete else values)


def detect_role(files: Sequence[str | Path]) -> str:
    """Guess the role of a map from a sample of its `files`. Raises DataError for a bad file.

    The first rule that applies decides:

    - Floating-point values are `float`.
    - Colours are `labels` if they come from a small palette, and else an `image`.
    - Zero and at most one other value make a `mask`.
    - Few small integers in uniform regions are `labels`.
    - Anything else is `scalar` with 8 bits, and `float` with more.
    """
    sample = {
        file: read_bytes(file) for file in images.sample_evenly(files, mask_survey.SAMPLE_SIZE)
    }
    maps = [decode_values(file, data) for file, data in sample.items()]
    if any(values.dtype.kind == "f" for values in maps):
        return "float"
    colour_files = [file for file, values in zip(sample, maps, strict=True) if values.ndim == 3]
    if colour_files:
        decoded_images = (
            mask_decoding.decode_pixels(f, sample[f]) for f in colour_files if not _is_numpy(f)
        )
        palette_sizes = [
            len(np.unique(image.index)) if image.index is not None else None
            for image in decoded_images
        ]
        has_small_palettes = all(
            count and count <= mask_values.MAX_MASK_COLOURS for count in palette_sizes
        )
        return "labels" if palette_sizes and has_small_palettes else "image"
    levels = np.unique(np.concatenate([np.unique(values) for values in maps]))
    if np.count_nonzero(levels) <= 1 and levels[0] == 0:
        return "mask"
    is_8_bit = all(values.dtype == np.uint8 for values in maps)
    may_be_ids = levels[-1] <= (encoding_detection.MAX_OBJECT_ID if is_8_bit else objects.MAX_ID)
    if may_be_ids and levels[0] >= 0 and len(levels) <= MAX_LABELS and _has_uniform_regions(maps):
        return "labels"
    return "scalar" if is_8_bit else "float"


def _has_uniform_regions(maps: Sequence[NDArray[Any]]) -> bool:
    """Return whether most pixels above 0 equal their right and lower neighbours, as labels do."""
    interior_count = nonzero_count = 0
    for values in maps:
        pixels = values[:-1, :-1]
        nonzero_count += int(np.count_nonzero(pixels))
        is_interior = (pixels == values[1:, :-1]) & (pixels == values[:-1, 1:])
        interior_count += int(np.count_nonzero(is_interior & (pixels > 0)))
    return interior_count > nonzero_count / 2
