"""Hash the datasets of a run. `report` uses these hashes too, so this module loads no torch.

Most hashes cover the manifest's entry of each dataset; `hash_contents` looks at the files. For a
store, which may have millions of frames, the *compact* encoding of an entry has the frame names
instead of all paths. Runs of earlier versions hashed the full JSON text, so both encodings are
supported.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from vsodpipe.arrays import USUAL_MAPS
from vsodpipe.manifest.source import Source
from vsodpipe.models.provenance import (
    ManifestHashes,
    TrainingProvenance,
)
from vsodpipe.models.recipe import Stage
from vsodpipe.resolve.dataset import Dataset, list_datasets

_UNHASHED_FIELDS = ("root", "store", "files", "arrays", "reading")
"""Fields of a `Split` that are not hashed. They give its location, cover unlisted videos, or have
their whole effect in `masks`."""
_UNHASHED_VIDEO_FIELDS = ("fingerprint", "row", "span", "recording_checksum", "inner_ends")
"""Fields of a `Video` that earlier releases lack. `own_videos` compares the fingerprints."""
_DEFAULT_KINDS = ("img", "gt", "flow", *USUAL_MAPS)
"""The kinds of files whose presence is hashed if a video does not list its `contents`."""

Encoder = Callable[[Dataset], Iterator[bytes]]
"""Serialises the manifest entry of a dataset for hashing."""


def _dump_entry(dataset: Dataset, *unhashed_video_fields: str) -> bytes:
    left_out: dict[str, Any] = dict.fromkeys(_UNHASHED_FIELDS, True)
    # pydantic's syntax for the fields of every item
    left_out["videos"] = {"__all__": {*_UNHASHED_VIDEO_FIELDS, *unhashed_video_fields}}
    return dataset.split.model_dump_json(exclude=left_out, exclude_none=True).encode()


def _encode_text(dataset: Dataset) -> Iterator[bytes]:
    yield _dump_entry(dataset)


def _encode_compactly(dataset: Dataset) -> Iterator[bytes]:
    """Yield the entry without its frames, then each video's frame names and which files exist.

    A dataset that is no store is encoded as its full JSON text.
    """
    if not dataset.is_stored:
        yield from _encode_text(dataset)
        return
    yield _dump_entry(dataset, "frames")
    for video in dataset.videos:
        yield "/".join([*video.list_names(), ""]).encode()
        yield from (video.list_present(kind).tobytes() for kind in video.contents or _DEFAULT_KINDS)


def build_hash_entries(source: Source, stages: Sequence[Stage]) -> ManifestHashes:
    """Return the entries of `run.json` that identify the manifest and its datasets."""
    hashes = hash_manifest_entries(source, stages)
    if _is_built_from_stores(source):  # there is no manifest file to hash
        manifest_hash = hashlib.sha256("".join(hashes.values()).encode()).hexdigest()
    else:
        manifest_hash = source.sha256()
    return {
        "manifest_sha256": manifest_hash,
        "training_data_sha256": hashes["training_data_sha256"],
        "validation_data_sha256": hashes["validation_data_sha256"],
        "has_compact_hashes": True,
    }


def hash_manifest_entries(
    source: Source, stages: Sequence[Stage], encode: Encoder = _encode_compactly
) -> dict[str, str]:
    """Return hashes of the datasets that `stages` may train on, and may validate on."""

    def hash_datasets(datasets: Sequence[Dataset]) -> str:
        digest = hashlib.sha256()
        for dataset in datasets:
            for part in encode(dataset):
                digest.update(part)
        return digest.hexdigest()

    training, validation = select_hashed(source, stages)
    return {
        "training_data_sha256": hash_datasets(training),
        "validation_data_sha256": hash_datasets(validation),
    }


def select_hashed(source: Source, stages: Sequence[Stage]) -> tuple[list[Dataset], list[Dataset]]:
    """Return the datasets that `stages` may train on, and those that they may validate on."""
    trained_names = {name for stage in stages for name in stage.data.datasets}
    validated_names = {stage.validate.split for stage in stages}
    datasets = list_datasets(source)
    return (
        [d for d in datasets if d.split.split in ("train", None) or d.name in trained_names],
        [d for d in datasets if d.split.split == "val" or d.name in validated_names],
    )


def hash_contents(dataset: Dataset) -> str | None:
    """Return a hash of the frame and mask files of a dataset; None if these files are gone."""
    if not dataset.is_available():
        return None
    contents = json.dumps(dataset.fingerprint_videos(("img", "gt")), sort_keys=True)
    return hashlib.sha256(contents.encode()).hexdigest()[:16]


def hash_mask_reading(dataset: Dataset) -> str | None:
    """Return a hash of what else decides the ground truth: its encoding, and the void pixels."""
    if not dataset.is_available():
        return None
    void_hashes = {name: h for name, h in dataset.fingerprint_videos(("ignore",)).items() if h}
    contents = json.dumps([dataset.split.masks, void_hashes], sort_keys=True)
    return hashlib.sha256(contents.encode()).hexdigest()[:16]


def has_changed(dataset: Dataset, provenance: TrainingProvenance) -> bool:
    """Return whether frames or ground truth differ from the hashes that a run has, if any."""
    for recorded, hash_dataset in (
        (provenance.get("frames_and_masks", {}), hash_contents),
        (provenance.get("mask_readings", {}), hash_mask_reading),
    ):
        if dataset.name in recorded and hash_dataset(dataset) not in (None, recorded[dataset.name]):
            return True
    return False


def has_same_data(
    run_record: ManifestHashes, source: Source, stages: Sequence[Stage], is_finished: bool
) -> bool:
    """Return whether `source` has the data whose hashes are in `run_record`, the `run.json`.

    Test data may change at any time, and validation data once the run `is_finished`.
    """
    keys = ["training_data_sha256"]
    if not is_finished:
        keys.append("validation_data_sha256")
    is_compact = bool(run_record.get("has_compact_hashes"))
    # Shortcut: an identical manifest has identical entries.
    has_hash_of_text = not (is_compact and _is_built_from_stores(source))
    if has_hash_of_text and run_record.get("manifest_sha256") == source.sha256():
        return True
    hashes = hash_manifest_entries(
        source, stages, _encode_compactly if is_compact else _encode_text
    )
    return all(run_record.get(key) == hashes[key] for key in keys)


def _is_built_from_stores(source: Source) -> bool:
    """Return whether the manifest exists only in memory, and lists at least one store."""
    return source.is_built and any(dataset.is_stored for dataset in list_datasets(source))
