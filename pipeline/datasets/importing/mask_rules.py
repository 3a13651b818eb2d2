"""Mask rules: convert the annotations of each dataset to white foreground on black.

    objects   detect how the files are encoded (`mask_survey`): all objects, but not void
    soft      grey with soft edges, which are kept
    half      grey, foreground from 128 (PASCAL-S, which has many levels)
    maximum   first channel above half of its maximum (ViSal)
    union     first channel above 128 in any of the files, one per object (SegTrack-V2)
    lossy     JPEG, foreground from 128, resized to the frame by nearest neighbour (YouTube-Objects)
    fbms      the regions listed in a `*Def.dat`

A dataset card names its rule, and `read_for_frame` applies the rule to the masks of one frame.
If masks tell objects apart, `read_objects` reads their IDs from one file, and `read_object_files`
from a file for each. Masks that were rendered from labels keep their IDs with `save_object_ids`.
Source: documentation and public loaders of the datasets.
"""

import os
import re
from pathlib import Path
from typing import TypeVar

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import cut_outs, mask_decoding, objects
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes
from vsodpipe.io.images import check_size, image_size

Mask = NDArray[np.bool_]
Levels = NDArray[np.uint8]
T = TypeVar("T", bound=np.generic)

LOSSLESS = (".png", ".bmp", ".tif", ".tiff", ".pgm", ".ppm")
"""Suffixes of formats in which intermediate levels are soft edges, not compression noise."""

FBMS_BACKGROUND = {"marple2": (0, 2, 4), "marple7": (0, 2), "marple10": (0, 2), "marple13": (0, 2)}
"""Background regions by video; in all others, this is only region 0."""

SAVED_VOID = objects.MAX_ID
"""What stands for void pixels among the IDs of `save_object_ids`."""

Rule = str | mask_decoding.MaskEncoding
"""One of the names above, or the detected encoding for `objects` and `soft`."""


def can_link(rule: Rule, files: tuple[Path, ...]) -> bool:
    """Return whether a mask needs no conversion, being a single grey PNG that is white on black.

    Raises DataError for a file that is not an image.
    """
    return (
        rule == mask_decoding.WHITE_ON_BLACK
        and len(files) == 1
        and mask_decoding.is_grey_png(files[0])
    )


def read_for_frame(rule: Rule, files: tuple[Path, ...], frame: Path) -> Levels:
    """Return the mask of the image file `frame`, as `read` does for a given size.

    This also handles lossy cut-outs: masks that show the object's own pixels on a plain background.
    These are compared with the frame.
    """
    if isinstance(rule, mask_decoding.MaskEncoding) and cut_outs.is_lossy(rule):
        return _mask_to_levels(
            np.logical_or.reduce([cut_outs.read_cut_out(f, frame, rule).mask for f in files])
        )
    return read(rule, files, image_size(frame))


def read(rule: Rule, files: tuple[Path, ...], size: tuple[int, int]) -> Levels:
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
        is_foreground = np.isin(_read_regions(path), _read_foreground_regions(*further_files))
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


def save_object_ids(mask: Path, ids: objects.IDs) -> None:
    """Save object IDs in a hidden file beside a binary mask, merged with IDs saved before."""
    file = locate_object_ids(mask)
    if file.exists():
        ids = np.where(ids > 0, ids, objects.decode_labels(file, read_bytes(file)))
    file.write_bytes(cv2.imencode(".png", ids)[1].tobytes())


def locate_object_ids(mask: Path) -> Path:
    """Return the file that `save_object_ids` writes for a mask."""
    return mask.with_name(f".{mask.name}.ids")


def tells_objects_apart(rule: Rule, mask: Path) -> bool:
    """Return whether a single `mask` has the IDs of its objects."""
    if isinstance(rule, mask_decoding.MaskEncoding):
        return bool(objects.list_arrays(rule)) or locate_object_ids(mask).exists()
    return rule == "fbms"


def read_objects(rule: Rule, files: tuple[Path, ...]) -> objects.Objects:
    """Return a frame's object IDs and void pixels. Requires that `tells_objects_apart` is true."""
    if rule == "fbms":
        regions = _read_regions(files[0])
        ids = np.zeros(regions.shape, np.uint16)
        for number, region in enumerate(_read_foreground_regions(files[1]), 1):
            ids[regions == region] = number
    elif (ids_file := locate_object_ids(files[0])).exists():
        ids = objects.decode_labels(ids_file, read_bytes(ids_file))
        is_void = ids == SAVED_VOID
        return objects.Objects(ids * ~is_void, is_void.view(np.uint8))
    else:
        assert isinstance(rule, mask_decoding.MaskEncoding)
        return objects.join_objects(dict.fromkeys(files, 0), rule)
    return objects.Objects(ids, np.zeros(ids.shape, np.uint8))


def read_object_files(rule: Rule, files: tuple[Path, ...], frame: Path) -> list[objects.Region]:
    """Return the flat indices of the foreground pixels in each of a frame's mask `files`."""
    levels = (read_for_frame(rule, (file,), frame) for file in files)
    return [np.flatnonzero(level > mask_decoding.THRESHOLD) for level in levels]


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


def _require_size(path: Path, mask: NDArray[T], size: tuple[int, int]) -> NDArray[T]:
    check_size(path, mask.shape, size, "like its frame", "Restore the files.")
    return mask


def list_fbms_masks(dat: Path, frame_count: int) -> dict[int, Path]:
    """Parse the index `*Def.dat` of an FBMS video; return frame position (from 0) -> mask file.

    Raises DataError for positions beyond `frame_count`, and for missing masks.
    """
    text = _read_dat(dat)
    entries = re.findall(
        r"Frame number:\s*(\d{1,9})\s*File name:[ \t]*\r?\n?[ \t]*([^\r\n]+)", text
    )
    stated_count = re.search(r"Total number of labell?ed frames[^:]*:\s*(\d{1,9})", text)
    if not stated_count or int(stated_count[1]) != len(entries):
        raise DataError(
            f"{dat}: expected {stated_count[1] if stated_count else 'a number of'} labelled "
            f"frames, got {len(entries)}. Restore the file."
        )
    files: dict[int, Path] = {}
    for position, listed_path in entries:
        name = re.split(r"[/\\]", listed_path.strip())[-1]
        file = dat.parent / name
        if int(position) >= frame_count or int(position) in files:
            raise DataError(
                f"{dat}: frame {position} is listed twice, or the video has only {frame_count} "
                "frames. Restore the frames."
            )
        if name in ("", ".", "..") or not os.path.isfile(file):  # also False for overlong names
            raise DataError(f"{dat}: lists the mask {name}, which is missing. Restore it.")
        files[int(position)] = file
    return files


def _read_foreground_regions(dat: Path) -> list[int]:
    """Return the pixel values of the foreground regions, which a `*Def.dat` calls scales.

    Values that are not listed count as background.
    """
    scales = [int(n) for n in re.findall(r"Scale of region \d+:\s*(\d{1,9})", _read_dat(dat))]
    if not scales:
        raise DataError(f"{dat}: has no scales of regions. Restore the file.")
    background = FBMS_BACKGROUND.get(dat.name.removesuffix("Def.dat"), (0,))
    return [scale for region, scale in enumerate(scales) if region not in background]


def _read_regions(file: Path) -> NDArray[np.int32]:
    """Return the number of each pixel's region: R*65536 + G*256 + B, or the grey value."""
    pixels = mask_decoding.decode_pixels(file, read_bytes(file))
    values = mask_decoding.extract_values(pixels, "colour" if pixels.is_rgb else "grey")
    return (values if pixels.index is None else values[pixels.index]).astype(np.int32)


def _read_dat(dat: Path) -> str:
    return read_bytes(dat).decode("latin-1")
