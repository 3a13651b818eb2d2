"""Turning each missing shard into a task for a worker.

A task says for each video in the shard which arrays are copied from the existing store, and which
are read from the source. It carries nothing else, since a long video has thousands of tasks.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from vsodpipe.pack.source import PackSource, V
from vsodpipe.pack.writer.encode import Segment
from vsodpipe.pack.writer.layout import Shard, ShardLayout, Span
from vsodpipe.pack.writer.rows import RowReader, StoredRows
from vsodpipe.pack.writer.stored_state import StoredState
from vsodpipe.store import schema

T = TypeVar("T")

MIN_TASKS = 256
"""Tasks into which work is split before any task gets several videos or shards."""


@dataclass(frozen=True, slots=True)
class ShardTask:
    """The work of writing one shard, which has one file for each array."""

    group: schema.SizeGroup
    number: int
    key: str
    """The hash of the shard's content, under which the journal marks it as finished."""
    is_staged: bool
    """Whether it replaces a shard of the store, and so has to wait for the commit."""
    segments: tuple[Segment, ...]


class TaskPlanner(Generic[V]):
    """Plans the tasks of `layout`. Arrays that the store has are copied, the others are read."""

    def __init__(
        self, source: PackSource[V], layout: ShardLayout[V], stored: StoredState[V]
    ) -> None:
        self._source = source
        self._layout = layout
        self._stored = stored
        self._offsets = {
            (array, content_hash, video.size, video.count): offset
            for video, offset in zip(stored.layout.videos, stored.layout.offsets, strict=False)
            for array, content_hash in video.hash_arrays(layout.settings).items()
        }
        """(array, hash, size, length) of a stored video -> the index of its first frame.

        The key has no name in it, so that a renamed video is copied too.
        """

    def plan_task(self, shard: Shard) -> ShardTask:
        """Return the task of a shard."""
        segments = tuple(map(self._plan_segment, shard.spans))
        is_staged = self._stored.is_occupied(shard)
        return ShardTask(shard.group, shard.number, shard.key, is_staged, segments)

    def _plan_segment(self, span: Span) -> Segment:
        """Decide for each array of a range of one video's frames whether it is copied or read."""
        video = self._layout.videos[span.video]
        # The offset None collects the arrays that the store lacks, or has only damaged.
        arrays_by_offset: dict[int | None, list[str]] = {}
        for array, content_hash in video.hash_arrays(self._layout.settings).items():
            offset = self._offsets.get((array, content_hash, video.size, video.count))
            if offset is not None:
                indices = range(offset + span.start, offset + span.stop)
                offset = None if self._stored.damage.has_frames(array, indices) else offset
            arrays_by_offset.setdefault(offset, []).append(array)
        stored = self._stored
        readers: list[RowReader] = []
        copies = []
        for offset, arrays in arrays_by_offset.items():
            if offset is None:
                readers += self._source.plan_readers(video, span.start, span.stop, arrays)
            else:
                indices = range(offset + span.start, offset + span.stop)
                copies.append(StoredRows(stored.url, stored.fingerprint, tuple(arrays), indices))
        return Segment(video.name, video.size, readers, copies)


def split_tasks(items: Sequence[T], max_items: int) -> list[Sequence[T]]:
    """Split `items` into batches of at most `max_items`, to send to workers.

    The batches are smaller if there would otherwise be fewer than MIN_TASKS.
    """
    batch_size = max(1, min(max_items, len(items) // MIN_TASKS))
    return [items[start : start + batch_size] for start in range(0, len(items), batch_size)]
