"""What decides the content of a store besides its sources, and the limits of a job."""

import math
import re
from dataclasses import dataclass
from typing import Any, Literal

from vsodpipe.errors import UsageError
from vsodpipe.store import bounded_flow, schema, shards

Size = tuple[int, int]
"""(height, width) in pixels."""
Container = Literal["zarr", "hdf5"]
Flow = Literal["picture", "raw", "both"]
"""Which flow a store has, as its metadata says it: flow images, vectors, or both."""
FLOW_WORDS: dict[Flow, str] = {"picture": "images", "raw": "vectors", "both": "both"}
"""What `--flow` calls them."""

SIZE_480P = (480, 854)
MAX_VIDEOS = 200_000
"""Maximum videos of a job and of a store: every reader loads their names."""
MAX_VIDEO_FRAMES = 2_000_000
"""Maximum frames of one video file, 18 hours at 30 frames/s: one worker scans it."""
MAX_STORE_FRAMES = 20_000_000
"""Maximum frames of a store: every reader keeps about 120 bytes for each."""
_SIDE = "([1-9][0-9]{0,3})"


@dataclass(frozen=True)
class PackSettings:
    """The settings of a store; videos can only be added with the same ones."""

    size: Size | int | None = (384, 384)
    """Stored (height, width); or the short side, to keep the aspect ratio; None for native."""
    compression: str = "raw"
    container: Container = "zarr"
    flow: Flow = "picture"
    flow_error: float | None = None
    """Bound of the error of vectors in stored pixels; None unless the compression is `video`."""

    def __post_init__(self) -> None:
        bound = bounded_flow.DEFAULT_ERROR if self.flow_error is None else self.flow_error
        if not bounded_flow.MIN_ERROR <= bound < math.inf:
            raise UsageError(
                f"--flow-error {bound}: expected {bounded_flow.MIN_ERROR} px or more. For vectors "
                "in exact steps of 1/64 px, use --compression small."
            )
        object.__setattr__(self, "flow_error", bound if self.compression == "video" else None)
        if self.container == "hdf5" and self.compression not in ("raw", "lossless"):
            raise UsageError(
                f"--compression {self.compression}: not available in HDF5. Use --format zarr."
            )

    @property
    def computed_arrays(self) -> tuple[str, ...]:
        """The arrays that are computed from a video, and not read from files."""
        return ()

    @property
    def detects_cuts(self) -> bool:
        """Whether `pack` looks for cuts itself, rather than taking those of its source."""
        return False

    @property
    def flow_arrays(self) -> tuple[str, ...]:
        """The names of the arrays for forward flow: vectors, colour-coded images, or both."""
        if self.flow == "raw":  # --flow vectors
            return ("flow",)
        if self.flow == "picture":  # --flow images
            return ("flow_picture",)
        return ("flow", "flow_picture")

    @property
    def has_vectors(self) -> bool:
        """Whether the store gets flow vectors."""
        return self.flow != "picture"

    def choose_size(self, native: Size, pixel_ratio: float = 1) -> Size:
        """Return the size at which frames of the size `native` are stored.

        `pixel_ratio` is the width / height of their pixels, as a player shows them.
        """
        if not isinstance(self.size, int):
            return self.size or native
        height, width = native[0], native[1] * pixel_ratio
        scale = self.size / min(height, width)
        return round(height * scale), round(width * scale)

    def choose_codec(self, array: str) -> shards.Codec:
        """Return the encoding of an array."""
        return schema.codec(array, self.compression, self.container)

    def as_record(self) -> dict[str, Any]:
        """Return the settings as the store's metadata has them."""
        keys: tuple[str, ...] = ("size", "compression", "container", "flow")
        if self.flow_error is not None:
            keys = (*keys, "flow_error")
        version = schema.choose_version(self.compression)
        return {"version": version, **{key: getattr(self, key) for key in keys}}

    def as_shard_record(self) -> dict[str, Any]:
        """Return the settings that all shards depend on."""
        return self.as_record()

    def limit_shard(self, frames: int) -> int:
        """Return the frames per shard, if this many would fit."""
        return frames


def parse_size(text: str) -> Size | int | None:
    """Parse 384, 384x640 (height x width), short:480, 480p or native. Raises UsageError."""
    if text == "native":
        return None
    if text == "480p":
        return SIZE_480P
    if match := re.fullmatch(f"short:{_SIDE}", text):
        return int(match[1])
    if match := re.fullmatch(f"{_SIDE}(?:x{_SIDE})?", text):
        return int(match[1]), int(match[2] or match[1])
    raise UsageError(
        f"--size {text}: expected N, HEIGHTxWIDTH, short:N, 480p or native, as in 384x640."
    )


def format_size(size: Size | int | None) -> str:
    """Return a size as `parse_size` takes it."""
    if isinstance(size, int):
        return f"short:{size}"
    return f"{size[0]}x{size[1]}" if size else "native"


def check_frame_count(frames: int) -> None:
    """Raise UsageError for more frames than a store may hold."""
    if frames > MAX_STORE_FRAMES:
        raise UsageError(
            f"{frames} frames: a store holds {MAX_STORE_FRAMES} at most. Pack the videos into "
            "several stores, or use --stride or --fps."
        )


def check_video_count(videos: int) -> None:
    """Raise UsageError for more videos than a store may hold."""
    if videos > MAX_VIDEOS:
        raise UsageError(
            f"{videos} videos: a store holds {MAX_VIDEOS} at most. Pack them into several stores; "
            "VideoDataset takes a list."
        )
