"""The checksum at the end of a JSON file of boxes, which shows whether the user has edited it."""

import zlib
from pathlib import Path

from vsodpipe.io.set_aside import FileKeeper, Reason


def close_boxes(file: Path) -> None:
    """Complete a file whose JSON object is still open."""
    ending = _format_ending(file.read_bytes())
    with open(file, "ab") as opened:
        opened.write(ending)


def release_boxes(file: Path, keeper: FileKeeper) -> None:
    """Set a file of boxes aside unless it is as it was written, so that it can be replaced."""
    if file.is_file():
        content = file.read_bytes()
        if not content.endswith(_format_ending(content[: -len(_format_ending(b""))])):
            keeper.set_aside([file], Reason.EDITED)


def _format_ending(content: bytes) -> bytes:
    return b', "crc32": "%08x"}\n' % zlib.crc32(content)
