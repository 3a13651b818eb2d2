"""Read what `report` and `trace` show of a training run.

A run folder has `run.json` (provenance: network, manifest, hashes of the data), `recipe.toml` (the
hyperparameters of each training stage) and `events.jsonl` (a row per step). `describe_run` reads
these files for the page. `compare_run_data` checks whether the training data has changed since.
"""

import json
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypedDict

from vsodpipe import record_files
from vsodpipe.errors import DataError, VsodpipeError, counted, few
from vsodpipe.io.derived import list_changed_keys
from vsodpipe.io.files import read_json, shorten_path
from vsodpipe.io.text import read_text
from vsodpipe.manifest import current
from vsodpipe.manifest.schema import Source
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import escape_unprintable
from vsodpipe.score import saved
from vsodpipe.score.frames import VALUES
from vsodpipe.score.match_maps import Folder
from vsodpipe.train.inputs import data_hashes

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


class TrainingData(NamedTuple):
    """What a network was trained on."""

    manifest: str
    summary: str
    """Such as "DAVIS_train (30 videos)"."""
    fault: str | None
    """How the data has changed since the training; None if it is unchanged."""


def compare_training_data(
    provenance: Mapping[str, Any], stages: Collection[str], file: Path
) -> TrainingData:
    """Describe the training data of `stages`, and compare its hashes with the current data.

    Args:
        provenance: The content of `run.json`, or the provenance in a checkpoint.
        stages: Names of the stages to check.
        file: Where `provenance` was read; relative paths are resolved against this file.
    """
    manifest = shorten_path(saved.resolve_path(str(provenance.get("manifest")), file))
    # dataset -> video -> hash
    train_hashes: dict[str, dict[str, str]] = {}
    validation_hashes: dict[str, dict[str, str]] = {}
    for stage in stages:
        train_hashes.update(provenance.get("trained_on", {}).get(stage, {}))
        validation_hashes.update(provenance.get("validated_on", {}).get(stage, {}))
    if not train_hashes:
        return TrainingData(str(manifest), "", None)

    video_hashes = {
        name: validation_hashes.get(name, {}) | hashes for name, hashes in train_hashes.items()
    }
    content_hashes = provenance.get("frames_and_masks", {})
    try:
        changes = _list_data_changes(open_source(manifest), video_hashes, content_hashes)
        fault = f"{few(changes)} have changed since the training" if changes else None
    except VsodpipeError as error:
        fault = str(error)
    counts = [f"{name} ({counted(len(videos), 'video')})" for name, videos in train_hashes.items()]
    return TrainingData(str(manifest), ", ".join(counts), fault)


def _list_data_changes(
    source: Source, video_hashes: Mapping[str, Mapping[str, str]], content_hashes: Mapping[str, str]
) -> list[str]:
    """Return the videos with changed frames or, if there are none, "the masks of DATASET"."""
    changes: list[str] = []
    for dataset, saved_hashes in video_hashes.items():
        current_hashes = current.fingerprint_frames(source, source.split(dataset))
        changes += list_changed_keys(saved_hashes, current_hashes)
    if changes:
        return changes
    # A content hash covers frames and masks, and the frames are known to be unchanged.
    for dataset in video_hashes.keys() & content_hashes.keys():
        current_hash = data_hashes.hash_contents(source, source.split(dataset))
        if current_hash not in (None, content_hashes[dataset]):
            changes.append(f"the masks of {dataset}")
    return changes


def compare_run_data(run: Path) -> TrainingData:
    """Return `compare_training_data` for all stages of a run."""
    record = read_run_record(run)
    return compare_training_data(record, record.get("trained_on", ()), run / record_files.RUN)


def read_run_record(run: Path) -> dict[str, Any]:
    """Return the content of a run's `run.json`. Raises DataError if it is invalid."""
    record = read_json(run / record_files.RUN)
    if not isinstance(record, dict):
        raise DataError(f"{run / 'run.json'}: expected an object. Restore the file.")
    return record


def describe_run(run: Path) -> RunDescription:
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
    are ignored.
    """
    stages: dict[str, list[Event]] = {}
    validations: dict[str, list[Event]] = {}
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    for line in text.splitlines():
        try:
            row = json.loads(line)
            stage = str(row["stage"])
            steps = stages.setdefault(stage, [])
            if "proxy" in row:
                _append_if_finite(
                    validations.setdefault(stage, []), {"step": len(steps), **row["proxy"]}
                )
            else:
                _append_if_finite(steps, {"loss": row["loss"], "lr": row["lr"]})
        except (ValueError, KeyError, TypeError, OverflowError, RecursionError):
            continue
    return [
        _build_curves(stage, steps, validations.get(stage, []))
        for stage, steps in stages.items()
        if steps
    ]


def _build_curves(stage: str, steps: Sequence[Event], validations: Sequence[Event]) -> StageCurves:
    means = _average_rows(steps, ("loss", "lr"))
    metrics = [key for key in VALUES if all(key in row for row in validations)]
    validation_means = None
    if validations and metrics:
        validation_means = _average_rows(validations, ("step", *metrics))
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
    """Return the means of consecutive rows, and `every`, the number of rows per mean."""
    every = math.ceil(len(rows) / MAX_CURVE_POINTS)
    groups = [rows[start : start + every] for start in range(0, len(rows), every)]
    means = {}
    for key in keys:
        means[key] = [sum(row[key] for row in group) / len(group) for group in groups]
    return {"every": every, **means}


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
            digest = str(next(iter(records.values())).settings.get("weights_sha256", "-"))
            rows.append(["weights of the maps, SHA-256", str(shorten_path(folder.path)), digest])
    return [list(map(escape_unprintable, row)) for row in rows]


def locate_manifest(source: Source) -> Path | str:
    """Return the path of a manifest relative to the working directory, or its URL."""
    return shorten_path(source.file) if isinstance(source.file, Path) else source.file


def _format_value(value: Any) -> str:
    """Return a value of a record as text."""
    return escape_unprintable(value if isinstance(value, str) else json.dumps(value))


def find_training_manifest(run: Path) -> Path | str:
    """Return the manifest of a run, relative to the working directory."""
    name = str(read_run_record(run).get("manifest"))
    return name if "://" in name else shorten_path(saved.resolve_path(name, run / record_files.RUN))
