"""Frames that are in the training data and also in the data that a network is evaluated on."""

from collections.abc import Sequence
from dataclasses import dataclass

from vsodpipe.manifest.schema import Source, Split
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import duplicates
from vsodpipe.stats.readers import DatasetReader, open_reader
from vsodpipe.stats.results import VideoResults
from vsodpipe.stats.table import format_ranges


@dataclass(frozen=True)
class SharedFrames:
    """One side of a leak."""

    split: Split
    video: str
    ranges: str
    """Such as `frames 00003 to 00007`."""

    @property
    def place(self) -> str:
        """DATASET/VIDEO."""
        return f"{self.split.dataset}/{self.video}"

    def __str__(self) -> str:
        return f"{self.place}, {self.ranges}"


@dataclass(frozen=True)
class Leak:
    """Frames of a validation or test video, and their near-duplicates in a training video."""

    evaluated: SharedFrames
    trained: SharedFrames


class LeakSearch:
    """Compares the `training` datasets with the `evaluated` ones, by the thumbnails of all frames.

    Creating it reads no image, so that a caller can weigh `unread_frames` first.
    """

    def __init__(
        self, training: Sequence[DatasetReader], evaluated: Sequence[DatasetReader]
    ) -> None:
        self._results = VideoResults([*training, *evaluated], frames_only=True)
        self._training_videos = sum(len(reader.split.videos) for reader in training)

    @property
    def unread_frames(self) -> int:
        """Number of frames whose thumbnails are not kept."""
        return self._results.missing_frames

    @property
    def needs_network(self) -> bool:
        """Whether any of those is at a URL."""
        results = self._results
        return any(results.videos[number][0].is_remote for number in results.missing)

    def find_leaks(self, reporter: Reporter) -> list[Leak]:
        """Return the leaks. Raises DataError for a frame that cannot be read."""
        videos = self._results.videos
        thumbnails = [arrays["thumbnails"] for arrays in self._results.complete(reporter)]
        sides = [int(number >= self._training_videos) for number in range(len(videos))]

        def describe_side(number: int, frames: duplicates.FrameNumbers) -> SharedFrames:
            reader, video = videos[number]
            return SharedFrames(reader.split, video.name, format_ranges(video, frames))

        return [
            Leak(describe_side(o.video, o.frames), describe_side(o.earlier_video, o.earlier_frames))
            for o in duplicates.find_overlaps(thumbnails, sides)
        ]


def group_duplicates(source: Source, split: Split, reporter: Reporter) -> list[list[str]]:
    """Return the sets of videos of a dataset that share frames, directly or through others."""
    results = VideoResults([open_reader(source, split, frames_only=True)], frames_only=True)
    thumbnails = [arrays["thumbnails"] for arrays in results.complete(reporter)]
    firsts = duplicates.group_videos(len(thumbnails), duplicates.find_overlaps(thumbnails))
    groups: dict[int, list[str]] = {}
    for video, first in zip(split.videos, firsts, strict=True):
        groups.setdefault(first, []).append(video.name)
    return [names for names in groups.values() if len(names) > 1]
