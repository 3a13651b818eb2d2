"""The result of a function of `vsodpipe.commands`: a dict that a notebook shows as tables."""

import io
from collections.abc import Iterator, Mapping, Sequence
from copy import copy
from html import escape
from itertools import groupby
from typing import Any

import yaml
from rich.console import Console
from rich.table import Table
from rich.text import Text

from vsodpipe.errors import counted, few
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.runtime.tables import make_table

MAX_ROWS = 60
"""Rows of a table that are shown; the dict has all."""
LAST_ROWS = 5
"""Those of them that are from its end, where a total is."""
MAX_VALUE_LENGTH = 200
"""Characters of one value in a summary."""
_TEXT_WIDTH = 1000
"""Characters per line of the plain text; more than any table needs."""


class Result(dict[str, Any]):
    """What `--json` prints. IPython shows what a terminal would, or else a row for each key."""

    def __init__(self, value: Any = (), shown: Sequence[str | Table] = ()) -> None:
        super().__init__(value)
        self._shown = shown

    def __reduce__(self) -> Any:  # copies and pickles are plain, so that they load anywhere
        return dict, (), None, None, iter(self.items())

    def _repr_pretty_(self, printer: Any, cycle: bool) -> None:
        text = io.StringIO()
        console = Console(
            file=text,
            width=_TEXT_WIDTH,
            force_jupyter=False,
            color_system=None,
            markup=False,
            emoji=False,
        )
        for part in self._list_parts():
            console.print(Text(part) if isinstance(part, str) else part)
        printer.text("\n".join(line.rstrip() for line in text.getvalue().splitlines()))

    def _repr_html_(self) -> str:
        blocks: list[str] = []
        for is_table, parts in groupby(self._list_parts(), lambda part: isinstance(part, Table)):
            if is_table:
                blocks += (_render_table(part) for part in parts if isinstance(part, Table))
            else:
                text = "\n".join(map(str, parts))
                blocks.append(f'<pre style="white-space: pre-wrap">{escape(text)}</pre>')
        # these classes keep MathJax from reading a $ in a name
        return f'<div class="tex2jax_ignore mathjax_ignore">{"".join(blocks)}</div>'

    def _list_parts(self) -> Iterator[str | Table]:
        if not self._shown:
            yield _tabulate_keys(self)
            return
        for part in self._shown:
            yield escape_unprintable(part) if isinstance(part, str) else _shorten_table(part)
        yield f"This is a dict with the keys {few(list(self), 20)}."


# YAML looks up the exact type of a value.
for _dumper in (yaml.SafeDumper, yaml.Dumper, *filter(None, [getattr(yaml, "CSafeDumper", None)])):
    _dumper.add_representer(Result, yaml.SafeDumper.represent_dict)


def _tabulate_keys(value: Mapping[str, Any]) -> Table:
    table = make_table("", ["key", "value"], [])
    for key, item in value.items():
        table.add_row(escape_unprintable(key), escape_unprintable(_summarise_value(item)))
    return table


def _summarise_value(value: Any) -> str:
    """Return a value as text; a long list or dict only by its length."""
    text = f"{value:.6g}" if isinstance(value, float) else str(value)
    if len(text) > MAX_VALUE_LENGTH and isinstance(value, (list, dict)):
        return f"a {type(value).__name__} of {counted(len(value), 'item')}"
    return text


def _shorten_table(table: Table) -> Table:
    if table.row_count <= MAX_ROWS:
        return table
    short = copy(table)
    short.columns = [column.copy() for column in table.columns]  # without their cells
    short.rows = []
    rows = _list_rows(table)
    gap = (f"({counted(len(rows) - MAX_ROWS, 'more row')})",)
    for cells in (*rows[: MAX_ROWS - LAST_ROWS], gap, *rows[-LAST_ROWS:]):
        short.add_row(*cells)
    return short


def _list_rows(table: Table) -> list[tuple[Any, ...]]:
    return list(zip(*(column.cells for column in table.columns), strict=True))


def _render_table(table: Table) -> str:
    """Return a table of the terminal as HTML, between its title and its caption.

    Rich would export preformatted text, in which a cell cannot hold a plot.
    """

    def render_row(tag: str, cells: Sequence[Any]) -> str:
        sides = ("right" if column.justify == "right" else "left" for column in table.columns)
        parts = (
            f'<{tag} style="text-align: {side}">{_render_cell(cell)}</{tag}>'
            for side, cell in zip(sides, cells, strict=True)
        )
        return f"<tr>{''.join(parts)}</tr>"

    head = render_row("th", [column.header for column in table.columns])
    body = "".join(render_row("td", cells) for cells in _list_rows(table))
    title = f"<p><b>{_render_cell(table.title)}</b></p>" if table.title else ""
    caption = f"<p>{_render_cell(table.caption)}</p>" if table.caption else ""
    grid = f'<table style="margin-left: 0"><thead>{head}</thead><tbody>{body}</tbody></table>'
    return f"{title}{grid}{caption}"


def _render_cell(cell: Any) -> str:
    """Return a cell as HTML. Its text stays text; a plot renders itself."""
    if hasattr(cell, "render_html"):
        return str(cell.render_html())
    text = cell if isinstance(cell, Text) else Text(str(cell))
    html = escape(text.plain).replace("\n", "<br>")
    styles = (text.style, *(span.style for span in text.spans))
    return f"<b>{html}</b>" if any("bold" in str(style) for style in styles) else html
