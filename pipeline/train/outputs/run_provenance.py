"""The *provenance* of a training run: the data, flow and initial weights that it was trained on.

`build_provenance` describes them for `run.json` and the checkpoints. On resuming, `check_unchanged`
compares the data with that record. The arguments `data_by_stage` and `clips` have an item per
stage: its datasets, and its training samples.
"""

import hashlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from vsodpipe import models
from vsodpipe.errors import DataError, UsageError, few, shell, use_slashes
from vsodpipe.io import derived
from vsodpipe.manifest import hashing
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models import checkpoint, recipe, trained
from vsodpipe.models.provenance import (
    INIT_STAGE,
    FlowProvenance,
    InitialWeights,
    TrainingProvenance,
    VideoHashes,
    WeightsFile,
)
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.redaction import redact
from vsodpipe.stream.loader import Clips
from vsodpipe.train.inputs import accounting, data_hashes
from vsodpipe.train.inputs.splits import StageData
from vsodpipe.train.settings import Job


def build_provenance(
    job: Job, data_by_stage: Sequence[StageData], clips: Sequence[Clips]
) -> TrainingProvenance:
    """Return what `run.json` and every checkpoint record of the data and the initial weights."""
    flow_entries = _describe_flow(job, data_by_stage, clips)
    initial_weights = _describe_initial_weights(job)

    # Each of these maps the name of a stage to facts about its datasets.
    trained_on = {}
    training_sets = {}
    missing_datasets = {}
    validated_on = {}
    validation_videos = {}
    if job.init:
        init_files = locate_initial_weights(job)
        trained_on[INIT_STAGE] = trained.read_training_videos(init_files)
    stages_from_files = []
    for stage, data, stage_clips in zip(job.stages, data_by_stage, clips, strict=True):
        training_splits = [data.training.split(name) for name in data.datasets]
        trained_on[stage.name] = _fingerprint_videos(job.source, training_splits)
        training_sets[stage.name] = accounting.account_for_datasets(stage, data, stage_clips)
        missing_datasets[stage.name] = list(data.missing_datasets)
        validated_on[stage.name] = _fingerprint_videos(job.source, data.validation)
        validation_videos[stage.name] = {
            split.dataset: [video.name for video in split.videos] for split in data.validation
        }
        if not any(reader.packing for reader in stage_clips.readers):  # only stores have `packing`
            stages_from_files.append(stage.name)

    network_code = models.code(job.model)  # empty for a built-in network
    network_entry: TrainingProvenance = {"network": network_code} if network_code else {}
    return {
        **network_entry,
        "manifest": redact(use_slashes(str(job.source.file))),
        **data_hashes.build_hash_entries(job.source, job.stages),
        **flow_entries,
        "initial_weights": initial_weights,
        "trained_on": trained_on,
        "training_sets": training_sets,
        "frames_and_masks": _hash_frames_and_masks(job.source, data_by_stage),
        "stores": describe_stores(clips),
        "has_lanes": True,
        "stages_from_files": stages_from_files,
        "features": _describe_features(clips),
        "recipe_also_names": missing_datasets,
        "validated_on": validated_on,
        "best_chosen_on": validation_videos,
    }


def check_unchanged(
    job: Job,
    data_by_stage: Sequence[StageData],
    clips: Sequence[Clips],
    provenance: TrainingProvenance,
) -> None:
    """Raise DataError if frames, masks or stores have changed since the run started."""
    if changed := find_changed_data(job, data_by_stage, provenance):
        raise DataError(
            f"{job.run}: frames or masks of {few(changed)} have changed since the run started. "
            f"Start a new run; to keep the weights, add --init {shell(job.run)}."
        )
    stores = describe_stores(clips)
    old = provenance.get("stores", stores)
    if repacked := derived.list_changed_keys(old, stores):
        changes = few([derived.describe_change(name, old, stores) for name in repacked])
        raise DataError(
            f"{job.run}: the stores were packed in another way when this run began: {changes}. "
            f"Pack them as before, or start a new run; --init {shell(job.run)} takes over its "
            "weights."
        )


def find_changed_data(
    job: Job, data_by_stage: Sequence[StageData], provenance: TrainingProvenance
) -> list[str]:
    """Return the datasets whose frames or masks have changed since the run started."""
    old = provenance.get("frames_and_masks", {})
    new = _hash_frames_and_masks(job.source, data_by_stage)
    return [name for name, digest in new.items() if old.get(name, digest) != digest]


def identify_data(job: Job, data_by_stage: Sequence[StageData]) -> dict[str, str]:
    """Return the names and hashes of a run's data, without paths, for comparison between nodes."""
    names = {name for data in data_by_stage for name in data.datasets}
    content_hashes = _hash_frames_and_masks(job.source, data_by_stage)
    return {
        "datasets": ", ".join(sorted(names)),
        **data_hashes.hash_manifest_entries(job.source, job.stages),
        **{f"frames and masks of {name}": digest for name, digest in content_hashes.items()},
    }


def describe_stores(clips: Sequence[Clips]) -> dict[str, str]:
    """Return dataset -> image size and lossy compression, if any, of its training store."""
    readers = (reader for stage_clips in clips for reader in stage_clips.readers)
    return {reader.dataset: reader.packing.pixels for reader in readers if reader.packing}


def locate_initial_weights(job: Job) -> list[Path]:
    """Resolve the paths of `--init` to checkpoint files.

    Usually there is one. If the first stage merges several stages (`init_from`), the user gives a
    path for each in order, one run folder with all of them, or one checkpoint of the stage itself.
    A run folder that has trained the stage itself stands for its result, as for any other stage.

    Raises UsageError for any other number of paths, and WeightsError for a missing file.
    """
    init_stages = job.stages[0].init_from
    paths = job.init
    if init_stages and len(paths) == 1 and paths[0].is_dir():
        if result := _find_result_of_stage(paths[0], job.stages[0].name):
            return [result]
        paths *= len(init_stages)  # the same run folder for each stage
    if len(paths) > 1 and len(paths) != len(init_stages):
        needs = f"needs {', '.join(init_stages)}" if init_stages else "takes one"
        raise UsageError(f"--init: got {len(paths)}, but stage {job.stages[0].name} {needs}.")
    if len(paths) == 1:
        return [checkpoint.locate(paths[0])]
    files = []
    for path, stage_name in zip(paths, init_stages, strict=True):
        file = path / "checkpoints" / f"{stage_name}.pt" if path.is_dir() else path
        files.append(checkpoint.locate(file))
    return files


def _find_result_of_stage(run: Path, stage_name: str) -> Path | None:
    """Return the best checkpoint of a stage in `run`, else its latest; None before that stage."""
    folder = run / "checkpoints"
    for file in (folder / f"{stage_name}-best.pt", folder / f"{stage_name}.pt"):
        if file.is_file():
            return file
    last = folder / "last.pt"  # the run may have been interrupted within the stage
    if last.is_file() and checkpoint.read_without_code(last).stage.name == stage_name:
        return last
    return None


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
    return {
        "flow": {name: record["fingerprint"] for name, record in records.items() if record},
        "flow_records": {name: record for name, record in records.items() if record},
        "frame_rates": {name: flow_settings.name_frame_rate(splits[name]) for name in records},
        "flow_stops_at_cuts": bool(flows_at_cuts)
        and all(flow.stops_at_cuts for flow in flows_at_cuts),
        "flow_crosses_cuts": any(flow.crossed_videos for flow in flows_at_cuts),
    }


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


def _fingerprint_videos(source: Source, splits: Sequence[Split]) -> dict[str, VideoHashes]:
    """Return dataset -> video -> hash of the frames."""
    return {split.dataset: hashing.hash_images_per_video(source, split) for split in splits}


def _hash_frames_and_masks(source: Source, data_by_stage: Sequence[StageData]) -> dict[str, str]:
    """Return dataset -> hash of its frames and masks, unless these files are gone."""
    names = dict.fromkeys(name for data in data_by_stage for name in data.datasets)
    hashes = {name: data_hashes.hash_contents(source, source.split(name)) for name in names}
    return {name: digest for name, digest in hashes.items() if digest is not None}
