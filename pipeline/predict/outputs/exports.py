"""What `vsodpipe predict --write` renders from the frames and saliency maps of a video.

Each file carries a signature, a hash of all that it was made from, and appears when complete.
"""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe import record_files
from vsodpipe.datasets.naming.folders import OVERLAY_SUFFIX
from vsodpipe.errors import DataError
from vsodpipe.io import derived
from vsodpipe.io import images as io_images
from vsodpipe.io.files import lock_partial_folder, remove, replace_atomically, use_partial_path
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.io.video import video_writer
from vsodpipe.predict.inference.frame_pass import PredictedFrame
from vsodpipe.predict.inputs.video_source import VideoSource
from vsodpipe.predict.outputs import overlay
from vsodpipe.predict.outputs.box_checksum import close_boxes, release_boxes
from vsodpipe.predict.outputs.regions import find_regions
from vsodpipe.runtime.progress import Reporter

SUFFIXES = {
    "overlay": OVERLAY_SUFFIX,
    "tint": f".tint{OVERLAY_SUFFIX}",
    "matte": f".matte{OVERLAY_SUFFIX}",
    "cutout": "_cutout",
    "prores": ".cutout.vsod.mov",
    "webm": ".cutout.vsod.webm",
    "boxes": ".boxes.json",
}
"""Word of `--write` -> what is appended to the name of the video, for a file or folder."""
FORMS_WITH_AUDIO = ("overlay", "tint")
SIGNATURE_PREFIX = "vsodpipe predict "
"""Start of every signature."""
FADE_ALPHA = 16
"""In WebM, colours fade to black below this alpha, as Safari ignores the alpha channel."""

WriteFrame = Callable[[PredictedFrame, Sequence[Image]], None]
"""Adds a frame with the map of each network."""


@dataclass(frozen=True)
class Export:
    """A file or folder to write."""

    form: str
    path: Path
    labels: tuple[str, ...]
    """The networks whose maps it shows."""
    signature: str

    @property
    def needs_order(self) -> bool:
        """Whether its frames have to be added in order. Others may be added by several threads."""
        return self.form != "cutout"

    def is_up_to_date(self, force: bool) -> bool:
        """Return whether it exists, made from the same. Raises DataError for files of others."""
        if not self.path.exists():
            return False
        signature = self._read_signature()
        if not signature.startswith(SIGNATURE_PREFIX) and not force:
            raise DataError(
                f"{self.path}: already exists, and is not from vsodpipe predict. Move it away, "
                "choose another folder with --out, or replace it with --force."
            )
        return signature == self.signature

    def _read_signature(self) -> str:
        if self.path.is_dir():
            record = derived.read_record(self.path / record_files.MAPS)
            return str(record.settings.get("mark", "")) if record else ""
        if self.form == "boxes":
            with open(self.path, "rb") as file:
                head = re.search(
                    rf'"description": "({SIGNATURE_PREFIX}\w+)"'.encode(), file.read(200)
                )
            return head[1].decode() if head else ""
        return video_writer.read_comment(self.path)

    @contextmanager
    def open_writer(
        self, source: VideoSource, audio: bool, reporter: Reporter
    ) -> Iterator[WriteFrame]:
        """Yield a function that adds frames; the result appears at the end of the block."""
        # with a name of its own: a killed run may leave a file with that of the draft
        lock = self.path.with_name(f"{self.path.name}.lock")
        with ExitStack() as stack:
            stack.callback(remove, stack.enter_context(lock_partial_folder(lock, reporter.say)))
            keeper = stack.enter_context(FileKeeper(self.path, reporter))
            if self.form == "cutout":
                draft = stack.enter_context(use_partial_path(self.path))
                remove(draft)
                draft.mkdir()

                def cut_out(frame: PredictedFrame, maps: Sequence[Image]) -> None:
                    data = io_images.encode_png(_render_frame(self.form, frame.img, maps[0]))
                    (draft / f"{source.frame_name(frame.number)}.png").write_bytes(data)

                yield cut_out
                record = derived.Record("vsodpipe predict", {"mark": self.signature}, {})
                record_file = self.path / record_files.MAPS
                old = partial(derived.describe_old_result, record_file, [".png"])
                derived.publish_result(draft, record_file, record, old, keeper)
                return
            draft = stack.enter_context(replace_atomically(self.path))
            if self.form == "boxes":
                yield stack.enter_context(_open_coco_writer(draft, source, self.signature))
                release_boxes(self.path, keeper)
            else:
                yield stack.enter_context(self._open_video_writer(draft, source, audio))

    @contextmanager
    def _open_video_writer(
        self, draft: Path, source: VideoSource, audio: bool
    ) -> Iterator[WriteFrame]:
        canvas: overlay.Canvas | None = None
        writer: video_writer.VideoWriter | None = None
        container = self.path.suffix[1:]

        def write_frame(frame: PredictedFrame, maps: Sequence[Image]) -> None:
            nonlocal canvas, writer
            height, width = frame.img.shape[:2]
            display_size = height, round(width * source.pixel_aspect_ratio)
            if self.form == "overlay":
                if canvas is None:
                    inputs = ["frame"] if frame.flow is None else ["frame", "flow"]
                    titles = [*inputs, *self.labels]
                    canvas = overlay.Canvas(overlay.make_grid(titles, display_size))
                image = canvas.draw_comparison(
                    frame.img, frame.flow, maps, source.frame_name(frame.number)
                )
            else:
                image = _render_frame(self.form, frame.img, maps[0])
                if container == "webm":  # where PyAV cannot note the shape of the pixels
                    image = overlay.resize(image, display_size)
            if writer is None:
                height, width = image.shape[:2]
                pixel = (
                    Fraction(1) if self.form in ("overlay", "webm") else source.pixel_aspect_ratio
                )
                writer = video_writer.VideoWriter(
                    draft, (height, width), source.fps, self.signature, sound, container, pixel
                )
                stack.callback(writer.close)
            writer.write(image, frame.time)

        with ExitStack() as stack:
            remedy = "Remove --audio, or write only the maps with --no-overlay."
            stack.enter_context(video_writer.translate_write_errors(self.path, remedy))
            sound = None
            if audio and self.form in FORMS_WITH_AUDIO:
                sound = video_writer.open_audio(source.video.file)
                if sound is not None:
                    stack.callback(sound.close)
            yield write_frame
            if writer is not None:
                writer.finish()


def _render_frame(form: str, img: Image, saliency: Image) -> Image:
    """Return what a frame becomes: tinted, its map, or with its map as transparency."""
    if form == "tint":
        return overlay.paint_saliency(img, saliency)
    if form == "matte":
        return np.repeat(saliency[..., None], 3, 2)
    # a cut-out must not carry the background along, where it is only hidden
    if form == "webm":
        weights = np.minimum(saliency, FADE_ALPHA).astype(np.uint16)[..., None]
        return np.dstack(((img * weights // FADE_ALPHA).astype(np.uint8), saliency))
    return np.dstack((img * (saliency > 0)[..., None], saliency))


@contextmanager
def _open_coco_writer(draft: Path, source: VideoSource, signature: str) -> Iterator[WriteFrame]:
    """Yield a function that writes the regions of each map to a JSON file in the form of COCO."""
    count = 0
    frames = 0
    height = 0
    width = 0

    def write_frame(frame: PredictedFrame, maps: Sequence[Image]) -> None:
        nonlocal count, frames, height, width
        frames += 1
        height, width = maps[0].shape
        for region in find_regions(maps[0]):
            count += 1
            row: dict[str, Any] = {"id": count, "image_id": frames}
            if count > 1:
                file.write(",\n ")
            file.write(json.dumps({**row, **region.to_coco()}))

    with open(draft, "w", encoding="utf-8") as file:
        file.write(f'{{"info": {json.dumps({"description": signature})}, "annotations": [\n ')
        yield write_frame
        files = [frame.img.name for frame in source.video.frames]
        names = files or [f"{source.frame_name(number)}.png" for number in range(frames)]
        images = (
            {"id": number, "file_name": name, "height": height, "width": width}
            for number, name in enumerate(names, 1)
        )
        file.write('\n], "images": [\n ' + ",\n ".join(map(json.dumps, images)))
        file.write('\n], "categories": [{"id": 1, "name": "salient object"}]')
    close_boxes(draft)
