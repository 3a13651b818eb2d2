"""Read the table of `pack --segments`, in which each row names a part of a recording.

    video,start,end,name
    walk.mp4,12.5,1:03,first_lap

`read_table` parses the rows, and `Segment.locate` finds the frames of one in its recording.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.discovery import video_lists
from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.errors import DataError
from vsodpipe.io import text

TIME_TOLERANCE = 1e-6
"""Seconds by which a frame may precede a time of the table, for the rounding of floats."""
_BOUNDS = ("start", "end", "startframe", "endframe")
_TIME = re.compile(r"(?:(?:([0-9]{1,9}):)?([0-9]{1,9}):)?([0-9]{1,9}(?:\.[0-9]*)?|\.[0-9]+)")
_FRAME = re.compile(r"([0-9]{1,15})(?:[.,]0)?")


@dataclass(frozen=True, slots=True)
class Segment:
    """The frames at `start` <= value < `end` of a recording."""

    recording: str
    start: float
    end: float | None
    """None for the end of the recording."""
    is_timed: bool
    """Whether the values are seconds from the first frame, and not frame numbers."""

    @property
    def default_name(self) -> str:
        """Such as `walk_12.5s-63s`. It does not depend on the other rows."""
        unit = "s" if self.is_timed else ""
        end = "end" if self.end is None else f"{self.end:.15g}{unit}"
        return f"{self.recording}_{self.start:.15g}{unit}-{end}"

    def locate(self, values: NDArray[Any]) -> range:
        """Return the positions of its frames, given the ascending time or number of all frames."""
        bounds = np.array([self.start, np.inf if self.end is None else self.end])
        return range(*np.searchsorted(values, bounds - TIME_TOLERANCE).tolist())


class SegmentRow(NamedTuple):
    """A row of the table. `place` names the file and the line, for messages."""

    place: str
    name: str
    segment: Segment


def read_table(file: str) -> list[SegmentRow]:
    """Return the rows, with the video as it is written and perhaps no name. Raises DataError."""
    rows = [_parse_row(f"{file}, line {line}", cells) for line, cells in _read_cells(file)]
    if not rows:
        raise DataError(f"{file}: has no segments. Add a row such as walk.mp4,12.5,1:03")
    return rows


def _read_cells(file: str) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield line number and column -> cell for each row below the header."""
    rows = video_lists.read_rows(file)
    position, separator, columns = _find_header(file, [row for _, row in rows])
    for line, row in rows[position + 1 :]:
        cells = text.split_cells(row, separator)
        if any(cells[len(columns) :]):
            raise DataError(
                f"{file}, line {line}: has more cells than the header. Write decimals with a "
                "point, and put other text with separators in quotes."
            )
        by_column = dict(zip(columns, cells, strict=False))
        if "video" not in columns:  # a list of videos may call that column anything
            by_column["video"] = next(filter(is_video_file, cells), "")
        yield line, by_column


def _find_header(file: str, rows: list[str]) -> tuple[int, str, list[str]]:
    """Return the position of the header, the separator, and the names of the columns."""
    for position, row in enumerate(rows[: text.MAX_HEADER_ROWS]):
        for separator in "\t,;":
            names = (
                re.sub(r"[\s_-]", "", cell.lower()) for cell in text.split_cells(row, separator)
            )
            columns = [name.removesuffix("time") for name in names]
            if {*_BOUNDS[:2]} <= {*columns} or {*_BOUNDS[2:]} <= {*columns}:
                if repeated := [n for n in ("video", "name", *_BOUNDS) if columns.count(n) > 1]:
                    raise DataError(f"{file}: has the column {repeated[0]} twice. Rename one.")
                return position, separator, columns
    raise DataError(
        f"{file}: expected a header with the columns video,start,end or "
        "video,start_frame,end_frame, and optionally name. Add or rename them."
    )


def _parse_row(place: str, cells: Mapping[str, str]) -> SegmentRow:
    if not cells.get("video"):
        raise DataError(f"{place}: names no video. Write its name into the column video.")
    start, end, start_frame, end_frame = (cells.get(column, "") for column in _BOUNDS)
    is_timed = bool(start or end)
    if is_timed and (start_frame or end_frame):
        raise DataError(f"{place}: has both times and frame numbers. Keep one kind.")
    parse = _parse_time if is_timed else _parse_frame
    first = parse(place, start or start_frame or "0")
    stop = parse(place, end or end_frame) if end or end_frame else None
    if stop is not None and stop <= first:
        raise DataError(f"{place}: has no frames, as its end is not after its start. Correct it.")
    return SegmentRow(place, cells.get("name", ""), Segment(cells["video"], first, stop, is_timed))


def _parse_time(place: str, cell: str) -> float:
    if match := _TIME.fullmatch(cell.replace(",", ".")):
        hours, minutes, seconds = (float(part or 0) for part in match.groups())
        if not (match[2] and seconds >= 60) and not (match[1] and minutes >= 60):
            return round(3600 * hours + 60 * minutes + seconds, 9)
    raise DataError(f"{place}: {cell!r} is no time. Write seconds or [H:]M:S, as 12.5 or 1:03.")


def _parse_frame(place: str, cell: str) -> float:
    if match := _FRAME.fullmatch(cell):
        return float(match[1])
    raise DataError(f"{place}: {cell!r} is no frame number. Write a whole number, as 250.")
