"""Read the table of `pack --segments`, in which each row names a part of a recording.

    video,start,end,name
    walk.mp4,12.5,1:03,first_lap

`open_table` finds the header with `segment_columns`, `parse_rows` parses the rows below it, and
`Segment.locate` finds the frames of a row in its recording.
"""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets import segment_columns
from vsodpipe.datasets.attributes import table_file
from vsodpipe.datasets.attributes.cells import Column
from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.datasets.segment_columns import NEEDED_HEADER, Columns
from vsodpipe.datasets.video_table import VideoTable
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import text
from vsodpipe.io.table_rows import Say, TableText
from vsodpipe.redaction import redact

TIME_TOLERANCE = 1e-3 + 1e-9
"""Seconds within which a time means the nearest frame, as tools and MKV round to milliseconds."""
_TIME = re.compile(r"(?:(?:([0-9]{1,9}):)?([0-9]{1,9}):)?([0-9]{1,9}(?:\.[0-9]*)?|\.[0-9]+)")
_FRAME = re.compile(r"([0-9]{1,15})(?:[.,]0)?")


@dataclass(frozen=True, slots=True)
class Segment:
    """The frames at `start` <= value < `end` of a recording."""

    recording: str
    """Empty in a row of a table that has no column for it."""
    start: float
    end: float | None
    """None for the end of the recording."""
    is_timed: bool
    """Whether the values are seconds from the first frame, and not frame numbers."""

    @property
    def default_name(self) -> str:
        """Such as `walk_12.5s-63s`. It does not depend on the other rows."""
        return f"{self.recording}_{self.format_bounds()}"

    def format_bounds(self) -> str:
        unit = "s" if self.is_timed else ""
        end = "end" if self.end is None else f"{self.end:.15g}{unit}"
        return f"{self.start:.15g}{unit}-{end}"

    def locate(self, values: NDArray[Any]) -> range:
        """Return the positions of its frames, given the ascending time or number of all frames."""
        end = len(values) if self.end is None else _find_first_frame(values, self.end)
        return range(_find_first_frame(values, self.start), end)


def _find_first_frame(values: NDArray[Any], bound: float) -> int:
    """Return the position of the frame at `bound`, or else of the next one."""
    after = int(np.searchsorted(values, bound))
    to_next = values[after] - bound if after < len(values) else np.inf
    is_previous = after and bound - values[after - 1] <= min(TIME_TOLERANCE, to_next)
    return after - 1 if is_previous else after


class SegmentRow(NamedTuple):
    """A row of the table. `place` names the file and the line, for messages."""

    place: str
    name: str
    segment: Segment
    cells: tuple[tuple[str, str], ...] = ()
    """The title and the text of each cell, if no known column names the video."""


def open_table(file: str, say: Say = lambda _: None) -> VideoTable:
    """Return the cells of a file or URL. `say` receives what was assumed. Raises DataError."""
    table_text = TableText(file, text.read_text(file, file_names=True))
    for header in chain.from_iterable(table_text.propose_headers()):
        titles = header.row.cells
        if segment_columns.find_columns(file, titles):
            video, other = segment_columns.find_video_columns(file, titles, header.first_cells)
            rows = table_text.read_body(header, say)
            return VideoTable(file, titles, rows, header.separator, video, file_column=other)

    for separator in ",\t":
        rows = list(table_text.read_rows(separator))
        cuts = [row.cells for row in rows if not row.has_hash]
        if cuts and all(map(_is_cut, cuts)):
            say(
                f"note: {file}: has no header, so its columns are taken as start, end in "
                "seconds, name"
            )
            return VideoTable(
                file, ["start", "end", "name"], rows, separator, None, has_header=False
            )
    raise DataError(
        f"{file}: expected one row for each segment, below the header {NEEDED_HEADER} or "
        "video,start_frame,end_frame, and optionally name. Add or rename these columns."
    )


def parse_rows(table: VideoTable, say: Say = lambda _: None) -> list[SegmentRow]:
    """Return the rows of a fitted table, with the video as it is written and perhaps no name.

    `say` receives notes on the columns that were taken, and on rows that were left out. Raises
    DataError.
    """
    file = table.file
    columns = _get_columns(table)
    if description := columns.describe(table.titles):
        say(f"note: {file}: taking {description}")
    _check_clock(file, table.titles, [row.cells for row in table.rows])
    rows = []
    for row in table.rows:
        parsed = _parse_row(_name_place(file, row.number), row.cells, columns)
        if columns.video is None and table.has_header:
            parsed = parsed._replace(cells=tuple(zip(table.titles, row.cells, strict=True)))
        rows.append(parsed)
    if points := [row for row in rows if row.segment.start == row.segment.end]:
        say(f"note: {_list_lines(file, points, 'without a duration')}")
    rows = [row for row in rows if row.segment.start != row.segment.end]
    first_rows = {(row.name, row.segment): row for row in reversed(rows)}
    if repeats := [row for row in rows if first_rows[row.name, row.segment] is not row]:
        say(f"note: {_list_lines(file, repeats, 'with the frames of an earlier one')}")
    rows = [row for row in rows if first_rows[row.name, row.segment] is row]
    if not rows:
        raise DataError(f"{file}: has no segments. Add a row such as walk.mp4,12.5,1:03")
    return rows if columns.video is not None else _make_labels_unique(rows)


class FurtherColumns(NamedTuple):
    """The columns of a table that become attributes of its segments."""

    columns: dict[str, Column]
    positions: dict[str, int]
    """The `place` of each row -> its position in the columns."""
    conflict: str
    """A warning of rows that repeat a segment with other values; empty if there are none."""


def parse_further_columns(table: VideoTable, say: Say) -> FurtherColumns:
    """Return the columns that do not define the segments. `say` learns of unusable ones."""
    file = table.file
    used = _get_columns(table)
    redacted = replace(table, file=redact(file))
    columns = table_file.parse_columns(redacted, used.list_positions(), say, is_optional=True)
    positions = {_name_place(file, row.number): position for position, row in enumerate(table.rows)}
    if not columns:
        return FurtherColumns(columns, positions, conflict="")
    first_positions: dict[tuple[str, Segment], int] = {}
    conflicts = []
    for position, (line, _, cells) in enumerate(table.rows):
        row = _parse_row(_name_place(file, line), cells, used)
        first = first_positions.setdefault((row.name, row.segment), position)
        is_kept = row.segment.start != row.segment.end
        if is_kept and any(c.values[first] != c.values[position] for c in columns.values()):
            conflicts.append(row)
    conflict = ""
    if conflicts:
        reason = "with the frames of an earlier one, but other attributes"
        conflict = f"{_list_lines(file, conflicts, reason)}. To keep both, give each a name."
    return FurtherColumns(columns, positions, conflict)


def _get_columns(table: VideoTable) -> Columns:
    columns = segment_columns.find_columns(table.file, table.titles)
    assert columns is not None
    return columns._replace(video=table.video)


def _name_place(file: str, line: int) -> str:
    return f"{file}, line {line}"


def _list_lines(file: str, rows: Sequence[SegmentRow], reason: str) -> str:
    lines = few([row.place.rpartition(", ")[2] for row in rows], 3)
    return f"{file}: left out {counted(len(rows), 'row')} {reason}: {lines}"


def _make_labels_unique(rows: Sequence[SegmentRow]) -> list[SegmentRow]:
    """Add their bounds to repeated names, since an editor lets many segments have one label."""
    counts = Counter(row.name for row in rows if row.name)
    return [
        row._replace(name=f"{row.name}_{row.segment.format_bounds()}")
        if counts[row.name] > 1
        else row
        for row in rows
    ]


def _is_cut(cells: Sequence[str]) -> bool:
    """Return whether a row has two times and a label, as LosslessCut writes it."""
    is_label = len(cells) == 3 and not _TIME.fullmatch(cells[2]) and not is_video_file(cells[2])
    return is_label and all(not cell or _TIME.fullmatch(cell) for cell in cells[:2])


def _check_clock(file: str, header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Raise DataError for a table of BORIS whose times are not those of the video files."""
    titles = list(map(segment_columns.normalise, header))
    if "observationid" not in titles:
        return
    for row in rows:
        cells = dict(zip(titles, row, strict=True))
        files = re.split(r"[;|]", cells.get("source", ""))
        has_offset = re.search("[1-9]", cells.get("timeoffsets", ""))
        if has_offset or sum(map(is_video_file, map(str.strip, files))) > 1:
            raise DataError(
                f"{file}: the observation {cells['observationid']} has a time offset or several "
                "media files, so its times are not those of one file. Write a table with the "
                f"header {NEEDED_HEADER}, and the times within each file."
            )


def _parse_row(place: str, cells: Sequence[str], columns: Columns) -> SegmentRow:
    cells = [cell.replace("\n", " ") for cell in cells]
    video = "" if columns.video is None else cells[columns.video]
    if not video and columns.video is not None:
        raise DataError(f"{place}: names no video. Write its name into the column video.")
    # Tools count frames from 0 or from 1, with or without the last, but agree on times.
    start, end = (cells[n] for n in columns.times) if columns.times else ("", "")
    is_timed = bool(start or end)
    if not is_timed and columns.frames:
        start, end = (cells[n] for n in columns.frames)

    def parse(cell: str) -> float:
        if not is_timed:
            return _parse_frame(place, cell)
        is_milliseconds = columns.is_in_milliseconds and ":" not in cell
        return _parse_time(place, cell) / (1000 if is_milliseconds else 1)

    first = parse(start or "0")
    stop = parse(end) if end else None
    if stop is not None and stop < first:
        raise DataError(f"{place}: has no frames, as its end is before its start. Correct it.")
    name = "" if columns.name is None else cells[columns.name]
    return SegmentRow(place, name, Segment(video, first, stop, is_timed))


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
