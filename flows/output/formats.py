"""The file formats of flow, and the interface of their writers."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from vsodpipe.flows import Flow
from vsodpipe.runtime.background import Submit

JPEG_QUALITY = 95


@dataclass(frozen=True)
class FlowFormat:
    """Name and location of a file format."""

    folder_suffix: str
    """Suffix of the FLOW folder; empty for flow images."""
    extension: str
    """File extension; empty if all frames are in one store."""
    description: str
    """The description of the format that is saved in flow.json."""

    @property
    def is_flow_image(self) -> bool:
        """Whether the format stores flow images, not vectors."""
        return not self.folder_suffix


FLOW_FORMATS = {
    "jpg": FlowFormat("", ".jpg", f"jpeg {JPEG_QUALITY} 4:4:4"),
    "png": FlowFormat("", ".png", "png"),
    "flo": FlowFormat("_FLO", ".flo", "flo float32"),
    "kitti": FlowFormat("_KITTI", ".png", "kitti png 16 bit, 1/64 px"),
    "raw": FlowFormat("_RAW", "", "zarr int16, 1/64 px"),
}
"""The formats of flow."""
SIXTEEN_BIT_FORMATS = ("kitti", "raw")
"""The formats that hold motion only up to 512 px."""
OCCLUSION = "occlusion"
OUTPUT_FORMATS = {
    **FLOW_FORMATS,
    OCCLUSION: FlowFormat("_OCCLUSION", ".png", "occlusion png, 255 = occluded"),
}
"""Everything that `vsodpipe flow` can write."""


@dataclass(frozen=True)
class Entry:
    """Flow of one frame, (H, W, 2) in pixels."""

    number: int
    """The index among the entries of the folder."""
    name: str
    """The name of the frame, which becomes the file stem."""
    flow: Flow
    largest_motion: float
    """Its largest motion in pixels."""
    where: str
    """Video and frame, for errors."""
    reverse: Flow | None = None
    """The flow from its target frame back, which occlusion masks need."""


class FlowWriter(ABC):
    """Writes one format into one folder. Entries may come in any order, from several threads."""

    @abstractmethod
    def put(self, entry: Entry) -> None:
        """Write an entry, or keep it for `finish`."""

    def finish(self, run: Submit) -> None:  # noqa: B027
        """Write the entries that `put` has kept back. `run` submits a task to a thread pool."""

    @abstractmethod
    def count(self) -> int:
        """Return the number of written entries."""

    def save_state(self) -> dict[str, Any]:
        """Flush all entries to disk, and return what `load_state` needs, as JSON values."""
        return {}

    def load_state(self, state: Mapping[str, Any]) -> None:  # noqa: B027
        """Resume from `state`, after the journal has restored the folder to that checkpoint."""
