"""Read the annotations of the FBMS dataset.

Each video has a text file `*Def.dat`, which lists its mask files (`read_mask_index`) and the pixel
value of each region (`read_foreground_regions`). `read_regions` reads these values from a mask.
"""

import os
import re
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_bytes

FBMS_BACKGROUND = {"marple2": (0, 2, 4), "marple7": (0, 2), "marple10": (0, 2), "marple13": (0, 2)}
"""Background regions by video; in all others, this is only region 0."""


def read_mask_index(dat: Path, frame_count: int) -> dict[int, Path]:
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


def read_foreground_regions(dat: Path) -> list[int]:
    """Return the pixel values of the foreground regions, which a `*Def.dat` calls scales.

    Values that are not listed count as background.
    """
    scales = [int(n) for n in re.findall(r"Scale of region \d+:\s*(\d{1,9})", _read_dat(dat))]
    if not scales:
        raise DataError(f"{dat}: has no scales of regions. Restore the file.")
    background = FBMS_BACKGROUND.get(dat.name.removesuffix("Def.dat"), (0,))
    return [scale for region, scale in enumerate(scales) if region not in background]


def read_regions(file: Path) -> NDArray[np.int32]:
    """Return the number of each pixel's region: R*65536 + G*256 + B, or the grey value."""
    pixels = mask_decoding.decode_pixels(file, read_bytes(file))
    values = mask_decoding.extract_values(pixels, "colour" if pixels.is_rgb else "grey")
    return (values if pixels.index is None else values[pixels.index]).astype(np.int32)


def _read_dat(dat: Path) -> str:
    return read_bytes(dat).decode("latin-1")
