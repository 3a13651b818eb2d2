"""What the statistics of a dataset depend on: which flow they use, and the hashes of their data."""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.manifest.schema import Video
from vsodpipe.manifest.source import full_path
from vsodpipe.resolve.dataset import Dataset


@dataclass(frozen=True)
class FlowChoice:
    """Which flow the statistics of a dataset use."""

    is_stored: bool = False
    description: str = "a quick DIS flow"


def restore_native_sizes(dataset: Dataset) -> Dataset:
    """Return a dataset whose videos have their native size, as a store may have stretched them."""
    if not dataset.is_stored:
        return dataset
    return dataset.select_videos(
        [v.model_copy(update={"size": dataset.get_native_size(v)}) for v in dataset.videos]
    )


def choose_flow(dataset: Dataset) -> FlowChoice:
    """Choose the dataset's flow vectors if they fit its frames, and otherwise a quick DIS flow."""
    if dataset.is_stored:
        if "flow" not in dataset.store.arrays:
            return FlowChoice()
        fits = all(_is_consecutive(video, dataset.locate_rows(video)) for video in dataset.videos)
        return _judge_vectors(dataset.store.metadata["flow_vectors"]["record"] or {}, fits)
    # not all videos have vectors, or they are in no data root; the job says which flow it uses
    with suppress(DataError, UsageError):
        vectors = dataset.vector_folders
        fits = bool(vectors.given) or all(
            _fits_vectors(v, dataset.root, vectors.folders[v.name]) for v in dataset.videos
        )
        return _judge_vectors(vectors.record, fits)
    return FlowChoice()


def list_arrays(dataset: Dataset, flow: FlowChoice, *, frames_only: bool) -> list[str]:
    """Return the arrays that are read."""
    names = ["img"] if frames_only else ["img", "gt", *(["flow"] if flow.is_stored else [])]
    return [name for name in names if not dataset.is_stored or name in dataset.store.arrays]


def fingerprint_inputs(dataset: Dataset, arrays: Sequence[str]) -> list[dict[str, str]]:
    """Return for each video the fingerprints of these `arrays`, and of how they are read."""
    if dataset.is_stored:
        checksums = {name: dataset.store.checksums(name) for name in arrays}
        contents = []
        for video in dataset.videos:
            rows = dataset.locate_rows(video)
            inputs = {name: _hash_texts(*values[rows]) for name, values in checksums.items()}
            contents.append({**inputs, "size": str(dataset.get_native_size(video))})
        return contents
    contents = [*dataset.fingerprint_videos([name for name in arrays if name != "flow"]).values()]
    for video, inputs in zip(dataset.videos, contents, strict=True):
        if dataset.is_remote:  # its fingerprints may be those of names only
            inputs["location"] = _hash_texts(dataset.root, *(f.img for f in video.frames))
        if "gt" in inputs:
            inputs["reading of masks"] = str(dataset.mask_encoding)
    if "flow" in arrays:
        digests = dataset.fingerprint_vectors().values()
        for video, inputs, digest in zip(dataset.videos, contents, digests, strict=True):
            inputs["flow"] = _hash_texts(digest, *video.list_names())
    return contents


def _judge_vectors(record: Mapping[str, Any], fits: bool) -> FlowChoice:
    """Choose the vectors with the metadata `record` if they lead from each frame to the next."""
    if not fits or record.get("direction", "forward") != "forward" or record.get("gap", 1) != 1:
        reason = "the stored vectors are those of other pairs of frames"
        return FlowChoice(description=f"{FlowChoice.description}, as {reason}")
    engine = record.get("engine", {}).get("engine", "unknown")
    return FlowChoice(True, "stored vectors" + ("" if engine == "unknown" else f" of {engine}"))


def _fits_vectors(video: Video, root: str, folder: str) -> bool:
    """Return whether the vectors in `folder` were computed from these frames, in this order."""
    record = flow_record.read_metadata(folder) or {}
    sources = {} if "made_from" in record else record.get("source")
    if not sources:  # of another program
        return True
    digests = compute_digests(full_path(root, frame.img) for frame in video.frames)
    if [sources.get(frame.name) for frame in video.frames] != digests:
        return False
    positions = {name: position for position, name in enumerate(sources)}
    return _is_consecutive(video, [positions[name] for name in video.list_names()])


def _is_consecutive(video: Video, positions: ArrayLike) -> bool:
    """Return whether a video skips frames only at its cuts, given the position of every frame."""
    steps = np.diff(positions)
    return set((np.flatnonzero(steps != 1) + 1).tolist()) <= set(video.cuts or ())


def _hash_texts(*values: object) -> str:
    text = "\n".join(map(str, values))
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:16]
