"""The options of `vsodpipe pack`, which explains them with --help."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.flows import job as flow_job
from vsodpipe.pack.settings import Container, Flow

ENGINE_OPTIONS = ("weights", "updates", "preset", "precision", "batch", "memory", "max_side")
"""The options of `vsodpipe flow` that go to the engine, besides `compile`."""


@dataclass(frozen=True)
class JobOptions:
    """What to pack, how, and where."""

    name: str
    more: Sequence[str] = ()
    """Further videos, as a shell expands a glob."""
    container: Container = "zarr"
    size: str | None = None
    compression: str = "raw"
    flow: Flow | None = None
    network: str | None = None
    stage: str | None = None
    out: str | None = None
    engine: str | None = None
    weights: str | None = None
    updates: int | None = None
    preset: str | None = None
    precision: str | None = None
    batch: int | None = None
    compile: bool = False
    memory: float | None = None
    max_side: int | None = None
    occlusion: bool = False
    masks: str | None = None
    masks_as: str | None = None
    stride: int | None = None
    fps: float | None = None
    skip_bad: bool = False
    dry_run: bool = False
    cluster: str | None = None
    device: str = "auto"
    data: Path | None = None
    force: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        """All datasets, files, folders, globs and URLs that were named."""
        return self.name, *self.more

    @property
    def is_dataset(self) -> bool:
        """Whether one dataset of the data root is named, and nothing else."""
        if self.more or not catalogue.is_bare(self.name):
            return False
        return (catalogue.data_root(self.data) / self.name).is_dir()

    @property
    def needs_engine(self) -> bool:
        """Whether an option is given that requires `--engine`."""
        has_setting = any(getattr(self, key) is not None for key in ENGINE_OPTIONS)
        return has_setting or self.compile or self.occlusion

    @property
    def needs_decoding(self) -> bool:
        """Whether an option is given that the files of a manifest cannot serve."""
        has_choice = any(value is not None for value in (self.masks, self.stride, self.fps))
        return has_choice or self.occlusion or self.skip_bad or bool(self.more)

    def flow_options(self) -> flow_job.JobOptions:
        """Return the options of `vsodpipe flow` for the same engine."""
        assert self.engine is not None
        return flow_job.JobOptions(
            names=self.names,
            engine=self.engine,
            compile=self.compile,
            dry_run=self.dry_run,
            cluster=self.cluster,
            device=self.device,
            **{key: getattr(self, key) for key in ENGINE_OPTIONS},
        )
