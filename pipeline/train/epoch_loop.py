"""The epochs of one stage. `start_stage` yields the `StageTrainer` that `job.train` calls:

    train_epoch      for each batch: set the learning rate, `train_step`, log, save now and then
    validate_epoch   compute the metrics, and save the weights if they are the best
    save_epoch       write the checkpoint from which a run resumes

`StageRun` has what stays the same during the stage, and `TrainState` the network and optimiser.
A `Position` is the (stage, epoch, step) to train next. `job.ranks` coordinates the DDP processes.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from itertools import islice
from typing import NoReturn

from vsodpipe.models import optimisers, weights_io
from vsodpipe.runtime import devices
from vsodpipe.runtime.signals import Stop, catch_stop_signals
from vsodpipe.stream.loader import Sample, loader
from vsodpipe.stream.reading.decoded_frames import RememberingReader
from vsodpipe.train import leaks, run_folder, validate
from vsodpipe.train.checkpoint_writer import CheckpointWriter
from vsodpipe.train.logs import Logger, PendingStep, StepLog, Throughput
from vsodpipe.train.review import GradientWatch
from vsodpipe.train.settings import Position, StageRun
from vsodpipe.train.state import TrainState
from vsodpipe.train.step import (
    agree_on_micro_batches,
    describe_checkpointing,
    describe_dropped_graphs,
    describe_fallback,
    describe_fp16_failure,
    detect_probabilities,
    train_step,
)

SAVE_SECONDS = 300.0
"""Maximum time between two saves of last.pt."""
VALIDATION_SAVE_SECONDS = 30.0
"""Training time from which last.pt is saved before a validation. A signal does not end a
validation, which may take longer than a scheduler waits before it kills the job."""


@contextmanager
def start_stage(
    run: StageRun, state: TrainState, start: Position, loggers: Sequence[Logger]
) -> Iterator[StageTrainer]:
    """Open the log and the progress bar of a stage, and catch the signals that ask it to stop."""
    job = run.job
    stage = run.stage
    total = run.clips.steps() * stage.epochs
    finished_steps = start.epoch * run.clips.steps() + start.step
    # Leaks are evaluation frames in the training data. A slow search waits for the first epoch.
    are_leaks_deferred = leaks.report_leaks(run, may_defer=True)
    previews = validate.choose_previews(run) if loggers else []
    devices.reset_peak_memory(state.device)  # that of an earlier stage
    title = f"train {job.model}" if stage.name == "train" else f"train {job.model} {stage.name}"
    batches = loader(run.clips, start.epoch, start.step, job.workers, stage.epochs - start.epoch)
    with (
        closing(batches),
        run.reporter.task(title, total, "step", finished_steps) as counter,
        open(job.events, "a", encoding="utf-8", buffering=1) as events,
        catch_stop_signals(run.reporter.say) as stop,
        CheckpointWriter() as writer,
    ):
        log = StepLog(run, state, events, loggers, counter, Throughput(stage.batch, state.device))
        gradients = GradientWatch(state.network)
        yield StageTrainer(
            run, state, batches, log, writer, gradients, stop, previews, start, are_leaks_deferred
        )
    for reader in run.clips.readers:  # the next stage has its own
        if isinstance(reader, RememberingReader):
            reader.forget_frames()


@dataclass
class StageTrainer:
    """Runs the epochs of one stage. Raises KeyboardInterrupt after saving, if a signal asks to."""

    run: StageRun
    state: TrainState
    batches: Iterator[Sample]
    """Those of all remaining epochs."""
    log: StepLog
    writer: CheckpointWriter
    gradients: GradientWatch
    stop: Stop
    previews: list[tuple[str, Sample]]
    """Samples whose predictions are logged as images after each epoch, with their names."""
    start: Position
    """Where this process starts or resumes the stage."""
    are_leaks_deferred: bool
    saved_at: float = field(default_factory=time.monotonic)

    def train_epoch(self, epoch: int) -> None:
        """Train on the batches of an epoch, or on those that a resumed run has left."""
        first_step = self.start.step if epoch == self.start.epoch else 0
        batches = islice(self.batches, self.run.clips.steps() - first_step)
        for step, batch in enumerate(self.log.throughput.time_batches(batches), first_step):
            position = Position(self.start.stage, epoch, step)
            self._run_step(batch, position)
            self._save_if_needed(position)
        self.log.log_pending()

    def validate_epoch(self, epoch: int) -> None:
        """Validate if that is due, and log the predictions for the previews."""
        run = self.run
        is_last = epoch + 1 == run.stage.epochs
        if self.state.graphs and (is_last or self.previews or run.needs_validation(epoch)):
            self.state.graphs.release()  # inference and the next stage need their memory
        if run.needs_validation(epoch):
            self._evaluate_weights(epoch)
        for name, sample in self.previews:
            image = validate.render_preview(run.job.model, self.state, sample)
            for logger in self.log.loggers:
                logger.log_image(run.compute_global_step(epoch, run.clips.steps() - 1), name, image)

    def save_epoch(self, epoch: int) -> None:
        """Save the end of an epoch; then stop if asked to, or make a deferred search for leaks."""
        run = self.run
        self._save_last(run.advance_epoch(Position(self.start.stage, epoch)))
        if epoch + 1 < run.stage.epochs or run.later_steps:
            (stop_share,) = run.job.ranks.all_reduce_mean([self.stop.requested])
            if stop_share > 0:  # a signal arrived during the validation
                self._stop_after_saving()
        if self.are_leaks_deferred and epoch == self.start.epoch:
            leaks.report_leaks(run, may_defer=False)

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
        # A step that fails changes these settings, which is reported below.
        accumulate_before = state.accumulate
        was_mixed_precision = state.is_mixed_precision
        was_checkpointing = state.is_checkpointing
        had_graphs = state.graphs is not None
        if stage_step == self.start.epoch * steps_per_epoch + self.start.step:
            detect_probabilities(job.model, state, batch, self.run.reporter.say)
            agree_on_micro_batches(job, state, batch, position)
        read_loss = devices.start_copy_to_host(train_step(job, state, batch, position))
        if warning := self.gradients.check_step(
            is_last=stage_step + 1 == steps_per_epoch * stage.epochs
        ):
            self.run.reporter.warn(f"stage {stage.name}: {warning}")
        self.log.log_pending()  # the previous step, while the GPU computes this one
        if was_mixed_precision and not state.is_mixed_precision:
            self.run.reporter.warn(f"{describe_fp16_failure(state)}; continuing in fp32.")
        if had_graphs and state.graphs is None:
            self.run.reporter.say(describe_dropped_graphs(state))
        if state.is_checkpointing and not was_checkpointing:
            self.run.reporter.say(describe_checkpointing(state))
        if state.accumulate != accumulate_before:
            self.run.reporter.warn(describe_fallback(state, len(batch["key"])))
            run_folder.record_accumulate(job, stage, state.accumulate)
        measurements = {"lr": lr, **self.log.throughput.measure_step()}
        if state.accumulate != stage.accumulate:
            measurements["accumulate"] = state.accumulate
        self.log.pending = PendingStep(position, batch, read_loss, measurements)

    def _save_if_needed(self, position: Position) -> None:
        """Save after the step at `position` if a signal asks to stop, or SAVE_SECONDS are over."""
        run = self.run
        self.writer.check()
        is_last_step = position.step + 1 == run.clips.steps()
        unsaved_seconds = time.monotonic() - self.saved_at
        if not is_last_step:
            is_overdue = unsaved_seconds > SAVE_SECONDS
        elif run.needs_validation(position.epoch):
            is_overdue = unsaved_seconds > min(SAVE_SECONDS, VALIDATION_SAVE_SECONDS)
        else:
            is_overdue = False  # `save_epoch` follows at once
        # If one rank stops or saves, all must. A mean above 0 says that some rank has the flag.
        stop_share, overdue_share = run.job.ranks.all_reduce_mean([self.stop.requested, is_overdue])
        if stop_share > 0 or overdue_share > 0:
            self.log.log_pending()
            self._save_last(run.advance_step(position))
        if stop_share > 0:
            self._stop_after_saving()

    def _stop_after_saving(self) -> NoReturn:
        self.writer.finish()
        self.run.reporter.say(f"saved {self.run.job.last}")
        self.run.job.ranks.barrier()  # a launcher may kill rank 0 as soon as another rank exits
        raise KeyboardInterrupt

    def _save_last(self, resume_at: Position) -> None:
        self.log.events.flush()
        self.writer.finish()
        # Only a GPU would idle meanwhile, and a CPU may lack the memory for a second copy.
        write = (
            weights_io.write_atomically if self.state.device.type == "cpu" else self.writer.start
        )
        run_folder.save_last(self.run, self.state, resume_at, write)
        self.saved_at = time.monotonic()

    def _evaluate_weights(self, epoch: int) -> None:
        """Validate after `epoch`, log the metrics, and save the weights if they are the best."""
        run = self.run
        state = self.state
        steps = run.clips.steps()
        # Early epochs may well predict nothing.
        warn = run.reporter.warn if epoch + 1 == run.stage.epochs else None
        metrics = validate.compute_metrics(
            run.job, state, run.data.validation, run.reporter.say, warn
        )
        chosen_value = metrics[validate.get_key(run.stage)]
        is_best = validate.is_better(run.stage, chosen_value, state.best_metric)
        scalars = {f"proxy_{name}": value for name, value in metrics.items()}
        for logger in self.log.loggers:
            logger.log_scalars(run.compute_global_step(epoch, steps - 1), scalars)
        text = validate.format_metrics(metrics)
        run.reporter.say(f"epoch {epoch + 1}: {text}{' (best so far)' if is_best else ''}")
        if is_best:
            state.best_metric = chosen_value
            run_folder.save_best(run, state, epoch, metrics)
        self.log.write_event(epoch, steps, {"proxy": metrics})
