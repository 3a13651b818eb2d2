"""YOLO's labels: a text file for each frame, with a row `CLASS x y x y ...` for each object.

Coordinates are fractions of the frame's width and height. In the predictions of Ultralytics, a
confidence and the ID of a track may follow.

`read_rows` parses a file, `detect_tracks` decides for a whole video whether its rows have track
IDs, and `add_rows` turns the rows into shapes, with the names from `read_class_names`.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np
import yaml
from numpy.typing import NDArray

from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.errors import DataError
from vsodpipe.io import text

SUFFIX = ".txt"
MIN_POLYGON_POINTS = 3
MIN_COLUMNS = 5
"""A class and a box."""
MAX_OVERSHOOT = 0.1
"""How far a point may lie outside the frame, as a fraction of its size."""
SEARCHED_LEVELS = 3
"""Folders above a label file in which the names of the classes are looked for."""

_VIDEO_FRAME = re.compile(r"(.+)_([0-9]+)")


class YoloRow(NamedTuple):
    """An object in a label file."""

    class_number: int
    values: NDArray[np.float64]
    """All numbers after the class."""
    last_integer: int
    """The last number if it is written like the ID of a track, else 0."""

    def get_points(self, has_tracks: bool) -> NDArray[np.float64]:
        """Return the points (n, 2), without confidence and track. A box has two."""
        count = len(self.values)
        if has_tracks and self.last_integer > 0:
            count -= 1
        # An odd number at the end is the confidence.
        return self.values[: count // 2 * 2].reshape(-1, 2)

    def is_polygon(self, has_tracks: bool) -> bool:
        """Return whether the row is more than a box."""
        return len(self.get_points(has_tracks)) >= MIN_POLYGON_POINTS


def read_rows(file: Path) -> list[YoloRow] | None:
    """Return the rows of a label file; None if it is another text."""
    try:
        lines = text.read_text(file).splitlines()
        return [_parse_row(line.split()) for line in lines if line.strip()]
    except DataError, ValueError:
        return None


def _parse_row(words: Sequence[str]) -> YoloRow:
    """Parse the words of a row. Raises ValueError unless they are a class and coordinates."""
    numbers = np.array(words, np.float64)
    last_integer = int(words[-1]) if len(words) > MIN_COLUMNS and words[-1].isdecimal() else 0
    fractions = numbers[1:-1] if last_integer else numbers[1:]
    are_inside = (np.abs(fractions - 0.5) <= 0.5 + MAX_OVERSHOOT).all()
    if len(words) < MIN_COLUMNS or not numbers[0].is_integer() or not are_inside:
        raise ValueError("not a class and coordinates")
    return YoloRow(int(numbers[0]), numbers[1:], last_integer)


def split_frame_name(stem: str) -> tuple[str, str]:
    """Return video and number of a label file that Ultralytics calls VIDEO_N; else empty texts."""
    parts = _VIDEO_FRAME.fullmatch(stem)
    return (parts[1], parts[2]) if parts else ("", "")


def detect_tracks(frames: Iterable[Sequence[YoloRow]]) -> bool | None:
    """Return whether the rows of a video's frames end with track IDs; None if that is uncertain.

    A final integer above 1 must be an ID. But the ending `0.9 1` may be a confidence and the ID 1,
    or a point on the lower edge. An ID must occur in most rows, and at most once in a frame.
    """
    row_count = 0
    rows_with_one = 0
    may_be_points = True
    for rows in frames:
        if any(row.last_integer > 1 for row in rows):
            return True
        candidates = [row for row in rows if row.last_integer]
        if len(candidates) > 1:  # a track has one row in a frame
            return False
        row_count += len(rows)
        rows_with_one += len(candidates)
        may_be_points &= all(len(row.values) % 2 == 0 for row in candidates)
    if 2 * rows_with_one <= row_count:
        return False
    return None if may_be_points else True


def add_rows(
    frame: LabelledFrame, rows: Iterable[YoloRow], class_names: Mapping[int, str], has_tracks: bool
) -> None:
    """Add the polygons among `rows` to a `frame`."""
    for row in rows:
        if row.is_polygon(has_tracks):
            label = class_names.get(row.class_number, str(row.class_number))
            track = str(row.last_integer) if has_tracks and row.last_integer else ""
            height, width = frame.size
            points = row.get_points(has_tracks) * (width, height)
            frame.add_polygons(ObjectName(label, track), points)


def list_classes(files: Iterable[Path]) -> set[str]:
    """Return the classes that occur in label files."""
    read_names = cache(read_class_names)
    return {
        read_names(file.parent).get(row.class_number, str(row.class_number))
        for file in files
        for row in read_rows(file) or ()
    }


def read_class_names(folder: Path) -> dict[int, str]:
    """Return the names of the classes for the labels in `folder`; none if no file has them.

    Raises DataError if that file is damaged, or says that the labels are keypoints.
    """
    file = find_class_file(folder)
    if file is None:
        return {}
    if file.suffix == SUFFIX:
        return dict(enumerate(map(str.strip, text.read_text(file).splitlines())))
    return _read_yaml_names(file)


def find_class_file(folder: Path) -> Path | None:
    """Return the file that names the classes of the labels in `folder`, if there is one."""
    directories = (folder, *folder.absolute().parents[:SEARCHED_LEVELS])
    names = ("classes.txt", "data.yaml", "dataset.yaml")
    files = (directory / name for directory in directories for name in names)
    return next(filter(Path.is_file, files), None)


def _read_yaml_names(file: Path) -> dict[int, str]:
    """Return class number -> name from the YAML file of a YOLO dataset."""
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
