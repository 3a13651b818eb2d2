"""The options of `vsodpipe predict`, which explains them with --help."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any


@dataclass(frozen=True, kw_only=True)
class PredictOptions:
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
    batch: int = 0
    device: str = "auto"
    data: Path | None = None
    force: bool = False
    # of the flow; the default is that of each network's training
    engine: str | None = None
    weights: str | None = None
    updates: int | None = None
    preset: str | None = None
    precision: str | None = None
    max_side: int | None = None
    colour: str | None = None
    tail: str | None = None

    @property
    def engine_options(self) -> dict[str, Any]:
        """The chosen options of the flow engine."""
        names = ("weights", "updates", "preset", "precision", "max_side")
        return {name: getattr(self, name) for name in names if getattr(self, name) is not None}
