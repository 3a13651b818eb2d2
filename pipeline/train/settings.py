"""What stays the same during a run (`Job`) and during a stage (`StageData`, `StageRun`).

A `Position` says how far the run has come. `state.TrainState` has what a step changes.
"""

import os
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.manifest.source import Source
from vsodpipe.models.provenance import TrainingProvenance
from vsodpipe.models.recipe import Stage
from vsodpipe.pack.features.add_features import ComputeResources
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import CACHE_BYTES, Store
from vsodpipe.stream.loader import Clips
from vsodpipe.train.distributed import Distributed


@dataclass(frozen=True)
class Job:
    """Settings of one training run."""

    model: str
    source: Source
    stages: tuple[Stage, ...]
    run: Path
    """The run folder."""
    device: str
    workers: int
    """The number of data loading threads."""
    init: tuple[Path, ...] = ()
    """Runs or checkpoints with the initial weights of the first stage."""
    ranks: Distributed = Distributed()
    """The world size and the rank of this process."""
    logs: tuple[str, ...] = ()
    """Loggers besides `events.jsonl`."""
    strict_data: bool = False
    """Fail if the manifest lacks a dataset of the recipe."""
    compiled: bool = False
    """Use CUDA graphs where `create_state` can, and else torch.compile."""
    allow_outdated: bool = False
    """Train on the data as it is stored, even if its sources have changed."""
    cache: Path | None = None
    """Local cache for remote stores."""
    cache_bytes: int = CACHE_BYTES
    compute: ComputeResources = ComputeResources()
    """Where stores are packed and features computed."""
    claims: ExitStack = field(default_factory=ExitStack, compare=False, repr=False)
    """Keeps other trainings from repacking this run's stores; closed when `job.train` ends."""

    @property
    def result(self) -> Path:
        """The checkpoint of the last stage, which exists once the run is finished."""
        return self.run / "checkpoints" / f"{self.stages[-1].name}.pt"

    @property
    def last(self) -> Path:
        """The checkpoint to resume from."""
        return self.run / "checkpoints" / "last.pt"

    @property
    def events(self) -> Path:
        """The event log; only rank 0 writes it."""
        return self.run / record_files.EVENTS if self.ranks.is_main else Path(os.devnull)

    def open_store(self, url: str) -> Store:
        """Open a store; a remote one is read through the cache of the run."""
        return Store(url, self.cache, self.cache_bytes)


@dataclass(frozen=True, order=True)
class Position:
    """The next step of a run."""

    stage: int = 0
    epoch: int = 0
    step: int = 0


@dataclass(frozen=True)
class StageData:
    """Training and validation data of a stage."""

    stage: Stage
    """The stage with the inputs that training reads, which may differ from those of its recipe."""
    training: tuple[Dataset, ...]
    """The datasets of the recipe that are in the manifest, without their held-out videos."""
    whole_training: tuple[Dataset, ...]
    """The same datasets with all their videos, as a store has them."""
    validation: tuple[Dataset, ...] = ()
    left_out: tuple[Dataset, ...] = ()
    """Training sets of the manifest, and datasets without a split, that the stage does not use."""
    missing_datasets: tuple[str, ...] = ()
    """Datasets of the recipe that are missing in the manifest."""

    @property
    def datasets(self) -> tuple[str, ...]:
        """The names of the training sets."""
        return tuple(dataset.name for dataset in self.training)

    @property
    def held_out(self) -> frozenset[tuple[str, str]]:
        """(dataset, video) of the training videos that serve for validation."""
        if self.stage.validate.split != "train":
            return frozenset()
        return frozenset(
            (dataset.name, video.name) for dataset in self.validation for video in dataset.videos
        )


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
