"""What decides the content of a store made from videos, and the limits of a job."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from vsodpipe.flows import record as flow_record
from vsodpipe.flows.formats import FLOW_FORMATS
from vsodpipe.pack.settings import Flow
from vsodpipe.pack.shard import Size
from vsodpipe.store import schema

MAX_VIDEOS = 200_000
"""Maximum videos of a job and of a store: every reader loads their names."""
MAX_VIDEO_FRAMES = 2_000_000
"""Maximum frames of one video file, 18 hours at 30 frames/s: one worker scans it."""
MAX_STORE_FRAMES = 20_000_000
"""Maximum frames of a store: every reader keeps about 120 bytes for each."""
FILE_ARRAYS = ("gt", "depth", "thermal")
"""Arrays that come from files beside the frames."""


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The settings of a store; videos can only be added with the same ones."""

    size: Size | None
    """Stored (height, width); None for the native size."""
    compression: str
    flow: Flow
    engine: Mapping[str, Any] | None
    """Fingerprint of the flow engine; None for a store without flow."""
    occlusion: bool = False
    stride: int | None = None
    fps: float | None = None

    @property
    def computed_arrays(self) -> tuple[str, ...]:
        """The arrays that come from decoding a video."""
        if self.engine is None:
            return ("img",)
        vectors = ("flow",) if self.flow != "picture" else ()
        images = ("flow_picture",) if self.flow != "raw" else ()
        return ("img", *vectors, *images, *(("occlusion",) if self.occlusion else ()))

    def as_record(self) -> dict[str, Any]:
        """Return the settings as the store's metadata has them."""
        return {"version": schema.VERSION, "container": "zarr", **asdict(self)}

    def describe_flow(self, form: str) -> dict[str, Any] | None:
        """Return the metadata that `vsodpipe flow --format FORM` gives the same flow."""
        if self.engine is None:
            return None
        colors = {"colour": "frame"} if FLOW_FORMATS[form].is_flow_image else {}
        pairs = {"direction": "forward", "gap": 1, "tail": "backward"}
        settings = {"version": 1, "engine": dict(self.engine), **pairs, **colors}
        return flow_record.add_fingerprint({**settings, "format": FLOW_FORMATS[form].words})
