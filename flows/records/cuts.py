"""What the records of flow folders and stores say about cuts between shots.

Flow across a cut is meaningless. `read_cuts` returns the cuts that `vsodpipe flow` found in one
video, and `FlowAtCuts` summarises a dataset. Both are saved under `made`, the section of a record
for facts about its result.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.datasets.naming.folders import locate_flow_record
from vsodpipe.io import derived

CUTS = "cuts"
"""Key in a record's `made`: the names of the frames that begin a new shot."""
_FLOW_AT_CUTS = "flow_at_cuts"
"""Key in the `made` of a store, and of the flow that is unpacked from it: a `FlowAtCuts`."""


@dataclass(frozen=True)
class FlowAtCuts:
    """Whether the flow of a dataset crosses cuts between shots, and which videos have cuts."""

    stops_at_cuts: bool = False
    """True if the last frame of each shot is known to be treated like the end of a video."""
    videos: tuple[str, ...] = ()
    """The videos that are known to have cuts. Gaps from selecting frames do not count."""

    @property
    def crossed_videos(self) -> tuple[str, ...]:
        """The videos whose flow crosses a cut."""
        return () if self.stops_at_cuts else self.videos

    def select_videos(self, names: Collection[str]) -> Self:
        """Return a copy restricted to the videos `names`."""
        selected_names = set(names)
        return replace(self, videos=tuple(name for name in self.videos if name in selected_names))

    def to_record_entry(self) -> dict[str, Any]:
        """Return the entry to add to the section `made` of a record."""
        return {_FLOW_AT_CUTS: {"stops": self.stops_at_cuts, "videos": list(self.videos)}}

    @classmethod
    def parse(cls, made: Mapping[str, Any]) -> Self | None:
        """Read the entry that `to_record_entry` has written; None if `made` has no such entry."""
        match made.get(_FLOW_AT_CUTS):
            case {"stops": bool(stops), "videos": list(videos)}:
                return cls(stops, tuple(map(str, videos)))
        return None


def read_cuts(video: VideoFiles) -> list[str] | None:
    """Return the frames at which `vsodpipe flow` has found cuts; None if no record tells."""
    for suffix in ("", *flow_hints.VECTOR_FOLDERS):  # "" is the folder of flow images
        record = derived.read_record(locate_flow_record(video.flow_beside(suffix), video.name))
        if record is not None and isinstance(cuts := record.made.get(CUTS), list):
            return list(map(str, cuts))
    return None
