"""`vsodpipe trace PATH`: follow a result back to its inputs, and report which have changed.

    scores -> saliency maps -> weights -> recipe, training data
                            -> manifest -> flow, frames

The entry point is `trace_provenance`. Every output of vsodpipe has a *record*: metadata with its
settings and the hashes of its inputs. Each `_trace_*` function compares one kind of record with the
current files, yields a `Step`, and goes on to the inputs. For datasets, manifests and stores, the
step has the plan of their update.
"""

import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, VsodpipeError, counted, few
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import derived, fingerprints
from vsodpipe.io.files import read_bytes, shorten_path
from vsodpipe.manifest import hashing
from vsodpipe.manifest.schema import MANIFEST_SUFFIXES
from vsodpipe.manifest.source import Source
from vsodpipe.provenance import results
from vsodpipe.provenance.change import Change
from vsodpipe.report.training_data import inspect_stage_data
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.names import is_store, open_source
from vsodpipe.score import saved, tables
from vsodpipe.score.map_records import VECTOR_INPUT, get_details, get_settings
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.results import EvalResult
from vsodpipe.store.reader import Store
from vsodpipe.updates.remedy import UNRECORDED


@dataclass(frozen=True)
class Step:
    """One line of the output. The field names are the keys of `vsodpipe trace --json`."""

    what: str
    """The kind of item, such as "maps" or "weights"."""
    place: str
    """The path, URL or name of the item."""
    about: str
    """A short description, such as "DAVIS_test: 20 videos"."""
    fault: str | None = None
    """Why the item is outdated or unreadable; None if it is up to date."""


class Status(NamedTuple):
    """What `vsodpipe trace` prints."""

    steps: list[Step]
    results: list[results.Result]
    """The datasets, manifests and stores that were compared with their sources."""
    updates: dict[results.Result, Change]
    """The outdated ones, inputs first."""

    @property
    def commands(self) -> list[str]:
        """The commands that bring them up to date, in order."""
        return results.join_commands(self.updates.values())

    def format_plan(self, heading: str) -> list[str]:
        """Return the lines that list these commands, if there are any."""
        return [heading, *(f"  {line}" for line in self.commands)] if self.commands else []


Finding = Step | Dataset | Store | Path
"""A finished step, or the data at which a trace ends: a `Path` is a dataset or manifest."""


def trace_provenance(path: Path | str) -> Status:
    """Return the steps behind a file or folder written by vsodpipe, starting with the result.

    A URL is that of a store. Raises DataError for anything else.
    """
    graph = results.ResultGraph()
    steps = []
    compared: list[results.Result] = []
    updates: dict[results.Result, Change] = {}
    for finding in [Store(str(path))] if "://" in str(path) else _trace_path(Path(path)):
        if isinstance(finding, Step):
            steps.append(finding)
            continue
        if isinstance(finding, Path) and finding.is_file():
            opened = graph.open_manifest(finding)
        else:
            opened = [graph.open(finding)]
        for result in opened:
            parts = results.sort_inputs_first([result])
            compared += parts
            updates |= results.find_updates(parts)
            first, *inputs = (_describe_part(part, updates.get(part)) for part in reversed(parts))
            data = result.dataset if isinstance(result, results.ManifestResult) else finding
            steps += [first, *_describe_flow(data), *inputs]
    return Status(merge_steps(steps), list(dict.fromkeys(compared)), updates)


def merge_steps(steps: Iterable[Step]) -> list[Step]:
    """Return each step once, and one for all datasets of a manifest."""
    groups: dict[object, list[Step]] = {}
    for step in dict.fromkeys(steps):
        key = os.path.realpath(step.place) if step.what == "manifest" else step
        groups.setdefault(key, []).append(step)
    merged = []
    for group in groups.values():
        about = ", ".join(dict.fromkeys(step.about for step in group))
        fault = "; ".join(dict.fromkeys(step.fault for step in group if step.fault))
        merged.append(replace(group[0], about=about, fault=fault or None))
    return merged


def _describe_part(part: results.Result, update: Change | None) -> Step:
    kind = "frames" if isinstance(part, results.FolderResult) else part.kind
    return Step(kind, part.location, part.describe(), explain_update(update))


def _describe_flow(data: Dataset | Store | Path) -> Iterator[Step]:
    if isinstance(data, Dataset) and data.split.flow:
        yield Step("flow", data.name, flow_record.describe_metadata(data.split.flow))
    elif isinstance(data, Store) and data.metadata["flow"]:
        yield Step("flow", data.dataset, flow_record.describe_metadata(data.metadata["flow"]))


def explain_update(update: Change | None) -> str | None:
    """Return the fault of a step that needs this update."""
    if update is None:
        return None
    has_remedy = update.commands or update.reason.endswith(".")  # as an error has
    return update.reason if has_remedy else f"{update.reason}. {UNRECORDED}"


def _trace_path(path: Path) -> Iterator[Finding]:
    """Detect what kind of output `path` is, and yield its steps."""
    suffix = path.suffix.lower()
    if not path.exists():
        raise DataError(
            f"{path}: no such file or folder. Give the path of a dataset, a manifest, a store, a "
            "run, maps or scores."
        )
    if suffix in (".html", ".htm"):
        yield from _trace_scores(_read_report_scores(path), path)
    elif path.name == record_files.SCORES:
        yield from _trace_scores(saved.read_result(path), path)
    elif is_store(path):
        yield Store(str(path))
    elif suffix == ".json":
        yield path
    elif suffix in MANIFEST_SUFFIXES:
        yield from list_datasets(open_source(path))
    elif (path / record_files.RUN).is_file():
        # A run: start from its most derived result.
        outputs = [out for out in (path / record_files.SCORES, path / "maps") if out.exists()]
        yield from _trace_path(outputs[0]) if outputs else _trace_checkpoint(path)
    elif (path / record_files.FLOW).is_file():
        yield _trace_flow(path)
    elif import_record.is_imported(path) or _has_frames(path):
        yield Path(os.path.abspath(path))
    elif path.is_dir():
        yield from _trace_maps(path)
    elif folders.has_record(path.parent):  # a single file within an output folder
        yield from _trace_path(path.parent)
    else:
        yield from _trace_checkpoint(path)


def _has_frames(path: Path) -> bool:
    """Return whether `path` is the folder of a dataset, which saliency maps may resemble."""
    return path.is_dir() and catalogue.is_dataset(path) and not any(path.rglob(record_files.MAPS))


def _trace_checkpoint(path: Path) -> Iterator[Step]:
    """Yield the steps of a run's checkpoint, or of a file. Raises WeightsError for other files."""
    from vsodpipe.models import weights_io  # torch takes seconds to import

    file = weights_io.locate(path)
    weights_io.load(file)
    yield from _trace_weights(file)


def _read_report_scores(file: Path) -> EvalResult:
    """Return the scores in a report, with those keys of `vsodpipe eval` that tracing needs."""
    text = read_bytes(file).decode(errors="replace")
    block = re.search(r'<script type="application/json" id="data">(.*?)</script>', text, re.S)
    if block is None:
        raise DataError(f"{file}: not a report by vsodpipe.")
    data = json.loads(block[1])
    methods: dict[str, Any] = {}
    for dataset in data["datasets"]:
        for row in dataset["methods"]:
            method = methods.setdefault(row["name"], {"maps": row["maps"], "datasets": {}})
            method["datasets"][dataset["name"]] = {**row, "protocol": dataset["protocol"]}
    return {"manifests": data["manifests"], "methods": methods}


def _trace_scores(result: EvalResult, file: Path) -> Iterator[Finding]:
    """Yield the scores of each method and dataset, each followed by its maps and its dataset.

    `result` is the output of `vsodpipe eval`, as read from `file`.
    """
    for method, evaluation, folder, changed in saved.compare_with_files(result, file):
        main_metric = evaluation["protocol"]["headline"][0]
        value = tables.format_metric(evaluation["total"][main_metric])
        headline = f"{METRICS[main_metric].heading} {value}"
        details = [
            f"{method} on {folder.dataset.name}: {headline}",
            f"protocol {evaluation['protocol']['name']}",
            *tables.list_notes(evaluation),
        ]
        about = ", ".join(details)
        fault = f"{few(changed)} have changed: run vsodpipe eval again" if changed else None
        yield Step("scores", str(file), about, fault)
        yield from _trace_maps(folder.path)
        yield folder.dataset


def _trace_maps(path: Path) -> Iterator[Finding]:
    """Trace all saliency maps below `path`, which lie in folders DATASET/VIDEO."""
    # Videos of one dataset that were predicted with the same settings share a step.
    groups: dict[tuple[Path, str], dict[Path, derived.Record]] = {}
    for file in sorted(path.rglob(record_files.MAPS)):
        record = derived.read_record(file)
        if record is not None:
            video_dir = file.parent
            key = (video_dir.parent, json.dumps(record.settings))
            groups.setdefault(key, {})[video_dir] = record
    if not groups:
        yield Step("maps", str(path), "no record: not made by vsodpipe test")
    for (dataset_dir, _), records in groups.items():
        yield from _trace_map_group(dataset_dir, records)


def _trace_map_group(
    dataset_dir: Path, records: Mapping[Path, derived.Record]
) -> Iterator[Finding]:
    """Trace maps with equal settings. `records` has the record of each video's folder."""
    dataset = dataset_dir.name
    video_dir, record = next(iter(records.items()))
    settings = get_settings(record)
    details = get_details(record)
    about = f"{counted(len(records), 'video')} by {settings.get('model')}"
    if crf := settings.get("crf"):
        about += f", CRF {crf}"

    source = None
    fault = None
    if manifest := details.get("manifest"):
        is_file = "://" not in manifest and (video_dir / manifest).exists()
        source = open_source(shorten_path(video_dir / manifest) if is_file else manifest)
        if videos := _find_changed_videos(source, dataset, records):
            fault = f"frames or flow of {few(videos)} have changed since: run vsodpipe test again"
    yield Step("maps", str(shorten_path(dataset_dir)), about, fault)

    if checkpoint_path := details.get("checkpoint"):
        weights_file = shorten_path(video_dir / checkpoint_path)
        yield from _trace_weights(weights_file, settings["weights_sha256"])
    if source is not None and dataset in source.names():
        yield Dataset.from_name(source, dataset)


def _find_changed_videos(
    source: Source, dataset: str, records: Mapping[Path, derived.Record]
) -> list[str]:
    """Return the videos whose frames or other inputs have changed since the maps were made."""
    if dataset not in source.names():
        return []
    split = source.split(dataset)
    frame_hashes = hashing.hash_images_per_frame(source, split)
    video_hashes = hashing.fingerprint_videos(source, split)
    has_vectors = any(VECTOR_INPUT in record.inputs for record in records.values())
    vector_hashes = Dataset(source, split).fingerprint_vectors() if has_vectors else {}
    changed = []
    for folder, record in records.items():
        current_hashes = dict(frame_hashes.get(folder.name, {}))
        for kind, digest in video_hashes.get(folder.name, {}).items():
            # A record has a key for each frame, and keys such as "flow pictures" for other inputs.
            current_hashes[f"{kind} pictures"] = digest
        recorded = {name: digest for name, digest in record.inputs.items() if name != VECTOR_INPUT}
        if folder.name in vector_hashes and (vectors := get_details(record).get("vectors")):
            recorded[VECTOR_INPUT] = vectors
            current_hashes[VECTOR_INPUT] = vector_hashes[folder.name]
        if any(current_hashes.get(name) != digest for name, digest in recorded.items()):
            changed.append(folder.name)
    return changed


def _trace_weights(file: Path, expected_sha256: str | None = None) -> Iterator[Step]:
    """Yield the steps of a checkpoint, its recipe and its training data.

    `expected_sha256` is the hash of the weights that the traced saliency maps were made with. If
    the checkpoint differs, its step gets a fault.
    """
    from vsodpipe.models import checkpoint, trained  # torch takes seconds to import

    try:
        saved_weights = checkpoint.read_without_code(file)
    except VsodpipeError as error:
        yield Step("weights", str(file), "", str(error).removeprefix(f"{file}: "))
        return
    about = [
        saved_weights.model,
        f"stage {saved_weights.stage.name}",
        trained.describe_unfinished(saved_weights),
    ]
    differs = (
        expected_sha256 and trained.weights_sha256(saved_weights.state_dict) != expected_sha256
    )
    fault = "are newer than the maps: run vsodpipe test again" if differs else None
    yield Step("weights", str(file), ", ".join(filter(None, about)), fault)
    recipe = file.parent.parent / record_files.RECIPE
    if recipe.is_file():
        yield Step(
            "recipe",
            str(recipe),
            "edited since the training, and ignored"
            if trained.describe_edited_recipe(saved_weights)
            else "",
        )
    if saved_weights.provenance.get("manifest"):
        stages = [saved_weights.stage.name]
        yield Step("training", *inspect_stage_data(saved_weights.provenance, stages, file))


def _trace_flow(folder: Path) -> Step:
    """Return the step of a flow folder, with a fault if its frames have changed."""
    record = flow_record.read_metadata(folder) or {}
    recorded_digests = record.get("source", {})
    fault = None
    frame_dir = folders.find_frame_folder(folder.parent)
    if frame_dir is None:  # a bare folder of frames NAME has its flow beside it, in NAME_FLOW
        frame_dir = folder.with_name(folder.name.partition("_FLOW")[0])
    frames = (
        {file.stem: file for file in folders.list_images(frame_dir)} if frame_dir != folder else {}
    )
    if frames and recorded_digests:
        digests = dict(zip(frames, fingerprints.compute_digests([*frames.values()]), strict=True))
        if changed := derived.list_changed_keys(recorded_digests, digests):
            fault = f"made from other frames: {few(changed)}. Run vsodpipe flow again"
    return Step("flow", str(folder), flow_record.describe_metadata(record), fault)
