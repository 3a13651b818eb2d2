"""Prepare the data of a training stage, for `train.loop`.

`select_data` picks the recipe's datasets from the manifest and checks them. `open_clips` opens
their files or stores, and `move_to_device` makes a batch ready for the network. A `Source` is an
open manifest, and a `Split` one of its datasets. *Aux inputs* are read only by the loss.
"""

from collections.abc import Container, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby

import torch

from vsodpipe import models
from vsodpipe.arrays import is_sparse_key
from vsodpipe.errors import DataError, shell
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest import freshness, hashing
from vsodpipe.manifest.schema import Source, Split, require_flow
from vsodpipe.models import data_hooks, frozen, layout
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.resolve.choice import open_dataset
from vsodpipe.resolve.differences import Kind, StoreRequirements
from vsodpipe.runtime.devices import copy_to_device
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import view
from vsodpipe.stream import loader, transforms
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.reading.file_reader import FileReader
from vsodpipe.stream.reading.readers import Reader, Sample, find_sparse_maps
from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.train.inputs import stores
from vsodpipe.train.inputs.splits import (
    StageData,
    format_datasets_option,
    is_unusable_still_dataset,
    split_off_validation,
)
from vsodpipe.train.parallel.distributed import Distributed
from vsodpipe.train.settings import Job


def apply_training_inputs(model: str, stage: Stage) -> Stage:
    """Return `stage` with the inputs that the network takes during training.

    A network's module may override the recipe's inputs with `TRAINS_ON`: a tuple of input names, or
    a function of the stage that returns them.
    """
    trains_on = getattr(models.load(model), "TRAINS_ON", stage.data.inputs)
    inputs = trains_on(stage) if callable(trains_on) else trains_on
    return replace(stage, data=replace(stage.data, inputs=inputs))


def add_ignored_pixels(model: str, stage: Stage, source: Source) -> Stage:
    """Add the aux input `ignore`, the mask of void pixels, if any training dataset has it.

    This only applies to networks with the default loss, which skips these pixels.
    """
    data = stage.data
    is_read = "ignore" in (*data.inputs, *data.aux_inputs)
    if is_read or not getattr(models.load(model), "has_default_loss", False):
        return stage
    recipe_datasets = data.datasets or _find_train_splits(stage, source)
    splits = (split for split in source.manifest.datasets if split.dataset in recipe_datasets)
    if not any(FileReader(source, split).holds("ignore") for split in splits):
        return stage
    return replace(stage, data=replace(data, aux_inputs=(*data.aux_inputs, "ignore")))


def select_data(stage: Stage, source: Source, *, strict: bool = False) -> StageData:
    """Return the data of `stage` in a manifest.

    Raises DataError if the manifest has none of the recipe's datasets, or with `strict` not all of
    them, and if flow is missing.
    """
    recipe_datasets = stage.data.datasets or _find_train_splits(stage, source)
    datasets = tuple(name for name in recipe_datasets if name in source.names())
    lacking = tuple(name for name in recipe_datasets if name not in source.names())
    if not datasets or (strict and lacking):
        needs = f"all of {', '.join(lacking)}" if datasets else f"one of {', '.join(lacking)}"
        raise DataError(
            f"{source.file}: stage {stage.name} needs {needs}; the manifest has "
            f"{', '.join(source.names())}. To train on these: {_propose_datasets(stage, source)}"
        )
    training, validation = split_off_validation(stage, source, datasets)
    _check_inputs(stage, source, datasets, validation)
    used_datasets = {*datasets, *(split.dataset for split in validation)}
    left_out = tuple(
        split.dataset
        for split in source.manifest.datasets
        if split.split in ("train", None) and split.dataset not in used_datasets
    )
    held_out: set[tuple[str, str]] = set()
    if stage.validate.split == "train":
        for split in validation:
            held_out.update((split.dataset, video.name) for video in split.videos)
    return StageData(datasets, lacking, source, training, validation, left_out, frozenset(held_out))


def _check_inputs(
    stage: Stage, source: Source, datasets: Sequence[str], validation: Sequence[Split]
) -> None:
    """Raise DataError if the datasets lack an array that the network or the loss reads."""
    splits = [source.split(name) for name in datasets]
    all_splits = [*splits, *validation]
    aux_inputs = stage.data.aux_inputs
    # Called only for the errors that they raise.
    find_sparse_maps(
        [FileReader(source, split) for split in splits], aux_inputs, optional=aux_inputs
    )
    find_sparse_maps([FileReader(source, split) for split in all_splits], stage.data.inputs)
    providers_by_key = {}
    for key in aux_inputs:
        providers_by_key[key] = [
            split for split in splits if FileReader(source, split).provides(key)
        ]
    if providers_by_key and not any(providers_by_key.values()):
        raise DataError(
            f"{source.file}: stage {stage.name} needs {', '.join(providers_by_key)} for its loss, "
            f"but {', '.join(datasets)} has none. To train without: --set data.aux_inputs=[]."
        )
    for split in all_splits:
        if loader.needs_flow(stage, split) or split in providers_by_key.get("flow", ()):
            _require_flow(source.of(split), split)


def _require_flow(source: Source, split: Split) -> None:
    """Raise DataError if a dataset has no flow files. The error names a store with flow, if any."""
    # Any readable store with flow is worth naming, whatever its other differences.
    need = StoreRequirements(
        ["flow_picture"], accepts=frozenset(Kind) - {Kind.LACKS, Kind.UNREADABLE}
    )
    flow_store = open_dataset(source, split, need).store if split.flow is None else None
    if flow_store is not None:
        store = shorten_location(flow_store.url)
        remedy = format_flow_remedy(split.original_name, source.root, manifest=source.local_file)
        raise DataError(
            f"{split.dataset} has no flow files, but {store} has flow. Train on that store with "
            f"{shell('--manifest', store)}, name it in vsodpipe manifest, or compute the files. "
            f"{remedy}"
        )
    require_flow(split, source.root, source.local_file)


def _find_train_splits(stage: Stage, source: Source) -> tuple[str, ...]:
    """Return the names of the default training sets: the train splits, else those without a split.

    Raises DataError if there are neither.
    """
    splits = source.manifest.datasets
    for split_name in ("train", None):
        candidates = [split for split in splits if split.split == split_name]
        # still images have no flow, so a stage that needs it takes the videos among them
        with_flow = [s for s in candidates if not is_unusable_still_dataset(stage, s)]
        if candidates:
            return tuple(split.dataset for split in with_flow or candidates)
    raise DataError(
        f"{source.file}: has no train split, only {', '.join(source.names())}. Choose the "
        f"training data: {_propose_datasets(stage, source)}"
    )


def _propose_datasets(stage: Stage, source: Source) -> str:
    """Return the command-line option that selects the usable data of a manifest."""
    splits = source.manifest.datasets
    usable = [split for split in splits if _is_usable(stage, split)] or splits
    training = [split for split in usable if split.split == "train"] or usable
    return format_datasets_option(split.dataset for split in training)


def _is_usable(stage: Stage, split: Split) -> bool:
    """Return whether a dataset has the flow and masks that `stage` needs."""
    if stage.data.labels and not split.has_any("gt"):
        return False
    return split.flow is not None or not loader.needs_flow(stage, split)


def check_current(source: Source, stages: Sequence[StageData]) -> None:
    """Raise DataError if the manifest is outdated for the data in use."""
    names = {name for data in stages for name in data.datasets}
    names |= {split.dataset for data in stages for split in data.validation}
    available_names = [
        name for name in sorted(names) if hashing.is_data_available(source, source.split(name))
    ]
    freshness.check_up_to_date(source, available_names)


def open_clips(
    stage: Stage,
    data: StageData,
    job: Job,
    ranks: Distributed,
    reporter: Reporter,
    *,
    encoder: torch.nn.Module | None = None,
    from_files: Container[str] = (),
    has_lanes: bool = True,
) -> Clips:
    """Open the training data of a stage, and return the samples of this rank.

    For a GPU, images stay uint8 until they are on the device, which saves 3/4 of the copy.

    Args:
        stage: The stage of the recipe.
        data: Its datasets, from `select_data`.
        job: The settings of the run.
        ranks: The rank of this process and the world size.
        reporter: Receives progress and notes.
        encoder: The frozen encoder; required if the recipe caches features.
        from_files: Datasets that a resumed run must keep reading as image files.
        has_lanes: Whether to shuffle as in `stream.sampling.lanes`. False keeps the sample order of
            a run that an earlier version has started.
    """
    hooks = data_hooks.get_data_hooks(job.model, stage)
    if job.device != "cpu" and stage.data.without_flow != "zero":
        stage = replace(stage, data=replace(stage.data, uint8=True))
    open_stores = partial(
        stores.open_stores,
        job,
        stage,
        reporter=reporter,
        encoder=encoder,
        from_files=from_files,
    )
    splits = [data.source.split(name) for name in data.datasets]
    readers: list[Reader] = []
    # Whether to read stores or files is decided per data root.
    for _, group in groupby(splits, lambda split: data.source.of(split).root):
        root_splits = list(group)
        names = tuple(split.dataset for split in root_splits)
        if root_stores := open_stores(data.source.of(root_splits[0]), names):
            for store, split in zip(root_stores, root_splits, strict=True):
                readers.append(StoreReader(view.select_frames(store, split)))
        else:  # files are listed without the held-out videos; a store has them all
            readers += [FileReader(data.training, data.training.split(name)) for name in names]
    _check_stored_maps(stage, data.source, splits, readers)
    weights = [data.training.split(name).weight or 1.0 for name in data.datasets]
    return Clips(
        readers,
        stage,
        weights,
        rank=ranks.rank,
        world=ranks.world,
        held_out=data.held_out,
        has_lanes=has_lanes,
        may_pin=torch.device(job.device).type == "cuda",
        hooks=hooks,
    )


def _check_stored_maps(
    stage: Stage, source: Source, splits: Sequence[Split], readers: Sequence[Reader]
) -> None:
    """Raise DataError if a map that the stage reads exists as files, but not in the store."""
    for reader, split in zip(readers, splits, strict=True):
        for key in filter(is_sparse_key, (*stage.data.inputs, *stage.data.aux_inputs)):
            if FileReader(source, split).holds(key) and not reader.holds(key):
                command = shell("vsodpipe", "pack", source.file)
                raise DataError(f"the store of {split.dataset} has no {key} yet. Run: {command}")


def move_to_device(batch: Sample, device: torch.device, model: str, data: Data) -> Sample:
    """Move the batch to `device`, with float images, as network `model` expects it.

    The added key `annotated` has the indices of the frames with a mask. They are found on the CPU,
    because `nonzero` on a GPU would block. The key `flipped` stays on the CPU.
    """
    tensors = {
        k: copy_to_device(v, device)
        for k, v in batch.items()
        if torch.is_tensor(v) and k != "flipped"
    }
    tensors |= {key: value.float() for key, value in frozen.select_features(tensors).items()}
    inputs = layout.lay_out_inputs(model, transforms.to_float(tensors, data))
    # (B, T, ...) -> (B*T, ...) if the network takes single frames
    sample = loader.to_network_input(model, {**batch, **inputs})
    annotated_indices = batch["valid"].flatten().nonzero()[:, 0]
    return {**sample, "annotated": copy_to_device(annotated_indices, device)}
