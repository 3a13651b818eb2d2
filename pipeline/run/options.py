"""The options of `vsodpipe run`, which explains them with --help."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.engine_options import EngineOptions
from vsodpipe.flows.flow_options import Cuts
from vsodpipe.models.recipe import Stage
from vsodpipe.resolve.names import abbreviate


@dataclass(frozen=True, kw_only=True)
class Network:
    """A network to compare, and where its results are."""

    name: str
    """Its name in the plan, the table and the report."""
    model: str
    """As `vsodpipe train` takes it: a name, FILE.py, or a2s-v2."""
    maps: Path
    run: Path | None = None
    """Its run folder; None for weights that come with vsodpipe, which are only tested."""
    stages: tuple[Stage, ...] = ()
    """What it trains; empty for a2s-v2, which chooses its own."""
    task: str | None = None
    """The task of a2s-v2."""

    @property
    def final_run(self) -> Path | None:
        """The run folder with the weights that are tested."""
        return self.run / f"stage2-{self.task}" if self.run and self.task else self.run


@dataclass(frozen=True, kw_only=True)
class RunOptions(EngineOptions):
    """Which networks to compare on which data."""

    name: str
    """A card such as davis, the common name of your splits, a dataset, a store or a manifest."""
    source: str | None = None
    """The download to import."""
    extra: Sequence[str] = ()
    """Other imported datasets, whose training splits are added."""
    network: Sequence[str] = ()
    no_objects: bool = False
    networks: Sequence[Network] = ()
    """Complete networks, instead of the choice by `network`, `no_objects` and the next four."""
    stage: Sequence[str] = ()
    assignments: Sequence[str] = ()
    backbone_weights: str | None = None
    task: str | None = None
    out: Path | None = None
    manifests: Path = Path("manifests")
    data: Path | None = None
    device: str = "auto"
    cluster: str | None = None
    workers: int | None = None
    """Processes that evaluate; None for one per core."""
    dry_run: bool = False
    force: bool = False
    cuts: Cuts | None = None
    allow_outdated: bool = False

    @property
    def root(self) -> Path:
        """The data root."""
        return catalogue.data_root(self.data)

    @property
    def folder(self) -> Path:
        """The folder of all runs, maps and results."""
        return self.out or Path("runs", abbreviate(self.name))
