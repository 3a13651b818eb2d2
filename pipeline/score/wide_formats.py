"""Writing a `WideTable` for the terminal, and as Markdown, LaTeX and CSV."""

import csv
import io
import math
import shutil
import sys
from collections.abc import Callable, Sequence

from rich.table import Table
from rich.text import Text

from vsodpipe.io.text import escape_csv
from vsodpipe.runtime.tables import make_table
from vsodpipe.runtime.wrapping import fit_to_terminal
from vsodpipe.score import tables
from vsodpipe.score.protocols import Metric
from vsodpipe.score.tables import escape_latex, escape_markdown, escape_name, join_latex_cells
from vsodpipe.score.wide_table import MetricCell, WideRow, WideTable

Columns = Sequence[tuple[str, Metric]]

_SEEDS_CAPTION = "mean and sample standard deviation over runs that differ only in their seed"
_MIN_WIDTH = 5
"""Characters that `make_table` gives a column of numbers at least."""
_COLUMN_GAP = 2
"""Characters between two columns in the terminal."""


def format_table(table: WideTable, form: str) -> tuple[Table | str, ...]:
    """Return what `eval --wide` prints for a `--format` other than json."""
    if form == "table":
        parts = [_make_terminal_table(table, columns) for columns in _fit_columns(table)]
        notes = (*_list_captions(table), *_list_footnotes(table))
        return *parts, *(fit_to_terminal(note, sys.stdout) for note in notes)
    formatters = {"csv": _format_csv, "markdown": _format_markdown, "latex": _format_latex}
    return (formatters[form](table),)


def _fit_columns(table: WideTable) -> list[Columns]:
    """Split the columns into parts that fit the terminal; a file or pipe gets them all in one."""
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else math.inf
    labels = [_list_label_headings(table), *(_list_labels(table, r, str) for r in table.rows)]
    label_width = sum(max(map(len, texts)) + _COLUMN_GAP for texts in zip(*labels, strict=True))
    parts: list[list[tuple[str, Metric]]] = []
    free_width = 0.0
    for dataset, metric in table.list_columns():
        texts = [_format_cell(row.cells[dataset][metric.key], metric, "{}") for row in table.rows]
        needed = max(_MIN_WIDTH, *map(len, (metric.heading, *texts))) + _COLUMN_GAP
        with_title = max(needed, len(dataset) + _COLUMN_GAP)  # above its first column in a part
        if not parts or parts[-1][-1][0] != dataset:
            needed = with_title
        if needed > free_width:
            needed = with_title
            parts.append([])
            free_width = width - min(label_width, width / 2) - _COLUMN_GAP
        parts[-1].append((dataset, metric))
        free_width -= needed
    return list(parts)


def _make_terminal_table(table: WideTable, columns: Columns) -> Table:
    headings = []
    for position, (dataset, metric) in enumerate(columns):
        is_first = position == 0 or columns[position - 1][0] != dataset
        headings.append(f"{escape_name(dataset) if is_first else ''}\n{metric.heading}")
    result = make_table("", _list_label_headings(table), headings)
    for row in table.rows:
        cells = [_format_cell(*entry, "[bold]{}[/]") for entry in _list_cells(row, columns)]
        result.add_row(*_list_labels(table, row, escape_name), *map(Text.from_markup, cells))
    return result


def _format_markdown(table: WideTable) -> str:
    columns = table.list_columns()
    headings = _list_label_headings(table)
    headings += [f"{escape_markdown(dataset)} {metric.heading}" for dataset, metric in columns]
    rows = [headings, ["---", *["---:"] * (len(headings) - 1)]]
    for row in table.rows:
        texts = [_format_cell(*entry, "**{}**") for entry in _list_cells(row, columns)]
        rows.append([*_list_labels(table, row, escape_markdown), *texts])
    notes = [f"- {escape_markdown(n)}" for n in (*_list_captions(table), *_list_footnotes(table))]
    return "\n".join([*(f"| {' | '.join(row)} |" for row in rows), "", *notes])


def _format_latex(table: WideTable) -> str:
    columns = table.list_columns()
    labels = [heading.capitalize() for heading in _list_label_headings(table)]
    groups = [""] * len(labels)
    rules = []
    last_column = len(labels)
    for dataset, keys in table.metrics.items():
        groups.append(rf"\multicolumn{{{len(keys)}}}{{c}}{{{escape_latex(dataset)}}}")
        rules.append(rf"\cmidrule(lr){{{last_column + 1}-{last_column + len(keys)}}}")
        last_column += len(keys)
    lines = [
        *(f"% {caption}" for caption in _list_captions(table)),
        r"% \usepackage{booktabs}; to fit the page: \resizebox{\linewidth}{!}{...} of graphicx",
        rf"\begin{{tabular}}{{l{'c' * (last_column - 1)}}}",
        r"\toprule",
        join_latex_cells(groups),
        " ".join(rules),
        join_latex_cells(
            [*labels, *(tables.format_latex_heading(metric) for _, metric in columns)]
        ),
        r"\midrule",
    ]
    for row in table.rows:
        cells = _list_cells(row, columns)
        texts = [
            _format_cell(*entry, r"\textbf{{{}}}", r"{{\scriptsize$\pm${}}}") for entry in cells
        ]
        texts = ["--" if text == "-" else text.replace("-", "$-$") for text in texts]
        lines.append(join_latex_cells([*_list_labels(table, row, escape_latex), *texts]))
    lines.append(r"\bottomrule")
    for note in map(escape_latex, _list_footnotes(table)):
        lines.append(
            join_latex_cells([rf"\multicolumn{{{last_column}}}{{l}}{{\footnotesize {note}}}"])
        )
    return "\n".join([*lines, r"\end{tabular}"])


def _format_csv(table: WideTable) -> str:
    """Return a column for each mean and, if there are seeds, for its deviation."""
    columns = table.list_columns()
    suffixes = ("", " std") if table.has_seeds else ("",)
    names = [f"{dataset} {metric.key}{end}" for dataset, metric in columns for end in suffixes]
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(["method", "runs", *map(escape_csv, names), "notes"])
    for row in table.rows:
        numbers = []
        for cell, metric in _list_cells(row, columns):
            for value in (cell.mean, cell.std) if table.has_seeds else (cell.mean,):
                numbers.append("-" if value is None else f"{value * metric.scale:.6f}")
        notes = escape_csv("; ".join([*(f"quoted from {s}" for s in row.sources), *row.notes]))
        writer.writerow([escape_csv(row.name), len(row.methods), *numbers, notes])
    return out.getvalue().removesuffix("\n")


def _list_label_headings(table: WideTable) -> list[str]:
    return ["method", "runs"] if table.has_seeds else ["method"]


def _list_labels(table: WideTable, row: WideRow, escape_text: Callable[[str], str]) -> list[str]:
    """Return the name of a row, with the marks of its footnotes, and the number of its runs."""
    name = escape_text(f"{row.name}{'†' if row.sources else ''}{'*' if row.notes else ''}")
    return [name, str(len(row.methods) or "")] if table.has_seeds else [name]


def _list_cells(row: WideRow, columns: Columns) -> list[tuple[MetricCell, Metric]]:
    return [(row.cells[dataset][metric.key], metric) for dataset, metric in columns]


def _format_cell(cell: MetricCell, metric: Metric, bold: str, deviation: str = " ± {}") -> str:
    """Return a cell as text; `bold` and `deviation` are templates for a best mean and the std."""
    mean, std = (tables.format_metric(value, metric.scale) for value in (cell.mean, cell.std))
    text = bold.format(mean) if cell.is_best else mean
    return text if cell.std is None else text + deviation.format(std)


def _list_captions(table: WideTable) -> list[str]:
    return [*table.captions, _SEEDS_CAPTION] if table.has_seeds else table.captions


def _list_footnotes(table: WideTable) -> list[str]:
    names_by_source: dict[str, list[str]] = {}
    for row in table.rows:
        for source in row.sources:
            names_by_source.setdefault(source, []).append(row.name)
    notes = [f"† {', '.join(names)}: quoted from {s}" for s, names in names_by_source.items()]
    notes += [f"* {row.name} on {note}" for row in table.rows for note in row.notes]
    return list(map(escape_name, notes))
