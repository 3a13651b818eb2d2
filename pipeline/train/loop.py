"""The training loop (`train`). Stages run in order, each from the weights of the previous stage.

    for each stage:
        for each epoch:
            for each batch: set the learning rate -> `train_step` -> log -> save now and then
            validate -> save

`checkpoints/last.pt` has everything needed to resume. Samples and random numbers depend only on
seed, epoch and step, so a resumed run gives the same result, with any number of workers.
A `Position` is the (stage, epoch, step) to train next, and the *provenance* is the record of the
run's data and initial weights. `job.ranks` coordinates the processes of DDP.
"""

import math
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import nn

from vsodpipe import models
from vsodpipe.errors import few
from vsodpipe.io.files import shorten_location
from vsodpipe.models import checkpoint, data_hooks, recipe
from vsodpipe.models.recipe import Stage
from vsodpipe.provenance import changes
from vsodpipe.runtime import devices
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.signals import Stop, catch_stop_signals
from vsodpipe.stream.loader import Clips, Sample, StreamState, loader
from vsodpipe.train import initial_weights, validate
from vsodpipe.train.inputs import accounting, leaks
from vsodpipe.train.inputs import stage_data as train_data
from vsodpipe.train.inputs.splits import StageData
from vsodpipe.train.optimisation import batch_norm, micro_batches, optimisers
from vsodpipe.train.optimisation.gradients import GradientWatch
from vsodpipe.train.optimisation.state import TrainState, create_state
from vsodpipe.train.optimisation.step import (
    agree_on_micro_batches,
    detect_probabilities,
    train_step,
)
from vsodpipe.train.outputs import loggers, run_folder, saving
from vsodpipe.train.outputs.run_folder import Job, Position
from vsodpipe.train.outputs.step_log import PendingStep, StepLog
from vsodpipe.train.outputs.throughput import Throughput
from vsodpipe.train.parallel import distributed, nodes
from vsodpipe.train.stage_run import StageRun

SAVE_SECONDS = 300.0
"""Maximum time between two saves of last.pt."""


def train(job: Job, reporter: Reporter, *, resume: bool = False) -> Path:
    """Run the stages of `job`; return the last checkpoint.

    With `resume`, continue from `checkpoints/last.pt`. Raises UsageError if the run folder exists
    or is in use, and VsodpipeError if the loss becomes NaN or infinite. A new run that fails before
    its first step leaves no files. Only rank 0 needs the run folder and the files of `job.init`.
    """
    with job.claims:  # until the end, other trainings must not repack this run's stores
        return _prepare_and_train(job, reporter, resume)


def _prepare_and_train(job: Job, reporter: Reporter, resume: bool) -> Path:
    """Check and load everything that can fail, and only then write to the run folder."""
    ranks = job.ranks
    if not resume:
        ranks.run_on_main(lambda: run_folder.check_new(job.run))
        initial_weights.check_transfers(job)
    ranks.run_on_main(lambda: loggers.check_installed(job.logs))
    stages = [train_data.apply_training_inputs(job.model, stage) for stage in job.stages]
    stages = [train_data.add_ignored_pixels(job.model, stage, job.source) for stage in stages]
    data = ranks.run_on_each(lambda: _select_data(job, stages, reporter))
    nodes.check_same_data(job, data)

    # Find where to start.
    last_checkpoint = _read_last(job) if resume else None
    position = Position(**last_checkpoint.training["position"]) if last_checkpoint else Position()
    if last_checkpoint is not None:
        run_folder.check_recipe(job, last_checkpoint, reporter)
        if position.stage >= len(job.stages):
            if changed := run_folder.find_changed_data(job, data, last_checkpoint.provenance):
                reporter.warn(f"frames or masks of {few(changed)} have changed since this run.")
            reporter.say(f"{job.run} is finished. To train again, choose another run folder.")
            return job.last
    else:
        train_data.report_missing_datasets(job, data, reporter)
        _propose_tf32(job, reporter)

    # Load the weights before packing any store, so that missing weights leave no files.
    network = _load_network(job, position, last_checkpoint)
    initial_weights.prefetch_later_weights(job, position.stage, network)
    clips = [
        _open_clips(job, stage_index, stage, data[stage_index], last_checkpoint, reporter)
        for stage_index, stage in enumerate(stages)
    ]
    for stage, stage_data in zip(job.stages, data, strict=True):
        ranks.run_on_each(
            partial(validate.prepare_vectors, job, stage, stage_data.validation, reporter)
        )
    nodes.check_same_position(job, clips, position)
    if last_checkpoint is not None:
        run_folder.check_unchanged(job, data, clips, last_checkpoint.provenance)
        reporter.say(
            f"{job.run}: continuing stage {job.stages[position.stage].name} at epoch "
            f"{position.epoch + 1}, step {position.step + 1}"
        )

    # Create the optimiser; a resumed run restores it, and its place in the sample order.
    state = _create_stage_state(job, position.stage, network)
    if last_checkpoint is not None and last_checkpoint.stage.name == state.stage.name:
        state.load_state_dict(last_checkpoint.training)
    if last_checkpoint is None:
        provenance = ranks.run_on_main(lambda: run_folder.build_provenance(job, data, clips))
    else:
        provenance = last_checkpoint.provenance
        if "stream" in last_checkpoint.training:  # raises if the sample order differs
            clips[position.stage].resume(StreamState(**last_checkpoint.training["stream"]))
    stage_runs = _create_stage_runs(job, data, clips, provenance, reporter)
    _train_in_run_folder(stage_runs, position, state, resume=resume)
    return job.last


def _select_data(job: Job, stages: Sequence[Stage], reporter: Reporter) -> list[StageData]:
    """Return the data of each stage. Raises DataError if the manifest is outdated for it."""
    data = [train_data.select_data(stage, job.source, strict=job.strict_data) for stage in stages]
    if job.ranks.is_main:
        used_datasets = [name for stage_data in data for name in stage_data.datasets]
        used_datasets += [split.dataset for stage_data in data for split in stage_data.validation]
        changes.warn_of_changes(job.source, used_datasets, reporter.warn)
    train_data.check_current(job.source, data)
    return data


def _propose_tf32(job: Job, reporter: Reporter) -> None:
    """Suggest precision tf32 if the job trains in fp32 on a GPU that supports tf32."""
    is_fp32 = any(stage.precision == "fp32" for stage in job.stages)
    if is_fp32 and devices.has_tf32(torch.device(job.device)):
        reporter.say(
            "note: precision fp32 turns off the TF32 convolutions of this GPU, which PyTorch uses "
            "by default. They are usually faster: --set precision=tf32"
        )


def _read_last(job: Job) -> checkpoint.Checkpoint:
    """Return the checkpoint to resume from, as rank 0 has it."""
    (last_checkpoint,) = nodes.share_checkpoints(job.ranks, lambda: [saving.read_last(job)])
    return last_checkpoint


def _open_clips(
    job: Job,
    stage_index: int,
    stage: Stage,
    data: StageData,
    last_checkpoint: checkpoint.Checkpoint | None,
    reporter: Reporter,
) -> Clips:
    """Return the training samples of a stage, after packing any missing stores."""
    encoder = None
    if stage.data.features:
        encoder = initial_weights.build_encoder(job, stage_index, last_checkpoint)
    from_files: list[str] = []
    has_lanes = True  # the current way of shuffling; see `stream.sampling.lanes`
    if last_checkpoint is not None:  # a resumed run must read and shuffle as before
        from_files = _list_read_from_files(last_checkpoint.provenance, stage, data)
        has_lanes = bool(last_checkpoint.provenance.get("has_lanes"))
    return train_data.open_clips(
        stage,
        data,
        job,
        job.ranks,
        reporter,
        encoder=encoder,
        from_files=from_files,
        has_lanes=has_lanes,
    )


def _list_read_from_files(provenance: dict[str, Any], stage: Stage, data: StageData) -> list[str]:
    """Return the datasets whose image files a stage of a started run reads."""
    if stage.name in provenance.get("stages_from_files", ()):
        return list(data.datasets)
    return [name for name in data.datasets if name not in provenance.get("stores", ())]


def _load_network(
    job: Job, position: Position, last_checkpoint: checkpoint.Checkpoint | None
) -> nn.Module:
    """Return the network at `position`: new, between two stages, or within a stage."""
    stage_index = position.stage
    if last_checkpoint is None:
        return initial_weights.initialise_network(job, stage_index=0, previous_weights=None)
    if last_checkpoint.stage.name != job.stages[stage_index].name:
        return initial_weights.initialise_network(job, stage_index, last_checkpoint.state_dict)
    return initial_weights.restore_network(job, stage_index, last_checkpoint)


def _create_stage_state(job: Job, stage_index: int, network: nn.Module) -> TrainState:
    """Set torch's thread count for the stage's batch, and create its optimiser and other state."""
    stage = job.stages[stage_index]
    devices.use_threads(stage.batch * stage.data.clip * math.prod(stage.data.size))
    return create_state(network, stage, job.device, job.ranks, compiled=job.compiled)


def _create_stage_runs(
    job: Job,
    data: Sequence[StageData],
    clips: Sequence[Clips],
    provenance: dict[str, Any],
    reporter: Reporter,
) -> list[StageRun]:
    """Return a `StageRun` for each stage; their list of loggers is filled later."""
    shared_loggers: list[loggers.Logger] = []
    steps = [
        clips[stage_index].steps() * stage.epochs for stage_index, stage in enumerate(job.stages)
    ]
    return [
        StageRun(
            job=job,
            stage=stage,
            data=data[stage_index],
            clips=clips[stage_index],
            provenance=provenance,
            reporter=reporter,
            loggers=shared_loggers,
            earlier_steps=sum(steps[:stage_index]),
            later_steps=sum(steps[stage_index + 1 :]),
        )
        for stage_index, stage in enumerate(job.stages)
    ]


def _train_in_run_folder(
    stage_runs: Sequence[StageRun], position: Position, state: TrainState, *, resume: bool
) -> None:
    """Lock and prepare the run folder, open the loggers, and train from `position` on."""
    first_stage = stage_runs[0]
    job = first_stage.job

    def open_run_folder() -> None:
        stack.enter_context(run_folder.lock_run_folder(job))
        if not resume:
            run_folder.check_new(job.run)  # again, now that the folder is locked
            # save before the first step, so that a run killed there can be resumed
            saving.save_last(first_stage, state, Position())
            run_folder.write_metadata(job, first_stage.provenance)
        config = {stage.name: recipe.to_dict(stage) for stage in job.stages}
        first_stage.loggers.extend(
            stack.enter_context(loggers.open_loggers(job.logs, job.run, config))
        )
        if resume:
            run_folder.truncate_events(job.run, [stage.name for stage in job.stages], position)

    with ExitStack() as after_unlocking, ExitStack() as stack:
        job.ranks.run_on_main(open_run_folder)
        try:
            _train_remaining_stages(stage_runs, position, state)
        except Exception as error:
            if job.ranks.is_main and not (resume or distributed.is_communication_error(error)):
                after_unlocking.callback(run_folder.remove_unless_started, job.run)
            raise


def _train_remaining_stages(
    stage_runs: Sequence[StageRun], position: Position, state: TrainState
) -> None:
    """Run the stages from `position` on, for which `state` is ready."""
    for stage_index, run in enumerate(stage_runs[position.stage :], position.stage):
        job = run.job
        if stage_index > position.stage:
            network = initial_weights.initialise_network(
                job, stage_index, state.eval_network.state_dict()
            )
            state = _create_stage_state(job, stage_index, network)
            position = Position(stage_index)
        _announce_stage(run, state)
        _train_epochs(run, position, state)


def _announce_stage(run: StageRun, state: TrainState) -> None:
    """Say what a stage trains on, and what it does that the user may not expect."""
    job = run.job
    stage = run.stage
    reporter = run.reporter
    store_names = [shorten_location(r.packing.url) for r in run.clips.readers if r.packing]
    for line in train_data.describe_data(stage, run.data, store_names):
        reporter.say(line)
    if note := batch_norm.describe_changing_statistics(state.network, stage.optim):
        reporter.say(f"stage {stage.name}: {note}")
    micro_batches.warn_of_narrow_batch_norm(run, state.network)
    if job.ranks.is_main:
        accounting.report_datasets(stage, run.data, run.clips, reporter)
        train_data.report_masks(stage, run.clips, run.data, reporter)
        if models.is_own(job.model):
            data_hooks.warn_of_unused_hooks(job.model, state.network, stage, reporter.warn)


def _train_epochs(run: StageRun, start: Position, state: TrainState) -> None:
    """Train the epochs of one stage from `start` on."""
    job = run.job
    stage = run.stage
    total = run.clips.steps() * stage.epochs
    finished_steps = start.epoch * run.clips.steps() + start.step
    # Leaks are evaluation frames in the training data. A slow search waits for the first epoch.
    are_leaks_deferred = leaks.report_leaks(run, may_defer=True)
    previews = validate.choose_previews(run) if run.loggers else []
    title = f"train {job.model}" if stage.name == "train" else f"train {job.model} {stage.name}"
    with (
        run.reporter.task(title, total, "step", finished_steps) as counter,
        open(job.events, "a", encoding="utf-8", buffering=1) as events,
        catch_stop_signals(run.reporter.say) as stop,
    ):
        log = StepLog(run, state, events, counter, Throughput(stage.batch, state.device))
        gradients = GradientWatch(state.network)
        trainer = _StageTrainer(
            run, state, log, gradients, stop, previews, first_step=finished_steps
        )
        for epoch in range(start.epoch, stage.epochs):
            trainer.run_epoch(start if epoch == start.epoch else Position(start.stage, epoch))
            if are_leaks_deferred and epoch == start.epoch:
                leaks.report_leaks(run, may_defer=False)


@dataclass
class _StageTrainer:
    """Runs the epochs of one stage. Raises KeyboardInterrupt after saving, if a signal asks to."""

    run: StageRun
    state: TrainState
    log: StepLog
    gradients: GradientWatch
    stop: Stop
    previews: list[tuple[str, Sample]]
    """Samples whose predictions are logged as images after each epoch, with their names."""
    first_step: int
    """The step of the stage at which this process starts or resumes."""
    saved_at: float = field(default_factory=time.monotonic)

    def run_epoch(self, start: Position) -> None:
        """Train from `start` to the end of its epoch; then validate and save."""
        run = self.run
        epoch = start.epoch
        batches = self.log.throughput.time_batches(
            loader(run.clips, epoch, start.step, run.job.workers)
        )
        for step, batch in enumerate(batches, start.step):
            position = Position(start.stage, epoch, step)
            self._run_step(batch, position)
            self._save_if_needed(position)
        self.log.log_pending()
        if run.needs_validation(epoch):
            self._validate_epoch(epoch)
        self._log_previews(epoch)
        self._save_last(run.advance_epoch(start))
        if epoch + 1 < run.stage.epochs or run.later_steps:
            (stop_share,) = run.job.ranks.all_reduce_mean([self.stop.requested])
            if stop_share > 0:  # a signal arrived during the validation
                raise KeyboardInterrupt

    def _run_step(self, batch: Sample, position: Position) -> None:
        """Set the learning rate, train on one batch, and queue the step for logging."""
        job = self.run.job
        stage = self.run.stage
        state = self.state
        steps_per_epoch = self.run.clips.steps()
        stage_step = position.epoch * steps_per_epoch + position.step
        lr = optimisers.compute_learning_rate(
            stage.optim, stage_step, steps_per_epoch * stage.epochs, position.epoch
        )
        optimisers.set_learning_rate(state.optimiser, lr, position.epoch)
        # After running out of memory, the step changes these two settings, which is reported below.
        accumulate_before = state.accumulate
        was_checkpointing = state.is_checkpointing
        if stage_step == self.first_step:
            detect_probabilities(job.model, state, batch, self.run.reporter.say)
            agree_on_micro_batches(job, state, batch, position)
        read_loss = devices.start_copy_to_host(train_step(job, state, batch, position))
        if warning := self.gradients.check_step(
            is_last=stage_step + 1 == steps_per_epoch * stage.epochs
        ):
            self.run.reporter.warn(f"stage {stage.name}: {warning}")
        self.log.log_pending()  # the previous step, while the GPU computes this one
        if state.is_checkpointing and not was_checkpointing:
            self.run.reporter.say(micro_batches.describe_checkpointing(state))
        if state.accumulate != accumulate_before:
            self.run.reporter.warn(micro_batches.describe_fallback(state, len(batch["key"])))
            run_folder.record_accumulate(job, stage, state.accumulate)
        measurements = {"lr": lr, **self.log.throughput.measure_step()}
        if state.accumulate != stage.accumulate:
            measurements["accumulate"] = state.accumulate
        self.log.pending = PendingStep(position, batch, read_loss, measurements)

    def _save_if_needed(self, position: Position) -> None:
        """Save after the step at `position` if a signal asks to stop, or SAVE_SECONDS are over."""
        run = self.run
        is_last_step = position.step + 1 == run.clips.steps()
        epoch_end_saves = is_last_step and not run.needs_validation(position.epoch)
        is_overdue = time.monotonic() - self.saved_at > SAVE_SECONDS and not epoch_end_saves
        # If one rank stops or saves, all must. A mean above 0 says that some rank has the flag.
        stop_share, overdue_share = run.job.ranks.all_reduce_mean([self.stop.requested, is_overdue])
        if stop_share > 0 or overdue_share > 0:
            self.log.log_pending()
            self._save_last(run.advance_step(position))
        if stop_share > 0:
            raise KeyboardInterrupt

    def _save_last(self, resume_at: Position) -> None:
        self.log.events.flush()
        saving.save_last(self.run, self.state, resume_at)
        self.saved_at = time.monotonic()

    def _validate_epoch(self, epoch: int) -> None:
        """Validate after `epoch`, log the metrics, and save the weights if they are the best."""
        run = self.run
        state = self.state
        steps = run.clips.steps()
        metrics = validate.compute_metrics(run.job, state, run.data.validation, run.reporter.say)
        is_best = validate.is_better(run.stage, metrics, state.best)
        # "proxy", because these metrics only approximate those of `vsodpipe eval`
        scalars = {f"proxy_{name}": value for name, value in metrics.items()}
        for logger in run.loggers:
            logger.log_scalars(run.compute_global_step(epoch, steps - 1), scalars)
        text = ", ".join(f"{name} {value:.3f}" for name, value in metrics.items())
        run.reporter.say(f"epoch {epoch + 1}: proxy {text}{' (best so far)' if is_best else ''}")
        if is_best:
            state.best = metrics[run.stage.validate.metric]
            saving.save_best(run, state, epoch, metrics)
        self.log.write_event(epoch, steps, {"proxy": metrics})

    def _log_previews(self, epoch: int) -> None:
        run = self.run
        for name, sample in self.previews:
            image = validate.render_preview(run.job.model, self.state, sample)
            for logger in run.loggers:
                logger.log_image(run.compute_global_step(epoch, run.clips.steps() - 1), name, image)
