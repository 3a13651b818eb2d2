"""What a store remembers of `pack --remove`: the videos that stay out of later updates."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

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


def read_removed(metadata: Mapping[str, Any]) -> list[RemovedVideo]:
    """Return the removed videos in the `metadata` of a store; empty without a record."""
    return pack_record.read_record(metadata).read_detail(RECORD_KEY, list[RemovedVideo]) or []


def list_removed_names(metadata: Mapping[str, Any]) -> list[str]:
    return [video.name for video in read_removed(metadata)]
