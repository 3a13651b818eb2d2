"""Contact sheets: labelled grids of images.

contact_sheet([("dog\\n00012", [frame, mask, flow, saliency]), ...],
              ["frame", "mask", "flow", "ours"], "sheet.png")
"""

import math
import os
from collections.abc import Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageDraw, ImageFont

from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_jpeg, encode_png
from vsodpipe.runtime.progress import escape_unprintable

Cell = NDArray[np.uint8] | NDArray[np.bool_] | None
"""RGB (H, W, 3) or grey (H, W) uint8, a bool mask (H, W), or None for an empty cell."""

_BACKGROUND_COLOUR = (255, 255, 255)
_TITLE_COLOUR = (32, 36, 42)
_LABEL_COLOUR = (96, 103, 112)
_BORDER_COLOUR = (205, 209, 214)
_EMPTY_CELL_COLOUR = (244, 245, 247)


def _make_thumbnail(cell: Cell, height: int, where: str) -> Image.Image | None:
    """Return the cell as an RGB image of the given height, keeping the aspect ratio."""
    if cell is None:
        return None
    pixels = cell.astype(np.uint8) * 255 if cell.dtype == np.bool_ else cell
    has_image_shape = pixels.ndim == 2 or (pixels.ndim == 3 and pixels.shape[2] == 3)
    if pixels.dtype != np.uint8 or not has_image_shape or not pixels.size:
        raise DataError(
            f"contact sheet: expected uint8 (H, W, 3) or (H, W) or bool (H, W), "
            f"got {cell.dtype} {cell.shape} ({where})."
        )
    image = Image.fromarray(pixels).convert("RGB")
    width = max(1, round(image.width * height / image.height))
    # box filter: Lanczos would put halos around mask edges
    is_smaller = height < image.height
    resample = Image.Resampling.BOX if is_smaller else Image.Resampling.BICUBIC
    return image.resize((width, height), resample)


def contact_sheet(
    rows: Sequence[tuple[str, Sequence[Cell]]],
    titles: Sequence[str],
    path: str | os.PathLike[str] | None = None,
    *,
    height: int = 160,
) -> NDArray[np.uint8]:
    """Return the sheet as uint8 RGB (H, W, 3), and `write` it to `path` if given.

    Each of the `rows` has a label, which may have several lines, and a cell for each of the
    `titles`. Images are scaled to `height` pixels, and each column is as wide as its widest image
    or title.
    """
    grid = _make_thumbnails(rows, titles, height)
    pixels = np.array(_draw_sheet(grid, [label for label, _ in rows], titles, height))
    if path is not None:
        write(Path(path), pixels)
    return pixels


def _make_thumbnails(
    rows: Sequence[tuple[str, Sequence[Cell]]], titles: Sequence[str], height: int
) -> list[list[Image.Image | None]]:
    """Return the thumbnails of each row. Raises DataError unless it has one cell per title."""
    if not titles:
        raise DataError("contact sheet: expected at least one title, got none.")
    grid = []
    for label, cells in rows:
        if len(cells) != len(titles):
            raise DataError(
                f"contact sheet: expected a cell for each of the {len(titles)} titles, "
                f"got {len(cells)} (row {label!r})."
            )
        grid.append(
            [
                _make_thumbnail(cell, height, f"row {label!r}, column {title!r}")
                for cell, title in zip(cells, titles, strict=True)
            ]
        )
    return grid


def _draw_sheet(
    grid: list[list[Image.Image | None]], labels: Sequence[str], titles: Sequence[str], height: int
) -> Image.Image:
    """Lay out the thumbnails, with `labels` on their left and `titles` above them."""
    gap = max(height // 20, 4)
    margin = max(height // 8, 12)
    font = ImageFont.load_default(size=min(max(height // 9, 12), 28))
    pen = ImageDraw.Draw(Image.new("RGB", (1, 1)))

    def measure_text(texts: Sequence[str], axis: int) -> int:
        boxes = (pen.multiline_textbbox((0, 0), text, font=font) for text in texts)
        return max((math.ceil(box[2 + axis]) for box in boxes), default=0)

    default_width = max((cell.width for row in grid for cell in row if cell), default=height)
    x = margin + measure_text(labels, 0) + 2 * gap
    label_right = x - 2 * gap
    top = margin + measure_text(titles, 1) + 2 * gap
    columns = []
    for i, title in enumerate(titles):
        widths = [cell.width for row in grid if (cell := row[i])] or [default_width]
        width = max(measure_text([title], 0), *widths)
        columns.append((x, width))
        x += width + gap
    sheet = Image.new(
        "RGB", (x - gap + margin, top + len(grid) * (height + gap) + margin), _BACKGROUND_COLOUR
    )
    pen = ImageDraw.Draw(sheet)
    for title, (x, width) in zip(titles, columns, strict=True):
        pen.text((x + width / 2, top - gap), title, fill=_TITLE_COLOUR, font=font, anchor="md")
    for i, label in enumerate(labels):
        y = top + i * (height + gap)
        position = (label_right, y + height / 2)
        pen.multiline_text(
            position, label, fill=_LABEL_COLOUR, font=font, anchor="rm", align="right"
        )
        for cell, (x, width) in zip(grid[i], columns, strict=True):
            image = cell or Image.new("RGB", (width, height), _EMPTY_CELL_COLOUR)
            x += (width - image.width) // 2
            sheet.paste(image, (x, y))
            # a border, so that white flow images have a visible edge
            pen.rectangle((x - 1, y - 1, x + image.width, y + height), outline=_BORDER_COLOUR)
    return sheet


def write(path: Path, sheet: NDArray[np.uint8]) -> None:
    """Write `sheet` as JPEG if `path` ends in .jpg or .jpeg, else as PNG."""
    is_jpeg = path.suffix.lower() in (".jpg", ".jpeg")
    write_bytes(path, encode_jpeg(sheet) if is_jpeg else encode_png(sheet))


def shortened(name: str, length: int) -> str:
    """Return `name` as a printable label of at most `length` characters."""
    name = escape_unprintable(name)
    return name if len(name) <= length else f"{name[: length - 1]}…"
