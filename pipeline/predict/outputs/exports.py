"""What `vsodpipe predict --write` draws from the frames and maps of a video.

Each file carries a mark, a hash of everything that it was made from, and appears when complete.
"""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe.datasets.folders import MAPS_RECORD, OVERLAY
from vsodpipe.errors import DataError
from vsodpipe.io import derived, video_writer
from vsodpipe.io import images as io_images
from vsodpipe.io.files import locked, remove, replacing
from vsodpipe.io.memory import Image
from vsodpipe.predict.inference.video_pass import PredictedFrame
from vsodpipe.predict.inputs.video_source import Film
from vsodpipe.predict.outputs import overlay
from vsodpipe.predict.outputs.regions import regions
from vsodpipe.runtime.progress import Reporter

ENDINGS = {
    "overlay": OVERLAY,
    "tint": f".tint{OVERLAY}",
    "matte": f".matte{OVERLAY}",
    "cutout": "_cutout",
    "prores": ".cutout.vsod.mov",
    "webm": ".cutout.vsod.webm",
    "boxes": ".boxes.json",
}
"""Word of `--write` -> how the file, or folder, is called after the video."""
WITH_SOUND = ("overlay", "tint")
MARK = "vsodpipe predict "
"""Start of every mark."""
FAINT = 16
"""In WebM, colours fade to black below this alpha, as Safari ignores the alpha channel."""

Draw = Callable[[PredictedFrame, Sequence[Image]], None]
"""Adds a frame with the map of each network."""


@dataclass(frozen=True)
class Export:
    """A file or folder to write."""

    form: str
    path: Path
    labels: tuple[str, ...]
    """The networks whose maps it shows."""
    mark: str

    def is_there(self, force: bool) -> bool:
        """Return whether it exists, made from the same. Raises DataError for files of others."""
        if not self.path.exists():
            return False
        mark = self._read_mark()
        if not mark.startswith(MARK) and not force:
            raise DataError(
                f"{self.path}: already exists, and is not from vsodpipe predict. Move it away, "
                "choose another folder with --out, or replace it with --force."
            )
        return mark == self.mark

    def _read_mark(self) -> str:
        if self.path.is_dir():
            record = derived.read(self.path / MAPS_RECORD)
            return str(record.settings.get("mark", "")) if record else ""
        if self.form == "boxes":
            with open(self.path, "rb") as file:
                head = re.search(rf'"description": "({MARK}\w+)"'.encode(), file.read(200))
            return head[1].decode() if head else ""
        return video_writer.comment(self.path)

    @contextmanager
    def writer(self, film: Film, audio: bool, reporter: Reporter) -> Iterator[Draw]:
        """Yield a function that adds frames; the result appears at the end of the block."""
        # with a name of its own: a killed run may leave a file with that of the draft
        lock = self.path.with_name(f"{self.path.name}.lock")
        with ExitStack() as stack:
            stack.callback(remove, stack.enter_context(locked(lock, reporter.say)))
            draft = stack.enter_context(replacing(self.path))
            if self.form == "cutout":
                draft.mkdir()

                def cut_out(frame: PredictedFrame, maps: Sequence[Image]) -> None:
                    data = io_images.encode_png(_picture(self.form, frame.img, maps[0]))
                    (draft / f"{film.name(frame.number)}.png").write_bytes(data)

                yield cut_out
                record = derived.Record("vsodpipe predict", {"mark": self.mark}, {})
                (draft / MAPS_RECORD).write_bytes(record.dump())
            else:
                video = self._video(draft, film, audio, reporter)
                with _coco(draft, film, self.mark) if self.form == "boxes" else video as draw:
                    yield draw

    @contextmanager
    def _video(self, draft: Path, film: Film, audio: bool, reporter: Reporter) -> Iterator[Draw]:
        canvas: overlay.Canvas | None = None
        writer: video_writer.VideoWriter | None = None
        form = self.path.suffix[1:]

        def draw(frame: PredictedFrame, maps: Sequence[Image]) -> None:
            nonlocal canvas, writer
            height, width = frame.img.shape[:2]
            played = height, round(width * film.pixel)
            if self.form == "overlay":
                if canvas is None:
                    titles = ["frame", *(["flow"] if frame.flow is not None else []), *self.labels]
                    canvas = overlay.Canvas(overlay.grid(titles, played))
                picture = canvas.compare(frame.img, frame.flow, maps, film.name(frame.number))
            else:
                picture = _picture(self.form, frame.img, maps[0])
                if form == "webm":  # where PyAV cannot note the shape of the pixels
                    picture = overlay.scaled(picture, played)
            if writer is None:
                height, width = picture.shape[:2]
                pixel = Fraction(1) if self.form in ("overlay", "webm") else film.pixel
                writer = video_writer.VideoWriter(
                    draft, (height, width), film.fps, self.mark, sound, form, pixel
                )
                stack.callback(writer.close)
            writer.write(picture, frame.time)

        with ExitStack() as stack:
            remedy = "Remove --audio, or write only the maps with --no-overlay."
            stack.enter_context(video_writer.explained(self.path, remedy))
            sound = None
            if audio and self.form in WITH_SOUND:
                sound = video_writer.sound(film.video.file)
                if sound is None:
                    reporter.warn(f"video {film.video.name}: has no audio to copy.")
                else:
                    stack.callback(sound.close)
            yield draw
            if writer is not None:
                writer.finish()


def _picture(form: str, img: Image, saliency: Image) -> Image:
    """Return what a frame becomes: tinted, its map, or with its map as transparency."""
    if form == "tint":
        return overlay.painted(img, saliency)
    if form == "matte":
        return np.repeat(saliency[..., None], 3, 2)
    # a cut-out must not carry the background along, where it is only hidden
    if form == "webm":
        weights = np.minimum(saliency, FAINT).astype(np.uint16)[..., None]
        return np.dstack(((img * weights // FAINT).astype(np.uint8), saliency))
    return np.dstack((img * (saliency > 0)[..., None], saliency))


@contextmanager
def _coco(draft: Path, film: Film, mark: str) -> Iterator[Draw]:
    """Yield a function that writes the regions of each map to a JSON file in the form of COCO."""
    count = frames = height = width = 0

    def draw(frame: PredictedFrame, maps: Sequence[Image]) -> None:
        nonlocal count, frames, height, width
        frames, (height, width) = frames + 1, maps[0].shape
        for region in regions(maps[0]):
            count += 1
            row: dict[str, Any] = {"id": count, "image_id": frames}
            file.write(",\n " * (count > 1) + json.dumps({**row, **region.annotation()}))

    with open(draft, "w", encoding="utf-8") as file:
        file.write(f'{{"info": {json.dumps({"description": mark})}, "annotations": [\n ')
        yield draw
        files = [frame.img.name for frame in film.video.frames]
        names = files or [f"{film.name(number)}.png" for number in range(frames)]
        images = (
            {"id": number, "file_name": name, "height": height, "width": width}
            for number, name in enumerate(names, 1)
        )
        file.write('\n], "images": [\n ' + ",\n ".join(map(json.dumps, images)))
        file.write('\n], "categories": [{"id": 1, "name": "salient object"}]}\n')
