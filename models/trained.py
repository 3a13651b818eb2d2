"""Training data and progress of a checkpoint.

`vsodpipe train` saves both in every checkpoint as plain values: the videos in its
`TrainingProvenance`, and a `Progress` in `training["progress"]`.
"""

import hashlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypedDict

import torch
from torch import Tensor

from vsodpipe import models, record_files
from vsodpipe.errors import UsageError, VsodpipeError, WeightsError, few
from vsodpipe.io import derived
from vsodpipe.io.text import read_toml
from vsodpipe.models import checkpoint, recipe, weights_io
from vsodpipe.models.provenance import SegmentExtents, VideoHashes
from vsodpipe.runtime.python_call import name_option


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


def read_training_videos(files: Sequence[Path]) -> tuple[dict[str, VideoHashes], SegmentExtents]:
    """Return dataset -> videos that the weights in `files` were trained on, and their segments."""
    merged: dict[str, dict[str, Any]] = {"trained_on": {}, "segments": {}}
    for file in files:
        content = weights_io.load(file)
        provenance = content.get("provenance") if isinstance(content, Mapping) else None
        for key, by_dataset in merged.items():
            recorded = provenance.get(key) if isinstance(provenance, Mapping) else None
            for datasets in recorded.values() if isinstance(recorded, Mapping) else ():
                for dataset, videos in datasets.items():
                    by_dataset.setdefault(dataset, {}).update(videos)
    return merged["trained_on"], merged["segments"]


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


def _read_edited_recipe(saved: checkpoint.Checkpoint) -> dict[str, Any] | None:
    """Return the stage in the `recipe.toml` of a run; empty if it is invalid, None without one."""
    file = saved.file.parent.parent / record_files.RECIPE
    is_of_run = saved.file.parent.name == "checkpoints" and saved.provenance and file.is_file()
    if not is_of_run or saved.trained_as or saved.model not in models.names():
        return None
    try:
        table = read_toml(file)[saved.stage.name]
        return recipe.to_dict(recipe.stage_from_dict(table, models.load(saved.model).Options))
    except VsodpipeError, KeyError, TypeError:
        return {}


def describe_edited_recipe(saved: checkpoint.Checkpoint) -> str:
    """Return the keys in which `recipe.toml` of a run differs from the recipe in its checkpoint."""
    edited = _read_edited_recipe(saved)
    trained = recipe.to_dict(saved.stage)
    return "" if edited is None else few(derived.list_changed_keys(trained, edited))


def check_inference_recipe(saved: checkpoint.Checkpoint) -> None:
    """Raise UsageError if `recipe.toml` of a run has an edit that may be meant for inference.

    Inference follows the recipe in the checkpoint. Other edits can only be for the next training.
    """

    def select_keys(stage: Mapping[str, Any]) -> dict[str, Any]:
        keys = ("size", "keep_shape", "resize", "predict_frames")
        return {"maps": stage["maps"], **{key: stage["data"][key] for key in keys}}

    if not (stage := _read_edited_recipe(saved)):
        return
    trained, edited = select_keys(recipe.to_dict(saved.stage)), select_keys(stage)
    keys = derived.list_changed_keys(trained, edited)
    if changes := [derived.describe_change(key, trained, edited) for key in keys]:
        raise UsageError(
            f"{saved.file.parent.parent / record_files.RECIPE}: was edited, but inference follows "
            f"the recipe in the checkpoint, with {few(changes)}. Undo the edit. To train with it, "
            f"pass a copy as {name_option('recipe')} to a new run."
        )
