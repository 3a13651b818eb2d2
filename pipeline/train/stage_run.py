"""`StageRun`: what the training loop, logging and saving need to know of the current stage.

A run trains the stages of a recipe in order, such as pretraining and then fine-tuning.
"""

from dataclasses import dataclass, replace

from vsodpipe.models.provenance import TrainingProvenance
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream.loader import Clips
from vsodpipe.train.inputs.splits import StageData
from vsodpipe.train.outputs.loggers import Logger
from vsodpipe.train.settings import Job, Position


@dataclass(frozen=True, kw_only=True)
class StageRun:
    """What stays the same while a stage trains; `TrainState` has what changes."""

    job: Job
    stage: Stage
    data: StageData
    clips: Clips
    """The training samples of this rank."""
    provenance: TrainingProvenance
    """The record of the run's data and initial weights, which every checkpoint includes."""
    reporter: Reporter
    loggers: list[Logger]
    """Shared by all stages; empty except on rank 0."""
    earlier_steps: int
    """Total steps of the earlier stages."""
    later_steps: int
    """Total steps of the later stages."""

    def compute_global_step(self, epoch: int, step: int) -> int:
        """Return the number of a step among those of all stages, for continuous curves."""
        return self.earlier_steps + epoch * self.clips.steps() + step

    def needs_validation(self, epoch: int) -> bool:
        """Return whether to validate after `epoch`."""
        finished_epochs = epoch + 1
        is_due = (
            finished_epochs % self.stage.validate.every == 0 or finished_epochs == self.stage.epochs
        )
        return is_due and bool(self.data.validation)

    def advance_step(self, position: Position) -> Position:
        """Return the position at which to resume after the step at `position`.

        If validation follows the last step of an epoch, the result stays in that epoch, one step
        past its end, so that a resumed run still validates.
        """
        if position.step + 1 < self.clips.steps() or self.needs_validation(position.epoch):
            return replace(position, step=position.step + 1)
        return self.advance_epoch(position)

    def advance_epoch(self, position: Position) -> Position:
        """Return the start of the next epoch, or of the next stage after the last epoch."""
        if position.epoch + 1 < self.stage.epochs:
            return Position(position.stage, position.epoch + 1)
        return Position(position.stage + 1)
