"""Scores for a report: those saved with the runs if they are still valid, else computed again."""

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
    rows = {
        folder.path: evaluated.get(folder.path.resolve())
        or saved.load(folder, options.of(folder), reporter)
        for folder in folders
    }
    valid = {path: row for path, row in rows.items() if row is not None}
    todo = [folder for folder in folders if folder.path not in valid]
    fresh = evaluate.by_folder(todo, options, reporter) if todo else {}
    return evaluate.collected(folders, valid | fresh, reporter)


def describe_datasets(result: Mapping[str, Any], folders: Sequence[Folder]) -> list[dict[str, Any]]:
    """Return the protocol and scores of each dataset, as shown on the page.

    Control characters in names are escaped, and curves are rounded to 5 digits.
    """
    rows = []
    for dataset, methods in tables.group_by_dataset(result).items():
        first = next(iter(methods.values()))
        headline = first["protocol"]["headline"]
        split = next(folder.split for folder in folders if folder.split.dataset == dataset)
        places = {f.method: f for f in folders if f.split.dataset == dataset}
        still = all(len(video.frames) == 1 for video in split.videos)
        videos = [] if still else _list_videos(methods)
        rows.append(
            {
                "name": escape_unprintable(dataset),
                "protocol": first["protocol"],
                "of_videos": first.get("of_videos"),
                "card_protocol": first.get("card_protocol"),
                "headline": headline,
                "still": still,
                "methods": [
                    {
                        "name": escape_unprintable(method),
                        "variant": scored.get("variant"),
                        "total": scored["total"],
                        **read_cost(places[method]),
                        "means": {k: v for k, v in scored.items() if k.endswith("_mean")},
                        "classes": {
                            escape_unprintable(n): row
                            for n, row in scored.get("classes", {}).items()
                        },
                        "videos": {escape_unprintable(v): scored["videos"].get(v) for v in videos},
                        "maps": scored["maps"],
                        "record": scored["record"],
                        "notes": tables.list_notes(scored),
                        "skipped": list(map(escape_unprintable, scored["skipped_videos"])),
                        "empty_masks": scored["empty_masks"],
                        "resized_maps": scored["resized_maps"],
                        "curves": {
                            name: [round(value, 5) for value in scored["curves"][name]]
                            for name in CURVES
                            if name in scored["curves"]
                        },
                    }
                    for method, scored in methods.items()
                ],
            }
        )
    return rows


def read_cost(folder: Folder) -> dict[str, Any]:
    """Return the network's parameters, FLOPs, throughput and device from the maps' metadata.

    The throughput is the median over the videos; it is omitted if several devices were used.
    """
    notes = [record.made for record in saved.read_records(folder).values()]
    sizes = _collect_positive(notes, "parameters")
    rates = _collect_positive(notes, "frames_per_second")
    devices = {str(note.get("device")) for note in notes if "frames_per_second" in note}
    cost: dict[str, Any] = {"parameters": sizes[0]} if sizes else {}
    for note in notes:
        if _collect_positive([note], "flops"):
            cost["flops"] = note["flops"]
            cost["flops_note"] = f"FLOPs for a frame of {note.get('flops_input')}"
            break
        if "flops_problem" in note:
            cost["flops_note"] = f"FLOPs not counted: {note['flops_problem']}"
    if rates and len(devices) == 1:
        cost |= {"fps": statistics.median(rates), "device": escape_unprintable(*devices)}
    return cost


def _collect_positive(notes: Sequence[Mapping[str, Any]], key: str) -> list[float]:
    """Return the values of `key` that are finite, positive numbers."""
    numbers = (note.get(key) for note in notes)
    return [n for n in numbers if isinstance(n, int | float) and 0 < n < math.inf]


def collect_video_scores(methods: Mapping[str, Any], video: str, key: str) -> list[float]:
    """Return the scores of a video by the methods that have one."""
    rows = (scored["videos"].get(video, {}) for scored in methods.values())
    return [row[key] for row in rows if row.get(key) is not None]


def _list_videos(methods: Mapping[str, Any]) -> list[str]:
    """Return the videos that any method has scores of."""
    return list(dict.fromkeys(video for scored in methods.values() for video in scored["videos"]))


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
    title = lines[0][1] if lines else ""
    separator = max(",;\t", key=title.count)
    titles = [name.lower() for name in text.split_cells(title, separator)]
    if missing := [name for name in REQUIRED_COLUMNS if name not in titles]:
        expected = ", ".join(REQUIRED_COLUMNS)
        raise DataError(f"{file}: has no column {missing[0]}. Expected: {expected} and metrics.")
    scores = [name for name in titles if name not in (*REQUIRED_COLUMNS, *COST_COLUMNS, "")]
    metrics = {name: protocols.metric(name).key for name in scores}
    by_dataset: dict[str, list[dict[str, Any]]] = {name: [] for name in datasets}
    # a cell in quotes can have several lines
    rows = csv.reader([row for _, row in lines], delimiter=separator, skipinitialspace=True)
    for cells in islice(rows, 1, None):
        place = f"{file}, line {lines[rows.line_num - 1][0]}"
        row = dict(zip(titles, map(str.strip, cells), strict=False))
        if len(cells) > len(titles) or row.get("") or not all(map(row.get, REQUIRED_COLUMNS)):
            raise DataError(f"{place}: expected a value for each column, also for source.")
        if row["dataset"] not in by_dataset:
            expected = ", ".join(datasets)
            raise DataError(f"{place}: {row['dataset']} is not on this page. Expected: {expected}.")
        about: dict[str, Any] = {
            "name": escape_unprintable(row["method"]),
            "source": escape_unprintable(row["source"]),
            "total": {},
        }
        for name, value in row.items():
            if name in REQUIRED_COLUMNS or not value:
                continue
            if name in COST_COLUMNS:
                least, example = COST_COLUMNS[name]
                expected = f"{place}, {name}: expected {example}"
                about[name] = _parse_number(value, least, math.inf, expected)
            else:
                expected = f"{place}, {name}: expected a score from 0 to 1, such as 0.861"
                about["total"][metrics[name]] = _parse_number(value, -1, 1, expected)
        by_dataset[row["dataset"]].append(about)
    return by_dataset


def _parse_number(text: str, least: float, most: float, expected: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not least <= value <= most or math.isinf(value):
        raise DataError(f"{expected}, got {text}.")
    return value
