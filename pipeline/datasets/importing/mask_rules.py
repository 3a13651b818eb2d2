"""Mask rules: convert the annotations of each dataset to white foreground on black.

    objects   detect how the files are encoded (`mask_survey`): all objects, but not void
    soft      grey with soft edges, which are kept
    half      grey, foreground from 128 (PASCAL-S, which has many levels)
    maximum   first channel above half of its maximum (ViSal)
    union     first channel above 128 in any of the files, one per object (SegTrack-V2)
    lossy     JPEG, foreground from 128, resized to the frame by nearest neighbour (YouTube-Objects)
    fbms      the regions listed in a `*Def.dat`

A dataset card names its rule, and `read_frame_mask` applies the rule to the masks of one frame.
Object IDs are read by `mask_objects`.
Source: documentation and public loaders of the datasets.
"""

from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.importing.fbms import read_foreground_regions, read_regions
from vsodpipe.datasets.masks import cut_outs, mask_decoding
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes
from vsodpipe.io.images import check_size, image_size

Mask = NDArray[np.bool_]
Levels = NDArray[np.uint8]

LOSSLESS = (".png", ".bmp", ".tif", ".tiff", ".pgm", ".ppm")
"""Suffixes of formats in which intermediate levels are soft edges, not compression noise."""


Rule = str | mask_decoding.MaskEncoding
"""One of the names above, or the detected encoding for `objects` and `soft`."""


def can_copy(rule: Rule, files: tuple[Path, ...]) -> bool:
    """Return whether a mask needs no conversion, being a single grey PNG that is white on black.

    Raises DataError for a file that is not an image.
    """
    return (
        rule == mask_decoding.WHITE_ON_BLACK
        and len(files) == 1
        and mask_decoding.is_grey_png(files[0])
    )


def read_frame_mask(rule: Rule, files: tuple[Path, ...], frame: Path) -> Levels:
    """Return the mask of the image file `frame`, as `read_mask_of_size` does for a given size.

    This also handles lossy cut-outs: masks that show the object's own pixels on a plain background.
    These are compared with the frame.
    """
    if isinstance(rule, mask_decoding.MaskEncoding) and cut_outs.is_lossy(rule):
        return _mask_to_levels(
            np.logical_or.reduce([cut_outs.read_cut_out(f, frame, rule).mask for f in files])
        )
    return read_mask_of_size(rule, files, image_size(frame))


def read_mask_of_size(rule: Rule, files: tuple[Path, ...], size: tuple[int, int]) -> Levels:
    """Return one frame's mask as grey levels from 0 to 255; soft edges are kept.

    Args:
        rule: How to read the files.
        files: One mask, one for each object, or in FBMS the mask and the index of its regions.
        size: The (height, width) of the frame. A mask of another size raises DataError.
    """
    if rule == "union":
        union = np.zeros(size, bool)
        for path in files:
            union |= _require_size(path, _read_first_channel(path) > 128, size)
        return _mask_to_levels(union)
    if isinstance(rule, mask_decoding.MaskEncoding):
        return np.maximum.reduce([_read_levels(rule, path, size) for path in files])
    path, *further_files = files
    if rule == "fbms":
        is_foreground = np.isin(read_regions(path), read_foreground_regions(*further_files))
        return _mask_to_levels(_require_size(path, is_foreground, size))
    if further_files:
        raise DataError(f"{path}: second mask of this frame: {further_files[0].name}. Remove one.")
    values = _read_first_channel(path)
    if rule == "lossy":
        h, w = size
        mask = cv2.resize(
            _mask_to_levels(values >= 128), (w, h), interpolation=cv2.INTER_NEAREST_EXACT
        )
        return mask.astype(np.uint8)
    if rule == "half":
        threshold = 128
    else:  # "maximum"
        maximum = max(1, int(values.max(initial=0)))
        threshold = maximum // 2 + 1
    return _mask_to_levels(_require_size(path, values >= threshold, size))


def _read_levels(encoding: mask_decoding.MaskEncoding, path: Path, size: tuple[int, int]) -> Levels:
    """Read one mask file as grey levels. Masks in lossy formats are binarised."""
    levels = _require_size(path, mask_decoding.read_soft_mask(path, encoding), size)
    if path.suffix.lower() in LOSSLESS:
        return levels
    # in lossy files, levels between black and white are noise
    return _mask_to_levels(levels > mask_decoding.THRESHOLD)


def _mask_to_levels(mask: Mask) -> Levels:
    return np.where(mask, np.uint8(255), np.uint8(0))


def _read_first_channel(path: Path) -> Levels:
    """Return the first channel of an image; palettes are converted to colours."""
    pixels = mask_decoding.decode_pixels(path, read_bytes(path))
    values = pixels.values[..., 0] if pixels.is_rgb else pixels.values
    if values.dtype != np.uint8:
        raise DataError(f"{path}: expected 8-bit grey levels, got {values.dtype}. Convert it.")
    return np.ascontiguousarray(values if pixels.index is None else values[pixels.index])


def _require_size[T: np.generic](path: Path, mask: NDArray[T], size: tuple[int, int]) -> NDArray[T]:
    check_size(path, mask.shape, size, "like its frame", "Restore the files.")
    return mask
