"""Evaluation by object: which objects count, which proposal each gets, and their averages."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, few
from vsodpipe.score.metrics.boundary import davis_statistics
from vsodpipe.score.metrics.objects import ObjectScores
from vsodpipe.score.protocols import OBJECT_METRICS, Protocol
from vsodpipe.score.results import DatasetMetrics, MetricRow

MAX_PROPOSALS = 20
"""The limit of the unsupervised task of DAVIS-2017, for a whole video."""


@dataclass(frozen=True)
class ObjectVideo:
    """The frames of a video that count, in order, and the objects of its first mask."""

    objects: frozenset[int]
    frames: Sequence[ObjectScores]


def list_ids(ids: NDArray[Any]) -> frozenset[int]:
    """Return the objects in an image of IDs."""
    return frozenset(np.unique(ids[ids > 0]).tolist())


def average_objects(videos: Mapping[str, ObjectVideo], protocol: Protocol) -> DatasetMetrics:
    """Return the `total` over all objects, and the rows of all `videos` and `objects`.

    Raises DataError if a video has too many proposals, or if no video has an object.
    """
    by_video = {
        name: _measure_video(name, video, protocol)
        for name, video in videos.items()
        if video.objects
    }
    if not by_video:
        raise DataError(
            f"{few(list(videos))}: the first mask has no object, and only those in it count. Use "
            "another protocol, such as davis16."
        )
    rows = [row for name in sorted(by_video) for row in by_video[name].values()]
    frames = sum(len(videos[name].frames) for name in by_video)
    total = {"videos": len(by_video), **_average_rows(rows), "frames": frames}
    return {
        "total": total,
        "videos": {name: _average_rows(list(by_id.values())) for name, by_id in by_video.items()},
        "objects": {
            f"{name}_{number}": row
            for name, by_id in by_video.items()
            for number, row in by_id.items()
        },
        "curves": {},
    }


def list_remarks(videos: Mapping[str, ObjectVideo], protocol: Protocol) -> list[str]:
    """Return warnings of objects and proposals that do not count."""
    late, unknown = [], []
    skipped = [name for name, video in videos.items() if not video.objects]
    for name, video in videos.items():
        objects = set[int]().union(video.objects, *(frame.objects for frame in video.frames))
        late += [f"{name}_{number}" for number in sorted(objects - video.objects)]
        if not protocol.assigns_proposals:
            unknown += [f"{name}_{number}" for number in sorted(_list_proposals(video) - objects)]
    remarks = [f"{few(skipped)}: not evaluated, as the first mask is empty."] if skipped else []
    if late:
        remarks.append(f"{few(late)}: not in the first mask of the video, and so not evaluated.")
    if unknown:
        remarks.append(
            f"{few(unknown)}: predicted, but the ground truth has no object of this ID. If the IDs "
            "of the predictions are their own, use the protocol davis17-unsupervised."
        )
    return remarks


def _list_proposals(video: ObjectVideo) -> set[int]:
    return set[int]().union(*(frame.proposals for frame in video.frames))


def _measure_video(name: str, video: ObjectVideo, protocol: Protocol) -> dict[int, MetricRow]:
    """Return the row of each object of a video."""
    objects = sorted(video.objects)
    chosen = _assign_proposals(name, video, objects) if protocol.assigns_proposals else objects
    rows: dict[int, MetricRow] = {}
    for object_id, proposal in zip(objects, chosen, strict=True):
        series = zip(
            *(frame.get_metrics(object_id, proposal) for frame in video.frames), strict=True
        )
        j, f = map(davis_statistics, series)
        values = ((j.mean + f.mean) / 2, j.mean, j.recall, j.decay, f.mean, f.recall, f.decay)
        rows[object_id] = {
            "frames": len(video.frames),
            **dict(zip(OBJECT_METRICS, values, strict=True)),
        }
        if protocol.assigns_proposals:
            rows[object_id]["proposal"] = proposal if proposal in _list_proposals(video) else None
    return rows


def _assign_proposals(name: str, video: ObjectVideo, objects: Sequence[int]) -> list[int]:
    """Return the proposal of each object, such that the sum of their mean J and F is largest."""
    from scipy.optimize import linear_sum_assignment  # takes half a second to import

    proposals = sorted(_list_proposals(video))
    if len(proposals) > MAX_PROPOSALS:
        raise DataError(
            f"{name}: has {len(proposals)} proposals, and the protocol allows {MAX_PROPOSALS} in a "
            "video. Keep the best ones."
        )
    # As in the official code, the IDs that are skipped are empty proposals too.
    last = max(proposals, default=0)
    count = max(len(objects), last if last <= MAX_PROPOSALS else len(proposals))
    proposals += [-1] * (count - len(proposals))
    quality = [
        [
            sum(sum(frame.get_metrics(object_id, proposal)) for frame in video.frames)
            for proposal in proposals
        ]
        for object_id in objects
    ]
    return [proposals[column] for column in linear_sum_assignment(quality, maximize=True)[1]]


def _average_rows(rows: Sequence[MetricRow]) -> MetricRow:
    means = {key: float(np.mean([row[key] for row in rows])) for key in OBJECT_METRICS}
    return {"objects": len(rows), "frames": rows[0]["frames"], **means}
