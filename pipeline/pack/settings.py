"""What decides the content of a store besides its sources, and the limits of a job."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from pydantic import TypeAdapter, ValidationError

from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows import record as flow_record
from vsodpipe.flows.formats import FLOW_FORMATS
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
    source: Literal["files", "videos"] = "files"
    """Whether the files of a manifest are packed, or videos decoded, as the next four say."""
    engine: Mapping[str, Any] | None = None
    """Fingerprint of the flow engine; None for a store without flow."""
    occlusion: bool = False
    stride: int | None = None
    fps: float | None = None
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
        """The arrays that come from decoding a video."""
        if self.engine is None:
            return ("img",)
        vectors = ("flow",) if self.flow != "picture" else ()
        images = ("flow_picture",) if self.flow != "raw" else ()
        return ("img", *vectors, *images, *(("occlusion",) if self.occlusion else ()))

    @property
    def has_vectors(self) -> bool:
        """Whether the store gets flow vectors."""
        return self.flow != "picture" and (self.source == "files" or self.engine is not None)

    def choose_size(self, native: Size) -> Size:
        """Return the size at which frames of the size `native` are stored."""
        if not isinstance(self.size, int):
            return self.size or native
        scale = self.size / min(native)
        return round(native[0] * scale), round(native[1] * scale)

    def choose_codec(self, array: str) -> shards.Codec:
        """Return the encoding of an array."""
        return schema.codec(array, self.compression, self.container)

    def as_record(self) -> dict[str, Any]:
        """Return the settings as the store's metadata has them."""
        keys: tuple[str, ...] = ("size", "compression", "container", "flow")
        if self.source == "videos":
            keys = ("container", *keys, "engine", "occlusion", "stride", "fps")
        if self.flow_error is not None:
            keys = (*keys, "flow_error")
        version = schema.choose_version(self.compression)
        return {"version": version, **{key: getattr(self, key) for key in keys}}

    def describe_flow(self, form: str) -> dict[str, Any] | None:
        """Return the metadata that `vsodpipe flow --format FORM` gives the engine's flow."""
        if self.engine is None:
            return None
        colors = {"colour": "frame"} if FLOW_FORMATS[form].is_flow_image else {}
        pairs = {"direction": "forward", "gap": 1, "tail": "backward"}
        settings = {"version": 1, "engine": dict(self.engine), **pairs, **colors}
        return flow_record.add_fingerprint({**settings, "format": FLOW_FORMATS[form].words})


_SETTINGS = TypeAdapter(PackSettings)


def parse_settings(attributes: Mapping[str, Any], url: str) -> PackSettings:
    """Return the settings of the store at `url`, from its attributes. Raises DataError."""
    try:
        values = attributes["packed_from"]["settings"]
        source = "videos" if "engine" in values else "files"
        return _SETTINGS.validate_python({**values, "source": source})
    except (KeyError, TypeError, ValidationError) as error:
        raise DataError(f"{url}: its settings are corrupt. Use --force to replace it.") from error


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


def check_video_count(videos: int) -> None:
    """Raise UsageError for more videos than a store may hold."""
    if videos > MAX_VIDEOS:
        raise UsageError(
            f"{videos} videos: a store holds {MAX_VIDEOS} at most. Pack them into several stores; "
            "VideoDataset takes a list."
        )
