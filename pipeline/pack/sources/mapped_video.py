"""`MappedVideo`: a video to pack, together with its maps from `--map KEY=FOLDER`.

A *map* is an extra image per frame, such as edges or depth. `added_maps.MappedSource` wraps the
videos of another source in this class. `PackVideo` in `pack/source.py` explains the methods.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from vsodpipe.arrays import get_array
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.pack.source import PackVideo
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.store.frame_facts import FrameFacts, encode_ends
from vsodpipe.store.settings import PackSettings, Size


@dataclass(frozen=True, slots=True)
class VideoMap:
    """One map of one video."""

    content_hash: str
    """A hash of the map files."""
    present: Sequence[bool]
    """Whether each frame has the map."""
    files: Sequence[str | None] = field(default=(), compare=False)
    """The file of each frame. Empty if the map can only be copied from the store."""
    end_status: int = 0
    """The `shot_ends.FlowStatus` of flow whose end has a file of its own; else 0."""


@dataclass(frozen=True, slots=True)
class MappedVideo:
    """A video of the wrapped source together with its maps; a `PackVideo`."""

    video: Any
    """The `PackVideo` of the wrapped source."""
    maps: Mapping[str, VideoMap]
    """The maps of this video, by the names of their arrays."""
    keys: Collection[str]
    """The keys of all added maps. They replace what the other source has under such a key."""

    @property
    def name(self) -> str:
        """The name of the video in the store."""
        return self.video.name

    @property
    def size(self) -> Size:
        """The size of the frames before they are resized."""
        return self.video.size

    @property
    def pixel_ratio(self) -> float:
        """The width / height of a pixel of these frames."""
        return self.video.pixel_ratio

    @property
    def count(self) -> int:
        """The number of stored frames."""
        return self.video.count

    @property
    def cuts(self) -> Sequence[int] | None:
        """The stored frames that begin a new shot; None if cuts were not searched for."""
        return self.video.cuts

    @property
    def facts(self) -> FrameFacts:
        """Those of the wrapped video, but with the status of the flow that replaces its own."""
        facts: FrameFacts = self.video.facts
        if "flow" not in self.keys:
            return facts
        ends = {get_array(name).key: m.end_status for name, m in self.maps.items() if m.end_status}
        return replace(facts, flow_status=encode_ends(ends, self.count))

    def hash_arrays(self, settings: PackSettings) -> Mapping[str, str]:
        """Return a hash for each array of the video, which changes if its content does."""
        hashes = self.video.hash_arrays(settings)
        inner_hashes = {
            name: hashes[name] for name in hashes if get_array(name).key not in self.keys
        }
        return inner_hashes | {
            name: video_map.content_hash for name, video_map in self.maps.items()
        }

    def list_names(self) -> Sequence[str]:
        """Return the name of each stored frame."""
        return self.video.list_names()

    def list_present(self, array: str) -> Sequence[bool]:
        """Return for each stored frame whether it has `array`."""
        return self.maps[array].present if array in self.maps else self.video.list_present(array)


def get_place(video: PackVideo) -> VideoPlace | None:
    """Return where the source of a video is and was; None unless `pack` has decoded it."""
    return scan.place if (scan := get_scan(video)) else None


def get_scan(video: PackVideo) -> ScannedVideo | None:
    inner = video.video if isinstance(video, MappedVideo) else video
    return inner if isinstance(inner, ScannedVideo) else None
