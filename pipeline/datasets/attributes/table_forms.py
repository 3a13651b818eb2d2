"""Find the titles, the rows and the column of the videos in each form of a table of attributes.

video,label,caption      CSV or TSV with a header
cat.mp4 3                no header, and two columns, which a blank may separate
{"video": "cat"}         JSON Lines, or a JSON array of such objects
"""

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from vsodpipe.attribute_table import MAX_COLUMNS
from vsodpipe.datasets import segment_columns
from vsodpipe.datasets.discovery.locations import is_video_file
from vsodpipe.datasets.video_table import VideoTable
from vsodpipe.errors import DataError, counted, few
from vsodpipe.io import table_rows, text
from vsodpipe.io.table_rows import Header, Row, Say, TableText
from vsodpipe.redaction import redact

MAX_BYTES = 2**30
TOO_MANY_COLUMNS = f"has over {MAX_COLUMNS} columns, which is the limit. Leave some out"
_EXAMPLE = '{"video": "cat.mp4", "label": 3}'


def open_table(file: str, say: Say = lambda _: None) -> VideoTable:
    """Return the cells of a file or URL. `say` receives what was assumed. Raises DataError."""
    content = text.read_text(file, MAX_BYTES)
    file = redact(file)
    if re.match(r"\s*\[\s*\{", content):
        return _tabulate_objects(file, _parse_json_array(file, content), "entry")
    if re.match(r"""\s*\{\s*["'}]""", content):
        return _tabulate_objects(file, _parse_json_lines(file, content), "line")
    table_text = TableText(file, content)
    for headers in table_text.propose_headers():
        if table := _read_below_header(table_text, headers, say):
            return table
    return _read_list(table_text, say)


def _read_below_header(
    table_text: TableText, headers: Sequence[Header], say: Say
) -> VideoTable | None:
    """Return the table below one of the `headers`, if it has a column of videos."""
    headers = list(filter(_is_plausible, headers))
    # With a wrong separator, a part of a cell may look like a file name, or like the title `id`.
    for header in sorted(headers, key=lambda header: not _has_video_title(header)):
        titles = header.row.cells
        video, file_column = _find_video_columns(table_text.file, titles, header.first_cells)
        if video is not None:
            rows = table_text.read_body(header, say)
            return VideoTable(table_text.file, titles, rows, header.separator, video, file_column)
    return None


def _is_plausible(header: Header) -> bool:
    """Return whether a row can be the header, and is no title, comment or row of data."""
    titles = header.row.cells
    if len(titles) < 2 or any(map(is_video_file, titles)):
        return False
    fits_next_row = not any(header.first_cells[len(titles) :])
    if header.row.has_hash:
        return fits_next_row and _has_video_title(header)
    return fits_next_row or _has_video_title(header)


def _has_video_title(header: Header) -> bool:
    titles = map(segment_columns.normalise, header.row.cells)
    return any(title in segment_columns.SPELLINGS["video"] for title in titles)


def _find_video_columns(
    file: str, titles: Sequence[str], first_cells: Sequence[str]
) -> tuple[int | None, int | None]:
    """Do the same as for segments, but accept `id`, which there would name the segment."""
    video, file_column = segment_columns.find_video_columns(file, titles, first_cells)
    if video is None:
        video = segment_columns.find_title(file, [*map(segment_columns.normalise, titles)], ["id"])
    return video, file_column


def _read_list(table_text: TableText, say: Say) -> VideoTable:
    """Return a table that has no header, or blanks between its cells. Raises DataError."""

    def read_sample(separator: str) -> list[Row]:
        return _join_paths(table_text.read_first_rows(separator), separator)

    def count_fitting_rows(separator: str) -> tuple[int, int]:
        rows = [row for row in read_sample(separator) if len(row.cells) > 1]
        file_count = sum(is_video_file(row.cells[0]) for row in rows)
        return file_count, sum(len(row.cells) == 2 for row in rows)

    file = table_text.file
    separator = max("\t;, ", key=count_fitting_rows)
    sample = read_sample(separator)
    if sample and separator == " ":
        header = Header(sample[0], separator, sample[1].cells if len(sample) > 1 else [])
        if table := _read_below_header(table_text, [header], say):
            return replace(table, rows=_join_paths(table.rows, separator))
    if sample and all(len(row.cells) == 1 for row in sample):
        raise make_one_column_error(file)
    if not sample or not _begins_with_pair(sample):
        raise _make_no_video_error(file, _guess_titles(table_text, sample))
    say(f"note: {file}: has no header, so its columns are taken as video, label")
    rows = _join_paths(list(table_text.read_rows(separator)), separator)
    return VideoTable(file, ["video", "label"], rows, separator, video=0, has_header=False)


def _join_paths(rows: Sequence[Row], separator: str) -> list[Row]:
    """Keep a path with blanks in one cell, as in `playing drums/a.mp4 12`."""
    joined = []
    for row in rows:
        if separator == " " and not is_video_file(row.cells[0]) and row.text[0] != '"':
            path, _, label = row.text.rpartition(" ")
            if is_video_file(path.rstrip()):
                row = row._replace(cells=[path.rstrip(), label])
            elif is_video_file(row.text):
                row = row._replace(cells=[row.text])
        joined.append(row)
    return joined


def _begins_with_pair(rows: Sequence[Row]) -> bool:
    """Return whether the first row has a video and a label, and not two unknown titles."""
    first, *others = rows
    if len(first.cells) < 2 or any(first.cells[2:]):
        return False
    if is_video_file(first.cells[0]) or not others:
        return True
    for column in (0, 1):
        cells = [row.get_cell(column) for row in others]
        has_digits = any(cells) and all(re.search(r"\d", cell) for cell in cells if cell)
        if has_digits and re.fullmatch(r"\D+", first.cells[column]):
            return False
    return True


def _guess_titles(table_text: TableText, sample: Sequence[Row]) -> list[str]:
    """Return the cells of the first row, for a message."""
    rows = [row for s in table_rows.SEPARATORS for row in table_text.read_first_rows(s)[:1]]
    cells = max((row.cells for row in rows), key=len, default=[])
    return sample[0].cells if sample and len(cells) == 1 else cells


def _parse_json_array(file: str, content: str) -> dict[int, dict[str, Any]]:
    """Return the objects by their number."""
    try:
        entries = json.loads(content)
    except (ValueError, RecursionError) as error:
        raise DataError(f"{file}: is no valid JSON array ({error}). Correct it.") from error
    for number, entry in enumerate(entries, 1):
        if not isinstance(entry, dict):
            raise DataError(
                f"{file}, entry {number}: expected a JSON object, such as {_EXAMPLE}. Correct it."
            )
    return dict(enumerate(entries, 1))


def _parse_json_lines(file: str, content: str) -> dict[int, dict[str, Any]]:
    """Return the objects by their line."""
    objects = {}
    for number, line in table_rows.split_lines(content):
        if line.startswith("#"):
            continue
        with suppress(ValueError, RecursionError):
            objects[number] = json.loads(line)
        if not isinstance(objects.get(number), dict):
            raise DataError(
                f"{file}, line {number}: expected one JSON object in each line, such as "
                f"{_EXAMPLE}. Correct it."
            )
    return objects


def _tabulate_objects(file: str, objects: dict[int, dict[str, Any]], unit: str) -> VideoTable:
    titles = list(dict.fromkeys(title for entry in objects.values() for title in entry))
    if len(titles) > MAX_COLUMNS + 1:
        raise DataError(f"{file}: {TOO_MANY_COLUMNS}.")
    first_object = next(iter(objects.values()))
    first_cells = [str(first_object.get(title, "")) for title in titles]
    video, file_column = _find_video_columns(file, titles, first_cells)
    if video is None:
        raise _make_no_video_error(file, titles)
    rows = []
    for number, entry in objects.items():
        cells = [""] * len(titles)
        for column in (video, file_column):
            if column is not None and (name := entry.get(titles[column])) is not None:
                cells[column] = str(name).strip()
        rows.append(Row(number, "", cells))
    return VideoTable(file, titles, rows, "", video, file_column, objects=objects, unit=unit)


def make_one_column_error(file: str) -> DataError:
    return DataError(f"{file}: has no column besides that of the video. Add one, such as label.")


def _make_no_video_error(file: str, titles: Sequence[str]) -> DataError:
    found = ""
    if titles:
        found = f", but has {counted(len(titles), 'column')} ({few([*map(text.shown, titles)], 4)})"
    return DataError(
        f"{file}: expected a header such as video,label{found}. Give each column a title, and the "
        "one that names the videos the title video or file_name."
    )
