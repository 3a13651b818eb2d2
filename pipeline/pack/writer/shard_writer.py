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
from vsodpipe.pack.transaction.journal import PackJournal, ShardNote
from vsodpipe.pack.writer import encode
from vsodpipe.pack.writer.encode import EncodedRow, PendingRows
from vsodpipe.pack.writer.rows import ReadContext
from vsodpipe.pack.writer.soft_masks import add_soft_array
from vsodpipe.pack.writer.tasks import ShardTask
from vsodpipe.runtime.background import run_behind
from vsodpipe.store import shards, zarr_format

ENCODERS_PER_WRITER = 6
"""Encoding threads per thread that writes shards. Writing is 1/8 of the work for a raw store."""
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
            writer_threads = min(math.ceil(encoder.threads / ENCODERS_PER_WRITER), MAX_WRITERS)
            with run_behind(writer_threads, writer_threads) as submit_upload:
                for task in tasks:
                    pending = encoder.submit_segments(task.segments, task.group.size, advance)
                    # The thread needs our context variables, to send warnings to the client.
                    submit_upload(partial(copy_context().run, self._finish_shard, task, pending))

    def _finish_shard(self, task: ShardTask, pending: PendingRows) -> None:
        """Wait until a shard is encoded, write its files, and mark it as finished."""
        rows = pending.wait()
        pending.warn()
        self.journal.save_note(task.key, self.write_files(task, rows))

    def write_files(self, task: ShardTask, rows: Sequence[EncodedRow]) -> ShardNote:
        """Write one shard file for each array, and return their sizes and checksums.

        `rows` has the encoded arrays of each frame. Soft masks (grey levels) get a file only if a
        frame has one. An array that a frame lacks has the checksum 0.
        """
        output = self.journal.staging if task.is_staged else self.journal.output
        note: ShardNote = {"bytes": {}, "stored": {}, "source": {}}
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
