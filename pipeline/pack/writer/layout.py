"""Assigning the frames of all videos to shards, and finding those that a store has already.

Videos with the same stored size form a *group*. The frames of a group are concatenated, and cut
into shards of equal *capacity*. Each array has one file for each shard, and an update keeps every
file whose content is unchanged. A store may have millions of frames, so nothing here loops over
single frames.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import accumulate
from typing import Any, NamedTuple

from vsodpipe.arrays import SOFT_MASKS, sort_names
from vsodpipe.io.precision import unify_precision
from vsodpipe.pack.source import PackVideo
from vsodpipe.store import h264, schema, zarr_format
from vsodpipe.store.settings import PackSettings, Size


class Span(NamedTuple):
    """The stored frames `start` to `stop` - 1 of video number `video`."""

    video: int
    start: int
    stop: int


@dataclass(frozen=True, slots=True)
class Shard:
    """A range of frames of one group. Each array has one file for the range."""

    group: schema.SizeGroup
    number: int
    spans: tuple[Span, ...]
    key: str
    """A hash of the shard's position, and of everything that its content depends on."""

    @property
    def frames(self) -> int:
        return sum(span.stop - span.start for span in self.spans)

    def name_files(self, arrays: Iterable[str]) -> list[str]:
        """Return the path of this shard's file for each of the `arrays`, relative to the store."""
        return [zarr_format.name_shard_file(self.group.named(a), self.number) for a in arrays]


def read_capacities(groups: Iterable[schema.SizeGroup]) -> dict[Size, int]:
    """Return the frames per shard for each stored size of an existing store."""
    return {group.size: group.shard for group in groups}


def add_soft_array(arrays: Collection[str]) -> tuple[str, ...]:
    """Return the sorted array names, with `gt.soft` added if `gt` is among them.

    That array has *soft masks*: the grey levels of mask files that are not purely black and white.
    Only decoding shows whether a mask is soft, so a layout cannot plan it. Instead, a worker writes
    its file only for a shard that has soft masks, and the commit gives the others an empty file.
    """
    return sort_names((*arrays, SOFT_MASKS) if "gt" in arrays else arrays)


def choose_capacity(settings: PackSettings, arrays: tuple[str, ...], size: Size) -> int:
    """Return the frames per shard of a new group of frames that are stored at `size`."""
    frames = schema.shard_frames(arrays, size)
    if settings.compression == "video":  # a shard should fit a whole H.264 group of pictures
        frames = max(frames, h264.choose_group_frames(size))
    return settings.limit_shard(frames)


@dataclass(frozen=True)
class ShardLayout[V: PackVideo]:
    """The videos of a store in order, and where their frames lie."""

    videos: Sequence[V]
    settings: PackSettings
    capacities: Mapping[Size, int] = field(default_factory=dict)
    """Frames per shard by stored size, where that is decided already, as in an existing store."""

    @cached_property
    def arrays(self) -> tuple[str, ...]:
        """The pixel arrays, in the order of the schema."""
        return sort_names(name for v in self.videos for name in v.hash_arrays(self.settings))

    @cached_property
    def offsets(self) -> list[int]:
        """Index of the first frame of each video, and the number of all frames."""
        return [0, *accumulate(video.count for video in self.videos)]

    @cached_property
    def groups(self) -> list[tuple[schema.SizeGroup, list[int]]]:
        """Each group of frames of one size, with the numbers of its videos."""
        by_size: dict[Size, list[int]] = {}
        for number, video in enumerate(self.videos):
            by_size.setdefault(self.choose_size(video), []).append(number)
        return [
            (self._describe_group(size, numbers, is_alone=len(by_size) == 1), numbers)
            for size, numbers in by_size.items()
        ]

    @cached_property
    def shards(self) -> list[Shard]:
        """All shards, group by group."""
        record = unify_precision(self.settings.as_shard_record(), keeps_imports=True)
        settings = json.dumps([record, self.arrays], sort_keys=True)
        return [
            Shard(group, number, spans, self._hash_shard(settings, group, number, spans))
            for group, videos in self.groups
            for number, spans in enumerate(self._fill_shards(videos, group.shard))
        ]

    def choose_size(self, video: PackVideo) -> Size:
        """Return the size at which a video is stored."""
        return self.settings.choose_size(video.size, video.pixel_ratio)

    def identify_file(self, shard: Shard, array: str) -> list[object]:
        """Return all that the file of `array` in `shard` depends on, except the settings."""
        inputs: list[object] = [shard.group.size, shard.group.shard]
        for number, start, stop in shard.spans:
            video = self.videos[number]
            content_hash = video.hash_arrays(self.settings).get(array)
            inputs.append((content_hash, video.size, video.count, start, stop))
        return inputs

    def _describe_group(self, size: Size, videos: list[int], is_alone: bool) -> schema.SizeGroup:
        """Return the group of the videos with these numbers. A store's only group has no folder."""
        return schema.SizeGroup(
            path="" if is_alone else f"size_{size[0]}x{size[1]}",
            size=size,
            frames=sum(self.videos[number].count for number in videos),
            shard=self.capacities.get(size) or choose_capacity(self.settings, self.arrays, size),
            bytes={},
        )

    def _fill_shards(self, video_numbers: list[int], capacity: int) -> Iterator[tuple[Span, ...]]:
        """Yield the spans of each shard, filling the shards with the videos in order.

        Videos of 3 and 4 frames at a capacity of 5 give `(Span(0, 0, 3), Span(1, 0, 2))` and
        `(Span(1, 2, 4),)`.
        """
        spans: list[Span] = []
        free_frames = capacity
        for number in video_numbers:
            start = 0
            count = self.videos[number].count
            while start < count:
                stop = min(count, start + free_frames)
                spans.append(Span(number, start, stop))
                free_frames -= stop - start
                start = stop
                if not free_frames:
                    yield tuple(spans)
                    spans = []
                    free_frames = capacity
        if spans:
            yield tuple(spans)

    def _hash_shard(
        self, settings_json: str, group: schema.SizeGroup, number: int, spans: tuple[Span, ...]
    ) -> str:
        span_contents = []
        for span in spans:
            video = self.videos[span.video]
            span_contents.append(
                (video.hash_arrays(self.settings), video.size, (span.start, span.stop))
            )
        text = json.dumps(
            [settings_json, group.path, group.size, group.shard, number, span_contents],
            sort_keys=True,
        )
        return hashlib.sha256(text.encode()).hexdigest()[:24]


# The shards of the existing store


@dataclass(frozen=True)
class Damage:
    """The shards of a store that have to be rewritten, and the frames that cannot be copied."""

    shards: Mapping[str, Collection[str]] = field(default_factory=dict)
    """The key of each shard with a damaged file -> the arrays of these files."""
    frames: Mapping[str, set[int]] = field(default_factory=dict)
    """For each array, the indices of the frames that cannot be read."""
    videos: Collection[str] = ()
    """The names of the videos with unreadable frames."""

    def has_frames(self, array: str, indices: range) -> bool:
        """Return whether `array` is damaged in any of these frames."""
        return array in self.frames and not self.frames[array].isdisjoint(indices)


@dataclass(frozen=True, slots=True)
class ShardChange:
    """The files of a shard that an update writes. Those of its other arrays stay in the store."""

    shard: Shard
    arrays: tuple[str, ...]
    key: str
    """Under which the journal marks these files as finished. It begins with the shard's key."""


@dataclass(frozen=True)
class StoredState[V: PackVideo]:
    """The shards that a store has before an update, and their damage."""

    url: str
    fingerprint: str
    layout: ShardLayout[V]
    """The layout of the existing store. It has no videos if the store is new or is rebuilt."""
    occupied: Mapping[str, int]
    """The number of existing shards for each frame size, by the folder of that size.

    These files must not be overwritten before the commit, even if the store is rebuilt.
    """
    damage: Damage = Damage()
    copied: Collection[str] | None = None
    """The only videos whose frames may be copied; None for all."""

    @cached_property
    def shards(self) -> dict[tuple[str, int], Shard]:
        """The shards by group path and number. Empty for HDF5, which is always rewritten."""
        is_zarr = self.layout.settings.container == "zarr"
        shards = self.layout.shards if is_zarr else []
        return {(shard.group.path, shard.number): shard for shard in shards}

    def plan_changes(self, layout: ShardLayout[V]) -> list[ShardChange]:
        """Return the files that the store lacks for `layout`, or has only damaged."""
        changes = []
        for shard in layout.shards:
            arrays = tuple(a for a in layout.arrays if not self._has_file(layout, shard, a))
            if arrays == layout.arrays:
                changes.append(ShardChange(shard, arrays, shard.key))
            elif arrays:
                suffix = hashlib.sha256(" ".join(arrays).encode()).hexdigest()[:8]
                changes.append(ShardChange(shard, arrays, f"{shard.key}-{suffix}"))
        return changes

    def _has_file(self, layout: ShardLayout[V], shard: Shard, array: str) -> bool:
        old = self.shards.get((shard.group.path, shard.number))
        if old is None or array not in self.layout.arrays:
            return False
        if array in self.damage.shards.get(old.key, ()):
            return False
        return old.key == shard.key or (
            self.layout.identify_file(old, array) == layout.identify_file(shard, array)
        )

    @cached_property
    def _offsets(self) -> dict[tuple[object, ...], int]:
        """(array, hash, sizes, length) of a stored video -> the index of its first frame.

        The key has no name in it, so that a renamed video is copied too.
        """
        return {
            (array, content_hash, video.size, self.layout.choose_size(video), video.count): offset
            for video, offset in zip(self.layout.videos, self.layout.offsets, strict=False)
            if self.copied is None or video.name in self.copied
            for array, content_hash in video.hash_arrays(self.layout.settings).items()
        }

    def locate_copies(
        self, video: PackVideo, span: Span, arrays: Collection[str]
    ) -> dict[str, range | None]:
        """Return where the store has a `span` of `video`, for those `arrays` that the video has.

        None means that the store lacks the array, or has it only damaged.
        """
        copies: dict[str, range | None] = {}
        sizes = video.size, self.layout.choose_size(video)
        for array, content_hash in video.hash_arrays(self.layout.settings).items():
            if array in arrays:
                copies[array] = None
                offset = self._offsets.get((array, content_hash, *sizes, video.count))
                if offset is not None:
                    indices = range(offset + span.start, offset + span.stop)
                    copies[array] = None if self.damage.has_frames(array, indices) else indices
        return copies

    def is_occupied(self, shard: Shard) -> bool:
        """Return whether the path of a new shard is taken, so that it must wait for the commit."""
        return shard.number < self.occupied.get(shard.group.path, 0)


def describe_stored[V: PackVideo](
    url: str, metadata: Mapping[str, Any], videos: list[V], settings: PackSettings
) -> StoredState[V]:
    """Return the state of a store. `videos` is empty if nothing of it is to be reused."""
    try:
        groups = [schema.SizeGroup(**values) for values in metadata.get("groups", ())]
    except ValueError, TypeError:  # a corrupt store can be replaced
        groups = []
    layout = ShardLayout(videos, settings, read_capacities(groups if videos else ()))
    occupied = {group.path: group.shards for group in groups if settings.container == "zarr"}
    return StoredState(url, str(metadata.get("fingerprint")), layout, occupied)
