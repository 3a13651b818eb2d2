"""Resume a run on its own videos, after its manifest was written again with more.

`run.json` lists the datasets of stores as a manifest of version 2 does (`record_videos`).
`restore_videos` puts them back into the manifest. Other datasets, and those of runs of earlier
releases, are only limited to the videos that the run names. Either way, the caller still compares
the result with the hashes of the run.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io.validation import valid
from vsodpipe.manifest import ranges, schema
from vsodpipe.manifest.schema import CompactSplit, Split
from vsodpipe.manifest.source import Source, name_store_root
from vsodpipe.models.provenance import RunRecord
from vsodpipe.models.recipe import Stage
from vsodpipe.redaction import redact
from vsodpipe.resolve import compact, snapshot
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.python_call import name_option
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.train import data_hashes


class OtherDataError(DataError):
    """A run was started with other training or validation data."""


def record_videos(source: Source, stages: Sequence[Stage]) -> dict[str, Any]:
    """Return the entry `listed` of `run.json`."""
    training, validation = data_hashes.select_hashed(source, stages)
    datasets = {d.name: d for d in (*training, *validation) if d.is_stored}
    return {
        "name": source.manifest.name,
        "made_by": redact(source.manifest.made_by or ""),
        "datasets": {name: _describe_dataset(dataset) for name, dataset in datasets.items()},
        "selections": {
            dataset.name: [step.model_dump() for step in dataset.split.selections]
            for dataset in (*training, *validation)
            if dataset.split.selections and not dataset.is_stored
        },
    }


def _describe_dataset(dataset: Dataset) -> str:
    """Return a `CompactSplit` as JSON text, which takes one line of `run.json` for all videos."""
    store = dataset.store
    lengths = (store.offsets[1:] - store.offsets[:-1]).tolist()
    is_old_manifest = any(video.fingerprint is None for video in dataset.videos)
    stored_videos = compact.index_videos(store) if is_old_manifest else {}
    references = []
    for video in dataset.videos:
        frame_ranges = ranges.format_all(len(video.frames))
        if len(video.frames) != lengths[view.locate_video(store, video.name)]:
            _, positions = view.locate_names(store, video.name, video.list_names())
            frame_ranges = ranges.format_positions(sorted(positions))
        if stored := stored_videos.get(video.name):
            video = video.model_copy(update={"fingerprint": stored.fingerprint, "row": stored.row})
        references.append(compact.make_reference(video, frame_ranges))
    assert dataset.source.store is not None
    # The root is left open, since the project may move.
    fields = dict(
        dataset.split, videos=references, root=".", store=dataset.source.store.fingerprint
    )
    return CompactSplit.model_validate(fields).model_dump_json(exclude_none=True)


def restore_videos(run: Path, record: RunRecord, source: Source) -> Source:
    """Return `source` with the videos that `run` began with; `record` is its `run.json`.

    Another manifest is returned unchanged. Raises OtherDataError if a stored video has changed.
    """
    listed = record.get("listed", {})
    name = listed.get("name") or Path(record.get("manifest", "")).stem
    if name != source.manifest.name:
        return source
    is_same_command = listed.get("made_by") == redact(source.manifest.made_by or "")
    datasets = []
    for dataset in list_datasets(source):
        entry = listed.get("datasets", {}).get(dataset.name)
        if entry is None or not dataset.is_stored:
            own = _keep_named_videos(dataset, record)
            steps = listed.get("selections", {}).get(dataset.name)
            if steps and is_same_command:  # each step counts the frames from which it selects
                with valid(f"{run / record_files.RUN}: corrupt", "Start a new run."):
                    own = own.replace_entry(
                        selections=(*map(schema.Selection.model_validate, steps),)
                    )
            datasets.append(own)
            continue
        with valid(f"{run / record_files.RUN}: corrupt", "Start a new run."):
            own = _restore_stored(run, dataset, CompactSplit.model_validate_json(entry))
        datasets.append(own if is_same_command or _is_within(own.split, dataset.split) else dataset)
    manifest = source.manifest.model_copy(update={"datasets": tuple(d.split for d in datasets)})
    roots = {dataset.name: dataset.root for dataset in datasets}
    has_one_root = set(roots.values()) == {source.root}
    return replace(source, manifest=manifest, roots={} if has_one_root else roots)


def _restore_stored(run: Path, dataset: Dataset, entry: CompactSplit) -> Dataset:
    """Return the dataset that `entry` describes, in the store of `dataset`."""
    root = name_store_root(dataset.location, str(entry.store))
    if root == dataset.root and len(dataset.videos) <= len(entry.videos):  # nothing was added
        return dataset
    store = Store(dataset.location)
    if changes := snapshot.describe_changes(store, str(entry.store), entry):
        raise OtherDataError(
            f"{run}: {dataset.name} has changed since the run started: {changes}. For a new run, "
            f"choose another folder with {name_option('run')}; {shell('--init', run)} keeps the "
            "weights."
        )
    videos = compact.index_videos(store, snapshot.select_arrays(store, entry))
    split = compact.expand_split(entry, videos, run / record_files.RUN)
    # These come from the user and not from the videos, so a change of them must be noticed.
    fields = {key: getattr(dataset.split, key) for key in ("root", "store", "split", "weight")}
    return Dataset(replace(dataset.source, root=root, roots={}), split.model_copy(update=fields))


def _is_within(own: Split, other: Split) -> bool:
    """Return whether `other` has all videos of `own`, with the same frames."""
    frames = {video.name: video.frames for video in other.videos}
    return own.masks == other.masks and all(v.frames == frames.get(v.name) for v in own.videos)


def _keep_named_videos(dataset: Dataset, record: RunRecord) -> Dataset:
    """Return `dataset` without the videos that were added after the run began."""
    known = (
        record.get("trained_on", {}),
        record.get("validated_on", {}),
        record.get("not_validated_on", {}),
    )
    names = {
        video
        for videos_by_stage in known
        for stage in record.get("stages", ())
        for video in videos_by_stage.get(stage, {}).get(dataset.name, ())
    }
    videos = [video for video in dataset.videos if video.name in names]
    return dataset.select_videos(videos) if videos else dataset


def read_listed(record: RunRecord) -> list[CompactSplit]:
    """Return the datasets of stores in a `run.json`, as the run began with them."""
    entries = record.get("listed", {}).get("datasets", {}).values()
    with valid(f"{record_files.RUN}: corrupt", "Start a new run."):
        return [CompactSplit.model_validate_json(entry) for entry in entries]


def describe_other_videos(record: RunRecord, restored: Source) -> str:
    """Return how the result of `restore_videos` differs from the stored videos of a run, if so."""
    splits = {split.dataset: split for split in restored.manifest.datasets}
    changes = []
    for entry in read_listed(record):
        split = splits.get(entry.dataset)
        names = {video.name for video in split.videos} if split else set()
        if lost := [video.name for video in entry.videos if video.name not in names]:
            changes.append(f"{entry.dataset} no longer has {few(lost)}")
        elif split and len(names) == len(entry.videos) and split.frames != entry.frames:
            changes.append(f"{entry.dataset} has other frames")
    return ", and ".join(changes)


def list_new_videos(source: Source, restored: Source) -> list[str]:
    """Return the videos of `source` that `restore_videos` has left out."""
    names = []
    for split, own in zip(source.manifest.datasets, restored.manifest.datasets, strict=True):
        own_names = {video.name for video in own.videos}
        names += [video.name for video in split.videos if video.name not in own_names]
    return names
