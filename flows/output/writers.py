"""The writers of flow formats with one file per frame, and `create_writer` for all formats."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.flows import Flow
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import write_flo, write_kitti
from vsodpipe.flows.occlusion import find_occlusion
from vsodpipe.flows.output.formats import JPEG_QUALITY, OCCLUSION, OUTPUT_FORMATS, Entry, FlowWriter
from vsodpipe.flows.records.journal import Journal
from vsodpipe.io import images, numpy_files
from vsodpipe.runtime.background import Submit


def create_writer(
    form: str,
    folder: Path,
    colour: str,
    radius: float | None,
    relation: str,
    tail: str,
    journal: Journal,
) -> FlowWriter:
    """Return the writer of a flow format.

    Args:
        form: A key of `OUTPUT_FORMATS`, such as "jpg".
        folder: The folder to write to.
        colour: The colour rule of flow images: `frame`, `video` or `radius:N`.
        radius: The motion in pixels at which colours saturate, if the rule fixes it.
        relation: The frame pairs, such as `t -> t+1`; only saved as metadata of raw flow.
        tail: The rule for frames without a target frame; only saved as metadata of raw flow.
        journal: Registers each written file, so that an interrupted run can resume.
    """
    if form == "raw":
        from vsodpipe.flows.output.raw import RawFlowWriter  # zarr takes half a second to import

        return RawFlowWriter(folder, relation, tail, journal)
    if OUTPUT_FORMATS[form].is_flow_image and colour == "video":
        return _SpoolingWriter(form, folder, journal)
    return _FrameFileWriter(form, folder, radius, journal)


class _FrameFileWriter(FlowWriter):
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


class _SpoolingWriter(_FrameFileWriter):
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
