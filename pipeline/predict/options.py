"""The options of `vsodpipe predict`, which explains them with --help."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.datasets.engine_options import EngineOptions


@dataclass(frozen=True, kw_only=True)
class PredictOptions(EngineOptions):
    """Which videos to predict with which networks, and what to write."""

    names: Sequence[str]
    checkpoint: Sequence[str] = ()
    out: Path | None = None
    write: str = "maps,overlay"
    no_overlay: bool = False
    audio: bool = False
    fps: float | None = None
    keep_flow: bool = False
    network: Sequence[str] = ()
    crf: str | None = None
    network_batch: int = 0
    """The batch size of the networks; `batch` is that of RAFT."""
    device: str = "auto"
    data: Path | None = None
    force: bool = False
    # as for the engine, the default is that of each network's training
    colour: str | None = None
    tail: str | None = None
    cuts: str | None = None
