"""The resolved settings of a training run (`Job`), and how far it has come (`Position`)."""

import os
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.manifest.schema import Source
from vsodpipe.models import recipe
from vsodpipe.pack.features.add_features import ComputeResources
from vsodpipe.store.reader import CACHE_BYTES, Store
from vsodpipe.train.parallel.distributed import Distributed


@dataclass(frozen=True)
class Job:
    """Settings of one training run."""

    model: str
    source: Source
    stages: tuple[recipe.Stage, ...]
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
    """Use torch.compile."""
    cache: Path | None = None
    """Local cache for remote stores."""
    cache_bytes: int = CACHE_BYTES
    compute: ComputeResources = ComputeResources()
    """Where stores are packed and features computed."""
    claims: ExitStack = field(default_factory=ExitStack, compare=False, repr=False)
    """Keeps other trainings from repacking this run's stores; closed when `loop.train` ends."""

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
