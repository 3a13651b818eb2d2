"""Read lists with the files of a frame in each row, from vsodpipe, other code and spreadsheets.

    JPEGImages/bear/00000.jpg Annotations/bear/00000.png -

Cells are separated by blanks, tabs, commas or semicolons and may be in quotes; `-` means no file.
Empty rows, comments and titles are ignored. A header may name the columns. Paths may be of Windows
or of another computer, if their last parts fit the files here. The entry point is `read_rows`. A
title is any row above the first row with an image, and the header is one of these.
"""

import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.discovery.locations import is_image_file
from vsodpipe.datasets.lists import columns as list_columns
from vsodpipe.datasets.lists.paths import PathResolver
from vsodpipe.datasets.naming import alignment
from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.io import images, table_rows, text
from vsodpipe.io.files import shorten_path
from vsodpipe.io.table_rows import Row as TextRow
from vsodpipe.io.text import shown
from vsodpipe.runtime import hints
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


def read_rows(file: Path, roots: Sequence[Path], reporter: Reporter) -> list[Row]:
    """Parse a list of frames. Raises DataError for invalid or mispaired rows, and missing files.

    Args:
        file: The list.
        roots: Folders from which relative paths may start. The one with the first frame is used.
        reporter: Receives notes on what was assumed or ignored.
    """
    titles, lines = _read_titles_and_data(file, roots, reporter)
    header, columns = _find_header(titles, lines[-1])
    _report_titles(file, titles, header, columns, lines[0].number, reporter)

    column_count = len(header.cells) if header else max(len(line.cells) for line in lines)
    file_columns = list(columns.values()) or _list_file_columns(
        file, lines[0], column_count, reporter
    )
    for line in lines:
        _check_line(file, line, file_columns, column_count)
    first_frame = lines[0].get_cell(columns.get("img", file_columns[0]))
    if not first_frame:
        raise _make_row_error(file, lines[0])
    resolver = PathResolver(file, first_frame, roots, lambda words: reporter.say(f"note: {words}"))
    # The resolver reports only the first path that it rewrites; make that the first frame.
    resolver.find(first_frame, lines[0].number)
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
    _check_alignment(file, rows, [line.number for line in lines], columns)
    return rows


def _check_alignment(
    file: Path, rows: Sequence[Row], row_numbers: Sequence[int], kinds: Iterable[str]
) -> None:
    """Raise DataError if the name of a file proves that it belongs to another frame."""
    number_by_image = {row.img: number for row, number in zip(rows, row_numbers, strict=True)}
    for kind in (kind for kind in kinds if kind != "img"):
        column = {row.img: row.files().get(kind) for row in rows}
        if misplaced := alignment.find_misplaced(column, kind):
            image, path, owner, is_of_other_video = misplaced[0]
            named = f"frame {shorten_path(Path(owner))}"
            if row := number_by_image.get(owner):
                named = f"{'video' if is_of_other_video else 'frame'} of row {row}"
            raise DataError(
                f"{file}: row {number_by_image[image]}: {shorten_path(Path(image))} has the {kind} "
                f"{shorten_path(Path(path))}, which is named after the {named} "
                f"({len(misplaced)} of {len(rows)} rows are like this). Write each row from the "
                "name of its frame, with - for a missing file. If the rows are right, rename the "
                "files after their videos and frames."
            )


def _report_titles(
    file: Path,
    titles: Sequence[TextRow],
    header: TextRow | None,
    columns: dict[str, int],
    first_data_row: int,
    reporter: Reporter,
) -> None:
    """Tell the user how many titles were skipped, and which columns the header names."""
    skipped_count = len(titles) if header is None else len(titles) - 1
    if skipped_count:
        reporter.say(
            f"note: {file}: skipped {counted(skipped_count, 'row')} above row {first_data_row}"
        )
    if header:
        ignored = [shown(c) for n, c in enumerate(header.cells) if n not in columns.values()]
        rest = f"; ignoring {few(ignored)}" if ignored else ""
        reporter.say(
            f"note: {file}: row {header.number} names the columns: {', '.join(columns)}{rest}"
        )


def _read_titles_and_data(
    file: Path, roots: Sequence[Path], reporter: Reporter
) -> tuple[list[TextRow], list[TextRow]]:
    """Return the titles and headers of a list, and its other rows."""
    lines = _read_lines(file, roots, reporter)
    if not lines:
        raise DataError(f"{file}: has no rows. Write it with vsodpipe manifest.")
    title_count = _count_titles(file, lines)
    titles = lines[:title_count]
    # lists that were joined repeat their header
    title_texts = {title.text for title in titles}
    data_lines = [line for line in lines[title_count:] if line.text not in title_texts]
    return titles, data_lines or lines


def _read_lines(file: Path, roots: Sequence[Path], reporter: Reporter) -> list[TextRow]:
    """Return the rows that are no comments."""
    rows = list(table_rows.split_lines(text.read_text(file, MAX_BYTES, file_names=True)))
    if not rows:
        return []
    # The first row may be a title.
    last_row = next((row for _, row in reversed(rows) if not row.startswith("#")), rows[-1][1])
    separator = _detect_separator(last_row)
    width = len(_split_cells(last_row, separator))

    def is_full(line: TextRow) -> bool:
        cells = _split_cells(line.text.lstrip("# "), separator)
        return len(cells) == width and any(map(is_image_file, cells))

    def find_files(paths: set[str]) -> set[str]:
        return {path for path in paths if any(os.path.isfile(root / path) for root in roots)}

    return table_rows.drop_comments(
        file,
        [TextRow(number, row, _split_cells(row, separator)) for number, row in rows],
        is_full=is_full,
        say=reporter.say,
        get_name=lambda line: line.cells[0],
        find_known=find_files,
    )


def _count_titles(file: Path, lines: Sequence[TextRow]) -> int:
    """Count the rows above the first image. Raises DataError for videos, or only a header."""
    first_lines = lines[: table_rows.MAX_HEADER_ROWS + 1]
    suffixes = [set(re.findall(r"\.\w+", line.text.lower())) for line in first_lines]
    for position, line_suffixes in enumerate(suffixes):
        if line_suffixes & images.IMAGE_SUFFIXES:
            return position
    video_suffixes = images.VIDEO_SUFFIXES - {".gif"}
    if any(line_suffixes & video_suffixes for line_suffixes in suffixes):
        raise DataError(
            f"{file}: lists video files, not frames. Pack them, and then name the store: "
            f"{shell('vsodpipe', 'pack', file, *hints.suggest_engine())}"
        )
    if len(lines) == 1 and not suffixes[0]:
        raise DataError(
            f"{file}: row {lines[0].number}: expected `img gt flow` or a video file, got only the "
            f"header {shown(lines[0].text)}. Add a row for each."
        )
    # The images have a rare format. The first row is a title if it names no file.
    return 0 if suffixes[0] else 1


def _detect_separator(line: str) -> str:
    """Return the separator that splits `line` into the most file names, and then numbers."""

    def count_cells(separator: str) -> list[int]:
        cells = table_rows.split_line(line, separator)
        return [sum(bool(form.fullmatch(c)) for c in cells) for form in (_FILE_CELL, _NUMBER_CELL)]

    return max("\t;, ", key=count_cells)


def _split_cells(line: str, separator: str) -> list[str]:
    return ["" if cell == "-" else cell for cell in table_rows.split_line(line, separator)]


def _find_header(
    titles: Sequence[TextRow], sample: TextRow
) -> tuple[TextRow | None, dict[str, int]]:
    """Find the header: the title that names the most columns, among them the images.

    Args:
        titles: The rows above the data.
        sample: A data row. A column only counts if this row has a file or nothing in it.

    Returns:
        The header and its columns, such as `{"img": 0, "gt": 1}`; or None and an empty dict.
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
        is_sentence = len(columns) == 1 and " ".join(title.cells) == title.text and file_count > 1
        is_too_short = len(title.cells) < len(sample.cells)
        if (
            "img" in columns
            and len(columns) >= len(best_columns)
            and not (is_sentence or is_too_short)
        ):
            header = title
            best_columns = columns
    return header, best_columns


def _list_file_columns(
    file: Path, line: TextRow, column_count: int, reporter: Reporter
) -> list[int]:
    """Return the indices of the columns with files: all in which `line` has no plain number."""
    numbers = {column for column, cell in enumerate(line.cells) if _NUMBER_CELL.fullmatch(cell)}
    if not 0 < column_count - len(numbers) <= list_columns.MAX_COLUMNS:
        raise _make_row_error(file, line)
    if numbers:
        reporter.say(f"note: {file}: ignoring {counted(len(numbers), 'column')} of numbers")
    return [column for column in range(column_count) if column not in numbers]


def _check_line(file: Path, line: TextRow, file_columns: Sequence[int], column_count: int) -> None:
    """Raise DataError for a URL, a path without a suffix, or a wrong number of cells."""
    paths = [path for column in file_columns if (path := line.get_cell(column))]
    if any("://" in path for path in paths):
        raise DataError(
            f"{file}: row {line.number}: expected file paths, got {shown(line.text)}. "
            "Download the files, or use a JSON manifest whose root is a URL."
        )
    has_files = all(os.path.splitext(path)[1] for path in paths)
    if not has_files or not min(2, column_count) <= len(line.cells) <= column_count:
        raise _make_row_error(file, line)


def _make_row_error(file: Path, line: TextRow) -> DataError:
    return DataError(
        f"{file}: row {line.number}: expected `img gt [flow]`, got {shown(line.text)}. "
        "Separate paths that contain spaces with tabs, and name other columns in a first row."
    )


def _sample_files(lines: Sequence[TextRow], column: int, resolver: PathResolver) -> list[str]:
    """Return the absolute paths of a few evenly spaced files of a column."""
    sampled_lines = images.sample_evenly(
        [line for line in lines if line.get_cell(column)], SAMPLED_FILES
    )
    return [resolver.find(line.cells[column], line.number) for line in sampled_lines]
