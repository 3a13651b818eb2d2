"""Proposing a `--max-side` where RAFT would compute far more flow vectors than a store keeps."""

import math
from dataclasses import dataclass, replace
from typing import Any

from vsodpipe.errors import DataError
from vsodpipe.flows.engines.resized import Resized, fit_size
from vsodpipe.pack.estimate import estimate_pack
from vsodpipe.pack.source import PackSource
from vsodpipe.pack.sources.videos import DecodedSource
from vsodpipe.runtime.progress import format_duration

_ENGINES = ("raft_large", "raft_small")
"""DIS is fast at any size, and only loses accuracy."""
_OVERSAMPLING = 2.5
"""Longer side of the computed flow, over that of the store; measured in docs/results.md."""
_MIN_SIDE = 960
"""Below it, the measured error grows."""
_MIN_SAVING = 0.4


@dataclass(frozen=True)
class SizeProposal:
    """A `--max-side` that suits a store."""

    max_side: int
    saving: float
    """The share of pixels that RAFT is spared. Its work falls at least as much."""
    seconds: float | None
    """The estimate for the whole pack with it; None if it was not measured."""

    def format_line(self) -> str:
        """Return the proposal as a line of the plan."""
        line = (
            f"plan: RAFT computes far more vectors than the store keeps. --max-side "
            f"{self.max_side} suits it, and saves {100 * self.saving:.0f} % or more of RAFT's work"
        )
        if self.seconds is None:
            return line
        return f"{line}: the pack then takes {format_duration(self.seconds)}"


def propose_max_side(source: PackSource[Any], *, is_timed: bool) -> SizeProposal | None:
    """Return the proposal for `source`, if it is worth one. `is_timed` computes some flow."""
    if not isinstance(source, DecodedSource) or (get_engine := source.get_engine) is None:
        return None
    fingerprint = source.settings.engine or {}
    if fingerprint.get("engine") not in _ENGINES or "max_side" in fingerprint:
        return None
    try:
        frames = source.take_sample(1).frames
    except DataError:
        return None  # packing reports the video, with its remedy
    stored_side = max(max(source.settings.choose_size(size)) for size in frames)
    max_side = max(_MIN_SIDE, 8 * math.ceil(_OVERSAMPLING * stored_side / 8))
    native = sum(count * math.prod(size) for size, count in frames.items())
    reduced = sum(count * math.prod(fit_size(*size, max_side)) for size, count in frames.items())
    if reduced >= (1 - _MIN_SAVING) * native:
        return None
    resized = replace(source, get_engine=lambda: Resized(get_engine(), max_side))
    seconds = estimate_pack(resized).seconds if is_timed else None
    return SizeProposal(max_side, 1 - reduced / native, seconds)
