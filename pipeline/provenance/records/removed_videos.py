"""What a store remembers of `pack --remove`: the videos that stay out of later updates."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.store import pack_record

RECORD_KEY = "removed"
"""The key of the videos in `packed_from.made`, the details of how a store was packed."""


@dataclass(frozen=True, order=True)
class RemovedVideo:
    name: str
    url: str = ""
    """The file or folder of a decoded video, or of a segment's recording; without passwords."""
    stamp: str = field(default="", compare=False)
    """The stamp of that file or folder when it was last scanned; empty if unknown."""
    content: str = field(default="", compare=False)
    """The hash of its frames at that time."""
    recording: str = field(default="", compare=False)
    """The name of a segment's recording."""
    images: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """For a folder: a few of its `VideoEntry.images`."""
    left_behind: tuple[tuple[str, str], ...] = field(default=(), compare=False)
    """The items of its `VideoEntry.left_behind`."""

    @property
    def place(self) -> VideoPlace:
        return VideoPlace(self.name, self.url)

    def relocate(self, locate: Callable[[str], str]) -> Self:
        """Return the video with the paths that `locate` gives, as in a copied project."""
        return replace(self, url=self.url and locate(self.url))


def read_removed(metadata: Mapping[str, Any]) -> list[RemovedVideo]:
    """Return the removed videos in the `metadata` of a store; empty without a record."""
    return pack_record.read_record(metadata).read_detail(RECORD_KEY, list[RemovedVideo]) or []


def list_removed_names(metadata: Mapping[str, Any]) -> list[str]:
    return [video.name for video in read_removed(metadata)]
