"""J and boundary F of every object of a frame against every proposal, as in DAVIS-2017.

All objects are measured in one pass over the frame, and boundaries are compared as lists of pixels,
so that twenty proposals cost little more than one.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.score.metrics import boundary

Points = NDArray[np.intp]
"""Rows and columns of pixels, (2, n)."""


@dataclass(frozen=True, slots=True)
class ObjectScores:
    """The metrics of a frame. An ID that a frame lacks stands for an empty mask."""

    objects: frozenset[int]
    proposals: frozenset[int]
    j: dict[tuple[int, int], float]
    """(object, proposal) -> J, for those that overlap."""
    f: dict[tuple[int, int], float]
    """The same for F, for those whose boundaries are near."""
    filling: tuple[int, int] = (0, 0)
    """The object and the proposal that fill the whole frame, and so have no boundary; or 0."""

    def get_metrics(self, object_id: int, proposal: int) -> tuple[float, float]:
        """Return J and F of a `proposal` against the object `object_id`."""
        is_empty = object_id not in self.objects, proposal not in self.proposals
        has_no_boundary = is_empty[0] or object_id == self.filling[0]
        has_no_boundary &= is_empty[1] or proposal == self.filling[1]
        j = self.j.get((object_id, proposal), float(all(is_empty)))
        return j, self.f.get((object_id, proposal), float(has_no_boundary))


def measure_objects(
    proposals: NDArray[Any], objects: NDArray[Any], only_equal_ids: bool
) -> ObjectScores:
    """Return the metrics of two images of IDs, (H, W), in which 0 is the background."""
    overlaps = _count_overlaps(objects.ravel(), proposals.ravel())
    true_areas: Counter[int] = Counter()
    areas: Counter[int] = Counter()
    for (object_id, proposal), pixels in overlaps.items():
        true_areas[object_id] += pixels
        areas[proposal] += pixels
    j = {
        (object_id, proposal): pixels / (true_areas[object_id] + areas[proposal] - pixels)
        for (object_id, proposal), pixels in overlaps.items()
        if object_id and proposal
    }
    predicted = _list_boundaries(proposals)
    f = {}
    for object_id, true in _list_boundaries(objects).items():
        candidates = {n: predicted[n] for n in predicted if n == object_id or not only_equal_ids}
        for proposal, value in _match_boundaries(candidates, true, objects.shape).items():
            f[object_id, proposal] = value
    whole_object, whole_proposal = (
        next(iter(by_id)) if len(by_id) == 1 else 0 for by_id in (true_areas, areas)
    )
    ids = frozenset(true_areas) - {0}, frozenset(areas) - {0}
    return ObjectScores(*ids, j, f, (whole_object, whole_proposal))


def _count_overlaps(first: NDArray[Any], second: NDArray[Any]) -> dict[tuple[int, int], int]:
    """Return the pixels of each pair of IDs in two flat images, from the runs of equal pairs."""
    changes = (first[1:] != first[:-1]) | (second[1:] != second[:-1])
    starts = np.concatenate(([0], np.flatnonzero(changes) + 1))
    codes = first[starts].astype(np.int64) << 16 | second[starts]
    pairs, inverse = np.unique(codes, return_inverse=True)
    pixels = np.bincount(inverse, np.diff(starts, append=len(first))).astype(np.int64)
    return {divmod(c, 2**16): n for c, n in zip(pairs.tolist(), pixels.tolist(), strict=True)}


def _list_boundaries(ids: NDArray[Any]) -> dict[int, Points]:
    """Return the boundary pixels of each object, as `boundary.boundary_f` defines them.

    A pixel whose right, lower and lower right neighbours do not all have its ID is on the boundary
    of each object among these four.
    """
    height, width = ids.shape
    rows, columns = np.divmod(np.flatnonzero(boundary.extract_boundary(ids).view(bool)), width)
    below, right = np.minimum(rows + 1, height - 1), np.minimum(columns + 1, width - 1)
    around = np.stack([ids[y, x] for y in (rows, below) for x in (columns, right)])
    points = np.stack([rows, columns])
    present = np.flatnonzero(np.bincount(around.ravel())).tolist()
    return {
        object_id: points[:, (around == object_id).any(0)] for object_id in present if object_id
    }


def _make_proximity_test(points: Points, shape: tuple[int, ...]) -> Callable[[Points], Points]:
    """Return a function that selects the pixels within the tolerance of a boundary."""
    radius = boundary.compute_tolerance(*shape)
    # with a margin that stays empty, to which all pixels outside are moved
    low = points.min(1, keepdims=True) - radius - 1
    last = points.max(1, keepdims=True) + radius + 1 - low
    edge = np.zeros(last[:, 0] + 1, np.uint8)
    edge[*points - low] = 1
    is_near = boundary.dilate_boundary(edge, shape).view(bool)

    def select_near(others: Points) -> Points:
        rows, columns = (others - low).clip(0, last)
        return others[:, is_near[rows, columns]]

    return select_near


def _match_boundaries(
    proposals: Mapping[int, Points], true: Points, shape: tuple[int, ...]
) -> dict[int, float]:
    """Return the F-measure of each of the `proposals` that comes near the `true` boundary."""
    select_near = _make_proximity_test(true, shape)
    scores = {}
    for proposal, points in proposals.items():
        if (matched := select_near(points)).size:  # only these can be near a true pixel
            precision = matched.shape[1] / points.shape[1]
            recall = _make_proximity_test(matched, shape)(true).shape[1] / true.shape[1]
            scores[proposal] = 2 * precision * recall / (precision + recall)
    return scores
