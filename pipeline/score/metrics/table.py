"""The table of the metrics that `eval`, `report`, `Scores` and validation give.

A new metric is a row whose `of_frame` computes its value from `frame.prediction` and `frame.gt`.
Every protocol that evaluates the foreground then averages it, `--metric` shows it, and the recipe
key `validate.metric` takes it. Its test is a definition in `tests/sequences/reference_metrics.py`.
`report` reuses saved results of the same version of vsodpipe, so run `eval` again after changing a
formula.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import unknown
from vsodpipe.score.metrics.frame import FrameScores


class ScoredFrame(NamedTuple):
    """A saliency map and its mask, both (H, W). `boundary.binarise` thresholds the map as for J."""

    prediction: NDArray[np.uint8]
    gt: NDArray[np.bool_]
    scores: FrameScores
    """The standard metrics as the protocol defines them; they share most of their work.

    Validation computes the slow `f_weighted` only for the metric `weighted_f`."""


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
    is_share: bool = True
    """Whether `--percent` multiplies it by 100. MAE stays a fraction, as in papers."""

    def as_percentage(self) -> Metric:
        """Return the metric as `--percent` prints it."""
        return replace(self, scale=100) if self.is_share else self


def _round_weighted_f(frame: ScoredFrame) -> float:
    """Drop the last digits of a float32 sum, which depend on the memory alignment of the frame."""
    assert frame.scores.f_weighted is not None
    return round(frame.scores.f_weighted, 7)


def _compute_dice(frame: ScoredFrame) -> float:
    """Return the Dice coefficient, which follows from the IoU of the same two masks."""
    assert frame.scores.j is not None
    return 2 * frame.scores.j / (1 + frame.scores.j)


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
    Metric(
        "mae",
        "MAE",
        less=True,
        latex=r"$\mathcal{M}$",
        of_frame=attrgetter("scores.mae"),
        is_share=False,
    ),
    Metric("dice", "Dice", of_frame=_compute_dice),
)
METRICS: Mapping[str, Metric] = {metric.key: metric for metric in _ROWS}
"""All metrics by key, in the order of results."""
OLD_KEYS = {"j": "j_mean", "f_boundary": "f_mean", "s": "s_measure", "f_adaptive": "adaptive_f"}
"""The keys that validation had up to version 0.8, which saved recipes and runs have."""


def get_metric_key(name: str) -> str:
    """Return the key of the metric whose key, old key or heading is `name`; else `name`."""
    headings = {metric.heading.lower(): key for key, metric in METRICS.items()}
    return (headings | OLD_KEYS | {key: key for key in METRICS}).get(name.lower(), name)


def get_metric(name: str, kind: str = "metric") -> Metric:
    """Return the metric `name`, such as `max_f` or `max F`.

    Raises UsageError, which calls `name` an unknown `kind`.
    """
    if (key := get_metric_key(name)) not in METRICS:
        raise unknown(kind, name, METRICS)
    return METRICS[key]


def rename_old_keys[Value](values: Mapping[str, Value]) -> dict[str, Value]:
    """Return the `values` of a run's record with today's keys only."""
    return {OLD_KEYS.get(key, key): value for key, value in values.items()}
