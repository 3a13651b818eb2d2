"""Decode the bitmaps in exports of labelling tools: run-length encodings (RLE) and PNGs."""

import io
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import numpy as np
from numpy.typing import NDArray
from PIL.PngImagePlugin import PngImageFile
from pycocotools import mask as coco_mask

_COMPRESSED_RUNS = re.compile("(?:[P-o]{0,5}[0-O])++")
"""Whole numbers of up to 30 bits. pycocotools reads past the end of a truncated one."""


def decode_rle(
    runs: Sequence[int], height: int, width: int, *, by_column: bool
) -> NDArray[np.bool_]:
    """Return the bitmap (H, W) whose pixels are `runs` of background and object in turn."""
    if sum(runs) != height * width or min(runs, default=0) < 0:
        raise ValueError(f"runs that do not fill {width}x{height} pixels")
    pixels = np.repeat(np.arange(len(runs)) % 2 == 1, runs)
    return pixels.reshape(width, height).T if by_column else pixels.reshape(height, width)


def decode_coco_rle(counts: str | Sequence[int], height: int, width: int) -> NDArray[np.bool_]:
    """Return the mask (H, W) of a COCO RLE, whose `counts` may be a compressed string."""
    if not isinstance(counts, str):
        return decode_rle(counts, height, width, by_column=True)
    # pycocotools refuses runs that are too long, but leaves pixels unset after short ones.
    if not _COMPRESSED_RUNS.fullmatch(counts) or _fit_into(counts, height * width - 1):
        raise ValueError(f"runs that do not fill {width}x{height} pixels")
    return coco_mask.decode({"size": [height, width], "counts": counts}).view(np.bool_)


def _fit_into(counts: str, pixel_count: int) -> bool:
    """Return whether compressed runs have at most this many pixels."""
    try:
        coco_mask.decode({"size": [1, pixel_count], "counts": counts})
    except ValueError:
        return False
    return True


def decode_brush_rle(code: Sequence[int], height: int, width: int) -> NDArray[np.bool_]:
    """Decode Label Studio's brush format to a bitmap (H, W).

    `code` is a bit stream of RGBA values. Its header has the number of values, the bits per value,
    and four possible widths of a length field. Each chunk then has a flag, a choice of width, a
    length, and either one repeated value or literal values. The alpha channel is the mask.
    """
    bits = "".join(f"{byte:08b}" for byte in code)
    offset = 0

    def read_bits(count: int) -> int:
        nonlocal offset
        offset += count
        return int(bits[offset - count : offset], 2)

    total = read_bits(32)
    value_bits = read_bits(5) + 1
    if total != height * width * 4:
        raise ValueError(f"a brush that does not fill {width}x{height} pixels")
    length_bits = [read_bits(4) + 1 for _ in range(4)]
    values = np.empty(total, np.uint8)
    start = 0
    while start < total:
        is_run = read_bits(1)
        end = start + 1 + read_bits(length_bits[read_bits(2)])
        values[start:end] = (
            read_bits(value_bits) if is_run else [read_bits(value_bits) for _ in range(start, end)]
        )
        start = end
    return values.reshape(height, width, 4)[..., 3] > 0


def read_png_size(png: bytes) -> tuple[int, int]:
    """Return the (height, width) in the header of a PNG."""
    with _open_png(png) as image:
        return image.height, image.width


def decode_png(png: bytes) -> NDArray[np.bool_]:
    """Return the bitmap in a PNG, as LabelMe has one for each object. Check its size first."""
    with _open_png(png) as image:
        return np.array(image.convert("L")) > 0


@contextmanager
def _open_png(png: bytes) -> Iterator[PngImageFile]:
    try:
        with PngImageFile(io.BytesIO(png)) as image:
            yield image
    except (OSError, SyntaxError) as error:
        raise ValueError("a mask that is a damaged PNG") from error
