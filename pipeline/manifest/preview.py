"""Contact sheets for `--preview`: a row for each frame, with its mask, flow and other maps.

`make_row` and `save_sheet` serve both manifests (`curate.preview`) and stores.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from vsodpipe.io import contact_sheet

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
