"""`vsodpipe manifest --preview`: a contact sheet of some frames of each dataset."""

from pathlib import Path

from vsodpipe.datasets import array_files
from vsodpipe.io import contact_sheet, images
from vsodpipe.manifest.preview import Row, make_row, save_sheet
from vsodpipe.manifest.schema import Frame, Split
from vsodpipe.manifest.source import Source
from vsodpipe.resolve.dataset import Dataset, list_datasets


def write_preview(file: Path, source: Source, count: int) -> None:
    """Write a JPEG sheet with up to `count` frames of every dataset, evenly spaced.

    Of a video with masks, only frames that have one are shown. Raises DataError for unreadable
    images and masks of another size.
    """
    rows: list[Row] = []
    for dataset in list_datasets(source):
        for video, frame in _select_frames(dataset.split, count):
            rows.append(_read_row(dataset, video, frame))
    save_sheet(file, rows)


def _select_frames(split: Split, count: int) -> list[tuple[str, Frame]]:
    """Return evenly spaced pairs (video, frame) of the dataset."""
    frames = []
    for video in split.videos:
        annotated = [frame for frame in video.frames if frame.gt is not None]
        frames += [(video.name, frame) for frame in annotated or video.frames]
    return images.sample_evenly(frames, count)


def _read_row(dataset: Dataset, video: str, frame: Frame) -> Row:
    image = dataset.read_image(frame)
    mask = None
    if frame.gt:
        mask = dataset.read_mask(frame)
        file = dataset.locate_file(frame.gt)
        images.check_size(file, mask.shape, image.shape[:2], "like its frame", "Resize the mask.")
    flow = dataset.read_image(frame, "flow") if frame.flow else None
    extra_cells: dict[str, contact_sheet.Cell] = {"flow": flow}
    for array in dataset.maps.values():
        if (values := dataset.read_map(frame, array)) is not None:
            extra_cells[array.title] = array_files.render_array(array, values)
    return make_row((dataset.name, video, frame.name), image, mask, extra_cells)
