"""Read lists with the files of a frame in each row, from vsodpipe, other code and spreadsheets.

    JPEGImages/bear/00000.jpg Annotations/bear/00000.png -

Cells are separated by blanks, tabs, commas or semicolons and may be in quotes; `-` means no file.
Empty rows, rows starting with `#` and titles are ignored. A header may name the columns. Paths may
be of Windows or of another computer, if their last parts fit the files here. The entry point is
`read_rows`. A title is any row above the first row with an image, and the header is one of these.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.lists import columns as list_columns
from vsodpipe.datasets.lists.paths import PathResolver
from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.io import images, text
from vsodpipe.io.text import shown
from vsodpipe.runtime.progress import Reporter

MAX_BYTES = 2**29
"""Maximum size of a list in bytes, about 2.5 million rows."""
SAMPLED_FILES = 3
"""Files of each column that are read to tell what it holds."""
_FILE_CELL = re.compile(r".*\.[^\W\d]\w*|-")
"""A cell that names a file, or `-` for none."""
_NUMBER_CELL = re.compile(r"-?\d+(\.\d+)?")
"""A cell with a class, an index or a weight."""


class Row(NamedTuple):
    """The absolute paths of a frame's files, with slashes. A missing file is an empty string."""

    img: str
    gt: str = ""
    flow: str = ""
    maps: tuple[tuple[str, str], ...] = ()
    """Kind and path of its other files, such as depth."""

    def files(self) -> dict[str, str]:
        """Return the non-empty paths by kind."""
        paths = (("img", self.img), ("gt", self.gt), ("flow", self.flow), *self.maps)
        return {kind: path for kind, path in paths if path}


class _Line(NamedTuple):
    number: int
    content: str
    cells: list[str]

    def get_cell(self, column: int) -> str:
        return self.cells[column] if column < len(self.cells) else ""


def read_rows(file: Path, roots: Sequence[Path], reporter: Reporter) -> list[Row]:
    """Return the rows of `file`; relative paths start from the first of `roots` that has one.

    Reports what was assumed or ignored. Raises DataError for invalid rows and missing files.
    """
    titles, lines = _split_lines(file)
    header, columns = _find_header(titles, lines[-1])
    skipped_count = len(titles) if header is None else len(titles) - 1
    if skipped_count:
        reporter.say(
            f"note: {file}: skipped {counted(skipped_count, 'row')} above row {lines[0].number}"
        )
    width = len(header.cells) if header else max(len(line.cells) for line in lines)
    if header:
        ignored = [shown(c) for n, c in enumerate(header.cells) if n not in columns.values()]
        rest = f"; ignoring {few(ignored)}" if ignored else ""
        reporter.say(
            f"note: {file}: row {header.number} names the columns: {', '.join(columns)}{rest}"
        )
    file_columns = list(columns.values()) or _list_file_columns(file, lines[0], width, reporter)
    for line in lines:
        _check_line(file, line, file_columns, width)
    first_frame = lines[0].get_cell(columns.get("img", file_columns[0]))
    if not first_frame:
        raise _make_row_error(file, lines[0])
    resolver = PathResolver(file, first_frame, roots, lambda words: reporter.say(f"note: {words}"))
    resolver.find(first_frame, lines[0].number)  # its note has the first frame as the example
    if not header:
        samples = {column: _sample_files(lines, column, resolver) for column in file_columns}
        columns = list_columns.infer_kinds(samples, file, reporter)
    rows = []
    for line in lines:
        paths = {kind: resolver.find(line.get_cell(n), line.number) for kind, n in columns.items()}
        if not paths["img"]:
            raise _make_row_error(file, line)
        img, gt, flow = (paths.pop(kind, "") for kind in list_columns.USUAL_ORDER)
        rows.append(Row(img, gt, flow, tuple(paths.items())))
    return rows


def _split_lines(file: Path) -> tuple[list[_Line], list[_Line]]:
    """Return the titles and headers of a list, and its other rows."""
    rows = list(text.split_rows(text.read_text(file, MAX_BYTES, file_names=True)))
    if not rows:
        raise DataError(f"{file}: has no rows. Write it with vsodpipe manifest.")
    separator = _detect_separator(rows[-1][1])
    lines = [_Line(number, row, _split_cells(row, separator)) for number, row in rows]
    suffixes = [
        set(re.findall(r"\.\w+", line.content.lower()))
        for line in lines[: text.MAX_HEADER_ROWS + 1]
    ]
    data_start = next(
        (n for n, line_suffixes in enumerate(suffixes) if line_suffixes & images.IMAGE_SUFFIXES),
        None,
    )
    if data_start is None and any(
        line_suffixes & images.VIDEO_SUFFIXES - {".gif"} for line_suffixes in suffixes
    ):
        raise DataError(
            f"{file}: lists video files, not frames. Pack them, and then name the store: "
            f"{shell('vsodpipe', 'pack', file, '--engine', 'raft_large')}"
        )
    if len(lines) == 1 and not suffixes[0]:
        raise DataError(
            f"{file}: row {lines[0].number}: expected `img gt flow` or a video file, got only the "
            f"header {shown(lines[0].content)}. Add a row for each."
        )
    if data_start is None:  # images of a rare format
        has_title = len(lines) > 1 and not suffixes[0]
        data_start = 1 if has_title else 0
    # lists that were joined repeat their header
    titles = {line.content for line in lines[:data_start]}
    return lines[:data_start], [
        line for line in lines[data_start:] if line.content not in titles
    ] or lines


def _detect_separator(line: str) -> str:
    """Return the separator that splits `line` into the most file names, and then numbers."""

    def count_cells(separator: str) -> list[int]:
        cells = text.split_cells(line, separator)
        return [sum(bool(form.fullmatch(c)) for c in cells) for form in (_FILE_CELL, _NUMBER_CELL)]

    return max("\t;, ", key=count_cells)


def _split_cells(line: str, separator: str) -> list[str]:
    return ["" if cell == "-" else cell for cell in text.split_cells(line, separator)]


def _find_header(titles: Sequence[_Line], sample: _Line) -> tuple[_Line | None, dict[str, int]]:
    """Return the title that names the most columns, if any, and the column of each kind.

    Columns that have something other than files in the row `sample` have no kind.
    """
    file_count = sum(bool(_FILE_CELL.fullmatch(cell)) for cell in sample.cells)
    header = None
    best_columns: dict[str, int] = {}
    for title in titles:
        columns = {
            kind: column
            for column, kind in enumerate(list_columns.parse_header(title.cells))
            if kind and _FILE_CELL.fullmatch(sample.get_cell(column) or "-")
        }
        # a sentence such as `Frames of pets` names only one of several columns
        is_sentence = (
            len(columns) == 1 and " ".join(title.cells) == title.content and file_count > 1
        )
        is_too_short = len(title.cells) < len(sample.cells)
        if (
            "img" in columns
            and len(columns) >= len(best_columns)
            and not (is_sentence or is_too_short)
        ):
            header = title
            best_columns = columns
    return header, best_columns


def _list_file_columns(file: Path, line: _Line, width: int, reporter: Reporter) -> list[int]:
    """Return the columns of a list without a header that are not numbers in this `line`."""
    numbers = {column for column, cell in enumerate(line.cells) if _NUMBER_CELL.fullmatch(cell)}
    if not 0 < width - len(numbers) <= list_columns.MAX_COLUMNS:
        raise _make_row_error(file, line)
    if numbers:
        reporter.say(f"note: {file}: ignoring {counted(len(numbers), 'column')} of numbers")
    return [column for column in range(width) if column not in numbers]


def _check_line(file: Path, line: _Line, file_columns: Sequence[int], width: int) -> None:
    paths = [path for column in file_columns if (path := line.get_cell(column))]
    if any("://" in path for path in paths):
        raise DataError(
            f"{file}: row {line.number}: expected file paths, got {shown(line.content)}. "
            "Download the files, or use a JSON manifest whose root is a URL."
        )
    has_files = all(os.path.splitext(path)[1] for path in paths)
    if not has_files or not min(2, width) <= len(line.cells) <= width:
        raise _make_row_error(file, line)


def _make_row_error(file: Path, line: _Line) -> DataError:
    return DataError(
        f"{file}: row {line.number}: expected `img gt [flow]`, got {shown(line.content)}. "
        "Separate paths that contain spaces with tabs, and name other columns in a first row."
    )


def _sample_files(lines: Sequence[_Line], column: int, resolver: PathResolver) -> list[str]:
    sampled_lines = images.sample_evenly(
        [line for line in lines if line.get_cell(column)], SAMPLED_FILES
    )
    return [resolver.find(line.cells[column], line.number) for line in sampled_lines]
