"""Finding the few pairs of videos that may share frames, without comparing all pairs.

Every frame becomes a short vector. A random projection tree (Dasgupta and Freund, 2008) puts all
of them in an order in which similar ones are close, and each is compared with its next few. Trees
split at the median, so the work is N log N also if all videos come from one fixed camera.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.stats.thumbnails import MAX_DISTANCE, NOISE, Thumbnails, measure_lengths, normalise

DIMENSIONS = 32
"""Length of the vectors."""
TREES = 6
"""Number of trees. Each may part a frame from its copy; all of them hardly do."""
LEAF_FRAMES = 4
"""Smallest number of frames in a leaf."""
NEIGHBOURS = (6, 64)
"""Frames that each one is compared with on either side, at least and at most."""
COMPARISONS = 500_000
"""Comparisons in each tree that cost next to nothing; a small dataset gets more neighbours."""
SLACK = 1.4
"""Factor by which the projection may stretch a distance."""
BLOCK_FRAMES = 128
"""Long videos are matched in blocks of this many frames."""
CANDIDATES_PER_BLOCK = 6
"""Blocks of earlier videos that a block is compared with, at most."""
_CHUNK_FRAMES = 4096
"""Frames that are handled at once, to bound the memory and to stay in the processor's cache."""


class CandidatePair(NamedTuple):
    """A frame of a video, and a similar one of an earlier video; all are positions."""

    video: int
    frame: int
    earlier_video: int
    earlier_frame: int


@dataclass(frozen=True)
class _FrameIndex:
    """All frames that are not flat, in the order of the videos."""

    vectors: NDArray[Any]
    videos: NDArray[Any]
    frames: NDArray[Any]
    steps: NDArray[Any]
    """Distance of each from its neighbours in time."""
    noise: NDArray[Any]
    """Distance that compression can cause."""


def find_candidates(videos: Sequence[Thumbnails], groups: Sequence[int]) -> list[CandidatePair]:
    """Return the places at which videos of different `groups` are worth comparing."""
    rng = np.random.default_rng(0)
    index = _build_index(videos, rng)
    if len(index.vectors) < 2:
        return []
    group_of = np.asarray(groups)[index.videos]
    votes = [_vote(index, group_of, _order_by_tree(index.vectors, rng)) for _ in range(TREES)]
    later, earlier, weights = map(np.concatenate, zip(*votes, strict=True))
    return list(_elect_candidates(index, later, earlier, weights))


def _build_index(videos: Sequence[Thumbnails], rng: np.random.Generator) -> _FrameIndex:
    cells = videos[0][0].size
    projection = (rng.standard_normal((cells, DIMENSIONS)) / np.sqrt(cells)).astype(np.float32)
    parts = []
    for number, thumbnails in enumerate(videos):
        for start in range(0, len(thumbnails), _CHUNK_FRAMES):
            chunk = normalise(thumbnails[start : start + _CHUNK_FRAMES])
            frames = np.flatnonzero(~chunk.is_flat)
            parts.append(
                (
                    chunk.cells[frames] @ projection,
                    np.full(len(frames), number),
                    start + frames,
                    chunk.measure_steps()[frames],
                    NOISE / chunk.contrast[frames],
                )
            )
    return _FrameIndex(*map(np.concatenate, zip(*parts, strict=True)))


def _order_by_tree(vectors: NDArray[Any], rng: np.random.Generator) -> NDArray[Any]:
    """Return the rows of `vectors` in the order of the leaves of a random tree."""
    count = len(vectors)
    depth = max(0, (count // LEAF_FRAMES).bit_length() - 1)
    padded = -(-count >> depth) << depth  # some rows occur twice, so that all nodes are even
    order = np.resize(rng.permutation(count), padded)
    directions = rng.standard_normal((depth, DIMENSIONS), np.float32)
    for level, positions in enumerate(directions @ vectors.T):
        nodes = order.reshape(2**level, -1)
        halves = np.argpartition(positions[nodes], nodes.shape[1] // 2, axis=1)
        order = np.take_along_axis(nodes, halves, 1).ravel()
    return order


def _vote(
    index: _FrameIndex, group_of: NDArray[Any], order: NDArray[Any]
) -> tuple[NDArray[Any], NDArray[Any], NDArray[Any]]:
    """Return the frames with a similar earlier one near them in `order`, that one, and a weight."""
    nearest = np.zeros(len(group_of), np.int64)
    distances = np.full(len(group_of), np.inf, np.float32)
    neighbours = int(np.clip(COMPARISONS // len(order), *NEIGHBOURS))
    for start in range(0, len(order), _CHUNK_FRAMES):
        rows = order[start : start + _CHUNK_FRAMES + neighbours]
        vectors = index.vectors[rows]
        groups = group_of[rows]
        for offset in range(1, min(neighbours + 1, len(rows))):
            lengths = measure_lengths(vectors[offset:] - vectors[:-offset])
            later = np.maximum(rows[offset:], rows[:-offset])
            earlier = np.minimum(rows[offset:], rows[:-offset])
            is_nearer = (groups[offset:] != groups[:-offset]) & (lengths < distances[later])
            nearest[later[is_nearer]] = earlier[is_nearer]
            distances[later[is_nearer]] = lengths[is_nearer]
    steps = np.maximum(index.steps, index.steps[nearest])
    reach = np.minimum(np.maximum(steps, index.noise), MAX_DISTANCE)
    voters = np.flatnonzero(distances < SLACK * reach)
    # a match means little where nothing changes, as in the empty scene of a fixed camera
    floor = index.noise / 10
    return voters, nearest[voters], ((steps + floor) / (distances + floor))[voters]


def _elect_candidates(
    index: _FrameIndex, later: NDArray[Any], earlier: NDArray[Any], weights: NDArray[Any]
) -> Iterator[CandidatePair]:
    """Yield the best pair of frames of the pairs of blocks with the most votes."""
    starts_block = np.diff(index.videos, prepend=-1) != 0
    starts_block |= np.diff(index.frames // BLOCK_FRAMES, prepend=-1) != 0
    block_of = np.cumsum(starts_block)
    by_weight = np.argsort(-weights, kind="stable")
    later = later[by_weight]
    earlier = earlier[by_weight]
    keys = block_of[later] * (block_of[-1] + 1) + block_of[earlier]
    _, best_votes, pair_of = np.unique(keys, return_index=True, return_inverse=True)
    totals = np.bincount(pair_of, weights[by_weight])
    blocks = block_of[later[best_votes]]
    ranking = np.lexsort((-totals, blocks))
    ranks = np.arange(len(ranking)) - np.searchsorted(blocks[ranking], blocks[ranking])
    for vote in best_votes[ranking[ranks < CANDIDATES_PER_BLOCK]]:
        positions = ((index.videos[row], index.frames[row]) for row in (later[vote], earlier[vote]))
        yield CandidatePair(*(int(number) for position in positions for number in position))
