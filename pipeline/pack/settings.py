"""What decides the content of a store, besides its sources."""

import re
from dataclasses import dataclass
from typing import Literal

from vsodpipe.errors import UsageError

Size = tuple[int, int]
Container = Literal["zarr", "hdf5"]
Flow = Literal["picture", "raw", "both"]
SIZE_480P = (480, 854)


@dataclass(frozen=True)
class PackSettings:
    """What decides the content of a store, besides its source files."""

    size: Size | None = (384, 384)
    """Stored (height, width) in pixels, None for the original size."""
    compression: str = "raw"
    container: Container = "zarr"
    flow: Flow = "picture"

    def __post_init__(self) -> None:
        if self.container == "hdf5" and self.compression in ("jpeg", "small"):
            raise UsageError(
                f"--compression {self.compression}: not available in HDF5. Use --format zarr."
            )


def parse_size(text: str) -> Size | None:
    """Parse 384, 384x640 (height x width), 480p or native (None). Raises UsageError."""
    if text == "native":
        return None
    if text == "480p":
        return SIZE_480P
    sides = text.split("x")
    if len(sides) > 2 or not all(re.fullmatch("[1-9][0-9]{0,3}", side) for side in sides):
        raise UsageError(f"--size {text}: expected N, HEIGHTxWIDTH, 480p or native, as in 384x640.")
    return int(sides[0]), int(sides[-1])
