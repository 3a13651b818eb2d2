"""What was done to get a method's saliency maps: data, flow, code, weights and recipe.

All of it comes from the run folder and from the metadata of the maps; no network is loaded.
"""

import hashlib
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.naming.folders import find_run_folder
from vsodpipe.errors import DataError, counted
from vsodpipe.io import derived
from vsodpipe.io.precision import unify_precision
from vsodpipe.io.text import read_toml
from vsodpipe.models.provenance import RunRecord, VideoHashes, read_run_json
from vsodpipe.models.recipe import FLOW_KEYS, ParameterGroup, to_dict
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.map_records import get_details, get_settings
from vsodpipe.score.match_maps import Folder

Facts = dict[tuple[str, str], str]
"""(kind, name) -> value, such as ("recipe", "optim.lr") -> "0.001"."""

HASH_DIGITS = 8
"""Digits of a hash that tell two versions apart in a table."""


@dataclass
class Experiment:
    """The facts about one run, and about the test that has made its saliency maps."""

    facts: Facts = field(default_factory=dict)
    """Those that all runs record; a missing one differs from any value."""
    details: Facts = field(default_factory=dict)
    """Those that count only if both runs have them, such as the flow of a dataset."""
    stages: dict[str, Experiment] = field(default_factory=dict)
    """The facts about each stage."""
    seeds: tuple[int, ...] = ()
    """The seed of each stage."""
    manifest_hash: str = ""
    """The hash of all training sets in the manifest, with their weights and flow."""


def find_experiments(folders: Sequence[Folder], reporter: Reporter) -> dict[str, Experiment]:
    """Return the experiment of each method whose maps come from a run that still exists."""
    experiments: dict[str, Experiment] = {}
    for method in dict.fromkeys(folder.method for folder in folders):
        runs = set()
        details: Facts = {}
        for folder in (folder for folder in folders if folder.method == method):
            run, test_details = _read_test(folder)
            runs.add(run)
            details |= test_details
        run = runs.pop() if len(runs) == 1 else None
        if run is not None and (experiment := read_experiment(run, reporter)) is not None:
            experiment.details |= details
            experiments[method] = experiment
    return experiments


def _read_test(folder: Folder) -> tuple[Path | None, Facts]:
    """Return the run whose weights have made a folder of maps, and the settings of that test."""
    run = find_run_folder(folder.root)
    for video in folder.dataset.videos:
        record = derived.read_record(folder.path / video.name / record_files.MAPS)
        if record is None:
            continue
        settings = get_settings(record)
        made = get_details(record)
        weights = Path(os.path.abspath(folder.path / video.name / str(made.get("checkpoint"))))
        is_in_run = (weights.parent.parent / record_files.RUN).is_file()
        code = [settings.get(key) for key in ("code_sha256", "modules_sha256", "revision")]
        details = {
            ("weights", "tested checkpoint"): weights.name,
            ("weights", "training"): str(made.get("unfinished", "finished")),
            ("code", "in the test"): _hash_value(code),
            ("code", "tested network"): str(settings.get("model")),
            ("recipe", "CRF of the test"): _format_value(settings.get("crf")),
        }
        if flow := made.get("flow"):
            details["flow", f"in the test on {folder.dataset.name}"] = str(flow)[:HASH_DIGITS]
        return weights.parent.parent if is_in_run else run, details
    return run, {}


def read_experiment(run: Path, reporter: Reporter) -> Experiment | None:
    """Return the facts about a run; None, with a warning, if its files cannot be read."""
    try:
        return _describe_run(read_run_json(run), read_toml(run / record_files.RECIPE))
    except DataError, KeyError, TypeError, AttributeError:
        reporter.warn(
            f"{run}: run.json or recipe.toml is missing or damaged, so its settings are not "
            "compared with those of other runs."
        )
        return None


def _describe_run(record: RunRecord, recipes: Mapping[str, Any]) -> Experiment:
    experiment = Experiment(
        stages={name: _describe_stage(name, record, recipes[name]) for name in record["stages"]},
        seeds=tuple(recipes[name]["seed"] for name in record["stages"]),
        manifest_hash=record.get("training_data_sha256", "")[:HASH_DIGITS],
    )
    code = record.get("network", {})
    experiment.facts = {
        ("code", "network"): str(record["model"]),
        ("code", "its file"): code.get("sha256", "built in")[:HASH_DIGITS],
        ("code", "its modules"): code.get("modules_sha256", "-")[:HASH_DIGITS],
        ("code", "vsodpipe"): str(record.get("vsodpipe")),
        ("weights", "initial weights"): _name_weights(record.get("initial_weights")),
        ("recipe", "stages"): ", ".join(record["stages"]),
    }
    for dataset, digest in record.get("frames_and_masks", {}).items():
        experiment.details["data", f"frames and masks of {dataset}"] = digest[:HASH_DIGITS]
        experiment.details["data", f"{dataset} read at"] = "original size"
    for dataset, pixels in record.get("stores", {}).items():
        experiment.details["data", f"{dataset} read at"] = str(pixels)
    uses_flow = any(_uses_flow(recipes[name]["data"]) for name in record["stages"])
    experiment.facts["flow", "used"] = "yes" if uses_flow else "no"
    flow_records = unify_precision(record.get("flow_records", {}))
    for dataset, flow in flow_records.items() if uses_flow else ():
        for key, value in _flatten({**flow, **flow.get("engine", {})}):
            experiment.details["flow", f"{key} of {dataset}"] = value
    return experiment


def _describe_stage(name: str, record: RunRecord, recipe: Mapping[str, Any]) -> Experiment:
    stage = Experiment()
    group_defaults = dict(_flatten(to_dict(ParameterGroup())))
    for key, value in _flatten({"min_steps": 0, **recipe}):  # earlier versions lack the key
        is_group_key = key.startswith("optim.groups.")
        if key != "name" and not (is_group_key and group_defaults.get(key.split(".")[-1]) == value):
            stage.facts["recipe", key] = value
    validation = record.get("validated_on", {}).get(name, {})
    # the seed chooses which training videos are held out, which is no difference of the data
    holds_out = recipe.get("validate", {}).get("split") == "train"
    for dataset, videos in record.get("trained_on", {}).get(name, {}).items():
        held_out = validation.get(dataset, {}) if holds_out else {}
        has_videos = dataset in record.get("frame_rates", [dataset])
        stage.facts["data", dataset] = _name_videos(
            videos | held_out, "video" if has_videos else "image"
        )
        if account := record.get("training_sets", {}).get(name, {}).get(dataset):
            stage.details["data", f"weight of {dataset}"] = _format_value(account["weight"])
            if not holds_out:
                stage.details["data", f"samples of {dataset}"] = str(account["samples"])
    for dataset, videos in () if holds_out else validation.items():
        stage.facts["data", f"validation on {dataset}"] = _name_videos(videos)
    return stage


def _uses_flow(data: Mapping[str, Any]) -> bool:
    keys = (*data["inputs"], *data.get("aux_inputs", ()))
    return any(key.removeprefix("ref_") in FLOW_KEYS for key in keys)


def _name_videos(fingerprints: VideoHashes, noun: str = "video") -> str:
    return f"{counted(len(fingerprints), noun)} ({_hash_value(fingerprints)})"


def _name_weights(initial: Any) -> str:
    """Return the initial weights of a run by their hashes, as files may have moved."""
    if isinstance(initial, list):
        return ", ".join(map(_name_weights, initial))
    return str(initial["sha256"][:HASH_DIGITS] if isinstance(initial, Mapping) else initial)


def _flatten(values: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the dotted key and the text of each value in nested tables."""
    for key, value in values.items():
        if isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{key}.")
        else:
            yield prefix + key, _format_value(value)


def _format_value(value: Any) -> str:
    if value is None:
        return "none"
    return value if isinstance(value, str) else json.dumps(value, default=str)


def _hash_value(value: Any) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:HASH_DIGITS]
