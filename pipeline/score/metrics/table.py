"""The table of the metrics that `eval`, `report` and `Scores` give.

A new metric is a row whose `of_frame` computes its value from `frame.prediction` and `frame.gt`.
Every protocol that evaluates the foreground then averages it, and `--metric` shows it. Its test is
a definition in `tests/sequences/reference_metrics.py`. `report` reuses saved results of the same
version of vsodpipe, so run `eval` again after changing a formula.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.score.metrics.frame import FrameScores


class ScoredFrame(NamedTuple):
    """A saliency map and its mask, both (H, W). `boundary.binarise` thresholds the map as for J."""

    prediction: NDArray[np.uint8]
    gt: NDArray[np.bool_]
    scores: FrameScores
    """The standard metrics as the protocol defines them; they share most of their work."""


@dataclass(frozen=True, slots=True)
class Metric:
    """A metric: its key in results, its heading in tables, and which direction is better."""

    key: str
    heading: str
    less: bool = False
    """Whether lower is better."""
    latex: str = ""
    """Heading in LaTeX, if different."""
    of_frame: Callable[[ScoredFrame], float] | None = field(default=None, compare=False, repr=False)
    """Returns the value of one frame. None if `averages.py` derives it from curves, J or F."""
    scale: int = 1
    """The factor with which tables print it."""

    def as_percentage(self) -> "Metric":
        """Return the metric as `--percent` prints it. MAE stays a fraction, as in papers."""
        return self if self.key == "mae" else replace(self, scale=100)


def _round_weighted_f(frame: ScoredFrame) -> float:
    """Drop the last digits of a float32 sum, which depend on the memory alignment of the frame."""
    assert frame.scores.f_weighted is not None
    return round(frame.scores.f_weighted, 7)


_ROWS = (
    Metric("jf", "J&F", latex=r"$\mathcal{J}\&\mathcal{F}$"),
    Metric("j_mean", "J", latex=r"$\mathcal{J}$", of_frame=attrgetter("scores.j")),
    Metric("j_recall", "J rec", latex=r"$\mathcal{J}$ rec"),
    Metric("j_decay", "J dec", less=True, latex=r"$\mathcal{J}$ dec"),
    Metric("f_mean", "F", latex=r"$\mathcal{F}$", of_frame=attrgetter("scores.f_boundary")),
    Metric("f_recall", "F rec", latex=r"$\mathcal{F}$ rec"),
    Metric("f_decay", "F dec", less=True, latex=r"$\mathcal{F}$ dec"),
    Metric("s_measure", "S", latex=r"$S_\alpha$", of_frame=attrgetter("scores.s")),
    Metric("max_f", "max F", latex=r"$F_\beta^{\max}$"),
    Metric("mean_f", "mean F", latex=r"$F_\beta^{\mathrm{mean}}$"),
    Metric(
        "adaptive_f",
        "adp F",
        latex=r"$F_\beta^{\mathrm{adp}}$",
        of_frame=attrgetter("scores.f_adaptive"),
    ),
    Metric("max_e", "max E", latex=r"$E_\xi^{\max}$"),
    Metric("mean_e", "mean E", latex=r"$E_\xi^{\mathrm{mean}}$"),
    Metric(
        "adaptive_e",
        "adp E",
        latex=r"$E_\xi^{\mathrm{adp}}$",
        of_frame=attrgetter("scores.e_adaptive"),
    ),
    Metric("weighted_f", "wF", latex=r"$F_\beta^w$", of_frame=_round_weighted_f),
    Metric("mae", "MAE", less=True, latex=r"$\mathcal{M}$", of_frame=attrgetter("scores.mae")),
)
METRICS: Mapping[str, Metric] = {metric.key: metric for metric in _ROWS}
"""All metrics by key, in the order of results."""
