"""The argument and the result of `write.pack_store`, which creates or updates a store."""

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from vsodpipe.datasets.attributes.kept_tables import TableReader
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.flows.still_frames import StillFrames
from vsodpipe.pack.source import Listing, PackSource, PackVideo
from vsodpipe.pack.writer.layout import ShardLayout
from vsodpipe.pack.writer.shard_writer import ShardTask


@dataclass(frozen=True)
class PackRequest[V: PackVideo]:
    """What to pack, and where."""

    source: PackSource[V]
    url: str
    force: bool = False
    remove: Sequence[str] = ()
    """Names of videos to remove; see `updates.name_patterns`."""
    confirm: Sequence[str] = ()
    """Names of videos whose labels are right, although they may have parted from their frames."""
    root: Path | None = None
    """The data root, in which the files of a dropped video are looked for."""
    is_disposable: bool = False
    """Whether the store is packed for a training, and so mirrors its dataset."""
    announce: Callable[[Sequence[ShardTask], ShardLayout[V]], None] | None = None
    """Called with the tasks of the missing shards before they start."""
    check_masks: Callable[[PackSource[V], Sequence[V]], None] | None = None
    """Called with the source and the videos that get new frames or masks, before any is written."""
    maps: Mapping[MapName, Path] = field(default_factory=dict)
    """The folders of `--map`."""
    arguments: Sequence[str] = ("*",)
    """The videos for which these folders are named, as absolute paths, URLs or globs."""
    dropped_keys: Collection[str] = ()
    """The labels that `--masks none` and `--map KEY=none` take out."""
    tables: TableReader | None = None
    """Has the table of `--attributes`."""
    skip_bad: bool = False
    """Whether to go on without a video on which the flow engine fails."""


@dataclass(frozen=True)
class PackResult:
    """The store after a job."""

    path: str
    metadata: dict[str, Any]
    layout: ShardLayout[Any]
    listing: Listing[Any]
    computed: int
    """The number of videos that are new in the store, or have new frames."""
    removed: Sequence[str]
    kept: bool
    """Whether the store was up to date."""
    still_frames: StillFrames
    """Those among the frames whose flow images the writer has computed."""
    added: Sequence[str]
    """The names of the videos that the store did not have."""
    changed: Sequence[str]
    """The names of those that have got other frames, masks, maps or flow."""

    @property
    def frames(self) -> int:
        return self.layout.offsets[-1]

    @property
    def shards(self) -> int:
        """Number of shards per array."""
        return len(self.layout.shards)

    @property
    def bytes(self) -> int:
        """Size of all shards, or of the HDF5 file."""
        if self.layout.settings.container == "hdf5":
            return os.path.getsize(self.path)
        groups = self.metadata["groups"]
        return sum(sum(sizes) for group in groups for sizes in group["bytes"].values())
