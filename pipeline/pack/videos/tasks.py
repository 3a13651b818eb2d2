"""What a worker needs to write a shard, and no more: a long video has thousands of tasks."""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache

from vsodpipe.io.video_index import SeekPoint
from vsodpipe.pack.shard import Size
from vsodpipe.pack.videos.layout import Layout, Shard, Span
from vsodpipe.pack.videos.scanned import Frames, Labels, ScannedVideo, compress, decompress
from vsodpipe.store import schema


@dataclass(frozen=True, slots=True)
class Run:
    """Consecutive frames of one shot. Flow may need one frame more on either side."""

    count: int
    has_previous: bool
    """Whether the frame before them is decoded too: a lone last frame has its flow back to it."""
    has_next: bool
    """Whether the frame after them is decoded too; if not, the shot ends with them."""


@dataclass(frozen=True, slots=True)
class Decoding:
    """How to decode the frames of a segment."""

    stamp: str
    runs: tuple[Run, ...]
    frames: str
    """The numbers of the frames to decode, or the files of a folder of frames, compressed."""
    seek_point: SeekPoint | None


@dataclass(frozen=True, slots=True)
class Segment:
    """The frames of one video in a shard."""

    url: str
    native: Size
    count: int
    decoding: Decoding | None
    """None if frames and flow are copied from the store."""
    stored_at: int
    """Index of the first frame in the store as it is, if anything is copied."""
    label_files: str | None
    """Array -> the file of each frame, compressed; None if they are copied from the store."""
    reading: str


@dataclass(frozen=True, slots=True)
class ShardTask:
    """One shard of each array."""

    group: schema.SizeGroup
    number: int
    key: str
    is_staged: bool
    """Whether it replaces a shard of the store, and so has to wait for the commit."""
    segments: tuple[Segment, ...]


class TaskPlanner:
    """Plans the tasks of `layout`. Frames that the `stored` layout has are copied, not computed."""

    def __init__(self, layout: Layout, stored: Layout | None, occupied: Mapping[str, int]) -> None:
        """`occupied` has the number of shards of each group that the store has now, by its path."""
        self._layout = layout
        self._occupied = occupied
        videos = zip(stored.videos, stored.offsets, strict=False) if stored else ()
        self._stored = {video.name: (video, offset) for video, offset in videos}

    def plan_task(self, shard: Shard) -> ShardTask:
        """Return the task of a shard."""
        is_staged = shard.number < self._occupied.get(shard.group.path, 0)
        segments = tuple(map(self._plan_segment, shard.spans))
        return ShardTask(shard.group, shard.number, shard.key, is_staged, segments)

    def _plan_segment(self, span: Span) -> Segment:
        video = self._layout.videos[span.video]
        old, offset = self._stored.get(video.name, (None, 0))
        has_frames = old is not None and old.frames.content == video.frames.content
        has_labels = has_frames and old is not None and old.labels.content == video.labels.content
        files = {a: urls[span.start : span.stop] for a, urls in _list_labels(video.labels).items()}
        return Segment(
            url=video.url,
            native=video.frames.size,
            count=span.stop - span.start,
            decoding=None if has_frames else self._plan_decoding(video, span),
            stored_at=offset + span.start,
            label_files=None if has_labels else compress(files),
            reading=video.labels.reading,
        )

    def _plan_decoding(self, video: ScannedVideo, span: Span) -> Decoding:
        frames = video.frames
        runs = _split_at_cuts(frames, span, with_flow=self._layout.settings.engine is not None)
        start = span.start - runs[0].has_previous
        stop = span.stop + runs[-1].has_next
        to_decode = _list_frames(frames)[start:stop]
        earlier_points = 0
        if frames.seek_points:
            earlier_points = bisect_right(
                frames.seek_points, to_decode[0], key=lambda point: point.frame
            )
        seek_point = frames.seek_points[earlier_points - 1] if earlier_points else None
        return Decoding(video.stamp, runs, compress(to_decode), seek_point)


def _split_at_cuts(frames: Frames, span: Span, with_flow: bool) -> tuple[Run, ...]:
    """Return one run for each shot in `span`, so that no flow crosses a shot boundary."""
    if not with_flow:
        return (Run(span.stop - span.start, False, False),)
    edges = (0, *frames.cuts, frames.count)
    runs = []
    for shot in range(bisect_right(edges, span.start) - 1, bisect_left(edges, span.stop)):
        first = edges[shot]
        end = edges[shot + 1]
        start = max(first, span.start)
        stop = min(end, span.stop)
        runs.append(Run(stop - start, has_previous=first < start == end - 1, has_next=stop < end))
    return tuple(runs)


@lru_cache(maxsize=1)  # the tasks of a long video follow each other
def _list_frames(frames: Frames) -> Sequence[int] | Sequence[str]:
    return [file for _, file in decompress(frames.files)] if frames.files else frames.list_numbers()


@lru_cache(maxsize=1)
def _list_labels(labels: Labels) -> dict[str, list[str | None]]:
    return labels.list_files()
