"""Read a table of attributes, which has a row for each video: CSV, TSV or JSON Lines."""

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from vsodpipe import attribute_names, record_files
from vsodpipe.attribute_table import MAX_COLUMNS, AttributeRows, AttributeTable
from vsodpipe.datasets import segment_columns, table_rows
from vsodpipe.datasets.attributes import cells
from vsodpipe.datasets.attributes.cells import TEXT_SUFFIX, Column
from vsodpipe.datasets.discovery import video_lists
from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import text
from vsodpipe.redaction import redact

MAX_BYTES = 2**30
_GUARDED = re.compile(r"'+[=+\-@]")
"""A text that `dataset_file` has kept a spreadsheet from taking for a formula."""
Say = Callable[[str], None]


@dataclass(frozen=True)
class TableFile:
    """The rows of a table, which are not yet matched with videos."""

    file: str
    lines: list[int]
    videos: list[str]
    """The cell that names the video in each row."""
    columns: dict[str, Column]

    def select_rows(self, position_by_video: Mapping[str, int]) -> AttributeRows:
        """Return the table in which each video has the row at its position."""
        return select_rows(self.columns, position_by_video)

    def is_same_row(self, first: int, second: int) -> bool:
        return all(c.values[first] == c.values[second] for c in self.columns.values())


def select_rows(
    columns: Mapping[str, Column], position_by_video: Mapping[str, int]
) -> AttributeRows:
    table = AttributeTable({name: column.kind for name, column in columns.items()})
    for name, column in columns.items():
        pairs = ((video, column.values[n]) for video, n in position_by_video.items())
        table.columns[name] = {video: value for video, value in pairs if value is not None}
    return AttributeRows(table, position_by_video.keys())


def read_table(file: str, say: Say = lambda _: None) -> TableFile:
    """Return the rows of a file or URL. `say` receives what was assumed. Raises DataError."""
    content = text.read_text(file, MAX_BYTES)
    file = redact(file)
    if re.match(r"\s*(\[\s*)?\{", content):
        table = _parse_json_lines(file, content, say)
    else:
        table = _parse_separated(file, content, say)
    if not table.columns:
        raise DataError(f"{file}: has no column besides that of the video. Add one, such as label.")
    if remarks := [f"{name} {c.remark}" for name, c in table.columns.items() if c.remark]:
        say(f"note: {file}: {few(remarks, 6)}")
    return table


def _parse_separated(file: str, content: str, say: Say) -> TableFile:
    rows = video_lists.split_table(content, keeps_comments=True)
    headers = list(table_rows.propose_headers(rows))
    for header in (header for header in headers if len(header.titles) > 1):
        # Below a title, the file name in a row of data would count as the name of a column.
        is_data = any(map(is_video_file, header.titles))
        video = segment_columns.find_video_column(file, header.titles, header.first_cells)
        if video is not None and not is_data and _has_width(header):
            break
    else:
        titles = max((header.titles for header in headers[:3]), key=len, default=[])
        raise _make_no_video_error(file, titles)
    count = len(header.titles)

    def is_row(row: str) -> bool:
        """A caption in the first column may begin with a hashtag."""
        is_full = len(text.split_cells(row, header.separator)) == count
        return bool(video) and is_full

    body = rows[header.position + 1 :]
    body = [(n, row) for n, row in body if not table_rows.is_comment(row) or is_row(row)]
    lines = table_rows.split_rows(file, body, header.separator, count)
    lines = [(line, row) for line, row in lines if row != header.titles]  # of joined tables
    if PurePosixPath(file.replace("\\", "/")).name == record_files.ATTRIBUTES:
        lines = [(n, [c[1:] if _GUARDED.match(c) else c for c in row]) for n, row in lines]
    columns = parse_columns(
        file, header.titles, lines, {video}, say, has_decimal_commas=header.separator == ";"
    )
    return TableFile(file, [line for line, _ in lines], [row[video] for _, row in lines], columns)


def _has_width(header: table_rows.Header) -> bool:
    """Return whether the next row fits a header, which a title above the table does not."""
    return not any(header.first_cells[len(header.titles) :]) or any(
        segment_columns.normalise(title) in segment_columns.SPELLINGS["video"]
        for title in header.titles
    )


def parse_columns(
    file: str,
    titles: Sequence[str],
    lines: Sequence[tuple[int, Sequence[str]]],
    used: Iterable[int],
    say: Say,
    *,
    has_decimal_commas: bool,
    is_optional: bool = False,
) -> dict[str, Column]:
    """Return the columns of a table except the `used` ones, by the name of their attribute.

    A column that cannot be an attribute raises DataError; if `is_optional`, it is left out.
    """
    columns = {}
    for name, position in _name_columns(file, titles, used, say, is_optional).items():
        texts = [row[position] for _, row in lines]
        if fault := _find_bad_text(texts):
            row, reason = fault
            message = f"{file}, line {lines[row][0]}: {name} {reason}"
            if not is_optional:
                raise DataError(f"{message}.")
            say(f"note: {message}. Until then, the column is no attribute")
            continue
        is_text = titles[position].endswith(TEXT_SUFFIX)
        columns[name] = cells.parse_cells(
            texts, is_text=is_text, has_decimal_commas=has_decimal_commas
        )
    return columns


def _find_bad_text(texts: Sequence[str]) -> tuple[int, ValueError] | None:
    for position, cell in enumerate(texts):
        try:
            cells.check_text(cell)
        except ValueError as error:
            return position, error
    return None


def _name_columns(
    file: str, titles: Sequence[str], used: Iterable[int], say: Say, is_optional: bool
) -> dict[str, int]:
    """Return attribute -> position of its column. One without a title is an index, as of pandas."""
    positions: dict[str, int] = {}
    renamed = []
    for position in sorted(set(range(len(titles))).difference(used)):
        title = titles[position].removesuffix(TEXT_SUFFIX)
        if not (name := attribute_names.clean_title(title)):
            continue
        fault = None
        if len(positions) == MAX_COLUMNS:
            fault = f"has over {MAX_COLUMNS} columns, which is the limit. Leave some out"
        elif conflict := attribute_names.find_conflict(name, positions):
            new_name = attribute_names.propose_name(name)
            fault = f"the column {name} {conflict}. Rename it, as to {new_name}"
        if fault and not is_optional:
            raise DataError(f"{file}: {fault}.")
        if fault:
            say(f"note: {file}: {fault}, to get an attribute")
            if len(positions) == MAX_COLUMNS:
                break
            continue
        positions[name] = position
        renamed += [f"{text.shown(title)} as {name}"] * (name != title)
    if renamed:
        say(f"note: {file}: taking the attributes {few(renamed, 3)}")
    return positions


def _parse_json_lines(file: str, content: str, say: Say) -> TableFile:
    rows: dict[int, dict[str, Any]] = {}
    for line, row in text.split_rows(content):
        with suppress(ValueError, RecursionError):
            rows[line] = json.loads(row)
        if not isinstance(rows.get(line), dict):
            raise DataError(
                f'{file}, line {line}: expected one JSON object in each line, such as {{"video": '
                '"cat.mp4", "label": 3}. Correct it.'
            )
    lines = list(rows)
    titles = list(dict.fromkeys(title for row in rows.values() for title in row))
    first_cells = [str(rows[lines[0]].get(title, "")) for title in titles]
    video = segment_columns.find_video_column(file, titles, first_cells)
    if video is None:
        raise _make_no_video_error(file, titles)

    def read_values(title: str) -> list[Any]:
        values = []
        for line, row in rows.items():
            try:
                values.append(cells.convert_object(cells.flatten_json(row.get(title))))
            except ValueError as error:
                raise DataError(f"{file}, line {line}: {title} {error}.") from error
        return values

    columns = {}
    for name, position in _name_columns(file, titles, {video}, say, is_optional=False).items():
        title = titles[position]
        column = cells.unify_values(read_values(title), is_text=title.endswith(TEXT_SUFFIX))
        if isinstance(column, int):
            raise DataError(
                f"{file}, line {lines[column]}: {title} has another type than in the lines before. "
                "Give all its values one type, and write null for none."
            )
        is_nested = any(isinstance(row.get(title), list | dict) for row in rows.values())
        columns[name] = column._replace(remark="is kept as text in JSON" * is_nested)
    videos = ["" if value is None else str(value) for value in read_values(titles[video])]
    return TableFile(file, lines, videos, columns)


def _make_no_video_error(file: str, titles: Sequence[str]) -> DataError:
    found = f", but has {counted(len(titles), 'column')} ({few(list(map(text.shown, titles)), 4)})"
    return DataError(
        f"{file}: expected a header such as video,label{found * bool(titles)}. Give the column "
        "that names the videos the title video or file_name."
    )
