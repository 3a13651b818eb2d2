"""What a training tells the user about its data and network: notes, warnings and advice.

Nothing here affects the weights, so a first reading can skip this file.
"""

import math
from collections.abc import Sequence
from contextlib import suppress

import torch
from torch import nn

from vsodpipe import models
from vsodpipe.errors import DataError, counted, few, shell
from vsodpipe.manifest.mask_encodings import sample_annotated_frames
from vsodpipe.models import variants
from vsodpipe.models.optimisers import find_group, find_group_module
from vsodpipe.models.provenance import TrainingProvenance
from vsodpipe.models.recipe import Data, Optim, Stage
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.runtime import torch_precision
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.score.dataset_names import NON_TEST_SPLITS
from vsodpipe.store.reader import Store
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.sampling.shard_window import REMOTE_WINDOW
from vsodpipe.train.overview import format_overview
from vsodpipe.train.run_provenance import account_for_datasets, find_changed_data
from vsodpipe.train.settings import Job, Position, StageData, StageRun
from vsodpipe.train.stage_data import (
    format_datasets_setting,
    is_unusable_still_dataset,
    list_lacking,
)
from vsodpipe.train.state import TrainState, find_updating_layers, lacks_precision

FEW_LABELS = 5000
"""Annotated frames below which a pretrained variant is proposed instead of the full network. With
the 2,079 of DAVIS-2016, that of DBSNet has the higher J in docs/benchmarks.md."""
WATCHED_STEPS = 3
"""Steps after which a parameter must have had a gradient; a branch may be skipped in some."""


def review_new_run(job: Job, data: Sequence[StageData], reporter: Reporter) -> None:
    """Say what the user may want to change before the run has cost any time."""
    report_missing_datasets(job, data, reporter)
    propose_fine_tuning(job, data[0], reporter)
    _note_unused_void(job, data, reporter)
    _propose_tf32(job, reporter)
    _review_cpu_bf16(job, reporter)


def _note_unused_void(job: Job, data: Sequence[StageData], reporter: Reporter) -> None:
    """Say once if a sample of the masks has void pixels, which the loss does not get."""
    names: set[str] = set()
    for stage_data in data:
        settings = stage_data.stage.data
        if settings.labels and "ignore" not in (*settings.inputs, *settings.aux_inputs):
            names.update(stage_data.datasets)
    with_void = []
    for dataset in list_datasets(job.source, sorted(names)) if job.ranks.is_main else ():
        with suppress(DataError):  # the files may be gone once they are packed
            frames = sample_annotated_frames(dataset.split)[0] if "ignore" in dataset.maps else []
            if any(dataset.read_void(frame) is not None for frame in frames):
                with_void.append(dataset.name)
    if with_void:
        reporter.say(
            f"note: the loss of {job.model} knows no void, so the void pixels of {few(with_void)} "
            "count as background."
        )


def report_finished_run(
    job: Job, data: Sequence[StageData], provenance: TrainingProvenance, reporter: Reporter
) -> None:
    if changed := find_changed_data(data, provenance):
        reporter.warn(f"frames or masks of {few(changed)} have changed since this run.")
    reporter.say(f"{job.run} is finished. To train again, choose another run folder.")


def announce_resuming(job: Job, start: Position, reporter: Reporter) -> None:
    reporter.say(
        f"{job.run}: continuing stage {job.stages[start.stage].name} at epoch "
        f"{start.epoch + 1}, step {start.step + 1}"
    )


def announce_stage(run: StageRun, state: TrainState) -> None:
    """Say what a stage trains on, and what it does that the user may not expect."""
    job = run.job
    stage = run.stage
    reporter = run.reporter
    for line in format_overview(run, state):
        reporter.say(line)
    if lacks_precision(state.device, stage.precision):
        reporter.warn(f"{state.device} has no {stage.precision}, so the run continues in fp32.")
    _note_late_drops(stage, reporter)
    is_built_in = not models.is_own(job.model)
    note = describe_changing_statistics(state.network, stage.optim, is_built_in=is_built_in)
    if note:
        reporter.say(f"stage {stage.name}: {note}")
    warn_of_narrow_batch_norm(run, state.network)
    if job.ranks.is_main:
        _warn_of_test_data(stage, run.data, reporter)
        _report_unused_datasets(run)
        report_masks(stage, run.clips, run.data, reporter)


def _propose_tf32(job: Job, reporter: Reporter) -> None:
    """Suggest precision tf32 if the job trains in fp32 on a GPU that supports tf32."""
    is_fp32 = any(stage.precision == "fp32" for stage in job.stages)
    if is_fp32 and torch_precision.has_tf32(torch.device(job.device)):
        reporter.say(
            "note: precision fp32 turns off the TF32 convolutions of this GPU, which PyTorch uses "
            f"by default. They are usually faster: {spell_options(set='precision=tf32')}"
        )


def _review_cpu_bf16(job: Job, reporter: Reporter) -> None:
    """Suggest bf16 for a full network on a CPU that has it, and warn where it is emulated."""
    if any(stage.precision == "bf16" for stage in job.stages):
        if job.ranks.is_main:
            torch_precision.warn_of_emulated_bf16(job.device)
        return
    # The small variants gain almost nothing, and the gain of other networks is unknown.
    full_stages = models.load(job.model).CHAIN if variants.name_cpu_stages(job.model) else ()
    is_full = any(stage.name in full_stages for stage in job.stages)
    if is_full and job.device == "cpu" and torch_precision.has_fast_cpu_bf16():
        reporter.say(
            f"note: this CPU has bf16 instructions, with which the full {job.model} usually trains "
            f"faster: {spell_options(set='precision=bf16')}"
        )


def _note_late_drops(stage: Stage, reporter: Reporter) -> None:
    drops = stage.optim.step_epochs if stage.optim.schedule == "step" else ()
    if max(drops, default=0) >= stage.epochs:
        reporter.say(
            f"stage {stage.name}: optim.step_epochs={list(drops)} is after its "
            f"{counted(stage.epochs, 'epoch')}, so the learning rate will not drop there"
        )


def report_missing_datasets(job: Job, data: Sequence[StageData], reporter: Reporter) -> None:
    """Say if the manifest has none of the datasets of the built-in stages."""
    built_in = models.stages(job.model)
    recipe_datasets: dict[str, None] = {}  # an ordered set
    for stage in job.stages:
        if stage.name in built_in:
            default_datasets = built_in[stage.name].data.datasets
            if stage.data.datasets in ((), default_datasets):  # not chosen by the user
                recipe_datasets |= dict.fromkeys(default_datasets)
    used_datasets = dict.fromkeys(name for stage_data in data for name in stage_data.datasets)
    lacking = ", ".join(list_lacking(recipe_datasets, used_datasets))
    if lacking and recipe_datasets.keys().isdisjoint(job.source.names()):
        reporter.say(
            f"note: the manifest has none of the recipe's datasets ({lacking}), so {job.model} "
            f"trains on {', '.join(used_datasets)}"
        )


def propose_fine_tuning(job: Job, data: StageData, reporter: Reporter) -> None:
    """Name the stage with pretrained weights, if the full network starts anew on few labels."""
    built_in = models.stages(job.model)
    names = [name for name in variants.name_cpu_stages(job.model) if built_in[name].pretrained]
    if job.init or not names or data.stage.name not in models.load(job.model).CHAIN:
        return
    videos = (video for dataset in data.training for video in dataset.videos)
    label_count = sum(int(video.list_present("gt").sum()) for video in videos)
    if label_count < FEW_LABELS:
        model = models.code(job.model).get("file", job.model)
        words = ("train", model, "--stage", names[0], "--manifest", job.source.file)
        reporter.say(  # not as a note, which would be held until the training runs
            f"stage {data.stage.name}: starts its decoder from random weights, with only "
            f"{counted(label_count, 'annotated frame')}. To fine-tune our pretrained small variant "
            f"instead, on a GPU too: {shell('vsodpipe', *words)}"
        )


def report_limited_repeats(run: StageRun) -> None:
    """Say if `steps_per_epoch` keeps a stage below its `min_steps`."""
    stage = run.stage
    steps = run.clips.steps() * stage.epochs
    if steps < stage.min_steps:
        settings = spell_options(set=["steps_per_epoch=0", f"min_steps={stage.min_steps}"])
        run.reporter.say(
            f"stage {stage.name}: has only {counted(steps, 'step')}, because steps_per_epoch "
            f"limits min_steps. For {stage.min_steps}, start a run with {settings}"
        )


def report_masks(stage: Stage, clips: Clips, data: StageData, reporter: Reporter) -> None:
    """Warn of unusual masks, and say how masks are read if no earlier command has."""
    if not stage.data.labels:
        return
    for reader, dataset in zip(clips.readers, data.training, strict=True):
        reader.report_masks(dataset.split, reporter, is_known=dataset.is_encoding_known())


def _warn_of_test_data(stage: Stage, data: StageData, reporter: Reporter) -> None:
    """Warn if a stage trains on test data, or chooses its checkpoint on it."""
    uses = [("trains on", data.training, "")]
    if stage.validate.split != "train":
        remedy = f" To avoid that, start a run with {spell_options(set='validate.split=train')}"
        uses.append((f"{stage.name}-best.pt is chosen on", data.validation, remedy))
    for use, datasets, remedy in uses:
        if names := [d.name for d in datasets if d.split.split not in (None, *NON_TEST_SPLITS)]:
            reporter.warn(
                f"stage {stage.name}: {use} {', '.join(names)} (this is test data, so its test "
                f"scores will be biased).{remedy}"
            )


def _report_unused_datasets(run: StageRun) -> None:
    """Say why a dataset gives no samples. That is a warning, unless the recipe omits it."""
    stage = run.stage
    data = run.data
    reporter = run.reporter
    usages = account_for_datasets(stage, data, run.clips)
    reasons = {name: usage["left_out"] for name, usage in usages.items() if "left_out" in usage}
    unnamed = [dataset.name for dataset in data.left_out] if stage.data.datasets else []
    if unnamed:
        reason = reasons[unnamed[0]] if len(unnamed) == 1 else _explain_unnamed(stage, data)
        reporter.say(f"stage {stage.name}: does not use {', '.join(unnamed)}: {reason}")
    names_by_reason: dict[str, list[str]] = {}
    for name, reason in reasons.items():
        if name not in unnamed:
            names_by_reason.setdefault(reason, []).append(name)
    for reason, names in names_by_reason.items():
        reporter.warn(f"stage {stage.name}: does not use {', '.join(names)}: {reason}")


def _explain_unnamed(stage: Stage, data: StageData) -> str:
    """Return the reason and the remedy for several datasets that the recipe leaves out."""
    splits = [d.split for d in data.left_out if d.split.has_any("gt") or not stage.data.labels]
    if not splits:
        return "they have no masks"
    settings = [format_datasets_setting([*data.datasets, *(split.dataset for split in splits)])]
    if any(is_unusable_still_dataset(stage, split) for split in splits):
        settings.append("data.without_flow=zero")
    which = "them" if len(splits) == len(data.left_out) else "those with masks"
    return f"the recipe does not name them. To include {which}: {spell_options(set=settings)}"


def warn_of_small_frames(store: Store, data: Data, reporter: Reporter) -> None:
    """Warn if packing has resized frames to less than the stage takes."""
    height, width = data.size
    if store.find_resized_size() and (store.stored[0] < height or store.stored[1] < width):
        remedy = store.choose_remedy(
            f"Pack its source again with --size {height}x{width} --force.",
            f"size=({height}, {width}) and force=True",
        )
        reporter.warn(
            f"{store.url} has {store.stored[1]}x{store.stored[0]} px, enlarged to "
            f"{width}x{height}. {remedy}"
        )


def describe_changing_statistics(
    network: nn.Module, options: Optim, *, is_built_in: bool = False
) -> str | None:
    """Return a note if frozen layers still update their statistics, with the keys that stop it.

    In a built-in network, only the recipe's groups count. Its constructor freezes just those
    layers of the published checkpoints that `forward` never calls.
    """
    modules = []
    for name, layer in find_updating_layers(network).items():
        if find_group(name, options).frozen or (_is_frozen(layer) and not is_built_in):
            modules.append(_find_frozen_parent(network, name, options))
    modules = list(dict.fromkeys(modules))
    if not modules:
        return None
    settings = [f"optim.groups.{name}.frozen_batch_norm=true" for name in modules]
    return (
        f"the batch norm of {few(modules)} is frozen, but its running statistics still change. To "
        f"keep them: {spell_options(set=settings)}"
    )


def _is_frozen(module: nn.Module) -> bool:
    """Return whether `module` has parameters, none of which is trainable."""
    return {weight.requires_grad for weight in module.parameters()} == {False}


def _find_frozen_parent(network: nn.Module, layer_name: str, options: Optim) -> str:
    """Return the module to name in the note about a frozen layer.

    For "encoder.layer1.bn", this is "encoder" if all its batch norm weights are frozen, else
    "encoder.layer1", else the layer itself. The search does not go above the layer's group.
    """
    group_module = find_group_module(layer_name, options)
    if find_group(layer_name, options).frozen:
        return group_module
    parts = layer_name.split(".")
    group_depth = 1 + group_module.count(".")
    for depth in range(group_depth, len(parts)):
        name = ".".join(parts[:depth])
        layers = find_updating_layers(network.get_submodule(name))
        if all(_is_frozen(layer) for layer in layers.values()):
            return name
    return layer_name


def warn_of_narrow_batch_norm(run: StageRun, network: nn.Module) -> None:
    """Warn if batch norm sees few videos, because each micro-batch comes from few shards.

    This happens when shuffling is limited to a window of shards, which the ranks and micro-batches
    divide among themselves; see `shuffle_in_lanes`.
    """
    window = run.clips.shard_window
    unsynchronised_norms = (nn.BatchNorm1d, nn.BatchNorm2d, nn.BatchNorm3d)
    has_batch_norm = any(
        isinstance(layer, unsynchronised_norms) and layer.training for layer in network.modules()
    )
    if window is None or not run.provenance.get("has_lanes") or not has_batch_norm:
        return
    micro_batch_count = run.job.ranks.world * run.stage.accumulate
    # A whole batch draws on twice as many shards as the window's size.
    shard_count = max(2, 2 * window.size // micro_batch_count)
    min_shards = min(REMOTE_WINDOW, run.stage.batch // micro_batch_count)
    if micro_batch_count > 1 and shard_count < min_shards:
        setting = spell_options(set=f"data.window={math.ceil(min_shards * micro_batch_count / 2)}")
        run.reporter.warn(
            f"stage {run.stage.name}: batch norm sees few videos, as each micro-batch comes from "
            f"{shard_count} shards. For {min_shards}, start a run with "
            f"{setting}."
        )


class GradientWatch:
    """Watches the trainable parameters of `network` in the first steps of a stage.

    It reads no values, so it never waits for a GPU.
    """

    def __init__(self, network: nn.Module) -> None:
        self._without_gradient = {
            name: parameter
            for name, parameter in network.named_parameters()
            if parameter.requires_grad
        }
        self._total = len(self._without_gradient)
        self._steps = 0

    def check_step(self, is_last: bool) -> str | None:
        """Note which parameters have a gradient. Call this after each training step.

        Args:
            is_last: Whether this is the last step of the stage, which ends the watch early.

        Returns:
            A warning, once, if some parameters had no gradient in `WATCHED_STEPS` steps; else None.
        """
        self._steps += 1
        self._without_gradient = {
            name: weight for name, weight in self._without_gradient.items() if weight.grad is None
        }
        if not self._without_gradient or (self._steps < WATCHED_STEPS and not is_last):
            return None
        names = list(self._without_gradient)
        self._without_gradient = {}
        return (
            f"{len(names)} of {counted(self._total, 'trainable parameter')} got no gradient in "
            f"{counted(self._steps, 'step')}, and will not learn: {few(names, 3)}. Check that the "
            "loss depends on them, or freeze them with "
            f"{spell_options(set='optim.groups.MODULE.frozen=true')}."
        )
