"""`vsodpipe flow --preview`: show frames next to their flow, as a contact sheet or a video.

The job calls `check_options` first. After computing the flow, it passes the result of
`find_flow_images` to `write_preview`.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import numpy as np
from PIL import Image as PilImage
from PIL import ImageOps

from vsodpipe.datasets.catalogue import DatasetFolder, VideoFiles
from vsodpipe.datasets.naming import flat, folders, frame_names
from vsodpipe.errors import DataError, UsageError, check_suffix
from vsodpipe.flows import Engine
from vsodpipe.flows.compute.video_plan import list_outputs
from vsodpipe.flows.flow_options import OUTPUT_FORMATS, FlowOptions
from vsodpipe.io import contact_sheet, images
from vsodpipe.io import video as video_files
from vsodpipe.io.files import replace_atomically
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.video import video_writer

SUFFIXES = (".png", ".jpg", ".mp4")
SHEET_COLUMNS = 4
"""Frames side by side on a contact sheet."""
SHEET_BLOCKS = 2
"""Rows of frames on a contact sheet, each with a row of flow below it."""
CELL_HEIGHT = 180
"""Height of an image on the sheet, in pixels."""
MAX_LABEL_LENGTH = 20
"""Characters of a video or frame name on the sheet."""
MAX_VIDEO_HEIGHT = 480
"""Maximum height of a preview video, in pixels."""
DEFAULT_FRAME_RATE = 24.0
"""Frames per second of the preview of a folder of frames."""


class VideoWithFlow(NamedTuple):
    """A video and the folder of its flow images."""

    video: VideoFiles
    folder: Path

    def list_flow_images(self) -> dict[str, Path]:
        """Return its flow images by frame, in order."""
        if not self.video.is_flat:
            return folders.index_frames(self.folder)
        by_video = flat.group_by_video(folders.list_images(self.folder))
        return frame_names.sort_frames(by_video.get(self.video.flow_inner, ()))


def find_flow_images(
    dataset: DatasetFolder, engine: Engine, options: FlowOptions
) -> list[VideoWithFlow]:
    """Return every video of `dataset` with the first folder of flow images that `options` give."""
    sources = []
    for video in dataset.videos:
        for output in list_outputs(video, engine.fingerprint, options):
            if OUTPUT_FORMATS[output.format_name].is_flow_image:
                sources.append(VideoWithFlow(video, output.folder))
                break
    return sources


def check_options(path: Path, formats: Sequence[str]) -> None:
    """Raise UsageError for an unknown file extension, or if no flow images are written."""
    check_suffix("--preview", path, SUFFIXES)
    if not {"jpg", "png"} & set(formats):
        raise UsageError("--preview needs flow images. Add --format jpg.")
    if path.suffix.lower() == ".mp4":
        video_writer.find_h264_encoder()  # raises if there is none


def write_preview(path: Path, sources: Sequence[VideoWithFlow]) -> None:
    """Write a contact sheet of evenly spaced frames, or a video of all, depending on the extension.

    Raises DataError if there are no flow images.
    """
    if not any(source.list_flow_images() for source in sources):
        raise DataError("preview: no flow images found. Add --format jpg, or use longer videos.")
    if path.suffix.lower() == ".mp4":
        _write_video(path, sources)
    else:
        contact_sheet.write(path, _render_sheet(sources))


def _render_sheet(sources: Sequence[VideoWithFlow]) -> Image:
    """Return a grid of evenly sampled frames, each with its flow image below it."""
    entries = [(source, name) for source in sources for name in source.list_flow_images()]
    sampled_entries = images.sample_evenly(entries, SHEET_COLUMNS * SHEET_BLOCKS)
    titles = []
    frames = []
    flows = []
    for source in dict.fromkeys(source for source, _ in sampled_entries):
        names = [name for owner, name in sampled_entries if owner is source]
        for name, frame, flow in _read_images(source, names):
            words = (
                contact_sheet.shortened(word, MAX_LABEL_LENGTH)
                for word in (source.video.name, name)
            )
            titles.append(" ".join(words))
            frames.append(frame)
            flows.append(flow)
    return _lay_out_grid(titles, frames, flows, len(sampled_entries))


def _lay_out_grid(
    titles: list[str], frames: list[Image], flows: list[Image], frame_count: int
) -> Image:
    """Stack blocks of two rows, frames above flow. Narrower blocks are padded with white."""
    blocks = []
    for start in range(0, frame_count, SHEET_COLUMNS):
        end = start + SHEET_COLUMNS
        rows: list[tuple[str, list[contact_sheet.Cell]]] = [
            ("frame", [*frames[start:end]]),
            ("flow", [*flows[start:end]]),
        ]
        blocks.append(contact_sheet.contact_sheet(rows, titles[start:end], height=CELL_HEIGHT))
    width = max(block.shape[1] for block in blocks)
    padded_blocks = [
        np.pad(b, ((0, 0), (0, width - b.shape[1]), (0, 0)), constant_values=255) for b in blocks
    ]
    return np.concatenate(padded_blocks)


def _write_video(path: Path, sources: Sequence[VideoWithFlow]) -> None:
    """Write frame and flow side by side, at the size and the frame rate of the first video."""
    file = sources[0].video.file
    rate = video_files.rate(file) if file is not None else DEFAULT_FRAME_RATE
    with ExitStack() as stack:
        stack.enter_context(video_writer.translate_write_errors(path, "Use --preview NAME.png."))
        partial_file = stack.enter_context(replace_atomically(path))
        writer: video_writer.VideoWriter | None = None
        for source in sources:
            for _, frame, flow in _read_images(source, list(source.list_flow_images())):
                if writer is None:  # the first frame sets the size; H.264 needs even sides
                    height = max(2, min(MAX_VIDEO_HEIGHT, frame.shape[0]) // 2 * 2)
                    width = max(2, round(frame.shape[1] * height / frame.shape[0] / 2) * 2)
                    writer = video_writer.VideoWriter(partial_file, (height, 2 * width), rate)
                    stack.callback(writer.close)
                pair = map(PilImage.fromarray, (frame, flow))
                fitted = [np.array(ImageOps.pad(image, (width, height))) for image in pair]
                writer.write(np.hstack(fitted))
        if writer is not None:
            writer.finish()


def _read_images(source: VideoWithFlow, names: Sequence[str]) -> Iterator[tuple[str, Image, Image]]:
    """Yield (name, frame, flow image) for the frames called `names`."""
    flows = source.list_flow_images()
    if source.video.file is None:
        files = {frame.name: frame.img for frame in source.video.frames}
        for name in names:
            yield name, images.read_image(files[name]), images.read_image(flows[name])
        return
    selected_names = set(names)
    for number, frame in enumerate(source.video.images(video_files.ignore)):
        if (name := f"{number:05d}") in selected_names:
            yield name, frame, images.read_image(flows[name])
