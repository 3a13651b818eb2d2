"""Contact sheets for `--preview`: a row for each frame, with its mask, flow and other maps.

`write_preview` renders a manifest. For other inputs, use `make_row` and `save_sheet`.
"""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import Array
from vsodpipe.datasets import array_files
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.io import contact_sheet, images
from vsodpipe.manifest import maps, mask_encodings
from vsodpipe.manifest.schema import Frame, Source, Split, full_path

CELL_HEIGHT = 120
"""Height of an image on the sheet, in pixels."""
MAX_LABEL_LENGTH = 24
"""Maximum length of a name on the sheet."""
TINT = (255, 40, 40)
"""Colour of the mask overlay, RGB."""
TINT_OPACITY = 0.4
FIRST_TITLES = ("frame", "mask", "mask on the frame", "flow")
"""The columns that come before those of other arrays."""

Row = tuple[str, Mapping[str, contact_sheet.Cell]]
"""The label of a frame, and its images by title."""


def write_preview(file: Path, source: Source, count: int) -> None:
    """Write a JPEG sheet with up to `count` frames of every dataset, evenly spaced.

    Of a video with masks, only frames that have one are shown. Raises DataError for unreadable
    images and masks of another size.
    """
    rows: list[Row] = []
    for split in source.manifest.datasets:
        root = source.of(split).root
        frames = _select_frames(split, count)
        encoding = mask_encodings.find_encoding(split, root)
        map_arrays = maps.list_maps(split, encoding).values()
        for video, frame in frames:
            rows.append(_read_row(split.dataset, video, frame, root, encoding, map_arrays))
    save_sheet(file, rows)


def make_row(
    names: Sequence[str],
    image: NDArray[np.uint8],
    mask: NDArray[np.bool_] | None,
    extra_cells: Mapping[str, contact_sheet.Cell],
) -> Row:
    """Build the row of one frame.

    Args:
        names: The lines of the row's label, such as dataset, video and frame.
        image: The frame, (H, W, 3).
        mask: Its mask (H, W), if any.
        extra_cells: Further images by column title, such as "flow".
    """
    overlay = None if mask is None else overlay_mask(image, mask)
    cells = {"frame": image, "mask": mask, "mask on the frame": overlay, **extra_cells}
    label = "\n".join(contact_sheet.shortened(name, MAX_LABEL_LENGTH) for name in names)
    return label, {title: cell for title, cell in cells.items() if cell is not None}


def save_sheet(file: Path, rows: Sequence[Row]) -> None:
    """Write the sheet as JPEG or PNG, depending on the extension; leaves out empty columns."""
    used_titles = dict.fromkeys(title for _, cells in rows for title in cells)
    titles = [
        title for title in dict.fromkeys((*FIRST_TITLES, *used_titles)) if title in used_titles
    ]
    filled = [(label, [cells.get(title) for title in titles]) for label, cells in rows]
    contact_sheet.contact_sheet(filled, titles, file, height=CELL_HEIGHT)


def _select_frames(split: Split, count: int) -> list[tuple[str, Frame]]:
    """Return evenly spaced pairs (video, frame) of the dataset."""
    frames = []
    for video in split.videos:
        annotated = [frame for frame in video.frames if frame.gt is not None]
        frames += [(video.name, frame) for frame in annotated or video.frames]
    return images.sample_evenly(frames, count)


def _read_row(
    dataset: str,
    video: str,
    frame: Frame,
    root: str,
    encoding: mask_decoding.MaskEncoding,
    map_arrays: Iterable[Array],
) -> Row:
    """Read the image, mask, flow and maps of a frame, and return them as a row of the sheet."""
    image = images.read_image(full_path(root, frame.img))
    mask = None
    if frame.gt:
        mask_file = full_path(root, frame.gt)
        mask = mask_decoding.read_mask(mask_file, encoding)
        images.check_size(
            mask_file, mask.shape, image.shape[:2], "like its frame", "Resize the mask."
        )
    flow = images.read_image(full_path(root, frame.flow)) if frame.flow else None
    extra_cells: dict[str, contact_sheet.Cell] = {"flow": flow}
    for array in map_arrays:
        if (values := maps.read_map(frame, array, root, encoding)) is not None:
            extra_cells[array.title] = array_files.render_array(array, values)
    return make_row((dataset, video, frame.name), image, mask, extra_cells)


def overlay_mask(
    image: NDArray[np.uint8], mask: NDArray[np.bool_], shown_height: int = CELL_HEIGHT
) -> NDArray[np.uint8]:
    """Return a copy of `image` with the mask tinted red and outlined in white.

    The outline is one pixel wide once the image is scaled to `shown_height`.
    """
    canvas = image.copy()
    canvas[mask] = ((1 - TINT_OPACITY) * canvas[mask] + TINT_OPACITY * np.array(TINT)).astype(
        np.uint8
    )
    contours, _ = cv2.findContours(mask.astype(np.uint8), cv2.RETR_CCOMP, cv2.CHAIN_APPROX_NONE)
    width = max(1, round(image.shape[0] / shown_height))
    cv2.drawContours(canvas, contours, -1, (255, 255, 255), width)
    return canvas
