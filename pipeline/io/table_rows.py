"""Split the tables and lists that people and tools write into rows and cells.

`TableText` is the one reader of tables. It reads what Python's `csv` writes, and it leaves a quote
in the text unless the quote encloses a whole cell. `drop_comments` is the rule for `#`.
"""

import csv
import re
from collections.abc import Callable, Container, Iterator, Sequence
from itertools import groupby, islice, takewhile
from typing import NamedTuple

from vsodpipe.errors import DataError, counted, few
from vsodpipe.io.images import IMAGE_SUFFIXES, VIDEO_SUFFIXES

SEPARATORS = "\t,;"
MAX_HEADER_ROWS = 10
"""Rows of titles and headers that a table or list may have above its data."""
_EMPTY_LINE = re.compile(r"[\s;,]*|\s*sep=.", re.IGNORECASE)
"""Spreadsheets write empty rows as separators, and may name theirs in a first row `sep=;`."""
_FILE_SUFFIX = f"(?i:{'|'.join(map(re.escape, sorted({*IMAGE_SUFFIXES, *VIDEO_SUFFIXES})))})"
_FILE_CELL = re.compile(f'[^"]*{_FILE_SUFFIX}')
_NUMBER_CELL = re.compile(rf'(?!{_FILE_CELL.pattern}$)[^\s"]*\d')
"""A number, a time or an ID such as `video12`."""
_LONE_QUOTE = re.compile(r'"(?<=[^\t\n"]")[^\t\n"]')
"""A quote within the text of a tab-separated cell, which `csv` would have doubled."""
_IN_APOSTROPHES = "'(?:[^']|'')*+'"
_FILE_IN_APOSTROPHES = re.compile(rf"'(?:[^']|'')*{_FILE_SUFFIX}' *(?:[\t,; ]|$)")
_ALL_IN_APOSTROPHES = re.compile(rf"{_IN_APOSTROPHES}(?:{_IN_APOSTROPHES}|[-+.:\d\t,; ])*")
"""A row in which every text is in apostrophes, as MATLAB and Python's `repr` write it."""

Say = Callable[[str], None]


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
        self._has_lone_quotes = bool(_LONE_QUOTE.search(content))
        apostrophe_count = sum(1 for line in self._lines if _ALL_IN_APOSTROPHES.fullmatch(line))
        self._has_apostrophes = 2 * apostrophe_count >= sum(map(bool, self._lines))

    def read_rows(self, separator: str) -> Iterator[Row]:
        """Yield all rows that are not empty, also comments. Raises DataError for a huge cell."""
        position = 0
        next_joinable = 0
        while position < len(self._lines):
            start = position
            text = self._lines[start].strip(" ")
            position += 1
            if _EMPTY_LINE.fullmatch(text):
                continue
            cells = None
            if text[0] == "'" and (self._has_apostrophes or _FILE_IN_APOSTROPHES.match(text)):
                cells = split_line(text, separator)
            elif '"' in text and start >= next_joinable:
                cells, stop = self._read_quoted_row(start, separator)
                if cells is None:  # Trying each of these lines again could take quadratic time.
                    next_joinable = stop - 1
                else:
                    position = stop
                    text = "\n".join(self._lines[start:stop]).strip(" ")
            if cells is None:
                cells = _split_cells(text, separator, '"')
            if any(cells):
                yield Row(start + 1, text, cells)

    def read_first_rows(self, separator: str, count: int = MAX_HEADER_ROWS + 1) -> list[Row]:
        """Return a sample without comments, or with them if all rows begin with `#`."""
        rows = (row for row in self.read_rows(separator) if not row.has_hash)
        return list(islice(rows, count)) or list(islice(self.read_rows(separator), count))

    def propose_headers(self, count: int = MAX_HEADER_ROWS) -> Iterator[list[Header]]:
        """Yield the first `count` rows with each separator, and then the comments above them."""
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
        if header.separator == "\t" and (joined := [r for r in rows if _hides_rows(r.cells)]):
            reason = "with a cell in quotes that goes on over tabs and line breaks"
            say(f"note: {self.file}: has {_list_lines(joined, reason)}")
        return rows

    def _read_quoted_row(self, start: int, separator: str) -> tuple[list[str] | None, int]:
        """Return the cells of a row, and the index after the last line that was read.

        The cells are None if the row is not what `csv` would write.
        """
        lines = (f"{self._lines[n]}\n" for n in range(start, len(self._lines)))
        reader = csv.reader(lines, delimiter=separator, skipinitialspace=True, strict=True)
        # Tab-separated tables often quote nothing, so a quotation may close in a later row.
        is_unquoted = separator == "\t" and self._has_lone_quotes
        try:
            cells = next(reader)
        except csv.Error as error:
            is_too_long = "field limit" in str(error) and not is_unquoted
            if is_too_long and self._has_closing_quote(start + 1, separator):
                raise DataError(
                    f"{self.file}, line {start + 1}: has a cell of over {csv.field_size_limit()} "
                    "characters. Shorten it, or close its quote."
                ) from error
            return None, start + reader.line_num
        stop = start + reader.line_num
        if separator == "\t" and _hides_rows(cells):
            if is_unquoted or _are_alike(self._lines[start:stop]):
                return None, stop
        if separator == " " and not cells[-1]:  # a blank at the end of the line
            cells.pop()
        return [cell.strip() for cell in cells], stop

    def _has_closing_quote(self, start: int, separator: str) -> bool:
        """Return whether the first quote from the line `start` on ends a cell."""
        for position in range(start, len(self._lines)):
            _, quote, rest = self._lines[position].replace('""', "").partition('"')
            if quote:
                return rest[:1] in ("", separator)
        return False


def _hides_rows(cells: Sequence[str]) -> bool:
    return any("\n" in cell and "\t" in cell for cell in cells)


def _are_alike(lines: Sequence[str]) -> bool:
    """Return whether lines have equally many tabs, and a column of numbers, IDs or file names."""
    rows = [line.split("\t") for line in lines if line]
    if len(set(map(len, rows))) > 1:
        return False
    columns = zip(*rows, strict=True)
    forms = (_FILE_CELL, _NUMBER_CELL)
    return any(all(map(form.fullmatch, column)) for column in columns for form in forms)


def split_lines(content: str) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line that is not empty, also of comments."""
    for number, line in enumerate(content.split("\n"), 1):
        if not _EMPTY_LINE.fullmatch(line):
            yield number, line.strip()


def split_line(line: str, separator: str) -> list[str]:
    """Return the cells of a line of a list, whose quotes are apostrophes if its first ones are."""
    has_apostrophes = line[:1] == "'" and re.match(f"{_IN_APOSTROPHES} *({separator}|$)", line)
    return _split_cells(line, separator, "'" if has_apostrophes else '"')


def _split_cells(line: str, separator: str, quote: str) -> list[str]:
    reader = csv.reader(
        [line], delimiter=separator, quotechar=quote, skipinitialspace=True, strict=True
    )
    try:
        return [cell.strip() for cell in next(reader)]
    except csv.Error:  # a quote that encloses no whole cell is part of the text
        quoted = f"{quote}((?:[^{quote}]|{quote}{quote})*+){quote} *(?={separator}|$)"
        cells = re.findall(f"{separator} *(?:{quoted}|([^{separator}]*))", separator + line)
        return [(plain or inner.replace(quote + quote, quote)).strip() for inner, plain in cells]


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
