"""Decode the bitmaps in exports of labelling tools: run-length encodings (RLE) and PNGs."""

import io
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import numpy as np
from numpy.typing import NDArray
from PIL.PngImagePlugin import PngImageFile

_COMPRESSED_NUMBER = re.compile("[P-o]{0,6}[0-O]")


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
    runs = _expand_runs(counts) if isinstance(counts, str) else counts
    return decode_rle(runs, height, width, by_column=True)


def _expand_runs(counts: str) -> list[int]:
    """Return the runs in COCO's string. pycocotools cannot check them without leaking memory.

    A character has five bits of a signed number, the lowest first. From the fourth run on, that
    number is the difference to the run before the last.
    """
    numbers = _COMPRESSED_NUMBER.findall(counts)
    if "".join(numbers) != counts:
        raise ValueError("runs that are cut off or damaged")
    runs: list[int] = []
    for number in numbers:
        value = (ord(number[-1]) - ord("0") ^ 16) - 16
        for character in number[-2::-1]:
            value = value << 5 | ord(character) - ord("P")
        runs.append(value + runs[-2] if len(runs) > 2 else value)
    return runs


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
