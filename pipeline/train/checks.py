"""What stops a training: missing or outdated inputs, a useless schedule, unequal nodes, and NaN.

Nothing here affects the weights, so a first reading can skip this file.
"""

import json
import math
from collections.abc import Sequence

import torch
from torch import nn

from vsodpipe import __version__, attribute_names, models, record_files
from vsodpipe.arrays import SOFT_MASKS, is_sparse_key
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.errors import DataError, UsageError, VsodpipeError, counted, shell
from vsodpipe.flows.records.remedy import format_flow_remedy
from vsodpipe.io.files import shorten_location, write_bytes
from vsodpipe.manifest import mask_encodings
from vsodpipe.models import contract, data_hooks, recipe
from vsodpipe.models.optimisers import SCHEDULES
from vsodpipe.models.recipe import Stage
from vsodpipe.provenance import readings
from vsodpipe.provenance.outdated import require_current
from vsodpipe.resolve.choice import choose_store
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.differences import Kind, StoreRequirements
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store.reader import Store
from vsodpipe.stream import loader
from vsodpipe.stream.reading.readers import FileReader, Reader, Sample, find_sparse_maps
from vsodpipe.train.distributed import check_agreement
from vsodpipe.train.settings import Job, Position, StageData, StageRun
from vsodpipe.train.state import MIN_LOSS_SCALE, TrainState

MAX_INITIAL_SHARE = 0.9
"""The share of the initial weights in the final moving average above which a run is refused."""


def check_inputs(stage: Stage, training: Sequence[Dataset], validation: Sequence[Dataset]) -> None:
    """Raise DataError if the datasets lack an array that the network or the loss reads."""
    readers = [FileReader(dataset) for dataset in training]
    aux_inputs = stage.data.aux_inputs
    sparse_keys = filter(is_sparse_key, (*stage.data.inputs, *aux_inputs))
    refuse_attributes(training, [k for k in sparse_keys if not any(r.provides(k) for r in readers)])
    # Called only for the errors that they raise.
    find_sparse_maps(readers, aux_inputs, optional=aux_inputs)
    find_sparse_maps([*readers, *map(FileReader, validation)], stage.data.inputs)
    providers_by_key = {
        key: [reader.origin for reader in readers if reader.provides(key)] for key in aux_inputs
    }
    if providers_by_key and not any(providers_by_key.values()):
        names = ", ".join(dataset.name for dataset in training)
        raise DataError(
            f"{training[0].source.file}: stage {stage.name} needs {', '.join(providers_by_key)} "
            f"for its loss, but {names} has none. To train without: "
            f"{spell_options(set='data.aux_inputs=[]')}."
        )
    for dataset in (*training, *validation):
        if loader.needs_flow(stage, dataset.split) or dataset in providers_by_key.get("flow", ()):
            _require_flow(dataset)


def check_hooks(job: Job, data_by_stage: Sequence[StageData], network: nn.Module) -> None:
    """Raise UsageError if an own `network` has a hook or an argument that would go unused."""
    if not models.is_own(job.model):
        return
    model = models.load(job.model)
    for problem in getattr(model, "list_unused_names", list)():
        raise UsageError(problem)
    data_hooks.refuse_unused_hooks(job.model, network, job.stages[0])
    # An argument such as `label=None` would keep its default, whatever the data has.
    functions = (network, getattr(model, "criterion", None), getattr(model, "objective", None))
    names = [
        name
        for function in functions
        if function is not None
        for name in contract.list_optional_arguments(function)
    ]
    refuse_attributes([dataset for data in data_by_stage for dataset in data.training], names)


def refuse_attributes(datasets: Sequence[Dataset], keys: Sequence[str]) -> None:
    """Raise UsageError if one of the `keys` that a network asks for is an attribute."""
    for key in keys:
        name = key.removeprefix(attribute_names.FLAG_PREFIX)
        for dataset in datasets:
            if _has_attribute(dataset, name):
                raise UsageError(
                    f"{name} is an attribute of {dataset.name}, and train and fit pass no "
                    "attributes to a network, its loss or its transform. Remove its use, or write "
                    "your own loop over a VideoDataset, as examples/classify_clips.py does."
                )


def _has_attribute(dataset: Dataset, name: str) -> bool:
    try:
        return name in dataset.read_attributes([name]).kinds
    except DataError:  # a damaged table must neither stop a training nor hide its error
        return False


def _require_flow(dataset: Dataset) -> None:
    """Raise DataError if a dataset has no flow files. The error names a store with flow, if any."""
    # Any readable store with flow is worth naming, whatever its other differences.
    need = StoreRequirements(
        ["flow_picture"], accepts=frozenset(Kind) - {Kind.LACKS, Kind.UNREADABLE}
    )
    flow_store = choose_store(dataset, need).store if dataset.split.flow is None else None
    if flow_store is not None:
        store = shorten_location(flow_store.url)
        remedy = format_flow_remedy(
            dataset.split.original_name, dataset.root, manifest=dataset.source.local_file
        )
        raise DataError(
            f"{dataset.name} has no flow files, but {store} has flow. Train on that store with "
            f"{spell_options(manifest=store)}, name it in vsodpipe manifest, or compute the "
            f"files. {remedy}"
        )
    dataset.require_flow()


def check_current(
    job: Job, stages: Sequence[StageData], reporter: Reporter, *, is_resumed: bool
) -> None:
    """Raise DataError if data in use is outdated. A resumed run keeps the data that it began with.

    Only rank 0 compares the sources. Each rank checks its own copy of the listed files.
    """
    names, keys = set(), set()
    for data in stages:
        names |= {dataset.name for dataset in (*data.training, *data.validation)}
        keys |= {*data.stage.data.input_arrays, *data.stage.data.aux_inputs}
        if data.stage.data.labels or data.validation:
            keys.add("gt")
    is_allowed = job.allow_outdated or is_resumed or not job.ranks.is_main
    datasets = list_datasets(job.source, sorted(names))
    require_current(datasets, keys, reporter.warn, allow_outdated=is_allowed)
    for dataset in datasets if "gt" in keys and not is_allowed else ():
        readings.require_recorded_reading(dataset)


def check_stored_maps(stage: Stage, datasets: Sequence[Dataset], readers: Sequence[Reader]) -> None:
    """Raise DataError if a map that the stage reads exists as files, but not in the store."""
    for reader, dataset in zip(readers, datasets, strict=True):
        for key in filter(is_sparse_key, (*stage.data.inputs, *stage.data.aux_inputs)):
            if FileReader(dataset).holds(key) and not reader.holds(key):
                command = shell("vsodpipe", "pack", dataset.source.file)
                raise DataError(f"the store of {dataset.name} has no {key} yet. Run: {command}")


def check_soft_masks_are_stored(dataset: Dataset, store: Store, reporter: Reporter) -> None:
    """Raise DataError if an earlier version of `pack` has binarised the soft masks of `dataset`."""
    if not (dataset.has_local_files and dataset.is_available()):
        reporter.say(
            f"note: an earlier version has packed {store.url}. If its mask files have grey levels, "
            "pack them again with --force to train on those."
        )
        return
    encoding = dataset.mask_encoding
    for file in mask_encodings.list_masks(dataset.videos, dataset.root):
        levels = mask_decoding.read_soft_mask(file, encoding)
        if ((levels > 0) & (levels < 255)).any():
            raise DataError(
                f"{store.url} only has binary masks, but the recipe has data.masks=soft, and "
                f"{shorten_location(file)} is soft. Pack the store again with --force, or use "
                f"{spell_options(set='data.masks=binary')}."
            )


def check_soft_masks_are_read(job: Job, dataset: Dataset, data: recipe.Data) -> None:
    """Raise UsageError if a store that is read frame by frame has grey levels that `data` wants."""
    if not (data.labels and data.masks == "soft" and dataset.source.store):
        return
    store = job.open_store(dataset.source.store.url)
    if SOFT_MASKS in store.arrays:
        raise UsageError(
            f"with data.source=files, {store.url} only gives binary masks, but the recipe has "
            f"data.masks=soft. Use {spell_options(set='data.source=store')}."
        )


def check_same_recipe(job: Job) -> None:
    """Raise UsageError on all ranks unless they have the same program, network and stages."""
    if job.ranks.world == 1:
        return
    program = {
        "vsodpipe": __version__,
        "network": job.model,
        "SHA-256 of its file": models.code(job.model).get("sha256"),
        "SHA-256 of its modules": models.code(job.model).get("modules_sha256"),
        "stages": ", ".join(stage.name for stage in job.stages),
    }
    remedy = "Start every node with the same command, version and files."
    check_agreement(job.ranks, "recipe", program, remedy)
    for stage in job.stages:
        values = recipe.to_dict(stage)
        values["network"].pop("backbone_weights", None)  # each node may keep them elsewhere
        check_agreement(job.ranks, f"recipe of stage {stage.name}", values, remedy)


def check_schedule(run: StageRun) -> None:
    """Raise UsageError if a stage would not decay, or is too short for its warm-up or its EMA."""
    stage = run.stage
    optim = stage.optim
    steps = run.clips.steps() * stage.epochs
    length = f"has only {counted(steps, 'step')}"
    warmup_steps = optim.count_warmup_steps(steps)
    if optim.min_lr > optim.lr and SCHEDULES[optim.schedule].uses_min_lr:
        problem = f"its learning rate would rise from {optim.lr:g} to its min_lr {optim.min_lr:g}"
        setting = f"optim.min_lr={optim.lr / 100:g}"
    elif steps <= warmup_steps:
        problem = f"{length}, so it would end within its warm-up of {warmup_steps}"
        setting = f"optim.warmup_steps={steps // 10}"
    elif stage.ema_from_start and stage.ema**steps > MAX_INITIAL_SHARE:
        problem = f"{length}, so its result would be {stage.ema**steps:.0%} the initial weights"
        setting = "ema_from_start=false"
    else:
        return
    raise UsageError(f"stage {stage.name}: {problem}. Use {spell_options(set=setting)}")


def check_loss(job: Job, state: TrainState, batch: Sample, position: Position, loss: float) -> None:
    """Raise VsodpipeError for a NaN or infinite loss, and list the samples in bad_batch.json."""
    if math.isfinite(loss):
        return
    stage = state.stage
    keys = ["/".join(key) for rank_keys in job.ranks.gather(batch["key"]) for key in rank_keys]
    file = job.run / record_files.BAD_BATCH
    details = {
        "stage": stage.name,
        "epoch": position.epoch,
        "step": position.step,
        "loss": str(loss),
    }
    if job.ranks.is_main:
        write_bytes(file, json.dumps({**details, "keys": keys}, indent=1).encode() + b"\n")
    remedy = _propose_remedy(job, state, has_stepped=position.epoch + position.step > 0)
    raise VsodpipeError(
        f"stage {stage.name}: the loss is {loss} for {keys[0]} (all samples: {file}). {remedy}"
    )


def check_weights(job: Job, state: TrainState) -> None:
    """Raise VsodpipeError if the weights are not finite, or if fp16 no longer updates them.

    Both can happen with a finite loss.
    """
    if state.scaler.get_scale() < MIN_LOSS_SCALE and not state.has_finite_gradients():
        raise VsodpipeError(
            f"stage {state.stage.name}: its steps are skipped, because the gradients in fp16 are "
            f"NaN or infinite. {_propose_remedy(job, state, has_stepped=True)}"
        )
    finite = [value.isfinite().all() for value in state.eval_network.state_dict().values()]
    if not torch.stack(finite).all():
        raise VsodpipeError(
            f"stage {state.stage.name}: the weights became NaN or infinite and are not saved. "
            f"{_propose_remedy(job, state, has_stepped=True)}"
        )


def _propose_remedy(job: Job, state: TrainState, *, has_stepped: bool) -> str:
    """Return the remedy for a NaN loss, which resuming would not fix."""
    if not has_stepped:  # so the learning rate is not the cause
        in_fp32 = (
            f", or start again with {spell_options(set='precision=fp32')}"
            if state.is_mixed_precision
            else ""
        )
        return f"This was the first step: check these frames and the initial weights{in_fp32}."
    lr_option = spell_options(set=f"optim.lr={state.stage.optim.lr / 3:.1g}")
    in_fp32 = f", or with {spell_options(set='precision=fp32')}" if state.is_mixed_precision else ""
    return (
        f"Start again with a lower learning rate, such as {lr_option}{in_fp32}; to keep its "
        f"weights, add --stage {state.stage.name} --init {shell(job.run)}."
    )
