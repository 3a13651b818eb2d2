"""Split a table that people or tools have written, of segments or of attributes, into cells."""

import re
from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import NamedTuple

from vsodpipe.errors import DataError
from vsodpipe.io import text

MAX_ROW_CHARACTERS = 2**17
"""The longest row; Python's reader of CSV takes no longer cell."""
_QUOTED = re.compile(r'"(?:[^"]|"")*+"')

Line = tuple[int, str]
"""The number and the text of a row."""


class Header(NamedTuple):
    """A row that may be the header, split at one separator."""

    titles: list[str]
    separator: str
    first_cells: list[str]
    """Those of the next row."""
    position: int


def propose_headers(rows: Sequence[Line]) -> Iterator[Header]:
    """Yield each of the first rows with each separator. Titles may stand above the header."""
    positions = [n for n, (_, row) in enumerate(rows) if not is_comment(row)]
    for position, following in islice(pairwise([*positions, None]), text.MAX_HEADER_ROWS):
        assert position is not None
        next_row = "" if following is None else rows[following][1]
        for separator in "\t,;":
            titles = text.split_cells(rows[position][1], separator)
            yield Header(titles, separator, _split_row(next_row, separator, len(titles)), position)


def is_comment(row: str) -> bool:
    return row.lstrip().startswith("#")


def split_rows(
    file: str, rows: Sequence[Line], separator: str, count: int
) -> list[tuple[int, list[str]]]:
    """Return the line number and `count` cells of each row. Raises DataError if it has more."""
    lines = []
    for line, row in rows:
        if len(row) > MAX_ROW_CHARACTERS:
            raise DataError(
                f"{file}, line {line}: has {len(row)} characters, the limit is "
                f"{MAX_ROW_CHARACTERS}. Shorten it, or close its quote."
            )
        cells = _split_row(row, separator, count)
        if any(cells[count:]):
            raise DataError(
                f"{file}, line {line}: has more cells than the header. Write decimals with a "
                "point, and put other text with separators in quotes."
            )
        lines.append((line, (cells + [""] * count)[:count]))
    return lines


def _split_row(row: str, separator: str, count: int) -> list[str]:
    """Return the cells of a row. A quote that does not enclose a whole cell is part of its text."""
    plain_cells = [cell.strip() for cell in row.split(separator)]
    if '"' not in row and not row.startswith("'"):
        return plain_cells
    has_quotation = any(c.startswith('"') and not _QUOTED.fullmatch(c) for c in plain_cells)
    if has_quotation and len(plain_cells) == count and _is_misquoted(row, separator):
        return [_unquote(cell) for cell in plain_cells]
    is_apostrophe = row.startswith("'") and not re.match(rf"'([^']|'')*' *({separator}|$)", row)
    cells = text.split_cells(f" {row}" if is_apostrophe else row, separator)
    has_open_quote = len(cells) < count and row.count('"') % 2  # which has swallowed the rest
    return plain_cells if has_open_quote else cells


def _is_misquoted(row: str, separator: str) -> bool:
    cell = rf'(?: *{_QUOTED.pattern} *|(?! *")[^{separator}]*+)'
    return not re.fullmatch(rf"{cell}(?:{separator}{cell})*+", row)


def _unquote(cell: str) -> str:
    return cell[1:-1].replace('""', '"').strip() if _QUOTED.fullmatch(cell) else cell
