"""Assigning the frames of all videos to shards.

Videos with the same stored size form a *group*. The frames of a group are concatenated, and cut
into shards of equal *capacity*. An update keeps each shard whose `key` is unchanged. A store may
have millions of frames, so nothing here loops over single frames.
"""

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import accumulate
from typing import Generic, NamedTuple

from vsodpipe.arrays import sort_names
from vsodpipe.pack.source import V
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
        """Number of its frames."""
        return sum(span.stop - span.start for span in self.spans)

    def name_files(self, arrays: Iterable[str]) -> list[str]:
        """Return the path of this shard's file for each of the `arrays`, relative to the store."""
        return [zarr_format.name_shard_file(self.group.named(a), self.number) for a in arrays]


def read_capacities(groups: Iterable[schema.SizeGroup]) -> dict[Size, int]:
    """Return the frames per shard for each stored size of an existing store."""
    return {group.size: group.shard for group in groups}


def choose_capacity(settings: PackSettings, arrays: tuple[str, ...], size: Size) -> int:
    """Return the frames per shard of a new group of frames that are stored at `size`."""
    frames = schema.shard_frames(arrays, size)
    if settings.compression == "video":  # a shard should fit a whole H.264 group of pictures
        frames = max(frames, h264.choose_group_frames(size))
    return settings.limit_shard(frames)


@dataclass(frozen=True)
class ShardLayout(Generic[V]):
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
            by_size.setdefault(self.settings.choose_size(video.size), []).append(number)
        return [
            (self._describe_group(size, numbers, is_alone=len(by_size) == 1), numbers)
            for size, numbers in by_size.items()
        ]

    @cached_property
    def shards(self) -> list[Shard]:
        """All shards, group by group."""
        settings = json.dumps([self.settings.as_record(), self.arrays], sort_keys=True)
        return [
            Shard(group, number, spans, self._hash_shard(settings, group, number, spans))
            for group, videos in self.groups
            for number, spans in enumerate(self._fill_shards(videos, group.shard))
        ]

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
        """Return `Shard.key`."""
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
