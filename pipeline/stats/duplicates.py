"""Finding the frames that videos share, also re-encoded, resized, trimmed or interleaved.

Similar frames prove nothing: all recordings of a fixed camera are similar. Two videos share frames
if what changes in one changes in the other as well, in the same way. Where nothing changes, frames
have to be equal in every cell, and must not be the mere background of a video in which something
happens.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.stats.candidates import BLOCK_FRAMES, CandidatePair, find_candidates
from vsodpipe.stats.thumbnails import MAX_DISTANCE, NOISE, NormalisedFrames, Thumbnails, normalise

CELL_NOISE = 5.0
"""Grey levels by which compression can change a single cell."""
CELL_SHIFT = 0.2
"""Cells by which resizing and cropping bars can shift a copy."""
MIN_CHANGING_FRAMES = 3
"""Matched frames from which their changes are compared."""
MIN_CHANGING_CELLS = 6
"""Cells of all these frames that have to change by more than `CELL_NOISE`."""
MIN_COPY_AGREEMENT = 0.98
"""Agreement of the changes, 1 if they are equal, from which the frames are copies."""
MIN_INTERLEAVED_SHARE = 0.015
"""Share of the cells that has to change to tell that frames lie between those of the other video.
Smaller objects are too much alike."""
MIN_ORDERED_SHARE = 0.8
"""Share of such frames that have to be in the same order in both videos."""
CHANGING_SHARES = (0.15, 0.5)
"""Shares of changing cells that are typical of one object, and of a moving camera."""
MIN_INTERLEAVED_AGREEMENT = (0.8, 0.55)
"""Agreement of the changes in these two cases. One object agrees by chance far more easily than a
whole scene."""
MAX_UNEXPLAINED = (0.02, 0.2)
"""Share of the changes that may lie outside those of the other video, in the same cases."""
MIN_DISTINCT_CELLS = 16
"""Cells in which a single frame has to differ from its video's background to count by itself."""
TIE = (1.1, 0.1)
"""Factor and squared grey levels up to which a squared distance counts as the smallest."""
MIN_COMMON_VIDEOS = 3
"""Videos that have to share some frames for these to be common footage, such as an intro."""
MAX_COMMON_SHARE = 0.5
"""Share of a video from which the frames that it has in common with another make it a copy."""

FrameNumbers = NDArray[Any]
"""Positions of frames in a video, ascending."""


@dataclass(frozen=True)
class Overlap:
    """The frames that a video shares with an earlier one."""

    video: int
    frames: FrameNumbers
    earlier_video: int
    earlier_frames: FrameNumbers

    @property
    def sides(self) -> tuple[tuple[int, FrameNumbers], ...]:
        """Each of the two videos with its frames."""
        return (self.video, self.frames), (self.earlier_video, self.earlier_frames)


def find_overlaps(
    videos: Sequence[Thumbnails], groups: Sequence[int] | None = None
) -> list[Overlap]:
    """Return the overlaps of `videos`, ordered by the later video and then by the earlier one.

    Videos with the same number in `groups` are not compared. Of many copies of one video, each is
    linked to some earlier ones, not to all.
    """
    groups = range(len(videos)) if groups is None else groups
    if len(set(groups)) < 2:
        return []
    videos = [thumbnails[:, 1:-1, 1:-1] for thumbnails in videos]  # bars may have left an edge
    is_still = [_is_still(thumbnails) for thumbnails in videos]
    shared: dict[tuple[int, int], tuple[set[int], set[int]]] = {}
    for candidate in find_candidates(videos, groups):
        pair = (candidate.video, candidate.earlier_video)
        if pair in shared and candidate.frame in shared[pair][0]:
            continue
        stillness = (is_still[pair[0]], is_still[pair[1]])
        if match := _match_videos(videos[pair[0]], videos[pair[1]], candidate, stillness):
            for known, frames in zip(shared.setdefault(pair, (set(), set())), match, strict=True):
                known.update(frames.tolist())
    return [
        Overlap(video, np.array(sorted(frames)), earlier, np.array(sorted(earlier_frames)))
        for (video, earlier), (frames, earlier_frames) in sorted(shared.items())
    ]


def connect_items(count: int, links: Iterable[tuple[int, int]]) -> list[int]:
    """Return for each of `count` items the first one that `links` connect it to, or itself."""
    from scipy.cluster.hierarchy import DisjointSet  # slow to import

    groups = DisjointSet(range(count))
    for link in links:
        groups.merge(*link)
    first_by_group: dict[int, int] = {}
    return [first_by_group.setdefault(groups[item], item) for item in range(count)]


def is_minor(overlap: Overlap, lengths: Sequence[int]) -> bool:
    """Return whether an overlap is a small part of both videos, which have these `lengths`."""
    return all(len(frames) < MAX_COMMON_SHARE * lengths[video] for video, frames in overlap.sides)


def find_common_frames(overlaps: Iterable[Overlap], lengths: Sequence[int]) -> dict[int, set[int]]:
    """Return by video the frames that many videos share, in each of which they are a small part."""
    minor = [overlap for overlap in overlaps if is_minor(overlap, lengths)]
    first_with: dict[tuple[int, int], int] = {}
    links = {
        (first_with.setdefault((video, frame), number), number)
        for number, overlap in enumerate(minor)
        for video, frames in overlap.sides
        for frame in frames.tolist()
    }
    footage: dict[int, dict[int, set[int]]] = {}
    for overlap, first in zip(minor, connect_items(len(minor), links), strict=True):
        for video, frames in overlap.sides:
            footage.setdefault(first, {}).setdefault(video, set()).update(frames.tolist())
    common: dict[int, set[int]] = {}
    for videos in footage.values():
        for video, numbers in videos.items() if len(videos) >= MIN_COMMON_VIDEOS else ():
            common.setdefault(video, set()).update(numbers)
    return common


def is_common(overlap: Overlap, common: Mapping[int, set[int]]) -> bool:
    """Return whether an overlap has only frames that `find_common_frames` has returned."""
    return any(common.get(video, set()) >= set(frames.tolist()) for video, frames in overlap.sides)


def _is_still(thumbnails: Thumbnails) -> bool:
    return bool((thumbnails.max(0) - thumbnails.min(0)).max() <= 2 * CELL_NOISE)


def _match_videos(
    later: Thumbnails, earlier: Thumbnails, candidate: CandidatePair, is_still: tuple[bool, bool]
) -> tuple[FrameNumbers, FrameNumbers] | None:
    """Return the frames of each video that the other has, judging by those around `candidate`."""
    start = max(0, candidate.frame - BLOCK_FRAMES)
    earlier_start = max(0, candidate.earlier_frame - 2 * BLOCK_FRAMES)
    windows = _WindowPair(
        normalise(later[start : candidate.frame + BLOCK_FRAMES]),
        normalise(earlier[earlier_start : candidate.earlier_frame + 2 * BLOCK_FRAMES]),
        later.shape[1:],
    )
    if not len(windows.anchors):
        return None
    if windows.change_alike():
        frames, earlier_frames = windows.list_matched_frames()
    else:
        frames = windows.find_equal_frames(is_still)
        earlier_frames = windows.nearest[frames]
    if not len(frames):
        return None
    offset = earlier_start - start + int(np.median(windows.nearest[frames] - frames))
    frames = frames + start
    earlier_frames = earlier_frames + earlier_start
    if not any(is_still):
        continued = _continue_match(later, earlier, frames, offset)
        frames = np.concatenate([frames, continued])
        earlier_frames = np.concatenate([earlier_frames, continued + offset])
    return (
        np.arange(len(later)) if is_still[0] else frames,
        np.arange(len(earlier)) if is_still[1] else earlier_frames,
    )


def _continue_match(
    later: Thumbnails, earlier: Thumbnails, frames: FrameNumbers, offset: int
) -> FrameNumbers:
    """Return the frames before and after the matched `frames` that equal those `offset` away.

    This adds what proves nothing by itself, such as a fade or a time in which nothing happens.
    """
    first = max(0, -offset)
    end = min(len(later), len(earlier) - offset)
    continued = [np.zeros(0, np.int64)]
    for side in (np.arange(frames[0] - 1, first - 1, -1), np.arange(frames[-1] + 1, end)):
        side = side[(side >= first) & (side < end)]
        for start in range(0, len(side), BLOCK_FRAMES):
            block = side[start : start + BLOCK_FRAMES]
            pair = (later[block].astype(np.float32), earlier[block + offset].astype(np.float32))
            is_equal = _are_equal(*pair, margin=2)  # the match is proven already
            continued.append(block[np.logical_and.accumulate(is_equal)])
            if len(continued[-1]) < len(block):
                break
    return np.concatenate(continued)


class _WindowPair:
    """Consecutive frames of a later and an earlier video, each matched with its nearest."""

    def __init__(
        self, later: NormalisedFrames, earlier: NormalisedFrames, shape: tuple[int, ...]
    ) -> None:
        contrast = float(later.contrast.mean() + earlier.contrast.mean()) / 2
        self._later = (later.cells * contrast).reshape(-1, *shape)
        self._earlier = (earlier.cells * contrast).reshape(-1, *shape)
        self._is_flat = later.is_flat
        correlations = later.cells @ earlier.cells.T / later.cells.shape[1]
        squares = (2 - 2 * correlations).clip(0) * contrast**2
        squares[later.is_flat] = np.inf
        squares[:, earlier.is_flat] = np.inf
        # a frame between two frames of the other video is nearer to them than they are apart
        steps = np.maximum.outer(later.measure_steps(), earlier.measure_steps())
        reach = np.minimum(np.maximum(steps, NOISE / contrast), MAX_DISTANCE) * contrast
        self._is_near = squares < reach**2
        smallest = np.minimum.outer(squares.min(1), squares.min(0))
        self._is_mutual = self._is_near & (squares <= TIE[0] * smallest + TIE[1])
        self.nearest = squares.argmin(1)
        """For each later frame, the earlier one that is most like it."""
        self.anchors = np.flatnonzero(self._is_mutual.any(1))
        """The later frames that are also the most like their nearest."""

    def change_alike(self) -> bool:
        """Return whether the matched frames change, and in the same way in both videos."""
        if len(self.anchors) < MIN_CHANGING_FRAMES:
            return False
        nearest = self.nearest[self.anchors]
        later = self._later[self.anchors]
        earlier = self._earlier[nearest]
        later_mean = later.mean(0)
        earlier_mean = earlier.mean(0)
        changes = np.stack([later - later_mean, earlier - earlier_mean])
        is_changing = np.abs(changes).max(0) > CELL_NOISE
        if np.count_nonzero(is_changing) < MIN_CHANGING_CELLS:
            return False
        energy = np.square(changes[:, is_changing]).sum() / 2
        agreement = (changes[0] * changes[1])[is_changing].sum() / energy
        if agreement > MIN_COPY_AGREEMENT:
            return True
        share = is_changing.mean()
        min_agreement = np.interp(share, CHANGING_SHARES, MIN_INTERLEAVED_AGREEMENT)
        if agreement < min_agreement or share < MIN_INTERLEAVED_SHARE:
            return False
        if np.mean(np.diff(nearest) >= 0) < MIN_ORDERED_SHARE:
            return False
        # a cell may have any value between those of the nearest frame and its neighbours in time
        around = np.add.outer((-1, 0, 1), nearest).clip(0, len(self._earlier) - 1)
        neighbours = self._earlier[around]
        excess = np.maximum(later - neighbours.max(0), neighbours.min(0) - later)
        unexplained = np.square((excess[is_changing] - CELL_NOISE / 2).clip(0)).sum()
        return bool(unexplained < np.interp(share, CHANGING_SHARES, MAX_UNEXPLAINED) * energy)

    def list_matched_frames(self) -> tuple[FrameNumbers, FrameNumbers]:
        """Return the frames of either video that are near the other, between the outer anchors."""

        def select_between(is_matched: NDArray[Any], is_anchor: NDArray[Any]) -> FrameNumbers:
            first, last = np.flatnonzero(is_anchor)[[0, -1]]
            return np.asarray(first + np.flatnonzero(is_matched[first : last + 1]))

        return (
            select_between(self._is_near.any(1) | self._is_flat, self._is_mutual.any(1)),
            select_between(self._is_near.any(0), self._is_mutual.any(0)),
        )

    def find_equal_frames(self, is_still: tuple[bool, bool]) -> FrameNumbers:
        """Return the later frames that equal an earlier one, and are not just a background.

        `is_still` says of both videos whether nothing changes in them.
        """
        pair = (self._later[self.anchors], self._earlier[self.nearest[self.anchors]])
        is_match = _are_equal(*pair)
        for frames, window, still in zip(pair, (self._later, self._earlier), is_still, strict=True):
            if not still and is_match.any():
                is_distinct = np.abs(frames - np.median(window, 0)) > 2 * CELL_NOISE
                is_match &= is_distinct.sum((1, 2)) >= MIN_DISTINCT_CELLS
        return self.anchors[is_match]


def _are_equal(first: NDArray[Any], second: NDArray[Any], margin: float = 1) -> NDArray[np.bool_]:
    """Return for each pair of thumbnails whether no cell differs by more than a copy's would."""
    slopes = np.hypot(*np.gradient(second, axis=(1, 2)))
    tolerance = margin * (CELL_NOISE + CELL_SHIFT * slopes)
    return np.asarray((np.abs(first - second) <= tolerance).all((1, 2)))
