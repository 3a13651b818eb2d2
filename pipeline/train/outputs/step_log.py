"""Log the steps of a stage to events.jsonl, the loggers and the progress bar."""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import IO, Any

from torch import Tensor

from vsodpipe.runtime.progress import Counter
from vsodpipe.stream.loader import Sample
from vsodpipe.train.optimisation import divergence
from vsodpipe.train.optimisation.state import TrainState
from vsodpipe.train.outputs.throughput import Throughput
from vsodpipe.train.settings import Position
from vsodpipe.train.stage_run import StageRun


@dataclass(frozen=True)
class PendingStep:
    """A step that the GPU may still be computing."""

    position: Position
    batch: Sample
    """Must stay alive while it is copied to the GPU."""
    read_loss: Callable[[], Tensor]
    """Returns the loss. It waits until the GPU has finished this step, but not the next one."""
    measurements: dict[str, float]
    """Learning rate, time and memory."""


@dataclass
class StepLog:
    """Logs each step one step late, because reading a loss at once would stall the GPU.

    After starting a step, the loop calls `log_pending` for the previous step, and then assigns the
    new step to `pending`.
    """

    run: StageRun
    state: TrainState
    events: IO[str]
    counter: Counter
    """The progress bar."""
    throughput: Throughput
    pending: PendingStep | None = None

    def log_pending(self) -> None:
        """Check and log the loss of the pending step, if there is one. Waits for the GPU."""
        step = self.pending
        if step is None:
            return
        self.pending = None
        run = self.run
        position = step.position
        (loss,) = run.job.ranks.all_reduce_mean([float(step.read_loss())])
        divergence.check_loss(run.job, self.state, step.batch, position, loss)
        row = {"loss": loss, **step.measurements}
        self.write_event(position.epoch, position.step, row)
        for logger in run.loggers:
            logger.log_scalars(run.compute_global_step(position.epoch, position.step), row)
        note = f"loss {loss:.3f}, lr {row['lr']:.2g}, {self.throughput.describe()}"
        self.counter.advance(note=note)
        remaining = run.clips.steps() * run.stage.epochs - self.counter.done
        if forecast := self.throughput.forecast(remaining, run.later_steps):
            run.reporter.say(f"stage {run.stage.name}: {forecast}")

    def write_event(self, epoch: int, step: int, row: dict[str, Any]) -> None:
        """Append `row` to events.jsonl."""
        position = {"stage": self.run.stage.name, "epoch": epoch, "step": step}
        self.events.write(json.dumps({**position, **row, "time": time.time()}) + "\n")
