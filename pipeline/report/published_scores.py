"""Read scores quoted from papers, which the report shows beside the measured scores.

The entry point is `read_published_scores`, which also describes the CSV file.
"""

import csv
import math
from collections.abc import Collection, Mapping
from itertools import islice
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError
from vsodpipe.io import text
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.score import protocols

REQUIRED_COLUMNS = ("method", "dataset", "source")

COST_COLUMNS = {"parameters": (1000, "their number, such as 27300000"), "fps": (0, "such as 31.5")}
"""Optional columns about the network: their minimum, and an example for error messages."""


def read_published_scores(file: Path, datasets: Collection[str]) -> dict[str, list[dict[str, Any]]]:
    """Return dataset -> rows with `name`, `source` and `total`, quoted from papers in a CSV file.

        method,dataset,source,max_f,mae
        DBSNet,DAVIS_test,"Example et al. 2024, table 2",0.912,0.014

    Each column after `source` is a metric, by key or heading, in the same units as in results: 0 to
    1. Two more may be `parameters`, such as 27300000, and `fps`, frames per second.

    Raises DataError for a file of another form, for a dataset that is not among `datasets`, and
    for scores outside -1..1 (a decay can be negative).
    """
    lines = list(text.split_rows(text.read_text(file)))  # (line number, text)
    header = lines[0][1] if lines else ""
    separator = max(",;\t", key=header.count)  # whichever the header has most of
    columns = [name.lower() for name in text.split_cells(header, separator)]
    if missing := [name for name in REQUIRED_COLUMNS if name not in columns]:
        expected = ", ".join(REQUIRED_COLUMNS)
        raise DataError(f"{file}: has no column {missing[0]}. Expected: {expected} and metrics.")
    metric_columns = [
        name for name in columns if name not in (*REQUIRED_COLUMNS, *COST_COLUMNS, "")
    ]
    metric_by_column = {name: protocols.metric(name).key for name in metric_columns}
    by_dataset: dict[str, list[dict[str, Any]]] = {name: [] for name in datasets}
    # a cell in quotes can have several lines
    rows = csv.reader([row for _, row in lines], delimiter=separator, skipinitialspace=True)
    for cells in islice(rows, 1, None):
        line_number, _ = lines[rows.line_num - 1]
        location = f"{file}, line {line_number}"
        row = dict(zip(columns, map(str.strip, cells), strict=False))
        has_cell_without_column = len(cells) > len(columns) or row.get("")
        if has_cell_without_column or not all(row.get(column) for column in REQUIRED_COLUMNS):
            raise DataError(f"{location}: expected a value for each column, also for source.")
        if row["dataset"] not in by_dataset:
            expected = ", ".join(datasets)
            raise DataError(
                f"{location}: {row['dataset']} is not on this page. Expected: {expected}."
            )
        by_dataset[row["dataset"]].append(_parse_published_row(row, metric_by_column, location))
    return by_dataset


def _parse_published_row(
    row: Mapping[str, str], metric_by_column: Mapping[str, str], location: str
) -> dict[str, Any]:
    """Convert a CSV row to a row of the page. `location` is its file and line, for errors."""
    entry: dict[str, Any] = {
        "name": escape_unprintable(row["method"]),
        "source": escape_unprintable(row["source"]),
        "total": {},
    }
    for column, value in row.items():
        if column in REQUIRED_COLUMNS or not value:
            continue
        if column in COST_COLUMNS:
            minimum, example = COST_COLUMNS[column]
            expected = f"{location}, {column}: expected {example}"
            entry[column] = _parse_number(value, minimum, math.inf, expected)
        else:
            expected = f"{location}, {column}: expected a score from 0 to 1, such as 0.861"
            entry["total"][metric_by_column[column]] = _parse_number(value, -1, 1, expected)
    return entry


def _parse_number(text: str, minimum: float, maximum: float, expected: str) -> float:
    """Parse a finite number within the bounds, or raise a DataError that starts with `expected`."""
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not minimum <= value <= maximum or math.isinf(value):
        raise DataError(f"{expected}, got {text}.")
    return value
