"""Tracing a result back to its origins: maps, weights, recipe, manifest, flow and frames.

Each step is compared with the current files, and changes are reported.
"""

import json
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import data_folder
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, VsodpipeError, counted, few
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import derived, fingerprints
from vsodpipe.io.files import read_bytes, read_json, shorten_path
from vsodpipe.manifest import current
from vsodpipe.manifest.schema import MANIFEST_SUFFIXES, Source, Split
from vsodpipe.models import checkpoint, trained
from vsodpipe.provenance import changes
from vsodpipe.report.runs import compare_training_data
from vsodpipe.resolve.names import open_source
from vsodpipe.score import saved, tables
from vsodpipe.score.protocols import METRICS
from vsodpipe.store.reader import Store


@dataclass(frozen=True)
class Step:
    """Something that a result depends on."""

    what: str
    place: str
    about: str
    fault: str | None = None
    """What has changed since, if anything."""


def trace_provenance(path: Path) -> list[Step]:
    """Return the steps behind a file or folder written by vsodpipe, starting with the result.

    Raises DataError for anything else.
    """
    return list(dict.fromkeys(_trace_path(path)))


def _trace_path(path: Path) -> Iterator[Step]:
    suffix = path.suffix.lower()
    if not path.exists():
        raise DataError(f"{path}: no such file or folder. Give scores, maps, a run or a store.")
    if suffix in (".html", ".htm"):
        yield from _trace_scores(_read_report_scores(path), path)
    elif path.name == saved.NAME:
        yield from _trace_scores(read_json(path), path)
    elif suffix in (".zarr", ".h5"):
        yield from _trace_store(path)
    elif suffix in MANIFEST_SUFFIXES:
        source = open_source(path)
        for split in source.manifest.datasets:
            yield from _trace_dataset(source, split)
    elif (path / "run.json").is_file():
        parts = (path / saved.NAME, path / "maps", checkpoint.locate(path))
        yield from _trace_path(next(part for part in parts if part.exists()))
    elif (path / folders.FLOW_RECORD).is_file():
        yield _trace_flow(path)
    elif data_folder.is_imported(path):
        folder = Path(os.path.abspath(path))
        source = open_source(folder.name, data=folder.parent)
        yield from _trace_dataset(source, source.split(folder.name))
    elif path.is_dir():
        yield from _trace_maps(path)
    elif folders.has_record(path.parent):
        yield from _trace_path(path.parent)
    else:
        checkpoint.load(path)  # raises DataError if it is not a weights file
        yield from _trace_weights(path)


def _read_report_scores(file: Path) -> dict[str, Any]:
    """Return the scores in a report, in the form of `vsodpipe eval`."""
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


def _trace_scores(result: Mapping[str, Any], file: Path) -> Iterator[Step]:
    for method, scored, folder, changed in saved.compare_with_files(result, file):
        key = scored["protocol"]["headline"][0]
        numbers = f"{METRICS[key].heading} {tables.format_metric(scored['total'][key])}"
        about = f"{method} on {folder.split.dataset}: {numbers}"
        about = ", ".join(
            [about, f"protocol {scored['protocol']['name']}", *tables.list_notes(scored)]
        )
        fault = f"{few(changed)} have changed: run vsodpipe eval again" if changed else None
        yield Step("scores", str(file), about, fault)
        yield from _trace_maps(folder.path)
        yield from _trace_dataset(folder.source, folder.split)


def _trace_maps(path: Path) -> Iterator[Step]:
    notes = {
        file.parent: derived.read_record(file) for file in sorted(path.rglob(folders.MAPS_RECORD))
    }
    groups: dict[tuple[Path, str], dict[Path, derived.Record]] = {}
    for folder, record in notes.items():
        if record is not None:
            groups.setdefault((folder.parent, json.dumps(record.settings)), {})[folder] = record
    if not groups:
        yield Step("maps", str(path), "no record: not made by vsodpipe test")
    for (place, _), records in groups.items():
        folder, first = next(iter(records.items()))
        about = f"{counted(len(records), 'video')} by {first.settings.get('model')}"
        about += f", CRF {crf}" if (crf := first.settings.get("crf")) else ""
        sources = []
        if name := first.made.get("manifest"):
            is_file = "://" not in name and (folder / name).exists()
            sources.append(open_source(shorten_path(folder / name) if is_file else name))
        changed = [
            video
            for source in sources
            for video in _find_changed_videos(source, place.name, records)
        ]
        fault = f"frames or flow of {few(changed)} have changed since: run vsodpipe test again"
        yield Step("maps", str(shorten_path(place)), about, fault if changed else None)
        if at := first.made.get("checkpoint"):
            yield from _trace_weights(shorten_path(folder / at), first.settings["weights_sha256"])
        for source in sources:
            if place.name in source.names():
                yield from _trace_dataset(source, source.split(place.name))


def _find_changed_videos(
    source: Source, dataset: str, records: Mapping[Path, derived.Record]
) -> list[str]:
    """Return the videos whose frames or other inputs have changed since the maps were made."""
    if dataset not in source.names():
        return []
    split = source.split(dataset)
    frames = current.hash_frames(source, split)
    contents = current.fingerprint_videos(source, split)
    changed = []
    for folder, record in records.items():
        sides = {f"{key} pictures": digest for key, digest in contents.get(folder.name, {}).items()}
        latest = {**frames.get(folder.name, {}), **sides}
        if any(latest.get(name) != digest for name, digest in record.inputs.items()):
            changed.append(folder.name)
    return changed


def _trace_weights(file: Path, expected: str | None = None) -> Iterator[Step]:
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
    differs = expected and trained.weights_sha256(saved_weights.state_dict) != expected
    fault = "are newer than the maps: run vsodpipe test again" if differs else None
    yield Step("weights", str(file), ", ".join(filter(None, about)), fault)
    recipe = file.parent.parent / "recipe.toml"
    if recipe.is_file():
        yield Step("recipe", str(recipe), "")
    if saved_weights.provenance.get("manifest"):
        stages = [saved_weights.stage.name]
        yield Step("training", *compare_training_data(saved_weights.provenance, stages, file))


def _trace_dataset(source: Source, split: Split) -> Iterator[Step]:
    """Yield the manifest, flow and frames of a dataset."""
    fault = current.describe_outdated(source, [split.dataset])
    about = f"{split.dataset}: {counted(len(split.videos), 'video')}"
    yield Step("manifest", str(source.file), about, fault)
    if split.flow is not None:
        yield Step("flow", split.dataset, flow_record.describe_metadata(split.flow))
    source = source.of(split)
    root = source.location if "://" in source.location else shorten_path(Path(source.location))
    place = str(root) if source.store else f"{root}/{split.original_name}"
    found = map(str, changes.find_changes(source, [split.dataset]))
    yield Step("frames", place, counted(split.frames, "frame"), next(found, None))


def _trace_store(path: Path) -> Iterator[Step]:
    store = Store(str(path))
    has_folder = catalogue.is_dataset(path.with_name(store.dataset))
    source = open_source(store.dataset if has_folder else path, data=path.parent)
    split = source.split(store.dataset) if has_folder else source.manifest.datasets[0]
    change = changes.compare_store(store) if has_folder else None
    fault = None if change is None else str(change)
    yield Step("store", str(path), f"{store.dataset}: {counted(len(store), 'frame')}", fault)
    yield from _trace_dataset(source, split)


def _trace_flow(folder: Path) -> Step:
    """Return a flow folder, compared with the frames beside it."""
    record = flow_record.read_metadata(folder) or {}
    source = record.get("source", {})
    fault = None
    beside = folders.find_frame_folder(folder.parent) or folder.with_name(
        folder.name.partition("_FLOW")[0]
    )
    frames = {file.stem: file for file in folders.list_images(beside)} if beside != folder else {}
    if frames and source:
        digests = dict(zip(frames, fingerprints.compute_digests([*frames.values()]), strict=True))
        if changed := derived.list_changed_keys(source, digests):
            fault = f"made from other frames: {few(changed)}. Run vsodpipe flow again"
    return Step("flow", str(folder), flow_record.describe_metadata(record), fault)
