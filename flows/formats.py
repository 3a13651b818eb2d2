"""Writers for the file formats of flow, one per format and video.

Entries may be written in any order and from several threads.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.flows import Flow
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import write_flo, write_kitti
from vsodpipe.flows.journal import Journal
from vsodpipe.flows.occlusion import find_occlusion
from vsodpipe.io import images

JPEG_QUALITY = 95


@dataclass(frozen=True)
class Form:
    """Name and location of a file format."""

    folder: str
    """Suffix of the FLOW folder; empty for colour pictures."""
    suffix: str
    """File extension; empty if all frames are in one store."""
    words: str
    """Name in flow.json."""

    @property
    def is_picture(self) -> bool:
        """Whether it is a colour picture."""
        return not self.folder


FORMS = {
    "jpg": Form("", ".jpg", f"jpeg {JPEG_QUALITY} 4:4:4"),
    "png": Form("", ".png", "png"),
    "flo": Form("_FLO", ".flo", "flo float32"),
    "kitti": Form("_KITTI", ".png", "kitti png 16 bit, 1/64 px"),
    "raw": Form("_RAW", "", "zarr int16, 1/64 px"),
}
"""The formats of flow."""
OCCLUSION = "occlusion"
OUTPUT_FORMS = {**FORMS, OCCLUSION: Form("_OCCLUSION", ".png", "occlusion png, 255 = occluded")}
"""Everything that `vsodpipe flow` can write."""


@dataclass(frozen=True)
class Entry:
    """Flow of one frame, (H, W, 2) in pixels."""

    number: int
    name: str
    flow: Flow
    longest: float
    """Its largest motion in pixels."""
    where: str
    """Video and frame, for errors."""
    reverse: Flow | None = None
    """The flow from its target frame back, which occlusion masks need."""


class FlowWriter(ABC):
    """Writes one format into one folder."""

    @abstractmethod
    def put(self, entry: Entry) -> None:
        """Write an entry, or keep it for `finish`."""

    def finish(self, run: Callable[[Callable[[], None]], None]) -> None:  # noqa: B027
        """Write the rest, in tasks that `run` may execute later in other threads."""

    @abstractmethod
    def count(self) -> int:
        """Return the number of written entries."""

    def save_state(self) -> dict[str, Any]:
        """Put all entries so far on disk, and return what `load_state` needs, as JSON values."""
        return {}

    def load_state(self, state: Mapping[str, Any]) -> None:  # noqa: B027
        """Continue in a folder that its journal has returned to a checkpoint."""


def writer(
    form: str,
    folder: Path,
    colour: str,
    radius: float | None,
    relation: str,
    tail: str,
    journal: Journal,
) -> FlowWriter:
    """Return the writer of `form` for `folder`, which notes its files in `journal`.

    `colour` is the colour rule and `radius` its pixels; `relation` and `tail` describe raw flow.
    """
    if form == "raw":
        from vsodpipe.flows.raw import RawFlowWriter  # zarr takes half a second to import

        return RawFlowWriter(folder, relation, tail, journal)
    if OUTPUT_FORMS[form].is_picture and colour == "video":
        return _Spooled(form, folder, journal)
    return _Files(form, folder, radius, journal)


class _Files(FlowWriter):
    """One file per frame."""

    def __init__(self, form: str, folder: Path, radius: float | None, journal: Journal) -> None:
        self._form = form
        self._suffix = OUTPUT_FORMS[form].suffix
        self._folder = folder
        self._radius = radius
        self._journal = journal

    def put(self, entry: Entry) -> None:
        target = self._folder / f"{entry.name}{self._suffix}"
        if self._form == "flo":
            write_flo(target, entry.flow)
        elif self._form == "kitti":
            write_kitti(target, entry.flow, entry.where)
        elif self._form == OCCLUSION:
            assert entry.reverse is not None
            is_occluded = find_occlusion(entry.flow, entry.reverse)
            target.write_bytes(images.encode_png(is_occluded * np.uint8(255)))
        else:
            target.write_bytes(self._encode_flow_image(entry.flow, entry.longest))
        self._journal.add(target)

    def _encode_flow_image(self, flow: Flow, longest: float | None = None) -> bytes:
        picture = flow_to_picture(flow, self._radius, longest)
        if self._form == "png":
            return images.encode_png(picture)
        return images.encode_jpeg(picture, JPEG_QUALITY)

    def count(self) -> int:
        return sum(file.suffix == self._suffix for file in self._folder.iterdir())


class _Spooled(_Files):
    """Pictures for colour rule `video`, which needs the largest motion of the whole video.

    Until it is known, the flow waits in `.npy` files, 8 bytes per pixel.
    """

    def __init__(self, form: str, folder: Path, journal: Journal) -> None:
        super().__init__(form, folder, None, journal)
        self._motions = [0.0]

    def put(self, entry: Entry) -> None:
        file = self._folder / f"{entry.name}.npy"
        np.save(file, entry.flow)
        self._journal.add(file)
        self._motions.append(entry.longest)

    def save_state(self) -> dict[str, Any]:
        self._motions = [max(self._motions)]
        return {"longest": self._motions[0]}

    def load_state(self, state: Mapping[str, Any]) -> None:
        self._motions = [state["longest"]]

    def finish(self, run: Callable[[Callable[[], None]], None]) -> None:
        # without motion, any radius gives white
        self._radius = max(self._motions) or 1.0
        for file in sorted(self._folder.glob("*.npy")):
            run(partial(self._colour, file))

    def _colour(self, file: Path) -> None:
        target = file.with_suffix(self._suffix)
        target.write_bytes(self._encode_flow_image(np.load(file)))
        self._journal.add(target)
        self._journal.discard(file)
