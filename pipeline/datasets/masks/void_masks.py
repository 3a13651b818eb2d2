"""Find the masks that `--void` covers wholly. Their frames count as having no mask."""

from collections.abc import Iterable
from pathlib import Path

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import PixelValues
from vsodpipe.io.files import read_bytes


def find_void_masks[File: str | Path](files: Iterable[File], void: PixelValues | None) -> set[File]:
    """Return the `files` that have only `void` pixels. Raises DataError for a damaged file."""
    if void is None:
        return set()
    void_files = set()
    void_content = None  # such files are mostly identical, and then need no decoding
    for file in files:
        content = read_bytes(file)
        if content == void_content or void.locate(mask_decoding.decode_pixels(file, content)).all():
            void_files.add(file)
            void_content = content
    return void_files
