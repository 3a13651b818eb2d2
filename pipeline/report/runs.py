"""Read what `report` and `trace` show of a training run.

A run folder has `run.json` (provenance: network, manifest, hashes of the data), `recipe.toml` (the
hyperparameters of each training stage) and `events.jsonl` (a row per step). `read_run_description`
reads these files for the page. `list_fingerprints` makes the page's table of hashes.
"""

import json
import math
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypedDict

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io.files import shorten_path
from vsodpipe.io.text import read_text
from vsodpipe.manifest.source import Source
from vsodpipe.models.provenance import read_run_json
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.score import saved
from vsodpipe.score.map_records import get_settings
from vsodpipe.score.match_maps import Folder
from vsodpipe.score.metrics.table import METRICS, rename_old_keys
from vsodpipe.score.run_inputs import read_run_record

MAX_CURVE_POINTS = 400
"""Maximum number of points in a training curve; each is the mean of several steps."""

Event = Mapping[str, Any]
"""Values from one row of `events.jsonl`."""


class StageCurves(TypedDict):
    """The training curves of one stage, as `report.js` reads them."""

    name: str
    steps: int
    every: int
    """Steps that are averaged into one point of `loss` and `lr`."""
    loss: list[float]
    lr: list[float]
    proxies: dict[str, Any] | None
    """A curve per validation metric, with `step` and `every`; None without validation."""


class RunDescription(TypedDict):
    """The section about one run, as `report.js` reads it."""

    name: str
    record: dict[str, str]
    """The entries of `run.json`, as text."""
    recipe: str
    stages: list[StageCurves]


def read_run_description(run: Path) -> RunDescription:
    """Return name, record, recipe and curves of a run. Raises DataError if it is invalid."""
    recipe = run / record_files.RECIPE
    text = read_text(recipe) if recipe.is_file() else ""
    return {
        "name": escape_unprintable(str(run)),
        "record": {
            escape_unprintable(key): _format_value(value)
            for key, value in read_run_record(run).items()
        },
        "recipe": escape_unprintable(text),
        "stages": read_curves(run / record_files.EVENTS),
    }


def read_curves(file: Path) -> list[StageCurves]:
    """Return the averaged curves of each stage in an `events.jsonl`.

    The file calls validation metrics "proxy". Invalid rows, such as the last row of a killed run,
    are ignored. The metrics of the initial weights, from `run.json`, are those of step 0.
    """
    stages: dict[str, list[Event]] = {}
    validations: dict[str, list[Event]] = {}
    with suppress(DataError, ValueError, LookupError, TypeError, OverflowError):
        record = read_run_json(file.parent)
        first_validations = validations.setdefault(record["stages"][0], [])
        metrics = rename_old_keys(dict(record["initial_metrics"]))
        _append_if_finite(first_validations, {"step": 0, **metrics})
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    for line in text.splitlines():
        try:
            row = json.loads(line)
            stage = str(row["stage"])
            steps = stages.setdefault(stage, [])
            if "proxy" in row:
                metrics = rename_old_keys(dict(row["proxy"]))
                validation = {"step": len(steps), **metrics}
                _append_if_finite(validations.setdefault(stage, []), validation)
            else:
                _append_if_finite(steps, {"loss": row["loss"], "lr": row["lr"]})
        except ValueError, KeyError, TypeError, OverflowError, RecursionError:
            continue
    return [
        _build_curves(stage, steps, validations.get(stage, []))
        for stage, steps in stages.items()
        if steps
    ]


def _build_curves(stage: str, steps: Sequence[Event], validations: Sequence[Event]) -> StageCurves:
    """Downsample the training `steps` and the `validations` of one stage to curves."""
    means = _average_rows(steps, ("loss", "lr"))
    metrics = [key for key in METRICS if all(key in row for row in validations)]
    validation_means = None
    if validations and metrics:
        validation_means = _average_rows(validations, ("step", *metrics))
        if validations[0]["step"] == 0:  # the initial weights are not averaged with trained ones
            for key in ("step", *metrics):
                validation_means[key][0] = validations[0][key]
    return StageCurves(
        name=escape_unprintable(stage),
        steps=len(steps),
        every=means["every"],
        loss=means["loss"],
        lr=means["lr"],
        proxies=validation_means,
    )


def _append_if_finite(rows: list[Event], values: Event) -> None:
    """Add a row if all its values are finite numbers."""
    numbers = {key: float(value) for key, value in values.items()}
    if all(map(math.isfinite, numbers.values())):
        rows.append(numbers)


def _average_rows(rows: Sequence[Event], keys: Sequence[str]) -> dict[str, Any]:
    """Downsample `rows` to at most `MAX_CURVE_POINTS` points by averaging neighbours.

    Returns:
        A curve for each of `keys`, and the rows per point: `{"every": 5, "loss": [0.7, ...]}`.
    """
    rows_per_point = math.ceil(len(rows) / MAX_CURVE_POINTS)
    groups = [rows[start : start + rows_per_point] for start in range(0, len(rows), rows_per_point)]
    means = {}
    for key in keys:
        means[key] = [sum(row[key] for row in group) / len(group) for group in groups]
    return {"every": rows_per_point, **means}


def list_fingerprints(
    folders: Sequence[Folder], sources: Iterable[Source], runs: Iterable[Path]
) -> list[list[str]]:
    """Return (kind, name, fingerprint) of manifests, flow, weights and runs."""
    rows = []
    for source in sources:
        rows.append(["manifest, SHA-256", str(locate_manifest(source)), source.sha256()])
        for split in source.manifest.datasets:
            flow = split.flow["fingerprint"] if split.flow else "no flow"
            rows.append(["flow", split.dataset, flow])
    for run in runs:
        record = read_run_record(run)
        rows.append(["manifest of the training", str(run), str(record.get("manifest_sha256", "-"))])
        rows.append(
            ["initial weights", str(run), _format_value(record.get("initial_weights", "-"))]
        )
    for folder in folders:
        if records := saved.read_records(folder):
            first_record = next(iter(records.values()))
            digest = str(get_settings(first_record).get("weights_sha256", "-"))
            rows.append(["weights of the maps, SHA-256", str(shorten_path(folder.path)), digest])
    return [list(map(escape_unprintable, row)) for row in rows]


def locate_manifest(source: Source) -> Path | str:
    """Return the path of a manifest relative to the working directory, or its URL."""
    return shorten_path(source.file) if isinstance(source.file, Path) else source.file


def _format_value(value: Any) -> str:
    """Return a value of a record as text."""
    return escape_unprintable(value if isinstance(value, str) else json.dumps(value))
