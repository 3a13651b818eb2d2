"""Read scores quoted from papers, which `report` and `eval --wide` show beside the measured scores.

The entry point is `read_published_scores`, which also describes the CSV file.
"""

import math
import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, zip_longest
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError, UsageError, few, unknown
from vsodpipe.io import table_rows, text
from vsodpipe.io.table_rows import TableText
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.score.dataset_names import index_by_published_name, normalise_dataset_name
from vsodpipe.score.metrics.table import METRICS

REQUIRED_COLUMNS = ("method", "dataset", "source")
MAX_TITLE_ROWS = 100
"""Rows among which the header is searched."""
COST_COLUMNS = {"parameters": (1000, "their number, such as 27300000"), "fps": (0, "such as 31.5")}
"""Optional columns about the network: their minimum, and an example for error messages."""
_MISSING = ("", "-", "--", "\N{EN DASH}", "\N{EM DASH}", "n/a")
"""What papers print in place of a result."""
_NUMBER = re.compile(r"[-+]?[0-9]*[.,]?[0-9]+ ?%?")
_DECAYS = ("j_decay", "f_decay")
_PRINTED_LIKE_DECAYS = ("jf", "j_mean", "j_recall", "f_mean", "f_recall", *_DECAYS)
"""A decay can be below 1 even in per cent, so these metrics of its row tell its unit."""
_SPELLINGS = {
    "jf": ("g", "gm", "gmean", "jfm", "jfmean", "meanjf"),
    "j_mean": ("jm", "meanj"),
    "j_recall": ("jr",),
    "j_decay": ("jd",),
    "f_recall": ("fr",),
    "f_decay": ("fd",),
    "s_measure": ("sm",),
    "max_f": ("fmax", "maxfm", "maxfmeasure"),
    "mean_f": ("meanfm", "avgf", "meanfmeasure"),
    "adaptive_f": ("fadp", "adpfm"),
    "max_e": ("emax", "maxem", "maxemeasure"),
    "mean_e": ("emean", "meanem", "avge", "meanemeasure"),
    "adaptive_e": ("eadp", "adpem"),
    "weighted_f": ("fw", "wfm", "wfmeasure"),
    "mae": ("m",),
}
"""The headings of papers besides our own keys and headings, as `_simplify_heading` gives them."""
_BETA = re.compile("beta|\N{GREEK SMALL LETTER BETA}")
_DECORATION = re.compile(r"\\(?:math|text)[a-z]*|\\(?:up|down)arrow|alpha|beta|xi|phi|[^a-z0-9]")


def read_published_scores(
    file: Path, datasets: Sequence[Dataset], reporter: Reporter
) -> dict[str, list[dict[str, Any]]]:
    """Return dataset -> rows with `name`, `source` and `total`, quoted from papers in a CSV file.

        method,dataset,source,max_f,mae
        DBSNet,DAVIS_test,"Example et al. 2024, table 2",0.912,0.014

    The other columns are metrics, by key or heading. Two more may be `parameters`, such as
    27300000, and `fps`, frames per second. Any other column has text, which becomes `remarks`.
    A score above 1 is a percentage, but an MAE only with the sign %. `total` has fractions.

    Datasets and metrics may be spelt as in papers. Rows of other datasets than `datasets` are
    skipped with a note. Titles and empty columns are ignored.

    Raises DataError for a file of another form, and for scores outside -100..100 (a decay can be
    negative).
    """
    table_text = TableText(file, text.read_text(file))
    headers = chain.from_iterable(table_text.propose_headers(MAX_TITLE_ROWS))
    header = max(headers, key=_count_required_columns, default=None)
    columns = [title.lower() for title in header.row.cells] if header else []
    if missing := [name for name in REQUIRED_COLUMNS if name not in columns]:
        expected = ", ".join(REQUIRED_COLUMNS)
        raise DataError(f"{file}: has no column {missing[0]}. Expected: {expected} and metrics.")
    if repeated := [name for name in columns if name and columns.count(name) > 1]:
        raise DataError(f"{file}: has the column {repeated[0]} twice. Remove one.")
    by_dataset: dict[str, list[dict[str, Any]]] = {dataset.name: [] for dataset in datasets}
    datasets_by_spelling = index_by_published_name(datasets)
    skipped_names = []
    assert header is not None
    rows = table_rows.drop_comments(
        file,
        table_text.read_body(header, reporter.say),
        is_full=lambda row: len(row.cells) == len(columns),
        say=reporter.say,
    )
    for line, _, cells in rows:
        location = f"{file}, line {line}"
        if sum(map(bool, cells)) == 1 and not re.search(r"[.,]\d", "".join(cells)):
            continue  # the title of a group of rows, as it has no score
        # Text that is pasted from a paper has no-break spaces.
        row = {name: " ".join(cell.split()) for name, cell in zip(columns, cells, strict=False)}
        has_cell_without_column = any(
            cell and not name for name, cell in zip_longest(columns, cells, fillvalue="")
        )
        if has_cell_without_column or not all(row.get(column) for column in REQUIRED_COLUMNS):
            raise DataError(
                f"{location}: expected a value for each column, also for source. Put values that "
                f"contain {header.separator!r} in double quotes."
            )
        name = row["dataset"]
        spelling = normalise_dataset_name(name)  # drops letters that are not ASCII
        is_latin = all(letter.isascii() for letter in name if letter.isalnum())
        if name not in by_dataset and is_latin and spelling in datasets_by_spelling:
            name = datasets_by_spelling[spelling].name
        if name in by_dataset:
            by_dataset[name].append(_parse_published_row(row, location))
        else:
            skipped_names.append(name)
    if skipped_names:
        reporter.say(
            f"note: {file}: skipped the rows of {few(list(dict.fromkeys(skipped_names)), 20)}. "
            f"Evaluated here: {few(list(by_dataset))}."
        )
    return by_dataset


def _count_required_columns(header: table_rows.Header) -> int:
    return len({title.lower() for title in header.row.cells}.intersection(REQUIRED_COLUMNS))


def _simplify_heading(heading: str) -> str:
    """Return the Latin letters and digits of a heading, without LaTeX: `F_max` gives `fmax`."""
    return _DECORATION.sub("", unicodedata.normalize("NFKC", heading).lower().replace("ω", "w"))


def _identify_metric(heading: str, headings: Iterable[str]) -> str:
    """Return the key of the metric in one of the `headings` of a table. Raises UsageError.

    F is the boundary accuracy of DAVIS, but with a beta the F-measure of saliency. Papers use a
    bare F-beta for its maximum, mean or adaptive value, so that heading is refused.
    """
    spelling = _simplify_heading(heading)
    if _BETA.search(heading) and spelling in ("f", "fm", "fmean"):
        spelling = "meanf" if spelling == "fmean" else ""
    elif spelling == "fm" and "jm" in map(_simplify_heading, headings):
        spelling = "fmean"
    for key, metric in METRICS.items():
        own_spellings = map(_simplify_heading, (key, metric.heading))
        if spelling in (*own_spellings, *_SPELLINGS.get(key, ())):
            return key
    raise unknown("metric", heading, METRICS)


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
            key = _identify_metric(column, row)
        except UsageError as error:
            if _NUMBER.fullmatch(value):  # a misspelt metric must not pass for remarks
                raise DataError(f"{location}: {value} is in the column of an {error}") from error
            remarks.append(escape_unprintable(value))
            continue
        if key in scores:
            raise DataError(f"{location}: {column} is a second column for {key}. Remove one.")
        scores[key] = value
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
