"""Videos in one image file: stacks of TIFF pages, animated WebP and PNG."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.images.bit_depth import LevelRange

SUFFIXES = frozenset({".png", ".tif", ".tiff", ".webp"})
"""Suffixes of images that may have several frames."""
_DESCRIPTION_TAG = 270
"""The TIFF tag ImageDescription."""
_SUBFILE_TYPE_TAG = 254
"""The TIFF tag NewSubfileType, which is 1 for a thumbnail of another page."""
_PAGE_COUNTS = re.compile(r'\b(?:Size)?(images|channels|slices|frames|[CZT])="?(\d+)')
"""Numbers of pages in descriptions of ImageJ, such as `slices=5`, and of OME: `SizeZ="5"`."""


def is_stack(path: Path) -> bool:
    """Return whether an image file holds several frames, according to its header."""
    return path.suffix.lower() in SUFFIXES and count_frames(path) > 1


def count_frames(path: Path) -> int:
    """Return the number of frames in an image file."""
    with images.stored(path, path) as image:
        return _count_pages(path, image)


def _count_pages(path: Path, image: Any) -> int:
    if image.format == "TIFF":
        _check_planes(path, image)
    if not getattr(image, "is_animated", False):
        return 1
    if image.format == "TIFF":
        size = image.size
        image.seek(1)
        is_thumbnail = image.size != size or image.tag_v2.get(_SUBFILE_TYPE_TAG) == 1
        image.seek(0)
        if is_thumbnail:
            return 1
    return int(getattr(image, "n_frames", 1))


def _check_planes(path: Path, image: Any) -> None:
    """Raise DataError for a microscopy file whose pages are not the frames of one video."""
    text = str(image.tag_v2.get(_DESCRIPTION_TAG))
    pages = image.n_frames
    # one page of OME may be one of many files
    if not text.startswith("ImageJ=") and (pages == 1 or "<OME " not in text):
        return
    counts = {key: int(n) for key, n in reversed(_PAGE_COUNTS.findall(text))}
    slices = counts.get("slices", counts.get("Z", 1))
    time_points = counts.get("frames", counts.get("T", 1))
    channels = counts.get("channels", counts.get("C", 1) // len(image.getbands()))
    if (slices > 1 and time_points > 1) or channels > 1 or counts.get("images", 1) > pages:
        raise DataError(
            f"{path}: has several channels or depths per frame, or pages that only ImageJ can "
            "read. Save it in ImageJ as an image sequence of PNG files, one depth and one channel "
            "at a time."
        )


def decode_frames(path: Path) -> Iterator[tuple[float, Callable[[], NDArray[np.uint8]]]]:
    """Yield the time of each frame of an image file in seconds, and a function that decodes it.

    Call it before the next frame, for uint8 RGB (H, W, 3). All times are 0 in TIFF files. Raises
    DataError for frames of different sizes.
    """
    with images.stored(path, path) as image:
        count = _count_pages(path, image)
        size = image.size
        time = 0.0
        if count == 1:
            yield time, lambda: images.read_image(path)
            return
        levels: LevelRange | None = None

        def decode_frame() -> NDArray[np.uint8]:
            nonlocal levels
            with images.explained(path):
                deep = images.deep_pixels(path, image)
                if deep is None:
                    return np.array(images.rotated(image).convert("RGB"))
                if levels is None:
                    levels = _estimate_level_range(path, count)
                pixels = levels.to_8_bits(deep)
                return pixels if pixels.ndim == 3 else np.repeat(pixels[..., None], 3, 2)

        for number in range(count):
            image.seek(number)
            if image.size != size:
                raise DataError(
                    f"{path}: frame {number} has another size than the first. Save the frames as "
                    "single images, and those of each size in a folder of their own."
                )
            yield time, decode_frame
            if image.format != "TIFF":
                image.load()  # WebP has the duration only then
                time += float(image.info.get("duration", 0)) / 1000


def _estimate_level_range(path: Path, count: int) -> LevelRange:
    """Return the range of 16-bit frames, from several of them."""
    with images.stored(path, path) as image:

        def sample_pages() -> Iterator[NDArray[np.uint16]]:
            for number in range(0, count, -(-count // images.SAMPLED)):
                image.seek(number)
                deep = images.deep_pixels(path, image)
                if deep is not None:
                    yield deep

        return LevelRange.estimate(sample_pages())
