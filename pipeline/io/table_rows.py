"""Split the tables and lists that people and tools write into rows and cells.

`TableText` is the one reader of tables, and `csv` splits their cells. A quote that encloses no
whole cell is text. `drop_comments` is the rule for `#`.
"""

import csv
import re
from collections.abc import Callable, Container, Iterator, Sequence
from itertools import groupby, islice, takewhile
from typing import NamedTuple

from vsodpipe.errors import counted, few

SEPARATORS = "\t,;"
MAX_HEADER_ROWS = 10
"""Rows of titles and headers that a table or list may have above its data."""
_EMPTY_LINE = re.compile(r"[\s;,]*|\s*sep=.", re.IGNORECASE)
"""Spreadsheets write empty rows as separators, and may name theirs in a first row `sep=;`."""

Say = Callable[[str], None]

# With a wrong separator a whole row is one cell, which `csv` would take for invalid beyond 128 kB.
csv.field_size_limit(2**31 - 1)


class Row(NamedTuple):
    """A row, whose quoted cells may have line breaks. `number` is that of its first line."""

    number: int
    text: str
    cells: list[str]

    @property
    def has_hash(self) -> bool:
        """Whether it begins with `#`, and may thus be a comment."""
        return self.text.lstrip().startswith("#")

    def get_cell(self, column: int) -> str:
        return self.cells[column] if column < len(self.cells) else ""


class Header(NamedTuple):
    """A row that may be the header, split at one separator."""

    row: Row
    separator: str
    first_cells: list[str]
    """Those of the next row that does not begin with `#`."""


class TableText:
    """The text of a table or list, whose separator is not yet known. `file` is for messages."""

    def __init__(self, file: object, content: str) -> None:
        self.file = str(file)
        self._lines = content.split("\n")

    def read_rows(self, separator: str) -> Iterator[Row]:
        """Yield all rows that are not empty, also comments."""
        for number, lines in self._join_quoted_lines(separator):
            text = lines.strip(" ")
            if not _EMPTY_LINE.fullmatch(text) and any(cells := split_line(text, separator)):
                yield Row(number, text, cells)

    def read_first_rows(self, separator: str, count: int = MAX_HEADER_ROWS + 1) -> list[Row]:
        """Return a sample without comments, or with them if all rows begin with `#`."""
        rows = (row for row in self.read_rows(separator) if not row.has_hash)
        return list(islice(rows, count)) or list(islice(self.read_rows(separator), count))

    def propose_headers(self, count: int = MAX_HEADER_ROWS) -> Iterator[list[Header]]:
        """Yield the first `count` rows with each separator, and then the comments above them.

        Spreadsheets have titles above the header, which `csv.Sniffer` does not expect.
        """
        headers = []
        for separator in SEPARATORS:
            sample = self.read_first_rows(separator, count + 1)
            comments = takewhile(lambda row: row.has_hash, self.read_rows(separator))
            for row in (*sample[:count], *comments):
                later_cells = (other.cells for other in sample if other.number > row.number)
                headers.append(Header(row, separator, next(later_cells, [])))
        headers.sort(key=lambda header: (header.row.has_hash, header.row.number))
        for _, group in groupby(headers, lambda header: header.row.number):
            yield list(group)

    def read_body(self, header: Header, say: Say) -> list[Row]:
        """Return the rows below a header, with comments, but without repetitions of the header."""
        titles = header.row.cells
        rows = []
        skipped_rows = []
        for row in self.read_rows(header.separator):
            if row.number > header.row.number and row.cells != titles:
                rows.append(row)
            elif row.cells != titles and len(row.cells) == len(titles) and all(row.cells):
                skipped_rows.append(row)
        if skipped_rows:
            say(f"note: {self.file}: skipped {_list_lines(skipped_rows, 'above the header')}")
        if joined_rows := [row for row in rows if _may_be_several(row, header)]:
            say(
                f"note: {self.file}: quotes join several lines into "
                f"{_list_lines(joined_rows, 'of this table')}. If each line is a row, remove them"
            )
        return rows

    def _join_quoted_lines(self, separator: str) -> Iterator[tuple[int, str]]:
        """Yield the number and the text of each row; a cell in quotes may have several lines."""
        lines = (f"{line}\n" for line in self._lines)
        reader = csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True)
        while (start := reader.line_num) < len(self._lines):
            try:
                next(reader)
                is_one_row = True
            except csv.Error:
                is_one_row = False
            row_lines = self._lines[start : reader.line_num]
            yield from enumerate(["\n".join(row_lines)] if is_one_row else row_lines, start + 1)


def _may_be_several(row: Row, header: Header) -> bool:
    """Return whether each line of a row has all cells, as in a table that quotes nothing."""
    lines = row.text.split("\n")
    widths = {len(line.split(header.separator)) for line in lines}
    return len(lines) > 1 and widths == {len(header.row.cells)}


def split_lines(content: str) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line that is not empty, also of comments."""
    for number, line in enumerate(content.split("\n"), 1):
        if not _EMPTY_LINE.fullmatch(line):
            yield number, line.strip()


def split_line(line: str, separator: str) -> list[str]:
    """Return the cells of a row, without the blanks around them."""
    try:
        (cells,) = csv.reader([line], delimiter=separator, skipinitialspace=True, strict=True)
    except csv.Error:
        # Typed rows have blanks after a closing quote, or quotes as text, which `csv` would drop.
        pattern = f'{separator} *(?:"((?:[^"]|"")*+)" *(?={separator}|$)|([^{separator}]*))'
        matches = re.findall(pattern, separator + line)
        cells = [plain or quoted.replace('""', '"') for quoted, plain in matches]
    return [cell.strip() for cell in cells]


def drop_comments(
    file: object,
    rows: Sequence[Row],
    *,
    is_full: Callable[[Row], bool],
    say: Say,
    get_name: Callable[[Row], str] = lambda row: "",
    find_known: Callable[[set[str]], Container[str]] = lambda names: (),
) -> list[Row]:
    """Return the rows that are no comments. One that begins with `#` has to name a video.

    Args:
        file: The table or list, for messages.
        rows: Its rows below the header.
        is_full: Returns whether a row has all cells. It has to, unless it begins with its name.
        say: Receives notes on the lines that could have been read in the other way.
        get_name: Returns the cell in which a row names its video or frame, or else nothing.
        find_known: Returns those of some names that mean a video or frame.
    """
    hash_rows = [row for row in rows if row.has_hash]
    names = {
        row.number: name
        for row in hash_rows
        if (name := get_name(row)) and (name.startswith("#") or is_full(row))
    }
    known = find_known(set(names.values())) if names else ()
    kept = {line: name for line, name in names.items() if name in known}
    if skipped := [row for row in hash_rows if row.number not in kept and is_full(row)]:
        say(f"note: {file}: skipped {_list_lines(skipped, 'after a #, as comments')}")
    if doubtful := [row for row in hash_rows if not kept.get(row.number, "#").startswith("#")]:
        say(
            f"note: {file}: taking {_list_lines(doubtful, 'in spite of a #')}. A line that names a "
            "video is no comment; delete it to leave it out"
        )
    return [row for row in rows if not row.has_hash or row.number in kept]


def _list_lines(rows: Sequence[Row], description: str) -> str:
    lines = few([f"line {row.number}" for row in rows], 3)
    return f"{counted(len(rows), 'row')} {description}: {lines}"
