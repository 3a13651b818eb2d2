"""Select the training and validation data of a stage from a manifest."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import numpy as np
import torch

from vsodpipe import models
from vsodpipe.datasets import mask_survey
from vsodpipe.datasets.masks import PLAIN, Reading
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.manifest import current, mask_reading
from vsodpipe.manifest.schema import Source, Split, require_flow
from vsodpipe.models import frozen, trained
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.runtime.devices import send
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store
from vsodpipe.stream import loader, transforms
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.readers import Files, Sample
from vsodpipe.train import stores
from vsodpipe.train.distributed import Distributed

if TYPE_CHECKING:  # which imports this module
    from vsodpipe.train.run_folder import Job


@dataclass(frozen=True)
class StageData:
    """Training and validation data of a stage."""

    datasets: tuple[str, ...]
    """Data sets of the recipe that are in the manifest."""
    lacking: tuple[str, ...]
    """Data sets of the recipe that are missing in the manifest."""
    source: Source
    """The whole manifest."""
    training: Source
    """The manifest without held-out videos."""
    validation: tuple[Split, ...]
    """Validation data; empty if the manifest has none."""
    left_out: tuple[str, ...] = ()
    """Usable data sets of the manifest that are not in the recipe."""
    held_out: frozenset[tuple[str, str]] = frozenset()
    """(dataset, video) of the training videos that serve for validation."""


def as_read(model: str, stage: Stage) -> Stage:
    """Return `stage` with the inputs that training reads: `TRAINS_ON` of the model, if any."""
    trains_on = getattr(models.load(model), "TRAINS_ON", stage.data.inputs)
    inputs = trains_on(stage) if callable(trains_on) else trains_on
    return replace(stage, data=replace(stage.data, inputs=inputs))


def stage_data(stage: Stage, source: Source, *, strict: bool = False) -> StageData:
    """Return the data of `stage` in a manifest.

    Raises DataError if the manifest has none of the recipe's data sets, or with `strict` not all of
    them, and if flow is missing.
    """
    named = stage.data.datasets or _train_splits(stage, source)
    datasets = tuple(name for name in named if name in source.names())
    lacking = tuple(name for name in named if name not in source.names())
    if not datasets or (strict and lacking):
        needs = f"all of {', '.join(lacking)}" if datasets else f"one of {', '.join(lacking)}"
        raise DataError(
            f"{source.file}: stage {stage.name} needs {needs}; the manifest has "
            f"{', '.join(source.names())}. To train on these: {_remedy(stage, source)}"
        )
    training, validation = _validation(stage, source, datasets)
    splits = [source.split(name) for name in datasets]
    aux = stage.data.aux_inputs
    beside = {key: [s for s in splits if Files(source, s).holds(key)] for key in aux}
    if beside and not any(beside.values()):
        raise DataError(
            f"{source.file}: stage {stage.name} needs {', '.join(beside)} for its loss, but "
            f"{', '.join(datasets)} has none. To train without: --set data.aux_inputs=[]."
        )
    for split in (*splits, *validation):
        if loader.needs_flow(stage, split) or split in beside.get("flow", ()):
            require_flow(split, source.root)
    used = {*datasets, *(split.dataset for split in validation)}
    left_out = tuple(
        split.dataset
        for split in source.manifest.datasets
        if split.split in ("train", None) and split.dataset not in used and _fits(stage, split)
    )
    held_out = frozenset(
        (split.dataset, video.name)
        for split in (validation if stage.validate.split == "train" else ())
        for video in split.videos
    )
    return StageData(datasets, lacking, source, training, validation, left_out, held_out)


def _train_splits(stage: Stage, source: Source) -> tuple[str, ...]:
    """Return the default training data: the train splits, or else data without splits."""
    splits = source.manifest.datasets
    for kind in ("train", None):
        if names := tuple(split.dataset for split in splits if split.split == kind):
            return names
    raise DataError(
        f"{source.file}: has no train split, only {', '.join(source.names())}. Choose the "
        f"training data: {_remedy(stage, source)}"
    )


def _remedy(stage: Stage, source: Source) -> str:
    """Return the command-line option that selects the usable data of a manifest."""
    fit = [s for s in source.manifest.datasets if _fits(stage, s)] or source.manifest.datasets
    return _option([s.dataset for s in fit if s.split == "train"] or [s.dataset for s in fit])


def _fits(stage: Stage, split: Split) -> bool:
    """Return whether a data set has the flow and masks that `stage` needs."""
    masked = any(frame.gt for video in split.videos for frame in video.frames)
    return (masked or not stage.data.labels) and (
        split.flow is not None or not loader.needs_flow(stage, split)
    )


def _option(names: Iterable[str]) -> str:
    return f"--set 'data.datasets={json.dumps(list(names))}'"


def _validation(
    stage: Stage, source: Source, here: tuple[str, ...]
) -> tuple[Source, tuple[Split, ...]]:
    choice = stage.validate.split
    if choice == "none":
        return source, ()
    if choice == "val":
        return source, tuple(s for s in source.manifest.datasets if s.split == "val")
    if choice != "train":
        return source, (source.split(choice),)
    held_out = {name: _held_out(source.split(name), stage) for name in here}
    every = source.manifest.datasets
    rest = tuple(_part(split, held_out.get(split.dataset, set()), False) for split in every)
    manifest = source.manifest.model_copy(update={"datasets": rest})
    validation = tuple(_part(source.split(name), names, True) for name, names in held_out.items())
    return replace(source, manifest=manifest), validation


def _held_out(split: Split, stage: Stage) -> set[str]:
    """Return the names of randomly held-out videos."""
    names = sorted(video.name for video in split.videos)
    if len(names) < 2:
        raise DataError(
            f"{split.dataset}: has only one video, so none can be held out for validation. "
            "Use --set validate.split=none."
        )
    count = max(1, round(stage.validate.held_out * len(names)))
    order = np.random.default_rng(stage.seed).permutation(len(names))
    return {names[i] for i in order[: min(count, len(names) - 1)]}


def _part(split: Split, names: set[str], inside: bool) -> Split:
    videos = tuple(video for video in split.videos if (video.name in names) == inside)
    return split.model_copy(update={"videos": videos})


def check_current(source: Source, stage_data: Sequence[StageData]) -> None:
    """Raise DataError if the manifest is outdated for the data in use."""
    names = {name for data in stage_data for name in data.datasets}
    names |= {split.dataset for data in stage_data for split in data.validation}
    local = [name for name in sorted(names) if current.at_hand(source, source.split(name))]
    current.check(source, local)


def describe(stage: Stage, data: StageData) -> list[str]:
    """Describe the training and validation data of a stage as lines of text."""
    beside = ", ".join(data.lacking)
    beside = f" (not in the manifest: {beside})" if beside else ""
    notes = [f"trains on {', '.join(data.datasets)}{beside}"]
    for key in stage.data.aux_inputs:
        splits = [data.training.split(name) for name in data.datasets]
        having = [s.dataset for s in splits if Files(data.training, s).holds(key)]
        notes.append(f"{key} for the loss: {', '.join(having) or 'none'}")
    if data.left_out:
        every = _option([*data.datasets, *data.left_out])
        notes.append(f"does not use {', '.join(data.left_out)}; to train on all: {every}")
    falls = stage.optim.step_epochs if stage.optim.schedule == "step" else ()
    if max(falls, default=0) >= stage.epochs:
        notes.append(
            f"optim.step_epochs={list(falls)} is after its {stage.epochs} epochs, so the learning "
            "rate will not drop there"
        )
    names = ", ".join(split.dataset for split in data.validation)
    if data.validation:
        use = f"best.pt is chosen on {names}"
        if stage.validate.split == "train":
            count = sum(len(split.videos) for split in data.validation)
            use = f"{count} videos of {names} are held out for validation"
        mean = ", with equal weight per data set" if len(data.validation) > 1 else ""
        notes.append(f"{use}{mean}{_spoilt(stage, data)}")
    elif stage.validate.split == "val":
        notes.append(
            "no validation data, so no best.pt; to hold out training videos: "
            "--set validate.split=train"
        )
    return [f"stage {stage.name}: {note}" for note in notes]


def tell_masks(stage: Stage, clips: Clips, data: StageData, reporter: Reporter) -> None:
    """Report how the masks of every data set are read and their share of foreground."""
    for reader in clips.readers if stage.data.labels else ():
        split = data.training.split(reader.dataset)
        if not isinstance(reader, Store):
            mask_reading.tell(split, data.training.root, reporter)
            continue
        annotated = reader.masked()
        chosen = images.spaced(annotated, mask_survey.FRAMES)
        shares = [float(np.mean(reader.read(*place, "gt"))) for place in chosen]
        reading = Reading.parse(split.masks) if split.masks else PLAIN
        exact = len(chosen) == len(annotated)
        survey = mask_survey.Survey(reading, float(np.mean(shares)), len(chosen), exact)
        mask_survey.say(split.dataset, [survey], reporter)


def _spoilt(stage: Stage, data: StageData) -> str:
    """Return a warning in brackets if the validation data is unsuitable."""
    source, faults = data.training, []
    videos = {name: trained.videos(source, source.split(name)) for name in data.datasets}
    training = [source.split(name) for name in data.datasets]
    copies = 0
    shared_frames = 0
    for split in data.validation:
        whole = trained.common(videos, source, split)
        counts = trained.count_shared_frames(source, training, split)
        copies += len(whole)
        shared_frames += sum(count for name, count in counts.items() if name not in whole)
    validation = [video for split in data.validation for video in split.videos]
    frames = sum(len(video.frames) for video in validation)
    shared = [f"{copies} of {len(validation)} videos"] if copies else []
    if shared_frames:
        shared.append(f"{shared_frames} {'more' if copies else f'of {frames}'} frames")
    if shared:
        faults.append(f"{' and '.join(shared)} are also training data, so its scores mean little")
    if stage.validate.split != "train" and any(split.split == "test" for split in data.validation):
        faults.append("this is test data, so its test scores will be biased")
    return f" ({'; '.join(faults)})" if faults else ""


def clips(
    stage: Stage,
    data: StageData,
    job: Job,
    ranks: Distributed,
    reporter: Reporter,
    *,
    encoder: torch.nn.Module | None = None,
    avoid_stores: bool = False,
) -> Clips:
    """Return the share of training clips of this process; see `stores.open_readers` for the rest.

    For a GPU they stay uint8 until they are on the device, which saves three quarters of the copy.
    """
    if job.device != "cpu" and stage.data.without_flow != "zero":
        stage = replace(stage, data=replace(stage.data, uint8=True))
    readers = stores.open_readers(
        job, stage, data.source, data.datasets, reporter, encoder=encoder, avoid_stores=avoid_stores
    )
    # files are listed without the held-out videos; a store has them all
    readers = [
        Files(data.training, data.training.split(r.dataset)) if isinstance(r, Files) else r
        for r in readers
    ]
    # the store that is a manifest's root may hold more videos than the manifest lists
    listed = {(s.dataset, video.name) for s in data.source.manifest.datasets for video in s.videos}
    unlisted = {(reader.dataset, video) for reader in readers for video in reader.videos} - listed
    weights = [data.training.split(name).weight or 1.0 for name in data.datasets]
    return Clips(
        readers,
        stage,
        weights,
        rank=ranks.rank,
        world=ranks.world,
        held_out=data.held_out | unlisted,
    )


def on_device(batch: Sample, device: torch.device, model: str, data: Data) -> Sample:
    """Move the batch to `device`, with float pictures, as network `model` expects it.

    `annotated` holds the numbers of the frames with a mask. They are counted here, on the host,
    because counting them on a GPU would make the host wait. `flipped` stays on the host.
    """
    sent = {k: send(v, device) for k, v in batch.items() if torch.is_tensor(v) and k != "flipped"}
    sent |= {key: value.float() for key, value in frozen.select_features(sent).items()}
    sample = loader.fed(model, {**batch, **transforms.to_float(sent, data)})
    return {**sample, "annotated": send(batch["valid"].flatten().nonzero()[:, 0], device)}


def parts(batch: Sample, count: int) -> list[tuple[float, Sample]]:
    """Split a batch into up to `count` parts, each with its share of the samples."""
    total = len(batch["key"])
    size = -(-total // min(count, total))
    return [
        (len(batch["key"][i : i + size]) / total, {k: v[i : i + size] for k, v in batch.items()})
        for i in range(0, total, size)
    ]
