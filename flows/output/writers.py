"""Write the flow of a video in one format: the interface, and the formats with a file per frame.

`raw.py` has the writer of zarr. The two 16-bit formats get their flow through a `MotionLimiter`.
"""

import logging
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.arrays import STEPS
from vsodpipe.errors import counted
from vsodpipe.flows import Flow
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import write_flo, write_kitti
from vsodpipe.flows.flow_options import (
    JPEG_QUALITY,
    OCCLUSION,
    OUTPUT_FORMATS,
)
from vsodpipe.flows.occlusion import find_occlusion
from vsodpipe.flows.records.journal import Journal
from vsodpipe.io import images, numpy_files
from vsodpipe.runtime.background import Submit

log = logging.getLogger(__name__)

MAX_COMPONENT = np.iinfo(np.int16).max / STEPS
"""Largest u or v in pixels that 16-bit flow holds in both directions: just under 512."""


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


class FrameFileWriter(FlowWriter):
    """One file per frame."""

    def __init__(self, form: str, folder: Path, radius: float | None, journal: Journal) -> None:
        self._form = form
        self._suffix = OUTPUT_FORMATS[form].extension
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
            target.write_bytes(self._encode_flow_image(entry.flow, entry.largest_motion))
        self._journal.add(target)

    def _encode_flow_image(self, flow: Flow, longest: float | None = None) -> bytes:
        image = flow_to_picture(flow, self._radius, longest)
        if self._form == "png":
            return images.encode_png(image)
        return images.encode_jpeg(image, JPEG_QUALITY)

    def count(self) -> int:
        return sum(file.suffix == self._suffix for file in self._folder.iterdir())


class SpoolingWriter(FrameFileWriter):
    """Images for colour rule `video`, which needs the largest motion of the whole video.

    Until it is known, the flow waits in `.npy` files, 8 bytes per pixel.
    """

    def __init__(self, form: str, folder: Path, journal: Journal) -> None:
        super().__init__(form, folder, None, journal)
        self._magnitudes = [0.0]  # the largest motion of each frame; threads append to it

    def put(self, entry: Entry) -> None:
        file = self._folder / f"{entry.name}.npy"
        np.save(file, entry.flow)
        self._journal.add(file)
        self._magnitudes.append(entry.largest_motion)

    def save_state(self) -> dict[str, Any]:
        self._magnitudes = [max(self._magnitudes)]
        return {"longest": self._magnitudes[0]}

    def load_state(self, state: Mapping[str, Any]) -> None:
        self._magnitudes = [state["longest"]]

    def finish(self, run: Submit) -> None:
        # without motion, any radius gives white
        self._radius = max(self._magnitudes) or 1.0
        for file in sorted(self._folder.glob("*.npy")):
            run(partial(self._convert_spooled, file))

    def _convert_spooled(self, file: Path) -> None:
        """Render a temporary `.npy` file as a flow image, and mark the file for deletion."""
        target = file.with_suffix(self._suffix)
        target.write_bytes(self._encode_flow_image(numpy_files.load_array(file)))
        self._journal.add(target)
        self._journal.discard(file)


@dataclass
class MotionLimiter:
    """Shortens the vectors of one video that are out of range, and counts them. Thread-safe.

    So one outlier of an engine does not end a job.
    """

    video: str
    _counts: list[int] = field(default_factory=list)
    """Shortened vectors of each frame that has some."""

    @property
    def has_shortened(self) -> bool:
        return bool(self._counts)

    def limit(self, flow: Flow) -> Flow:
        """Return `flow`, (H, W, 2) in pixels, within the range; all vectors keep their direction.

        NaN and infinity stay, for the encoder to refuse.
        """
        largest = max(-flow.min(), flow.max())
        if largest <= MAX_COMPONENT or not np.isfinite(largest):
            return flow
        larger_component = np.abs(flow).max(axis=2, keepdims=True)
        self._counts.append(int(np.count_nonzero(larger_component > MAX_COMPONENT)))
        limited: Flow = flow * (MAX_COMPONENT / np.maximum(larger_component, MAX_COMPONENT))
        return limited

    def warn(self, remedy: str) -> None:
        """Say how many vectors were shortened, if any."""
        if self._counts:
            log.warning(
                f"video {self.video}: shortened {counted(sum(self._counts), 'flow vector')} in "
                f"{counted(len(self._counts), 'frame')} to 512 px, the limit of 16-bit flow. "
                f"If that motion is real, {remedy}."
            )
