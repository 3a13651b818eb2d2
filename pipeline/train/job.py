"""Train a network: the command `train`, `vsodpipe.fit`, the demo and A2S-v2 all start here.

`train` lists the steps, and `run` calls it with the options of the command. The stages of a recipe
run in order, each from the weights of the previous stage.

`checkpoints/last.pt` has everything needed to resume. Samples and random numbers depend only on
seed, epoch and step, so a resumed run gives the same result, with any number of workers.
Under DDP, every rank runs this file, and most steps wait for the others; see `distributed.py`.
"""

import math
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from torch import nn

from vsodpipe import models
from vsodpipe.errors import UsageError, unknown
from vsodpipe.models import checkpoint, data_hooks
from vsodpipe.runtime import cluster, cuda, devices, own_code, torch_threads
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream.loader import Clips, StreamState
from vsodpipe.train import (
    baseline,
    checks,
    distributed,
    initial_weights,
    learning_check,
    logs,
    packing,
    review,
    run_folder,
    run_provenance,
    same_flow,
    step_graphs,
    unseen,
    validate,
)
from vsodpipe.train.epoch_loop import start_stage
from vsodpipe.train.options import TrainOptions, explain_errors, prepare_job, summarise_run
from vsodpipe.train.settings import Job, Position, StageData, StageRun
from vsodpipe.train.stage_data import (
    HeldOut,
    add_ignored_pixels,
    apply_training_inputs,
    open_clips,
    select_data,
)
from vsodpipe.train.state import TrainState, create_state

A2S_V2 = "a2s-v2"
"""The model name that trains both stages of A2S-v2, see `a2s.chain`."""


def train(job: Job, reporter: Reporter, *, resume: bool = False) -> Path:
    """Run the stages of `job`; return the last checkpoint.

    With `resume`, continue from `checkpoints/last.pt`. Raises UsageError if the run folder exists
    or is in use, and VsodpipeError if the loss becomes NaN or infinite. A new run that fails before
    its first step leaves no files. Only rank 0 needs the run folder and the files of `job.init`.
    """
    _check_start(job, resume)

    # 1. Select the data of each stage, and find where to start.
    data = _select_data(job, reporter, resume)
    saved = run_folder.read_last(job) if resume else None
    start = Position(**saved.training["position"]) if saved else Position()
    if saved is None:
        review.review_new_run(job, data, reporter)
    else:
        run_folder.check_recipe(job, saved, reporter)
        if start.stage >= len(job.stages):
            review.report_finished_run(job, data, saved.provenance, reporter)
            return job.last

    # Load the weights before packing any store, so that missing weights leave no files.
    network = initial_weights.load_network(job, start.stage, saved)
    if saved is None:
        checks.check_hooks(job, data, network)
    initial_weights.prefetch_later_weights(job, start.stage, network)

    with job.claims:  # until the end, other trainings must not repack this run's stores
        # 2. Pack the missing stores, and open them.
        clips = []
        for index, stage_data in enumerate(data):
            encoder = initial_weights.build_encoder(job, index, saved)
            hooks = data_hooks.get_data_hooks(job.model, stage_data.stage)
            stores = packing.pack_missing_stores(job, stage_data, reporter, encoder, saved)
            clips.append(open_clips(job, stage_data, stores, hooks, saved))
            del encoder  # it may be on the GPU, and training has its own
        _pack_validation_vectors(job, data, reporter)
        run_provenance.check_same_position(job, clips, start)
        if saved is not None:
            run_provenance.check_unchanged(job, data, clips, saved.provenance)
            review.announce_resuming(job, start, reporter)

        # 3. Build the network on its device, with its optimiser.
        state = _create_stage_state(job, start.stage, network, is_resumed=saved is not None)
        if saved is not None:
            _restore_progress(saved, state, clips[start.stage])
        stage_runs = _create_stage_runs(job, data, clips, saved, reporter)
        for stage_run in stage_runs[start.stage :]:
            review.report_limited_repeats(stage_run)
            if saved is None:
                checks.check_schedule(stage_run)

        # 4. Loop over the stages and their epochs. Until here, the run folder is untouched.
        with run_folder.open_run_folder(stage_runs[0], state, start, resume=resume) as loggers:
            for index, stage_run in enumerate(stage_runs[start.stage :], start.stage):
                if index > start.stage:
                    network = initial_weights.initialise_network(
                        job, index, state.eval_network.state_dict()
                    )
                    state = _create_stage_state(job, index, network, is_resumed=saved is not None)
                    start = Position(index)
                review.announce_stage(stage_run, state)
                if start == Position():
                    baseline.validate_initial_weights(stage_run, state)
                elif start == Position(index):
                    baseline.inherit_best(stage_runs[index - 1], stage_run, state)
                with start_stage(stage_run, state, start, loggers) as trainer:
                    for epoch in range(start.epoch, stage_run.stage.epochs):
                        trainer.train_epoch(epoch)
                        trainer.validate_epoch(epoch)
                        # 5. Save.
                        trainer.save_epoch(epoch)
                baseline.report_gain(stage_runs, index, state)
            learning_check.report_training_j(stage_runs[-1], state)
    return job.last


def run(options: TrainOptions, reporter: Reporter) -> Outcome:
    """Train a network, or resume a run. `Outcome.value` has the run folder and its weights.

    Raises Interrupted if the run can be resumed, and the errors of `train`.
    """
    if options.model == A2S_V2:
        from vsodpipe.train.a2s import chain  # other trainings need not load the CRF and evaluation

        return chain.run(options, reporter, train_network=run)
    if own_code.parse_file_spec(options.model) is None and options.model not in models.names():
        raise unknown("model", options.model, (*models.names(), A2S_V2))
    if options.task is not None:
        raise UsageError("--task is only for a2s-v2. Use --stage for the tasks of a network.")
    if options.resume and options.conflicts_with_resume:
        raise UsageError("--resume uses the saved recipe. Remove the options that change it.")
    cluster.check_cluster(options.cluster)
    device = distributed.assign_device(devices.resolve_device(options.device))
    if note := distributed.explain_independence():
        reporter.say(f"note: {note}")
    with (
        devices.select_device(device),
        distributed.join_process_group(device) as ranks,
        ExitStack() as reservation,
    ):
        cuda.prevent_spilling(device)
        reporter = reporter if ranks.is_main else Reporter(quiet=True)
        try:
            job, is_started = prepare_job(options, device, ranks, reporter, reservation)
        except RuntimeError as error:
            if not distributed.is_communication_error(error):
                raise
            raise distributed.explain_communication_error(error) from error
        was_finished = job.result.is_file()
        with explain_errors(options, job, is_started):
            weights = train(job, reporter, resume=is_started)
    outcome = summarise_run(options, job, weights)
    return Outcome(outcome.value) if was_finished else outcome


def _check_start(job: Job, resume: bool) -> None:
    """Refuse what is wrong whatever the data."""
    if not resume:
        job.ranks.run_on_main(lambda: run_folder.check_new(job.run))
        initial_weights.check_transfers(job)
    job.ranks.run_on_main(lambda: logs.check_installed(job.logs))


def _select_data(job: Job, reporter: Reporter, resume: bool) -> list[StageData]:
    """Return the data of each stage. Raises DataError if it is outdated, or does not fit."""
    stages = [apply_training_inputs(job.model, stage) for stage in job.stages]
    is_older_run = resume and not job.ranks.run_on_main(lambda: run_provenance.skips_void(job))
    if not is_older_run or models.is_own(job.model):  # a run keeps the loss that it began with
        stages = [add_ignored_pixels(job.model, stage, job.source) for stage in stages]

    def select_all(held_out: Mapping[str, HeldOut]) -> list[StageData]:
        return [
            select_data(
                stage, job.source, strict=job.strict_data, held_out=held_out.get(stage.name)
            )
            for stage in stages
        ]

    held_out = job.ranks.run_on_main(lambda: run_folder.read_held_out(job.run)) if resume else {}
    with job.ranks.fail_together():
        data = select_all(held_out)
        checks.check_current(job, data, reporter, is_resumed=resume)
    run_provenance.check_same_data(job, data)
    if resume:
        return data
    unseen_videos = job.ranks.run_on_main(lambda: _check_new_data(job, data, reporter))
    return select_all(unseen_videos) if unseen_videos else data


def _check_new_data(job: Job, data: Sequence[StageData], reporter: Reporter) -> dict[str, HeldOut]:
    """Compare the data with itself and with --init; return the validation videos that change."""
    initial = initial_weights.read_init_checkpoints(job) if job.init else []
    initial_weights.check_init_is_kept(job, initial)
    same_flow.check_flow(job, data, initial)
    return unseen.choose_validation_videos(data, initial, reporter)


def _pack_validation_vectors(job: Job, data: Sequence[StageData], reporter: Reporter) -> None:
    for stage, stage_data in zip(job.stages, data, strict=True):
        with job.ranks.fail_together():
            for dataset in stage_data.validation:
                validate.prepare_vectors(job, stage, dataset, reporter)


def _create_stage_state(
    job: Job, stage_index: int, network: nn.Module, *, is_resumed: bool
) -> TrainState:
    """Set torch's thread count for the stage's batch, and create its optimiser and other state."""
    stage = job.stages[stage_index]
    torch_threads.use_threads(stage.batch * stage.data.clip * math.prod(stage.data.size))
    return create_state(
        network,
        stage,
        job.device,
        job.ranks,
        compiled=job.compiled,
        is_capturable=step_graphs.can_capture(job.model, stage),
        is_resumed=is_resumed,
    )


def _restore_progress(saved: checkpoint.Checkpoint, state: TrainState, clips: Clips) -> None:
    """Restore the optimiser and the place in the sample order, if `saved` is within a stage."""
    if saved.stage.name == state.stage.name:
        state.load_state_dict(saved.training)
    if "stream" in saved.training:  # raises if the sample order differs
        clips.resume(StreamState(**saved.training["stream"]))


def _create_stage_runs(
    job: Job,
    data: Sequence[StageData],
    clips: Sequence[Clips],
    saved: checkpoint.Checkpoint | None,
    reporter: Reporter,
) -> list[StageRun]:
    """Return a `StageRun` for each stage, with the record of what the run is trained on."""
    if saved is None:
        provenance = job.ranks.run_on_main(
            lambda: run_provenance.build_provenance(job, data, clips)
        )
    else:
        provenance = saved.provenance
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
            earlier_steps=sum(steps[:stage_index]),
            later_steps=sum(steps[stage_index + 1 :]),
        )
        for stage_index, stage in enumerate(job.stages)
    ]
