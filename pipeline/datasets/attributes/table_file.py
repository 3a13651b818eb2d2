"""Turn the cells of a table of attributes, which has a row for each video, into typed columns."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from vsodpipe import attribute_names, record_files
from vsodpipe.attribute_table import MAX_COLUMNS, AttributeRows, AttributeTable
from vsodpipe.datasets.attributes import cells, table_forms
from vsodpipe.datasets.attributes.cells import TEXT_SUFFIX, Column
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.datasets.video_table import VideoTable
from vsodpipe.errors import DataError, few
from vsodpipe.io import text
from vsodpipe.io.table_rows import Row, Say

_GUARDED = re.compile(r"'+[=+\-@]")
"""A text that `dataset_file` has kept a spreadsheet from taking for a formula."""


@dataclass(frozen=True)
class TableFile:
    """The rows of a table, which are not yet matched with videos."""

    file: str
    lines: list[int]
    videos: list[str]
    """The cell that names the video in each row."""
    columns: dict[str, Column]
    video_column: str
    """How a message calls the column of `videos`, as in `the column video_id`."""
    unit: str
    """What `lines` counts."""

    def name_row(self, position: int) -> str:
        return f"{self.unit} {self.lines[position]}"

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


def read_table(file: str, videos: Sequence[VideoPlace], say: Say = lambda _: None) -> TableFile:
    """Return the rows of a file or URL that may speak of these `videos`. Raises DataError."""
    return parse_table(table_forms.open_table(file, say), videos, say)


def parse_table(
    table: VideoTable, videos: Sequence[VideoPlace], say: Say = lambda _: None
) -> TableFile:
    """Do the same for a table that is open. `say` receives what was assumed."""
    table = table.fit(videos, say)
    video = table.video
    assert video is not None
    if table.objects is not None:
        columns = _convert_objects(table, table.objects, video, say)
    else:
        if PurePosixPath(table.file.replace("\\", "/")).name == record_files.ATTRIBUTES:
            table = replace(table, rows=list(map(_remove_guards, table.rows)))
        columns = parse_columns(table, [video], say)
    if not columns:
        raise table_forms.make_one_column_error(table.file)
    if remarks := [f"{name} {column.remark}" for name, column in columns.items() if column.remark]:
        say(f"note: {table.file}: {few(remarks, 6)}")
    title = table.titles[video]
    has_title = table.has_header and title
    return TableFile(
        file=table.file,
        lines=[row.number for row in table.rows],
        videos=[row.cells[video] for row in table.rows],
        columns=columns,
        video_column=f"the column {title}" if has_title else f"column {video + 1}",
        unit=table.unit,
    )


def _remove_guards(row: Row) -> Row:
    return row._replace(cells=[cell[1:] if _GUARDED.match(cell) else cell for cell in row.cells])


def parse_columns(
    table: VideoTable, used: Iterable[int], say: Say, *, is_optional: bool = False
) -> dict[str, Column]:
    """Return the columns of a fitted table except the `used` ones, by the name of their attribute.

    A column that cannot be an attribute raises DataError; if `is_optional`, it is left out.
    """
    columns = {}
    for name, position in _name_columns(table, used, say, is_optional).items():
        texts = [row.cells[position] for row in table.rows]
        if fault := _find_bad_text(texts):
            row, reason = fault
            message = f"{table.file}, line {table.rows[row].number}: {name} {reason}"
            if not is_optional:
                raise DataError(f"{message}.")
            say(f"note: {message}. Until then, the column is no attribute")
            continue
        columns[name] = cells.parse_cells(
            texts,
            is_text=table.titles[position].endswith(TEXT_SUFFIX),
            has_decimal_commas=table.separator == ";",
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
    table: VideoTable, used: Iterable[int], say: Say, is_optional: bool
) -> dict[str, int]:
    """Return attribute -> position of its column. One without a title is an index, as of pandas."""
    positions: dict[str, int] = {}
    conflicts: list[str] = []
    new_names = []
    renamed = []
    faults = []
    for position in sorted(set(range(len(table.titles))).difference(used)):
        title = table.titles[position].removesuffix(TEXT_SUFFIX)
        if not (name := attribute_names.clean_title(title)):
            continue
        if len(positions) + len(conflicts) == MAX_COLUMNS:
            faults.append(table_forms.TOO_MANY_COLUMNS)
            break
        if conflict := attribute_names.find_conflict(name, positions):
            conflicts.append(f"the column {name} {conflict}")
            new_names.append(attribute_names.propose_name(name))
            continue
        positions[name] = position
        if name != title:
            renamed.append(f"{text.shown(title)} as {name}")
    if conflicts:
        pronoun = "it" if len(conflicts) == 1 else "them"
        faults.append(f"{'; '.join(conflicts)}. Rename {pronoun}, as to {', '.join(new_names)}")
    if faults and not is_optional:
        raise DataError(f"{table.file}: {faults[0]}.")
    for fault in faults:
        say(f"note: {table.file}: {fault}, to get an attribute")
    if renamed:
        say(f"note: {table.file}: taking the attributes {few(renamed, 3)}")
    return positions


def _convert_objects(
    table: VideoTable, objects: Mapping[int, Mapping[str, Any]], video: int, say: Say
) -> dict[str, Column]:
    """Return the columns of a table in JSON, whose values have their own types."""
    columns = {}
    for name, position in _name_columns(table, [video], say, is_optional=False).items():
        title = table.titles[position]
        values = []
        for number, entry in objects.items():
            try:
                values.append(cells.convert_object(cells.flatten_json(entry.get(title))))
            except ValueError as error:
                raise DataError(f"{table.file}, {table.unit} {number}: {title} {error}.") from error
        column = cells.unify_values(values, is_text=title.endswith(TEXT_SUFFIX))
        if isinstance(column, int):
            raise DataError(
                f"{table.file}, {table.unit} {table.rows[column].number}: {title} has another type "
                "than before. Give all its values one type, and write null for none."
            )
        if any(isinstance(entry.get(title), list | dict) for entry in objects.values()):
            column = column._replace(remark="is kept as text in JSON")
        columns[name] = column
    return columns
