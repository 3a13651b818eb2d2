"""The runs in a report: training curves, recipe and fingerprints."""

import json
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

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


class TrainingData(NamedTuple):
    """What a network was trained on."""

    manifest: str
    about: str
    fault: str | None
    """How today's data differs, if at all."""


def compare_training_data(
    provenance: Mapping[str, Any], stages: Collection[str], file: Path
) -> TrainingData:
    """Return the training data of some `stages`, compared with today's by content.

    `provenance` is that of a checkpoint or a run, from `file`.
    """
    manifest = shorten_path(saved.resolve_path(str(provenance.get("manifest")), file))
    by_stage = provenance.get("trained_on", {})
    noted = {name: own for stage in stages for name, own in by_stage.get(stage, {}).items()}
    validated = provenance.get("validated_on", {})
    held_out = {name: own for stage in stages for name, own in validated.get(stage, {}).items()}
    if not noted:
        return TrainingData(str(manifest), "", None)
    try:
        source = open_source(manifest)
        latest = {name: current.fingerprint_frames(source, source.split(name)) for name in noted}
        lost = [
            video
            for name in noted
            for video in list_changed_keys(held_out.get(name, {}) | noted[name], latest[name])
        ]
        hashes = provenance.get("frames_and_masks", {})
        lost = lost or [
            f"the masks of {name}"
            for name in noted.keys() & hashes.keys()
            if data_hashes.hash_contents(source, source.split(name)) not in (None, hashes[name])
        ]
        fault = f"{few(lost)} have changed since the training" if lost else None
    except VsodpipeError as error:
        fault = str(error)
    about = ", ".join(f"{name} ({counted(len(videos), 'video')})" for name, videos in noted.items())
    return TrainingData(str(manifest), about, fault)


def compare_run_data(run: Path) -> TrainingData:
    """Return `compare_training_data` for all stages of a run."""
    record = read_run_record(run)
    return compare_training_data(record, record.get("trained_on", ()), run / "run.json")


def read_run_record(run: Path) -> dict[str, Any]:
    """Return the content of a run's `run.json`. Raises DataError if it is invalid."""
    note = read_json(run / "run.json")
    if not isinstance(note, dict):
        raise DataError(f"{run / 'run.json'}: expected an object. Restore the file.")
    return note


def describe_run(run: Path) -> dict[str, Any]:
    """Return name, record, recipe and curves of a run. Raises DataError if it is invalid."""
    recipe = run / "recipe.toml"
    text = read_text(recipe) if recipe.is_file() else ""
    return {
        "name": escape_unprintable(str(run)),
        "record": {
            escape_unprintable(key): _format_value(value)
            for key, value in read_run_record(run).items()
        },
        "recipe": escape_unprintable(text),
        "stages": read_curves(run / "events.jsonl"),
    }


def read_curves(file: Path) -> list[dict[str, Any]]:
    """Return loss, learning rate and proxies of each stage in an `events.jsonl`, averaged.

    Proxies are the validation metrics, with the `step` after which they were computed. Invalid
    rows, such as the last one of a killed run, are ignored.
    """
    stages: dict[str, list[Event]] = {}
    proxies: dict[str, list[Event]] = {}
    text = file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""
    for line in text.splitlines():
        try:
            row = json.loads(line)
            stage = str(row["stage"])
            steps = stages.setdefault(stage, [])
            if "proxy" in row:
                _append_if_finite(
                    proxies.setdefault(stage, []), {"step": len(steps), **row["proxy"]}
                )
            else:
                _append_if_finite(steps, {"loss": row["loss"], "lr": row["lr"]})
        except (ValueError, KeyError, TypeError, OverflowError, RecursionError):
            continue
    described = []
    for stage, rows in stages.items():
        if not rows:
            continue
        curve = {
            "name": escape_unprintable(stage),
            "steps": len(rows),
            **_average_rows(rows, ("loss", "lr")),
        }
        validated = proxies.get(stage, [])
        keys = [key for key in VALUES if all(key in row for row in validated)]
        curve["proxies"] = _average_rows(validated, ("step", *keys)) if validated and keys else None
        described.append(curve)
    return described


def _append_if_finite(rows: list[Event], values: Event) -> None:
    """Add a row if all its values are finite numbers."""
    numbers = {key: float(value) for key, value in values.items()}
    if all(map(math.isfinite, numbers.values())):
        rows.append(numbers)


def _average_rows(rows: Sequence[Event], keys: Sequence[str]) -> dict[str, Any]:
    """Return the means of consecutive rows, and `every`, the number of rows per mean."""
    every = -(-len(rows) // MAX_CURVE_POINTS)
    groups = [rows[start : start + every] for start in range(0, len(rows), every)]
    means = {key: [sum(row[key] for row in group) / len(group) for group in groups] for key in keys}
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
        note = read_run_record(run)
        rows.append(["manifest of the training", str(run), str(note.get("manifest_sha256", "-"))])
        rows.append(["initial weights", str(run), _format_value(note.get("initial_weights", "-"))])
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
    return name if "://" in name else shorten_path(saved.resolve_path(name, run / "run.json"))
