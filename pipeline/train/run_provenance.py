"""The *provenance* of a training run: the data, flow and initial weights that it was trained on.

`build_provenance` describes them for `run.json` and the checkpoints. `check_unchanged`
compares the data with that record, so that a run is never resumed on other data.
`check_same_*` compare the nodes of a run. The arguments `data_by_stage` and `clips` have an item
per stage: its datasets, and its training samples.
"""

import hashlib
import os
from collections.abc import Callable, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from vsodpipe import models, record_files
from vsodpipe.errors import DataError, few, shell, use_slashes
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.io import derived
from vsodpipe.io.files import resolve_recorded_path
from vsodpipe.models import checkpoint, recipe, trained
from vsodpipe.models.provenance import (
    INIT_STAGE,
    DatasetUsage,
    FlowProvenance,
    InitialWeights,
    SegmentExtents,
    TrainingProvenance,
    VideoHashes,
    WeightsFile,
    read_run_json,
)
from vsodpipe.models.recipe import Stage
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.predict.inputs.scene import are_bars_common
from vsodpipe.redaction import redact
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.stream import loader
from vsodpipe.stream.loader import Clips
from vsodpipe.train.data_hashes import (
    build_hash_entries,
    has_changed,
    hash_contents,
    hash_manifest_entries,
    hash_mask_reading,
)
from vsodpipe.train.distributed import check_agreement
from vsodpipe.train.initial_weights import locate_initial_weights
from vsodpipe.train.settings import Job, Position, StageData
from vsodpipe.train.stage_data import format_datasets_setting, is_unusable_still_dataset

_SAME_DATA = "Give every node the same manifest, files and stores, or name one store by its URL."


def build_provenance(
    job: Job, data_by_stage: Sequence[StageData], clips: Sequence[Clips]
) -> TrainingProvenance:
    """Return what `run.json` and every checkpoint record of the data and the initial weights."""
    flow_entries = _describe_flow(job, data_by_stage, clips)
    initial_weights = _describe_initial_weights(job)

    # Each of these maps the name of a stage to facts about its datasets.
    trained_on = {}
    segments = {}
    training_sets = {}
    missing_datasets = {}
    validated_on = {}
    validation_videos = {}
    not_validated_on = {}
    if job.init:
        init_files = locate_initial_weights(job)
        trained_on[INIT_STAGE], segments[INIT_STAGE] = trained.read_training_videos(init_files)
    stages_from_files = []
    for stage, data, stage_clips in zip(job.stages, data_by_stage, clips, strict=True):
        trained_on[stage.name] = _fingerprint_videos(data.training)
        segments[stage.name] = _describe_segments([*data.training, *data.validation])
        training_sets[stage.name] = account_for_datasets(stage, data, stage_clips)
        missing_datasets[stage.name] = list(data.missing_datasets)
        validated_on[stage.name] = _fingerprint_videos(data.validation)
        validation_videos[stage.name] = {
            dataset.name: [video.name for video in dataset.videos] for dataset in data.validation
        }
        not_validated_on[stage.name] = _list_omitted_videos(job, data)
        if not any(reader.packing for reader in stage_clips.readers):  # only stores have `packing`
            stages_from_files.append(stage.name)

    network_code = models.code(job.model)  # empty for a built-in network
    network_entry: TrainingProvenance = {"network": network_code} if network_code else {}
    reads_void = any("ignore" in data.stage.data.aux_inputs for data in data_by_stage)
    void_entry: TrainingProvenance = {"skips_void": True} if reads_void else {}
    return {
        **network_entry,
        **void_entry,
        "manifest": _name_manifest(job),
        **build_hash_entries(job.source, job.stages),
        **flow_entries,
        "initial_weights": initial_weights,
        "trained_on": trained_on,
        "segments": segments,
        "training_sets": training_sets,
        "frames_and_masks": _hash_datasets(data_by_stage, hash_contents),
        "mask_readings": _hash_datasets(data_by_stage, hash_mask_reading),
        "stores": describe_stores(clips),
        "has_lanes": True,
        "keeps_bars": job.stages[-1].data.takes_flow and are_bars_common(clips[-1].readers),
        "stages_from_files": stages_from_files,
        "features": _describe_features(clips),
        "recipe_also_names": missing_datasets,
        "validated_on": validated_on,
        "best_chosen_on": validation_videos,
        "not_validated_on": not_validated_on,
    }


def skips_void(job: Job) -> bool:
    """Return whether a run that has begun leaves void pixels out of its loss."""
    is_recorded = (job.run / record_files.RUN).is_file()
    return is_recorded and bool(read_run_json(job.run).get("skips_void"))


def _name_manifest(job: Job) -> str:
    """Return the manifest as it was typed, unless that would lead from the run to another one."""
    name = str(job.source.file)
    if "://" not in name and resolve_recorded_path(name, job.run / record_files.RUN) != Path(name):
        name = os.path.abspath(name)
    return redact(use_slashes(name))


def _list_omitted_videos(job: Job, data: StageData) -> dict[str, list[str]]:
    """Return validation dataset -> its videos that are left out, as they overlap training data."""
    omitted = {}
    for dataset in data.validation if data.stage.validate.split != "train" else ():
        kept = {video.name for video in dataset.videos}
        videos = job.source.split(dataset.name).videos
        if names := [video.name for video in videos if video.name not in kept]:
            omitted[dataset.name] = names
    return omitted


def describe_stores(clips: Sequence[Clips]) -> dict[str, str]:
    """Return dataset -> image size and lossy compression, if any, of its training store."""
    readers = (reader for stage_clips in clips for reader in stage_clips.readers)
    return {reader.dataset: reader.packing.pixels for reader in readers if reader.packing}


def hash_file(file: Path) -> str:
    """Return the SHA-256 of the contents of `file`."""
    return hashlib.sha256(file.read_bytes()).hexdigest()


def _describe_flow(
    job: Job, data_by_stage: Sequence[StageData], clips: Sequence[Clips]
) -> FlowProvenance:
    """Return the entries of the provenance about flow, without the zero flow of still images."""
    names = dict.fromkeys(name for data in data_by_stage for name in data.datasets)
    splits = {name: job.source.split(name) for name in names}
    records = {name: split.flow for name, split in splits.items() if not split.is_still}
    flows_at_cuts = []
    for stage, stage_clips in zip(job.stages, clips, strict=True):
        for reader in stage_clips.readers:
            if reader.dataset in records:
                flows_at_cuts.append(reader.read_flow_at_cuts())
                # A manifest describes only flow images; the store describes the vectors.
                if stage.data.needs_vectors and reader.packing:
                    records[reader.dataset] = reader.packing.flow_records[stage.data.flow]
    provenance: FlowProvenance = {
        "flow": {name: record["fingerprint"] for name, record in records.items() if record},
        "flow_records": {name: record for name, record in records.items() if record},
        "frame_rates": {
            name: flow_settings.name_frame_rate(Dataset(job.source, splits[name]))
            for name in records
        },
        "flow_stops_at_cuts": bool(flows_at_cuts)
        and all(flow.stops_at_cuts for flow in flows_at_cuts),
        "flow_crosses_cuts": any(flow.crossed_videos for flow in flows_at_cuts),
    }
    if flows_at_cuts and all(flow.has_no_cuts for flow in flows_at_cuts):
        provenance["cuts"] = "none"
    return provenance


def _describe_initial_weights(job: Job) -> InitialWeights:
    """Return the initial checkpoints with their hashes, else the backbone weights or "random"."""
    if job.init:
        paths = locate_initial_weights(job)
        files: list[WeightsFile] = [
            {"file": use_slashes(str(path)), "sha256": hash_file(path)} for path in paths
        ]
        return files[0] if len(files) == 1 else files
    stage = job.stages[0]
    pretrained_file = checkpoint.locate_pretrained(stage)
    if pretrained_file is not None:
        return {"pretrained": stage.pretrained, "sha256": hash_file(pretrained_file)}
    return recipe.to_dict(stage.network).get("backbone_weights") or "random"


def _describe_features(clips: Sequence[Clips]) -> dict[str, dict[str, Any]]:
    """Return dataset -> the description of the cached features in its store, if any."""
    features = {}
    for stage_clips in clips:
        for reader in stage_clips.readers:
            if reader.packing and reader.packing.features is not None:
                features[reader.dataset] = reader.packing.features
    return features


def _fingerprint_videos(datasets: Sequence[Dataset]) -> dict[str, VideoHashes]:
    """Return dataset -> video -> hash of the frames."""
    return {dataset.name: dataset.hash_images_per_video() for dataset in datasets}


def _describe_segments(datasets: Sequence[Dataset]) -> SegmentExtents:
    segments: SegmentExtents = {}
    for dataset in datasets:
        for video in dataset.videos:
            if (extent := video.extent).is_segment:
                fields = asdict(extent) | {"span": list(extent.span or ())}  # as JSON has it
                segments.setdefault(dataset.name, {})[video.name] = fields
    return segments


def _hash_datasets(
    data_by_stage: Sequence[StageData], hash_dataset: Callable[[Dataset], str | None]
) -> dict[str, str]:
    """Return training dataset -> its hash, unless its files are gone."""
    datasets = {dataset.name: dataset for data in data_by_stage for dataset in data.whole_training}
    hashes = {name: hash_dataset(dataset) for name, dataset in datasets.items()}
    return {name: digest for name, digest in hashes.items() if digest is not None}


def account_for_datasets(stage: Stage, data: StageData, clips: Clips) -> dict[str, DatasetUsage]:
    """Return the usage of each training dataset of the manifest: none is left out silently."""
    usages: dict[str, DatasetUsage] = {}
    for dataset, samples in zip(data.training, clips.count_by_dataset(), strict=True):
        usages[dataset.name] = {"samples": samples, "weight": dataset.split.weight or 1.0}
        if not samples:
            usages[dataset.name]["left_out"] = explain_omission(stage, data, dataset)
    for dataset in data.left_out:
        usages[dataset.name] = {"samples": 0, "left_out": explain_omission(stage, data, dataset)}
    return usages


def explain_omission(stage: Stage, data: StageData, dataset: Dataset) -> str:
    """Return why a training set gives a stage no samples, and how to include it."""
    split = dataset.split
    if stage.data.labels and not split.has_any("gt"):
        return "it has no masks. To include it, add masks, and write the manifest again"
    if split.dataset in data.datasets:
        return "its weight is too low for one sample. Raise it with vsodpipe manifest --weight"
    reasons = []
    settings = []
    used_split_names = {used.split.split for used in data.training}
    has_dataset_list = bool(stage.data.datasets)
    if has_dataset_list or split.split not in used_split_names:  # `split.split` is "train" or None
        reasons.append(
            "the recipe does not name it" if has_dataset_list else "it is no train split"
        )
        settings.append(format_datasets_setting([*data.datasets, split.dataset]))
    flow_command = ""
    if is_unusable_still_dataset(stage, split):
        reasons.append("still images have no flow")
        settings.append("data.without_flow=zero")
    elif split.flow is None and loader.needs_flow(stage, split):
        reasons.append("it has no flow")
        source = dataset.source
        remedy = format_flow_remedy(split.original_name, source.root, manifest=source.local_file)
        flow_command = f", after computing its flow. {remedy}"
    return f"{', and '.join(reasons)}. To include it: {spell_options(set=settings)}{flow_command}"


def check_unchanged(
    job: Job,
    data_by_stage: Sequence[StageData],
    clips: Sequence[Clips],
    provenance: TrainingProvenance,
) -> None:
    """Raise DataError if frames, masks or stores have changed since the run started."""
    if changed := find_changed_data(data_by_stage, provenance):
        raise DataError(
            f"{job.run}: frames or masks of {few(changed)} have changed since the run started. "
            f"Start a new run; to keep the weights, add --init {shell(job.run)}."
        )
    stores = describe_stores(clips)
    old = provenance.get("stores", stores)
    for reader in (reader for stage_clips in clips for reader in stage_clips.readers):
        # New videos may have new sizes. The run's own videos were compared one by one.
        if reader.packing and reader.packing.is_newer_than_manifest and reader.dataset in old:
            stores[reader.dataset] = old[reader.dataset]
    if repacked := derived.list_changed_keys(old, stores):
        changes = few([derived.describe_change(name, old, stores) for name in repacked])
        raise DataError(
            f"{job.run}: the stores were packed in another way when this run began: {changes}. "
            f"Pack them as before, or start a new run; --init {shell(job.run)} takes over its "
            "weights."
        )


def find_changed_data(
    data_by_stage: Sequence[StageData], provenance: TrainingProvenance
) -> list[str]:
    """Return the datasets whose frames or masks have changed since the run started."""
    datasets = {dataset.name: dataset for data in data_by_stage for dataset in data.whole_training}
    return [name for name, dataset in datasets.items() if has_changed(dataset, provenance)]


def identify_data(job: Job, data_by_stage: Sequence[StageData]) -> dict[str, str]:
    """Return the names and hashes of a run's data, without paths, for comparison between nodes."""
    names = {name for data in data_by_stage for name in data.datasets}
    content_hashes = _hash_datasets(data_by_stage, hash_contents)
    return {
        "datasets": ", ".join(sorted(names)),
        **hash_manifest_entries(job.source, job.stages),
        **{f"frames and masks of {name}": digest for name, digest in content_hashes.items()},
    }


def check_same_data(job: Job, data: Sequence[StageData]) -> None:
    """Raise UsageError on all ranks unless their datasets have the same content."""
    if job.ranks.world == 1:
        return
    with job.ranks.fail_together():
        values = identify_data(job, data)
    check_agreement(job.ranks, "data", values, _SAME_DATA)


def check_same_position(job: Job, clips: Sequence[Clips], position: Position) -> None:
    """Raise UsageError on all ranks unless the same samples come next, from the same stores."""
    if job.ranks.world == 1:
        return
    values: dict[str, Any] = {**asdict(position), **describe_stores(clips)}
    for stage, stage_clips in zip(job.stages, clips, strict=True):
        values[f"samples of stage {stage.name}"] = stage_clips.state(epoch=0, step=0).order
    check_agreement(job.ranks, "position in the data", values, _SAME_DATA)
