"""Read scores quoted from papers, which `report` and `eval --wide` show beside the measured scores.

The entry point is `read_published_scores`, which also describes the CSV file.
"""

import csv
import math
import re
from collections.abc import Collection, Mapping
from itertools import islice
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import text
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.score import protocols

REQUIRED_COLUMNS = ("method", "dataset", "source")

COST_COLUMNS = {"parameters": (1000, "their number, such as 27300000"), "fps": (0, "such as 31.5")}
"""Optional columns about the network: their minimum, and an example for error messages."""
_MISSING = ("", "-", "--", "\N{EN DASH}", "\N{EM DASH}", "n/a")
"""What papers print in place of a result."""
_NUMBER = re.compile(r"[-+]?[0-9]*[.,]?[0-9]+ ?%?")
_DECAYS = ("j_decay", "f_decay")
_PRINTED_LIKE_DECAYS = ("jf", "j_mean", "j_recall", "f_mean", "f_recall", *_DECAYS)
"""A decay can be below 1 even in per cent, so these metrics of its row tell its unit."""


def read_published_scores(file: Path, datasets: Collection[str]) -> dict[str, list[dict[str, Any]]]:
    """Return dataset -> rows with `name`, `source` and `total`, quoted from papers in a CSV file.

        method,dataset,source,max_f,mae
        DBSNet,DAVIS_test,"Example et al. 2024, table 2",0.912,0.014

    The other columns are metrics, by key or heading. Two more may be `parameters`, such as
    27300000, and `fps`, frames per second. Any other column has text, which becomes `remarks`.
    A score above 1 is a percentage, but an MAE only with the sign %. `total` has fractions.

    Raises DataError for a file of another form, for a dataset that is not among `datasets`, and
    for scores outside -100..100 (a decay can be negative).
    """
    lines = list(text.split_rows(text.read_text(file)))  # (line number, text)
    header = lines[0][1] if lines else ""
    separator = max(",;\t", key=header.count)  # whichever the header has most of
    columns = [name.lower() for name in text.split_cells(header, separator)]
    if missing := [name for name in REQUIRED_COLUMNS if name not in columns]:
        expected = ", ".join(REQUIRED_COLUMNS)
        raise DataError(f"{file}: has no column {missing[0]}. Expected: {expected} and metrics.")
    if repeated := [name for name in columns if name and columns.count(name) > 1]:
        raise DataError(f"{file}: has the column {repeated[0]} twice. Remove one.")
    by_dataset: dict[str, list[dict[str, Any]]] = {name: [] for name in datasets}
    # a cell in quotes can have several lines
    rows = csv.reader([row for _, row in lines], delimiter=separator, skipinitialspace=True)
    for cells in islice(rows, 1, None):
        line_number, _ = lines[rows.line_num - 1]
        location = f"{file}, line {line_number}"
        # Text that is pasted from a paper has no-break spaces.
        row = {name: " ".join(cell.split()) for name, cell in zip(columns, cells, strict=False)}
        has_cell_without_column = len(cells) > len(columns) or row.get("")
        if has_cell_without_column or not all(row.get(column) for column in REQUIRED_COLUMNS):
            raise DataError(
                f"{location}: expected a value for each column, also for source. Put values that "
                f"contain {separator!r} in double quotes."
            )
        if row["dataset"] not in by_dataset:
            expected = ", ".join(datasets)
            raise DataError(
                f"{location}: {row['dataset']} is not evaluated here. Expected: {expected}."
            )
        by_dataset[row["dataset"]].append(_parse_published_row(row, location))
    return by_dataset


def _parse_published_row(row: Mapping[str, str], location: str) -> dict[str, Any]:
    """Convert a CSV row to a row of a table. `location` is its file and line, for errors."""
    entry: dict[str, Any] = {
        "name": escape_unprintable(row["method"]),
        "source": escape_unprintable(row["source"]),
        "total": {},
    }
    scores = {}
    remarks = []
    for column, value in row.items():
        if column in REQUIRED_COLUMNS or value.lower() in _MISSING:
            continue
        if column in COST_COLUMNS:
            minimum, example = COST_COLUMNS[column]
            expected = f"{location}, {column}: expected {example}"
            entry[column] = _parse_number(value, minimum, math.inf, expected)
            continue
        try:
            scores[protocols.metric(column).key] = value
        except UsageError as error:
            if _NUMBER.fullmatch(value):  # a misspelt metric must not pass for remarks
                raise DataError(f"{location}: {value} is in the column of an {error}") from error
            remarks.append(escape_unprintable(value))
    entry["total"] = _parse_scores(scores, location)
    if remarks:
        entry["remarks"] = "; ".join(remarks)
    return entry


def _parse_scores(texts: Mapping[str, str], location: str) -> dict[str, float]:
    """Return the scores of a row as fractions, by the key of their metric."""
    numbers = {}
    for key, cell in texts.items():
        is_fraction = key == "mae" and not cell.endswith("%")
        example = "0.021 or 2.1%" if is_fraction else "0.861 or 86.1"
        limit = 1 if is_fraction else 100
        expected = f"{location}, {key}: expected a score such as {example}"
        numbers[key] = _parse_number(cell.removesuffix("%"), -limit, limit, expected)
    percentages = {key for key in numbers if abs(numbers[key]) > 1 or texts[key].endswith("%")}
    if percentages.intersection(_PRINTED_LIKE_DECAYS):
        percentages.update(_DECAYS)
    return {key: round(n / 100, 10) if key in percentages else n for key, n in numbers.items()}


def _parse_number(text: str, minimum: float, maximum: float, expected: str) -> float:
    """Parse a finite number within the bounds, or raise a DataError that starts with `expected`."""
    try:
        value = float(text.replace(",", ".").replace("\N{MINUS SIGN}", "-"))
    except ValueError:
        value = math.nan
    if not minimum <= value <= maximum or math.isinf(value):
        raise DataError(f"{expected}, got {text}.")
    return value
