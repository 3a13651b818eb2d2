"""Average the metrics of frames over videos, classes and datasets.

Videos are summed in the order of their names, so that results do not depend on the input order.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from vsodpipe.score import protocols
from vsodpipe.score.frames import FrameTotals
from vsodpipe.score.metrics.boundary import davis_statistics
from vsodpipe.score.metrics.frame import a2s_f_curve
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.score.protocols import Protocol
from vsodpipe.score.results import DatasetMetrics, GroupMeans, MetricRow

Values = dict[str, float | None]


@dataclass(frozen=True)
class Averages:
    """The averages of a video, a class, or a whole dataset."""

    frames: int
    values: Values
    curves: dict[str, NDArray[np.float64]]

    def summarise_curves(self) -> Values:
        """Return the values, and the maximum and the mean of the curves of F and E."""
        scores = dict(self.values)
        for name in ("f", "e"):
            if (curve := self.curves.get(f"{name}_curve")) is not None:
                scores[f"max_{name}"] = float(curve.max())
                scores.setdefault(f"mean_{name}", float(curve.mean()))
        return scores

    def to_row(self, protocol: Protocol) -> MetricRow:
        """Return the metrics that `protocol` defines, in the order of METRICS."""
        scores = self.summarise_curves()
        keys = [key for key, metric in METRICS.items() if protocol.defines(metric)]
        assert scores.keys() >= set(keys), f"metrics without `of_frame`: {set(keys) - set(scores)}"
        return {"frames": self.frames, **{key: scores[key] for key in keys}}


def average_videos(
    parts: Mapping[str, FrameTotals], protocol: Protocol, *, classes: bool = False
) -> DatasetMetrics:
    """Average `parts`, the totals of each video, as `protocol` says.

    `classes` also averages by class. Returns the `total` that the protocol reports, all means, and
    the metrics of each video, as `vsodpipe eval` does.
    """
    order = sorted(parts)
    videos = {video: _average_frames(part, protocol) for video, part in parts.items()}
    pooled = FrameTotals()
    for video in order:
        pooled.add(parts[video])
    means = {
        "frame": _average_frames(pooled, protocol, ordered=False),
        "video": _average_groups(videos[video] for video in order),
    }
    groups: dict[str, list[Averages]] = {}
    if classes or protocol.average == "class":
        for video in order:
            groups.setdefault(protocols.class_of(video), []).append(videos[video])
        means["class"] = _average_groups(_average_groups(members) for members in groups.values())
    group_means: GroupMeans = {
        "frame_mean": means["frame"].to_row(protocol),
        "video_mean": means["video"].to_row(protocol),
    }
    if groups:
        group_means["class_mean"] = means["class"].to_row(protocol)
        group_means["classes"] = {
            name: _average_groups(members).to_row(protocol) for name, members in groups.items()
        }
    total = means[protocol.average]
    return {
        "total": {"videos": len(videos), **total.to_row(protocol)},
        **group_means,
        "videos": {video: averages.to_row(protocol) for video, averages in videos.items()},
        "curves": {name: curve.tolist() for name, curve in total.curves.items()},
    }


def average_metrics(videos: Iterable[FrameTotals], protocol: Protocol) -> Values:
    """Return the means over `videos` of the metrics that they have, which need not be all."""
    return _average_groups(_average_frames(video, protocol) for video in videos).summarise_curves()


def _average_frames(part: FrameTotals, protocol: Protocol, *, ordered: bool = True) -> Averages:
    """Average over frames; `ordered` if they are from one video, for which decay is defined."""
    values: Values = {key: _average_values(by_frame) for key, by_frame in part.values.items()}
    for name in ("j", "f"):
        statistics = davis_statistics(part.values[f"{name}_mean"])
        values |= {f"{name}_mean": statistics.mean, f"{name}_recall": statistics.recall}
        values[f"{name}_decay"] = statistics.decay if ordered else None
    values["jf"] = _average_values([values["j_mean"], values["f_mean"]])
    curves = {name: total / part.scored for name, total in part.curves.items()}
    if protocol.flavour == "a2s":
        values["mean_f"] = values["adaptive_f"]  # A2S-v2 calls this mean F
        curves["f_curve"] = a2s_f_curve(curves["precision"], curves["recall"])
    return Averages(part.scored, values, curves)


def _average_groups(members: Iterable[Averages]) -> Averages:
    """Return the mean of videos or classes, with equal weights."""
    rows = list(members)
    return Averages(
        sum(row.frames for row in rows),
        {key: _average_values([row.values[key] for row in rows]) for key in rows[0].values},
        {name: np.mean([row.curves[name] for row in rows], axis=0) for name in rows[0].curves},
    )


def _average_values(values: Iterable[float | None]) -> float | None:
    """Return the mean of the known values, None if there are none."""
    numbers = [value for value in values if value is not None and not math.isnan(value)]
    return float(np.mean(numbers)) if numbers else None
