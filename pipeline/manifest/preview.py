"""Contact sheets of frames with their masks and flow."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import masks
from vsodpipe.io import contact_sheet, images
from vsodpipe.manifest import mask_reading
from vsodpipe.manifest.schema import Frame, Manifest, Split, full_path

HEIGHT = 120
"""Size of a picture on the sheet, in pixels."""
LABEL = 24
"""Maximum length of a name on the sheet."""
TINT = (255, 40, 40)
TITLES = (
    "frame",
    "mask",
    "mask on the frame",
    "flow",
    "flow u, v",
    "occlusion",
    "depth",
    "thermal",
)

Row = tuple[str, list[contact_sheet.Cell]]


def write(file: Path, manifest: Manifest, root: Path | str, count: int) -> None:
    """Write a JPEG sheet with up to `count` frames of every data set, evenly spaced.

    `root` is the folder or URL that the paths are relative to. Frames with masks are preferred.
    Raises DataError for unreadable pictures and masks of another size.
    """
    rows: list[Row] = []
    for split in manifest.datasets:
        chosen = _chosen(split, count)
        reading = mask_reading.reading(split, str(root))
        rows += [_row(split.dataset, video, frame, str(root), reading) for video, frame in chosen]
    save(file, rows)


def row(
    names: Sequence[str],
    image: NDArray[np.uint8],
    mask: NDArray[np.bool_] | None,
    others: Mapping[str, contact_sheet.Cell],
) -> Row:
    """Return the row of a frame; `others` are more pictures, by their TITLES."""
    outlined = None if mask is None else painted(image, mask)
    cells = {"frame": image, "mask": mask, "mask on the frame": outlined, **others}
    label = "\n".join(contact_sheet.shortened(name, LABEL) for name in names)
    return label, [cells.get(title) for title in TITLES]


def save(file: Path, rows: Sequence[Row]) -> None:
    """Write the sheet as JPEG or PNG, depending on the extension; leaves out empty columns."""
    columns = [i for i in range(len(TITLES)) if any(cells[i] is not None for _, cells in rows)]
    filled = [(label, [cells[i] for i in columns]) for label, cells in rows]
    contact_sheet.contact_sheet(filled, [TITLES[i] for i in columns], file, height=HEIGHT)


def _chosen(split: Split, count: int) -> list[tuple[str, Frame]]:
    """Return evenly spaced pairs (video, frame) of the data set."""
    frames = [(video.name, frame) for video in split.videos for frame in video.frames]
    frames = [(video, frame) for video, frame in frames if frame.gt is not None] or frames
    return images.spaced(frames, count)


def _row(dataset: str, video: str, frame: Frame, root: str, reading: masks.Reading) -> Row:
    image, mask = images.read_image(full_path(root, frame.img)), None
    if frame.gt:
        place = full_path(root, frame.gt)
        mask = masks.read(place, reading)
        images.check_size(place, mask.shape, image.shape[:2], "like its frame", "Resize the mask.")
    flow = images.read_image(full_path(root, frame.flow)) if frame.flow else None
    return row((dataset, video, frame.name), image, mask, {"flow": flow})


def painted(image: NDArray[np.uint8], mask: NDArray[np.bool_]) -> NDArray[np.uint8]:
    """Return the frame with the mask tinted and outlined."""
    canvas = image.copy()
    canvas[mask] = (0.6 * canvas[mask] + 0.4 * np.array(TINT)).astype(np.uint8)
    outlines, _ = cv2.findContours(mask.astype(np.uint8), cv2.RETR_CCOMP, cv2.CHAIN_APPROX_NONE)
    width = max(1, round(image.shape[0] / HEIGHT))
    cv2.drawContours(canvas, outlines, -1, (255, 255, 255), width)
    return canvas
