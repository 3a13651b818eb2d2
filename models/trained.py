"""Training data and progress of a checkpoint.

`vsodpipe train` saves both in every checkpoint as plain values: the videos in its
`TrainingProvenance`, and a `Progress` in `training["progress"]`.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

import torch
from torch import Tensor

from vsodpipe.errors import DataError, WeightsError
from vsodpipe.manifest import hashing
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models import checkpoint
from vsodpipe.models.provenance import VideoHashes

MAX_SHARED_FRACTION = 0.1
"""A video counts as trained on if more than this fraction of its frames are training frames. A few
equal frames, such as black ones, prove nothing."""


class Progress(TypedDict):
    """How far the training had got when a checkpoint was saved."""

    epoch: float
    """The number of finished epochs of the stage, with a fraction."""
    epochs: int
    following: list[str]
    """The names of the remaining stages."""
    ended: bool
    """Whether the stage has finished. Its best weights can be from an earlier epoch."""


def weights_sha256(state: Mapping[str, Tensor]) -> str:
    """Return the SHA-256 of the names and values of all tensors."""
    digest = hashlib.sha256()
    for key, value in sorted(state.items()):
        digest.update(key.encode())
        digest.update(value.contiguous().flatten().view(torch.uint8).numpy().tobytes())
    return digest.hexdigest()


def read_training_videos(files: Sequence[Path]) -> dict[str, VideoHashes]:
    """Return dataset -> videos that the weights in `files` were trained on, if known."""
    by_dataset: dict[str, VideoHashes] = {}
    for file in files:
        content = checkpoint.load(file)
        provenance = content.get("provenance") if isinstance(content, Mapping) else None
        recorded = provenance.get("trained_on") if isinstance(provenance, Mapping) else None
        for datasets in recorded.values() if isinstance(recorded, Mapping) else ():
            for dataset, videos in datasets.items():
                by_dataset.setdefault(dataset, {}).update(videos)
    return by_dataset


def find_seen_videos(saved: checkpoint.Checkpoint, source: Source, split: Split) -> list[str]:
    """Return the videos of a dataset that `saved` was trained on, including copies.

    Copies of parts are found if the training videos are in the manifest, too.
    For published weights, the datasets of their recipe count. Raises WeightsError for bad records.
    """
    recorded = saved.provenance.get("trained_on")
    if recorded is None:
        published = split.dataset in saved.stage.data.datasets
        return [video.name for video in split.videos] if published else []
    by_dataset: dict[str, VideoHashes] = {}
    try:
        for stage, datasets in recorded.items():
            for dataset, videos in datasets.items():
                by_dataset.setdefault(dataset, {}).update(videos)
            if stage == saved.stage.name:
                break
        copies = find_common_videos(by_dataset, source, split)
        shared = count_shared_frames(source, _find_unchanged(by_dataset, source), split)
        return [
            video.name
            for video in split.videos
            if video.name in copies or shared[video.name] > MAX_SHARED_FRACTION * len(video.frames)
        ]
    except (AttributeError, TypeError, ValueError) as error:
        raise WeightsError(f"{saved.file}: corrupt record of its training data.") from error


def find_selection_videos(saved: checkpoint.Checkpoint, source: Source, split: Split) -> list[str]:
    """Return the videos of a dataset on which `saved` was chosen as the best, including copies.

    Raises WeightsError for bad records.
    """
    if "proxy" not in saved.training:  # only the best checkpoint has the validation's metrics
        return []
    try:
        names = saved.provenance.get("best_chosen_on", {}).get(saved.stage.name, {})
        known: dict[str, VideoHashes] = {
            name: dict.fromkeys(videos) for name, videos in names.items()
        }
        known |= saved.provenance.get("validated_on", {}).get(saved.stage.name, {})
        return find_common_videos(known, source, split)
    except (AttributeError, TypeError, ValueError) as error:
        raise WeightsError(f"{saved.file}: corrupt record of its validation data.") from error


def find_common_videos(known: Mapping[str, VideoHashes], source: Source, split: Split) -> list[str]:
    """Return the videos of `split` that are in `known` (dataset -> videos), including copies."""
    names = {*known.get(split.dataset, ()), *known.get(split.original_name, ())}
    frames = {digest for videos in known.values() for digest in videos.values() if digest}
    return [
        n
        for n, digest in hashing.hash_images_per_video(source, split).items()
        if n in names or digest in frames
    ]


def count_shared_frames(source: Source, training: Sequence[Split], split: Split) -> dict[str, int]:
    """Return video of `split` -> its number of frames that are also files of `training`.

    Files are compared by content. Datasets whose files are not here have none in common.
    """
    digests: set[str] = set()
    for part in training:
        with suppress(DataError):
            digests.update(
                *(video.values() for video in hashing.hash_images_per_frame(source, part).values())
            )
    counts = dict.fromkeys((video.name for video in split.videos), 0)
    if digests and hashing.is_data_available(source, split):
        for name, frames in hashing.hash_images_per_frame(source, split).items():
            counts[name] = sum(digest in digests for digest in frames.values())
    return counts


def _find_unchanged(known: Mapping[str, VideoHashes], source: Source) -> list[Split]:
    """Return the videos in `known` that the manifest has with the same frames."""
    splits = []
    for split in source.manifest.datasets:
        if split.dataset in known:
            with suppress(DataError):  # its files are not needed for inference
                latest = (
                    hashing.hash_images_per_video(source, split).items()
                    & known[split.dataset].items()
                )
                names = {name for name, _ in latest}
                unchanged = tuple(video for video in split.videos if video.name in names)
                splits.append(split.model_copy(update={"videos": unchanged}))
    return splits


def describe_progress(
    epoch: float, epochs: int, following: Sequence[str], *, ended: bool
) -> Progress:
    """Return the progress record after `epoch` of `epochs`, with the remaining stages."""
    return {"epoch": epoch, "epochs": epochs, "following": list(following), "ended": ended}


def describe_unfinished(saved: checkpoint.Checkpoint) -> str | None:
    """Return text such as `epoch 2 of 400` for unfinished training, else None."""
    recorded: Progress | None = saved.training.get("progress")
    if recorded is None:
        return None
    try:
        part = f"epoch {round(recorded['epoch'], 1):g} of {recorded['epochs']}"
        following = ", ".join(recorded["following"])
        if recorded["ended"] and not following:
            return None
    except (KeyError, TypeError) as error:
        raise WeightsError(f"{saved.file}: corrupt record of its progress.") from error
    part = f"stage {saved.stage.name}" if recorded["ended"] else part
    return f"{part}, before {following}" if following else part
