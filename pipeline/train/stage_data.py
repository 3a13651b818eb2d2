"""Select the datasets of a training stage (`select_data`), and open them (`open_clips`).

Nothing here packs: `open_clips` gets its stores from `packing.py`. *Aux inputs* are read only by
the loss.
"""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

import numpy as np
import torch

from vsodpipe import models
from vsodpipe.curate import hold_out
from vsodpipe.errors import DataError
from vsodpipe.manifest.layouts.table import ALIASES
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import Source
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.models.data_hooks import NO_HOOKS, DataHooks
from vsodpipe.models.recipe import Stage
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.cores import measure_free_memory
from vsodpipe.runtime.launcher import read_launch
from vsodpipe.runtime.progress import SilentReporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.stats.leaks import RelatedVideos
from vsodpipe.stats.recordings import name_recording
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.store.shards import JPEG_SETTINGS
from vsodpipe.stream import loader
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.reading.decoded_frames import RememberingReader, count_decoded_bytes
from vsodpipe.stream.reading.readers import FileReader, Reader
from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.train.checks import check_inputs, check_stored_maps
from vsodpipe.train.settings import Job, StageData

HeldOut = Mapping[str, Collection[str]]
"""Dataset -> the names of its validation videos."""
DECODED_MEMORY_SHARE = 0.25
"""Share of a machine's free memory in which its ranks keep the decoded frames of JPEG stores. A
dataset is kept whole or not at all."""


def select_data(
    stage: Stage, source: Source, *, strict: bool = False, held_out: HeldOut | None = None
) -> StageData:
    """Return the data of `stage` in a manifest. `held_out` fixes its validation videos.

    Raises DataError if the manifest has none of the recipe's datasets, or with `strict` not all of
    them, and if flow is missing.
    """
    recipe_datasets = stage.data.datasets or _find_train_splits(stage, source)
    datasets = list_datasets(source, [name for name in recipe_datasets if name in source.names()])
    lacking = list_lacking(recipe_datasets, source.names())
    if not datasets or (strict and lacking):
        needs = f"all of {', '.join(lacking)}" if datasets else f"one of {', '.join(lacking)}"
        raise DataError(
            f"{source.file}: stage {stage.name} needs {needs}; the manifest has "
            f"{', '.join(source.names())}. To train on these: {_propose_datasets(stage, source)}"
        )
    training, validation = split_off_validation(stage, source, datasets, held_out)
    check_inputs(stage, datasets, validation)
    used_names = {dataset.name for dataset in (*datasets, *validation)}
    left_out = tuple(
        dataset
        for dataset in list_datasets(source)
        if dataset.split.split in ("train", None) and dataset.name not in used_names
    )
    return StageData(stage, tuple(training), tuple(datasets), tuple(validation), left_out, lacking)


def list_lacking(wanted: Collection[str], present: Collection[str]) -> tuple[str, ...]:
    """Return the `wanted` datasets that are not `present`.

    A recipe may name a published folder, such as TrainSet_Flow, beside the datasets in it. A
    manifest has that data under either name, so each stands for the other.
    """
    found = {name for name in wanted if name in present}
    parts = {part for name in found for part in ALIASES.get(name, ())}
    folders = {name for name in wanted if found.intersection(ALIASES.get(name, ()))}
    return tuple(name for name in wanted if name not in found | parts | folders)


def open_clips(
    job: Job,
    data: StageData,
    stores: Mapping[str, Store],
    hooks: DataHooks = NO_HOOKS,
    saved: Checkpoint | None = None,
) -> Clips:
    """Return the training samples of this rank. Datasets that are not in `stores` give their files.

    For a GPU, images stay uint8 until they are on the device, which saves 3/4 of the copy. A run
    that resumes from `saved` keeps its way of shuffling; see `shuffle_in_lanes`.
    """
    stage = data.stage
    if job.device != "cpu":
        stage = replace(stage, data=replace(stage.data, uint8=True))
    readers: list[Reader] = []
    # On a CPU, the network takes far longer than decoding, and needs the memory itself.
    spare_bytes = 0 if job.device == "cpu" else _measure_spare_memory()
    for dataset, whole in zip(data.training, data.whole_training, strict=True):
        if dataset.name not in stores:  # files are listed without the held-out videos
            readers.append(FileReader(dataset))
            continue
        store = view.select_frames(stores[dataset.name], whole.split)
        if store.codec("img") in JPEG_SETTINGS and count_decoded_bytes(store) <= spare_bytes:
            spare_bytes -= count_decoded_bytes(store)
            readers.append(RememberingReader(store))
        else:
            readers.append(StoreReader(store))
    check_stored_maps(stage, data.whole_training, readers)
    weights = [dataset.split.weight or 1.0 for dataset in data.training]
    return Clips(
        readers,
        stage,
        weights,
        rank=job.ranks.rank,
        world=job.ranks.world,
        held_out=data.held_out,
        has_lanes=saved is None or bool(saved.provenance.get("has_lanes")),
        may_pin=torch.device(job.device).type == "cuda",
        hooks=hooks,
        is_resumed=saved is not None,
    )


def _measure_spare_memory() -> int:
    """Return the bytes that this process may fill with decoded frames."""
    return int(DECODED_MEMORY_SHARE * measure_free_memory() / read_launch().local_processes)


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

    This only applies to the losses that skip these pixels: the default one, and those of the
    built-in networks, except where an `objective` makes its own samples from still images.
    """
    data = stage.data
    is_read = "ignore" in (*data.inputs, *data.aux_inputs)
    module = models.load(model)
    keeps_samples = "flow" in data.inputs or not hasattr(module, "objective")
    skips_void = keeps_samples and model in models.list_built_in()
    if is_read or not (skips_void or getattr(module, "has_default_loss", False)):
        return stage
    recipe_datasets = data.datasets or _find_train_splits(stage, source)
    datasets = (dataset for dataset in list_datasets(source) if dataset.name in recipe_datasets)
    if not any(FileReader(dataset).holds("ignore") for dataset in datasets):
        return stage
    return replace(stage, data=replace(data, aux_inputs=(*data.aux_inputs, "ignore")))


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
    return spell_options(set=format_datasets_setting(split.dataset for split in training))


def _is_usable(stage: Stage, split: Split) -> bool:
    """Return whether a dataset has the flow and masks that `stage` needs."""
    if stage.data.labels and not split.has_any("gt"):
        return False
    return split.flow is not None or not loader.needs_flow(stage, split)


def split_off_validation(
    stage: Stage, source: Source, datasets: list[Dataset], held_out: HeldOut | None = None
) -> tuple[list[Dataset], list[Dataset]]:
    """Return the datasets to train on, and those to validate on.

    The recipe key `validate.split` decides: "none", "val" (the val splits of the manifest), "train"
    (random recordings of `datasets`), or the name of a dataset. If `held_out` has videos, exactly
    those are validated on.
    """
    choice = stage.validate.split
    if choice == "none":
        return datasets, []
    if choice != "train":
        if choice == "val":
            candidates = [other for other in list_datasets(source) if other.split.split == "val"]
        else:
            candidates = [Dataset.from_name(source, choice)]
        return datasets, _select_named(candidates, held_out) if held_out else candidates
    held_out = held_out or _sample_held_out(datasets, stage)
    training = []
    for dataset in datasets:
        names = set(held_out.get(dataset.name, ()))
        training.append(dataset.select_videos([v for v in dataset.videos if v.name not in names]))
    return training, _select_named(datasets, held_out)


def _select_named(datasets: Sequence[Dataset], held_out: HeldOut) -> list[Dataset]:
    """Return the parts of `datasets` that `held_out` names, each once, and none that is empty."""
    parts = {}
    for dataset in datasets:
        names = set(held_out.get(dataset.name, ()))
        if videos := [video for video in dataset.videos if video.name in names]:
            parts[dataset.name] = dataset.select_videos(videos)
    return list(parts.values())


def is_unusable_still_dataset(stage: Stage, split: Split) -> bool:
    """Return whether a dataset of still images is unusable because `stage` needs flow.

    Still images are usable if the recipe substitutes zero flow, or if zero vectors were written.
    """
    data = stage.data
    has_zero_vectors = data.needs_vectors and split.flow is not None  # from `flow --tail zero`
    needs_real_flow = data.takes_flow and data.without_flow != "zero"
    return needs_real_flow and not has_zero_vectors and split.is_still


def format_datasets_setting(names: Iterable[str]) -> str:
    """Return the recipe setting that chooses these training sets."""
    return f"data.datasets={json.dumps(list(names), ensure_ascii=False)}"


def _sample_held_out(datasets: Sequence[Dataset], stage: Stage) -> HeldOut:
    """Draw the validation videos. As with `--hold-out`, a recording stays on one side."""
    splits = list({dataset.name: dataset.split for dataset in datasets}.values())
    splitter = hold_out.Splitter(splits, RelatedVideos([], [], []))
    drawn = {split.dataset: _draw_whole_videos(split, stage) for split in splits}
    settings = hold_out.HoldOut(stage.validate.held_out, stage.seed)
    try:
        return splitter.choose_all(settings, SilentReporter(), drawn)
    except DataError as error:
        raise DataError(
            f"{str(error).removesuffix('.')}: {spell_options(set='validate.split=none')}"
        ) from error


def _draw_whole_videos(split: Split, stage: Stage) -> hold_out.Sides:
    """Return a random side for each whole video. Later pieces of a recording follow the first."""
    names = sorted(video.name for video in split.videos)
    if len(names) < 2:
        raise DataError(
            f"{split.dataset}: has only one video, so none can be held out for validation. Use "
            f"{spell_options(set='validate.split=none')}."
        )
    count = max(1, round(stage.validate.held_out * len(names)))
    order = np.random.default_rng(stage.seed).permutation(len(names))
    chosen = {names[i] for i in order[: min(count, len(names) - 1)]}
    whole_names = sorted(video.name for video in split.videos if not video.extent.is_segment)
    firsts = {name_recording(split.original_name, name): name for name in reversed(whole_names)}
    deciding_names = firsts.values() if len(firsts) > 1 else whole_names
    return hold_out.Sides({name: name in chosen for name in deciding_names})
