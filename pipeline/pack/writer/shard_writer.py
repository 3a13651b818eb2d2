"""Writing shards on a worker, which uploads one shard while it encodes the next.

After the files of a shard, the worker writes its *note*, with sizes and checksums, to the journal.
The note marks the shard as finished, so that an interrupted job does not write the shard again.
"""

import math
from collections.abc import Callable, Sequence
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial

from vsodpipe.arrays import SOFT_MASKS
from vsodpipe.pack.transaction.journal import Note, PackJournal
from vsodpipe.pack.writer import encode
from vsodpipe.pack.writer.encode import EncodedRow, PendingRows
from vsodpipe.pack.writer.rows import ReadContext
from vsodpipe.pack.writer.soft_masks import add_soft_array
from vsodpipe.pack.writer.tasks import ShardTask
from vsodpipe.runtime.background import run_behind
from vsodpipe.store import shards, zarr_format

ENCODERS_PER_WRITER = 6
"""Encoding threads for each thread that writes shards; for a raw store, that is 1/8 of the work."""
MAX_WRITERS = 8
"""Maximum shards that are written at once. Each is in memory until then."""


@dataclass(frozen=True)
class ShardWriter:
    """Writes the shards of tasks to a store, and their notes to its journal."""

    journal: PackJournal
    context: ReadContext
    arrays: tuple[str, ...]
    may_run_twice: bool = True
    """Whether a cluster may repeat a task, because its first worker has died."""

    def __call__(self, tasks: Sequence[ShardTask], advance: Callable[[], None]) -> None:
        """Write the shards of `tasks`; `advance` is called for each frame."""
        if self.may_run_twice and len(tasks) > 1:  # some of them may be finished
            notes = list(self.journal.load_notes(task.key for task in tasks))
            tasks = [task for task, note in zip(tasks, notes, strict=True) if note is None]
        segments = [segment for task in tasks for segment in task.segments]
        sizes = {task.group.size for task in tasks}
        with encode.open_encoder(self.context, segments, sizes) as encoder:
            writers = min(math.ceil(encoder.threads / ENCODERS_PER_WRITER), MAX_WRITERS)
            with run_behind(writers, writers) as upload:
                for task in tasks:
                    pending = encoder.submit_segments(task.segments, task.group.size, advance)
                    # in this context, so that its warnings reach the client of a cluster
                    upload(partial(copy_context().run, self._finish_shard, task, pending))

    def _finish_shard(self, task: ShardTask, pending: PendingRows) -> None:
        rows = pending.wait()
        pending.warn()
        self.journal.save_note(task.key, self.write_files(task, rows))

    def write_files(self, task: ShardTask, rows: Sequence[EncodedRow]) -> Note:
        """Write the shard of each array; return their note."""
        output = self.journal.staging if task.is_staged else self.journal.output
        note: Note = {"bytes": {}, "stored": {}, "source": {}}
        note["soft_rows"] = [number for number, row in enumerate(rows) if SOFT_MASKS in row]
        arrays = add_soft_array(self.arrays) if note["soft_rows"] else self.arrays
        for array in arrays:
            chunks = [row.get(array) for row in rows]
            frames = [None if chunk is None else chunk.data for chunk in chunks]
            parts = shards.list_shard_parts(frames, task.group.shard)
            output.write(zarr_format.name_shard_file(task.group.named(array), task.number), *parts)
            note["bytes"][array] = sum(map(len, parts))
            note["stored"][array] = [0 if chunk is None else chunk.crc for chunk in chunks]
            note["source"][array] = [0 if chunk is None else chunk.source_crc for chunk in chunks]
        return note
