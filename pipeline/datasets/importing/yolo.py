"""YOLO's labels: a text file for each frame, with a row `CLASS x y x y ...` for each object.

Coordinates are fractions of the frame's width and height. Predictions end with a confidence.
"""

from collections.abc import Container, Mapping
from pathlib import Path

import numpy as np
import yaml
from numpy.typing import NDArray

from vsodpipe.datasets.importing.label_files import LabelledFrame, ObjectName
from vsodpipe.errors import DataError
from vsodpipe.io import text

SUFFIX = ".txt"
MIN_POLYGON_COLUMNS = 7
"""A class and three points. Boxes have five columns, or six with a confidence."""
MIN_COLUMNS = 5
MAX_OVERSHOOT = 0.1
"""How far a point may lie outside the frame, as a fraction of its size."""
SEARCHED_LEVELS = 3
"""Folders above a label file in which the names of the classes are looked for."""

Rows = list[NDArray[np.float64]]


def read_rows(file: Path) -> Rows | None:
    """Return the rows of a label file; None if it is another text."""
    try:
        lines = text.read_text(file).splitlines()
        rows = [np.array(line.split(), np.float64) for line in lines if line.strip()]
    except (DataError, ValueError):
        return None
    are_labels = all(
        len(row) >= MIN_COLUMNS
        and row[0].is_integer()
        and (np.abs(row[1:] - 0.5) <= 0.5 + MAX_OVERSHOOT).all()
        for row in rows
    )
    return rows if are_labels else None


def has_polygons(rows: Rows) -> bool:
    """Return whether some `rows` are more than boxes."""
    return any(len(row) >= MIN_POLYGON_COLUMNS for row in rows)


def render_rows(
    rows: Rows, size: tuple[int, int], names: Mapping[int, str], classes: Container[str]
) -> LabelledFrame:
    """Return the polygons of some `classes` in a frame of this (height, width)."""
    frame = LabelledFrame(*size, classes)
    for row in (row for row in rows if len(row) >= MIN_POLYGON_COLUMNS):
        points = row[1 : 1 + (len(row) - 1) // 2 * 2].reshape(-1, 2) * size[::-1]
        frame.add_polygons(ObjectName(names.get(int(row[0]), str(int(row[0])))), points)
    return frame


def read_class_names(folder: Path) -> dict[int, str]:
    """Return the names of the classes for the labels in `folder`; none if no file has them.

    Raises DataError if that file is damaged, or says that the labels are keypoints.
    """
    for place in (folder, *folder.absolute().parents[:SEARCHED_LEVELS]):
        if (file := place / "classes.txt").is_file():
            return dict(enumerate(map(str.strip, text.read_text(file).splitlines())))
        for file in filter(Path.is_file, (place / "data.yaml", place / "dataset.yaml")):
            return _read_description(file)
    return {}


def _read_description(file: Path) -> dict[int, str]:
    try:
        description = yaml.safe_load(text.read_text(file))
        names = description["names"]
        pairs = names.items() if isinstance(names, dict) else enumerate(names)
        by_number = {int(number): str(name) for number, name in pairs}
    except (yaml.YAMLError, KeyError, TypeError, ValueError) as error:
        raise DataError(f"{file}: expected the `names` of YOLO's classes. Add them.") from error
    if "kpt_shape" in description:
        raise DataError(f"{file}: these labels are keypoints. Export them for segmentation.")
    return by_number
