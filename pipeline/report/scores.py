"""The metric tables of the report.

`load_or_evaluate` gets the metrics in the JSON form of `vsodpipe eval`, and `describe_datasets`
rearranges them for `report.js`. `read_published_scores` adds rows quoted from papers. A `Folder` is
the saliency maps of one method on one dataset. An argument `methods` maps the name of each method
to its evaluation on one dataset.
"""

import csv
import math
import statistics
from collections.abc import Collection, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError
from vsodpipe.io import text
from vsodpipe.runtime.progress import Reporter, escape_unprintable
from vsodpipe.score import evaluate, protocols, saved, tables
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.protocols import METRICS

REQUIRED_COLUMNS = ("method", "dataset", "source")
COST_COLUMNS = {"parameters": (1000, "their number, such as 27300000"), "fps": (0, "such as 31.5")}
"""Optional columns about the network: their minimum, and an example for error messages."""
CURVES = ("precision", "recall", "f_curve")


def load_or_evaluate(
    folders: Sequence[Folder],
    options: EvalOptions,
    reporter: Reporter,
    evaluated: Mapping[Path, dict[str, Any]] | None = None,
) -> dict[str, Any]:
    """Return the result of `evaluate.evaluate` for all `folders`, reusing valid `scores.json`.

    `evaluated` has the scores that the caller has already, by the resolved path of their folder.
    """
    evaluated = evaluated or {}
    saved_scores = {}
    for folder in folders:
        scores = evaluated.get(folder.path.resolve())
        if not scores:
            scores = saved.load(folder, options.of(folder), reporter)
        if scores is not None:
            saved_scores[folder.path] = scores
    pending_folders = [folder for folder in folders if folder.path not in saved_scores]
    new_scores = evaluate.by_folder(pending_folders, options, reporter) if pending_folders else {}
    return evaluate.collected(folders, saved_scores | new_scores, reporter)


def describe_datasets(result: Mapping[str, Any], folders: Sequence[Folder]) -> list[dict[str, Any]]:
    """Return the protocol and scores of each dataset, as shown on the page.

    Control characters in names are escaped, and curves are rounded to 5 digits.
    """
    rows = []
    for dataset, methods in tables.group_by_dataset(result).items():
        first = next(iter(methods.values()))
        headline = first["protocol"]["headline"]
        split = next(folder.split for folder in folders if folder.split.dataset == dataset)
        folder_by_method = {f.method: f for f in folders if f.split.dataset == dataset}
        is_still = all(len(video.frames) == 1 for video in split.videos)
        videos = [] if is_still else _list_videos(methods)
        rows.append(
            {
                "name": escape_unprintable(dataset),
                "protocol": first["protocol"],
                "of_videos": first.get("of_videos"),
                "card_protocol": first.get("card_protocol"),
                "headline": headline,
                "still": is_still,
                "methods": [
                    _describe_method(method, evaluation, folder_by_method[method], videos)
                    for method, evaluation in methods.items()
                ],
            }
        )
    return rows


def _describe_method(
    method: str, evaluation: Mapping[str, Any], folder: Folder, videos: Sequence[str]
) -> dict[str, Any]:
    """Return the table row of one method on one dataset, with the metrics of `videos`."""
    curves = {}
    for name in CURVES:
        if name in evaluation["curves"]:
            curves[name] = [round(value, 5) for value in evaluation["curves"][name]]
    classes = evaluation.get("classes", {})
    return {
        "name": escape_unprintable(method),
        "variant": evaluation.get("variant"),
        "total": evaluation["total"],
        **read_cost(folder),
        "means": {key: value for key, value in evaluation.items() if key.endswith("_mean")},
        "classes": {escape_unprintable(name): row for name, row in classes.items()},
        "videos": {escape_unprintable(video): evaluation["videos"].get(video) for video in videos},
        "maps": evaluation["maps"],
        "record": evaluation["record"],
        "notes": tables.list_notes(evaluation),
        "skipped": list(map(escape_unprintable, evaluation["skipped_videos"])),
        "empty_masks": evaluation["empty_masks"],
        "resized_maps": evaluation["resized_maps"],
        "curves": curves,
    }


def read_cost(folder: Folder) -> dict[str, Any]:
    """Return the network's parameters, FLOPs, throughput and device from the maps' metadata.

    The throughput is the median over the videos; it is omitted if several devices were used.
    """
    provenances = [record.made for record in saved.read_records(folder).values()]
    parameter_counts = _collect_positive(provenances, "parameters")
    rates = _collect_positive(provenances, "frames_per_second")
    devices = {
        str(provenance.get("device"))
        for provenance in provenances
        if "frames_per_second" in provenance
    }
    cost: dict[str, Any] = {"parameters": parameter_counts[0]} if parameter_counts else {}
    for provenance in provenances:
        if _collect_positive([provenance], "flops"):
            cost["flops"] = provenance["flops"]
            cost["flops_note"] = f"FLOPs for a frame of {provenance.get('flops_input')}"
            break
        if "flops_problem" in provenance:
            cost["flops_note"] = f"FLOPs not counted: {provenance['flops_problem']}"
    if rates and len(devices) == 1:
        cost |= {"fps": statistics.median(rates), "device": escape_unprintable(*devices)}
    return cost


def _collect_positive(provenances: Sequence[Mapping[str, Any]], key: str) -> list[float]:
    """Return the values of `key` that are finite, positive numbers."""
    numbers = (provenance.get(key) for provenance in provenances)
    return [n for n in numbers if isinstance(n, int | float) and 0 < n < math.inf]


def collect_video_scores(methods: Mapping[str, Any], video: str, key: str) -> list[float]:
    """Return the metric `key` of a video, for each method that has a value."""
    rows = (evaluation["videos"].get(video, {}) for evaluation in methods.values())
    return [row[key] for row in rows if row.get(key) is not None]


def _list_videos(methods: Mapping[str, Any]) -> list[str]:
    """Return the videos that any method has scores of."""
    return list(
        dict.fromkeys(video for evaluation in methods.values() for video in evaluation["videos"])
    )


def rank_videos(methods: Mapping[str, Any], key: str) -> list[str]:
    """Return the videos with a value of metric `key`, best mean over the methods first."""
    by_video = {video: collect_video_scores(methods, video, key) for video in _list_videos(methods)}
    means = {video: statistics.fmean(numbers) for video, numbers in by_video.items() if numbers}
    return sorted(means, key=means.__getitem__, reverse=not METRICS[key].less)


def read_published_scores(file: Path, datasets: Collection[str]) -> dict[str, list[dict[str, Any]]]:
    """Return dataset -> rows with `name`, `source` and `total`, quoted from papers in a CSV file.

        method,dataset,source,max_f,mae
        DBSNet,DAVIS_test,"Example et al. 2024, table 2",0.912,0.014

    Each column after `source` is a metric, by key or heading, in the same units as in results: 0 to
    1. Two more may be `parameters`, such as 27300000, and `fps`, frames per second.

    Raises DataError for a file of another form, for a dataset that is not among `datasets`, and
    for scores outside 0..1.
    """
    lines = list(text.split_rows(text.read_text(file)))
    header = lines[0][1] if lines else ""
    separator = max(",;\t", key=header.count)
    columns = [name.lower() for name in text.split_cells(header, separator)]
    if missing := [name for name in REQUIRED_COLUMNS if name not in columns]:
        expected = ", ".join(REQUIRED_COLUMNS)
        raise DataError(f"{file}: has no column {missing[0]}. Expected: {expected} and metrics.")
    scores = [name for name in columns if name not in (*REQUIRED_COLUMNS, *COST_COLUMNS, "")]
    metrics = {name: protocols.metric(name).key for name in scores}
    by_dataset: dict[str, list[dict[str, Any]]] = {name: [] for name in datasets}
    # a cell in quotes can have several lines
    rows = csv.reader([row for _, row in lines], delimiter=separator, skipinitialspace=True)
    for cells in islice(rows, 1, None):
        location = f"{file}, line {lines[rows.line_num - 1][0]}"
        row = dict(zip(columns, map(str.strip, cells), strict=False))
        if len(cells) > len(columns) or row.get("") or not all(map(row.get, REQUIRED_COLUMNS)):
            raise DataError(f"{location}: expected a value for each column, also for source.")
        if row["dataset"] not in by_dataset:
            expected = ", ".join(datasets)
            raise DataError(
                f"{location}: {row['dataset']} is not on this page. Expected: {expected}."
            )
        by_dataset[row["dataset"]].append(_parse_published_row(row, metrics, location))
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
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not minimum <= value <= maximum or math.isinf(value):
        raise DataError(f"{expected}, got {text}.")
    return value
