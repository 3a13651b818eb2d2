"""The training loop (`train`). Stages run in order, each from the weights of the previous stage.

    check the data -> load the network -> lock the run folder
    for each stage: `epoch_loop.train_epochs`

`checkpoints/last.pt` has everything needed to resume. Samples and random numbers depend only on
seed, epoch and step, so a resumed run gives the same result, with any number of workers.
A `Position` is the (stage, epoch, step) to train next, and the *provenance* is the record of the
run's data and initial weights. `job.ranks` coordinates the processes of DDP.
"""

import math
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import torch
from torch import nn

from vsodpipe import models
from vsodpipe.errors import few
from vsodpipe.io.files import shorten_location
from vsodpipe.models import checkpoint, data_hooks, recipe
from vsodpipe.models.provenance import TrainingProvenance
from vsodpipe.models.recipe import Stage
from vsodpipe.provenance import changes
from vsodpipe.runtime import devices
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream.loader import Clips, StreamState
from vsodpipe.train import initial_weights, validate
from vsodpipe.train.epoch_loop import train_epochs
from vsodpipe.train.inputs import accounting, data_report
from vsodpipe.train.inputs import stage_data as train_data
from vsodpipe.train.inputs.splits import StageData
from vsodpipe.train.optimisation import batch_norm, micro_batches
from vsodpipe.train.optimisation.state import TrainState, create_state
from vsodpipe.train.outputs import loggers, run_folder, run_provenance, saving
from vsodpipe.train.parallel import distributed, nodes
from vsodpipe.train.settings import Job, Position
from vsodpipe.train.stage_run import StageRun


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
            if changed := run_provenance.find_changed_data(job, data, last_checkpoint.provenance):
                reporter.warn(f"frames or masks of {few(changed)} have changed since this run.")
            reporter.say(f"{job.run} is finished. To train again, choose another run folder.")
            return job.last
    else:
        data_report.report_missing_datasets(job, data, reporter)
        initial_weights.warn_of_dropped_init(job, reporter.warn)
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
        run_provenance.check_unchanged(job, data, clips, last_checkpoint.provenance)
        reporter.say(
            f"{job.run}: continuing stage {job.stages[position.stage].name} at epoch "
            f"{position.epoch + 1}, step {position.step + 1}"
        )

    # Create the optimiser; a resumed run restores it, and its place in the sample order.
    state = _create_stage_state(job, position.stage, network)
    if last_checkpoint is not None and last_checkpoint.stage.name == state.stage.name:
        state.load_state_dict(last_checkpoint.training)
    if last_checkpoint is None:
        provenance = ranks.run_on_main(lambda: run_provenance.build_provenance(job, data, clips))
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


def _list_read_from_files(
    provenance: TrainingProvenance, stage: Stage, data: StageData
) -> list[str]:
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
    provenance: TrainingProvenance,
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
        train_epochs(run, position, state)


def _announce_stage(run: StageRun, state: TrainState) -> None:
    """Say what a stage trains on, and what it does that the user may not expect."""
    job = run.job
    stage = run.stage
    reporter = run.reporter
    store_names = [shorten_location(r.packing.url) for r in run.clips.readers if r.packing]
    for line in data_report.describe_data(stage, run.data, store_names):
        reporter.say(line)
    is_built_in = not models.is_own(job.model)
    note = batch_norm.describe_changing_statistics(
        state.network, stage.optim, is_built_in=is_built_in
    )
    if note:
        reporter.say(f"stage {stage.name}: {note}")
    micro_batches.warn_of_narrow_batch_norm(run, state.network)
    if job.ranks.is_main:
        accounting.report_datasets(stage, run.data, run.clips, reporter)
        data_report.report_masks(stage, run.clips, run.data, reporter)
        if not is_built_in:
            data_hooks.warn_of_unused_hooks(job.model, state.network, stage, reporter.warn)
