"""Tables on stdout. Their strings are shown as they are; a style needs rich's `Text`."""

import sys
from collections.abc import Sequence
from copy import copy

from rich import box
from rich.console import Console
from rich.table import Table

_UNLIMITED_WIDTH = 100_000
"""Characters per line in a file or pipe."""


def make_table(title: str, texts: Sequence[str], numbers: Sequence[str]) -> Table:
    """Return an empty table whose columns have the headings `texts`, then `numbers`.

    In a narrow terminal, texts are wrapped and numbers stay whole.
    """
    table = Table(
        title=title, title_justify="left", box=box.SIMPLE, show_edge=False, padding=(0, 1, 0, 0)
    )
    for heading in texts:
        table.add_column(heading, overflow="fold")
    for heading in numbers:
        table.add_column(heading, justify="right", min_width=5)
    return table


def print_tables(*tables: Table) -> None:
    """Print tables as wide as the terminal, or as wide as needed in a file or pipe."""
    width = None if sys.stdout.isatty() else _UNLIMITED_WIDTH
    console = Console(width=width, markup=False, emoji=False, highlight=False)
    for table in tables:
        if table.title:  # on its own, as a table would wrap it to its own width
            console.print(table.title, style="table.title")
        untitled = copy(table)
        untitled.title = None
        console.print(untitled)
        console.line()
