"""Whether two videos share a recording, or frames.

`relate_videos` decides that from their extents, and `RecordingIndex` finds the pairs to ask about.
Files that were cut elsewhere have no extents in common. For these, `name_recording` reads their
names, and `find_continuations` their content.
"""

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import accumulate
from typing import NamedTuple

import numpy as np

from vsodpipe.datasets.naming import frame_names
from vsodpipe.manifest.extent import Extent
from vsodpipe.manifest.schema import Video
from vsodpipe.stats.candidates import find_candidates
from vsodpipe.stats.thumbnails import MAX_DISTANCE, Thumbnails, measure_lengths, normalise

EDGE_FRAMES = 3
"""Frames at the end of a video and at the start of another that are compared."""
MIN_STEP = 1.0
"""Change between two frames in grey levels below which nothing moves, so that nothing is proven."""
MAX_SEAM_RATIO = 1.3
"""Factor by which the step from one piece to the next may exceed the steps before and after it."""
MIN_PROGRESS = 1.1
"""Factor by which the distance has to grow with each frame further from the seam."""
_PIECE_NUMBER = re.compile(
    r"(?<=.)[-_ .](shot|scene|part|piece|seg|segment|chunk)[-_ .]?\d+$"  # race_shot2, a-Scene-002
    r"|(?<=_g\d\d)_c\d+$"  # as in UCF101: v_Walk_g01_c02
    r"|(?<=^[\w-]{11})_00\d{4}_00\d{4}$",  # as in Kinetics: a YouTube ID, and seconds
    re.IGNORECASE,
)
"""The end of the name of one piece of a recording."""
_PIECE_PATTERNS = {"YouTube-Objects": re.compile(r"_\d+$")}
"""The same for published datasets, by their name."""
_GOPRO_CHAPTER = re.compile(
    r"(?<![a-z\d])(?:(?P<camera>G[HXS])\d\d|GP\d\d|GOPR)(?P<number>\d{4})$", re.IGNORECASE
)
"""GX010042 is followed by GX020042, and on early cameras GOPR0042 by GP010042."""


class Relation(IntEnum):
    """What two videos have in common. Each value implies those before it."""

    NONE = 0
    NAME = 1
    """Their names say that they were cut from one recording."""
    RECORDING = 2
    FRAMES = 3


class Placement(NamedTuple):
    """The extent of a video, with the dataset in which the name of its recording is unique."""

    dataset: str
    extent: Extent
    stem: str
    """The result of `name_recording` for that recording."""

    @property
    def is_piece(self) -> bool:
        """Whether it is known or named to be only a part of something longer."""
        recording = self.extent.recording
        is_chapter = _GOPRO_CHAPTER.search(recording) is not None
        return self.extent.is_segment or self.stem != recording or is_chapter


def place_video(dataset: str, extent: Extent) -> Placement:
    """Return the placement of a video, given the original name of its dataset."""
    return Placement(dataset, extent, name_recording(dataset, extent.recording))


def relate_videos(first: Placement, second: Placement) -> Relation:
    """Return whether two videos share a recording, or frames. No pixels are compared.

    Datasets often have different whole videos of one name. A segment, however, belongs to any
    recording of its name, unless the checksums of two datasets differ.
    """
    a, b = first.extent, second.extent
    is_same_dataset = first.dataset == second.dataset
    if a.recording == b.recording and (is_same_dataset or a.is_segment or b.is_segment):
        if not is_same_dataset and a.checksum and b.checksum and a.checksum != b.checksum:
            return Relation.NONE
        return Relation.FRAMES if a.overlaps(b) else Relation.RECORDING
    if first.stem == second.stem and (is_same_dataset or first.is_piece or second.is_piece):
        return Relation.NAME
    return Relation.NONE


class RecordingIndex[T]:
    """Finds the relatives of a video among many, without comparing it with each of them."""

    def __init__(self, videos: Iterable[tuple[T, Placement]]) -> None:
        groups: dict[object, list[tuple[T, Placement]]] = {}
        for key, placement in videos:
            extent = placement.extent
            identity = placement.dataset, extent.recording, extent.checksum, extent.is_segment
            groups.setdefault(identity, []).append((key, placement))
        self._by_recording: dict[str, list[_Ranges[T]]] = {}
        self._by_stem: dict[str, dict[str, list[tuple[T, Placement]]]] = {}
        for group in groups.values():
            _, first = group[0]
            self._by_recording.setdefault(first.extent.recording, []).append(_Ranges(group))
            self._by_stem.setdefault(first.stem, {}).setdefault(first.dataset, []).append(group[0])

    @property
    def stem_count(self) -> int:
        """The number of different recordings, if names count too."""
        return len(self._by_stem)

    def find_relatives(self, video: Placement) -> list[tuple[T, Relation]]:
        """Return a few related videos that stand for all the others, the closest first."""
        groups = self._by_recording.get(video.extent.recording, ())
        candidates = [group.find_nearest(video.extent) for group in groups]
        candidates += [group.videos[0] for group in groups]  # which connects those without overlap
        for pieces in self._by_stem.get(video.stem, {}).values():
            others = (p for p in pieces if p[1].extent.recording != video.extent.recording)
            if other := next(others, None):
                candidates.append(other)
        relatives = [(key, relate_videos(video, placement)) for key, placement in candidates]
        return sorted((pair for pair in relatives if pair[1]), key=lambda pair: -pair[1])


class _Ranges[T]:
    """Videos whose placements differ only in their spans."""

    def __init__(self, videos: Sequence[tuple[T, Placement]]) -> None:
        self.videos = sorted(videos, key=lambda video: video[1].extent.span or ())
        self._spans = [placement.extent.span or (0, 0) for _, placement in self.videos]
        self._furthest = list(accumulate(range(len(videos)), self._choose_later_end))
        """For each position: that of the video up to it which ends last."""

    def _choose_later_end(self, first: int, second: int) -> int:
        return second if self._spans[second][1] > self._spans[first][1] else first

    def find_nearest(self, extent: Extent) -> tuple[T, Placement]:
        """Return the first video that overlaps `extent`; any other if none does."""
        start, _ = extent.span or (0, 0)
        position = bisect_left(self._furthest, start + 1, key=lambda n: self._spans[n][1])
        return self.videos[self._furthest[min(position, len(self.videos) - 1)]]


def group_videos[T](videos: Sequence[tuple[T, Placement]], least: Relation) -> list[tuple[T, T]]:
    """Return pairs that connect all videos which have at least this relation."""
    index = RecordingIndex(videos)
    return [
        (key, other)
        for key, placement in videos
        for other, relation in index.find_relatives(placement)
        if relation >= least and other != key
    ]


def name_recording(dataset: str, video: str) -> str:
    """Return the name that the pieces of a recording share; that of `video` if it is none."""
    stem = _PIECE_PATTERNS.get(dataset.rpartition("_")[0], _PIECE_NUMBER).sub("", video)
    return _GOPRO_CHAPTER.sub(_name_first_chapter, stem)


def _name_first_chapter(chapter: re.Match[str]) -> str:
    prefix = f"{chapter['camera']}01" if chapter["camera"] else "GOPR"
    return (prefix if chapter[0][0].isupper() else prefix.lower()) + chapter["number"]


def are_numbered_as_one(first: Video, second: Video) -> bool:
    """Return whether the frame numbers of two videos interleave, or continue each other."""
    names = [*first.list_names(), *second.list_names()]
    if first.size != second.size or len(set(names)) < len(names):
        return False
    numbers = frame_names.parse_frame_numbers(names)
    if len(numbers) < len(names):
        return False
    first_numbers, second_numbers = (
        sorted(numbers[n] for n in video.list_names()) for video in (first, second)
    )
    if not set(first_numbers).isdisjoint(second_numbers):
        return False  # each video numbers its own frames
    step = min([*np.diff(first_numbers), *np.diff(second_numbers)], default=1)
    gap = max(first_numbers[0], second_numbers[0]) - min(first_numbers[-1], second_numbers[-1])
    return bool(gap <= step)


def find_continuations(videos: Sequence[Thumbnails]) -> Iterator[tuple[int, int]]:
    """Yield the numbers of two videos, of which the second begins where the first ends."""
    long_videos = [number for number, video in enumerate(videos) if len(video) > EDGE_FRAMES]
    if len(long_videos) < 2:
        return
    tails = [videos[number][-EDGE_FRAMES:] for number in long_videos]
    heads = [videos[number][:EDGE_FRAMES] for number in long_videos]
    owners = long_videos * 2
    pairs = {
        (owners[candidate.earlier_video], owners[candidate.video])
        for candidate in find_candidates([*tails, *heads], owners)
    }
    for first, second in sorted(pairs | {(second, first) for first, second in pairs}):
        if _is_continued(videos[first][-EDGE_FRAMES:], videos[second][:EDGE_FRAMES]):
            yield first, second


def _is_continued(tail: Thumbnails, head: Thumbnails) -> bool:
    """Return whether the motion at the end of a video goes on at the start of another."""
    frames = normalise(np.concatenate([tail, head]))
    if frames.is_flat.any():
        return False
    earlier = frames.cells[:EDGE_FRAMES][::-1]
    later = frames.cells[EDGE_FRAMES:]
    steps = [measure_lengths(np.diff(side, axis=0)).max() for side in (earlier, later)]
    forward = measure_lengths(later - earlier[0])
    backward = measure_lengths(earlier - later[0])
    seam = forward[0]
    is_moving = min(steps) * frames.contrast.mean() > MIN_STEP
    is_near = seam < min(MAX_SEAM_RATIO * max(steps), MAX_DISTANCE)
    is_progressing = min(forward[1:].min(), backward[1:].min()) > MIN_PROGRESS * seam
    return bool(is_moving and is_near and is_progressing)
