"""Check whether the data that a network was trained on has changed since.

Training saves hashes of its data in `run.json` and in each checkpoint. `inspect_run_data` checks a
whole run folder, and `inspect_stage_data` the given stages of such a record.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.errors import VsodpipeError, counted, few
from vsodpipe.io.derived import list_changed_keys
from vsodpipe.io.files import resolve_recorded_path, shorten_path
from vsodpipe.manifest import hashing
from vsodpipe.manifest.source import Source
from vsodpipe.models.provenance import INIT_STAGE, TrainingProvenance, VideoHashes
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.names import open_source
from vsodpipe.score.run_inputs import read_run_record
from vsodpipe.train import data_hashes


class TrainingData(NamedTuple):
    """What a network was trained on."""

    manifest: str
    summary: str
    """Such as "DAVIS_train (30 videos)"."""
    fault: str | None
    """How the data has changed since the training; None if it is unchanged."""


def inspect_run_data(run: Path) -> TrainingData:
    """Describe the training data of all stages of a run, and whether that data has changed."""
    record = read_run_record(run)
    # The initial weights were trained by another run, whose data need not be in this manifest.
    stages = [stage for stage in record.get("trained_on", ()) if stage != INIT_STAGE]
    return inspect_stage_data(record, stages, run / record_files.RUN)


def inspect_stage_data(
    provenance: TrainingProvenance, stages: Collection[str], file: Path
) -> TrainingData:
    """Describe the training data of `stages`, and compare its hashes with the current data.

    Args:
        provenance: The content of `run.json`, or the provenance in a checkpoint.
        stages: Names of the stages to check.
        file: Where `provenance` was read; relative paths are resolved against this file.
    """
    manifest = shorten_path(resolve_recorded_path(str(provenance.get("manifest")), file))
    train_hashes: dict[str, VideoHashes] = {}
    validation_hashes: dict[str, VideoHashes] = {}
    for stage in stages:
        train_hashes.update(provenance.get("trained_on", {}).get(stage, {}))
        validation_hashes.update(provenance.get("validated_on", {}).get(stage, {}))
    if not train_hashes:
        return TrainingData(str(manifest), "", None)

    video_hashes = {
        name: validation_hashes.get(name, {}) | hashes for name, hashes in train_hashes.items()
    }
    try:
        changes = _list_data_changes(open_source(manifest), video_hashes, provenance)
        fault = f"{few(changes)} have changed since the training" if changes else None
    except VsodpipeError as error:
        fault = str(error)
    counts = [f"{name} ({counted(len(videos), 'video')})" for name, videos in train_hashes.items()]
    return TrainingData(str(manifest), ", ".join(counts), fault)


def _list_data_changes(
    source: Source, video_hashes: Mapping[str, VideoHashes], provenance: TrainingProvenance
) -> list[str]:
    """Return the videos with changed frames or, if there are none, "the masks of DATASET".

    Args:
        source: The training manifest as it is now.
        video_hashes: Dataset -> video -> hash of its images at training time.
        provenance: Has the hashes of all images and masks at training time.
    """
    changes: list[str] = []
    for dataset, saved_hashes in video_hashes.items():
        current_hashes = hashing.hash_images_per_video(source, source.split(dataset))
        changes += list_changed_keys(saved_hashes, current_hashes)
    if changes:
        return changes
    # A content hash covers frames and masks, and the frames are known to be unchanged.
    for dataset in video_hashes:
        if data_hashes.has_changed(Dataset.from_name(source, dataset), provenance):
            changes.append(f"the masks of {dataset}")
    return changes
