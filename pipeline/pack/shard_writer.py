"""Writing shards on a worker, which uploads one while it encodes the next."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from vsodpipe.pack import encode
from vsodpipe.pack.encode import EncodedRow
from vsodpipe.pack.journal import Note, PackJournal
from vsodpipe.pack.rows import ReadContext
from vsodpipe.pack.tasks import ShardTask
from vsodpipe.runtime.background import run_behind
from vsodpipe.store import shards, zarr_format


@dataclass(frozen=True)
class ShardWriter:
    """Writes the shards of tasks to a store, and their notes to its journal."""

    journal: PackJournal
    context: ReadContext
    arrays: tuple[str, ...]
    may_run_twice: bool = True
    """Whether tasks start over on another worker if theirs dies."""

    def __call__(self, tasks: Sequence[ShardTask], advance: Callable[[], None]) -> None:
        """Write the shards of `tasks`; `advance` is called for each frame."""
        if self.may_run_twice and len(tasks) > 1:  # some of them may be finished
            notes = list(self.journal.load_notes(task.key for task in tasks))
            tasks = [task for task, note in zip(tasks, notes, strict=True) if note is None]
        with run_behind(1, 1) as upload:
            for task in tasks:
                rows = encode.encode_segments(task.segments, self.context, task.group.size, advance)
                upload(partial(self._finish_shard, task, rows))

    def _finish_shard(self, task: ShardTask, rows: Sequence[EncodedRow]) -> None:
        self.journal.save_note(task.key, self.write_files(task, rows))

    def write_files(self, task: ShardTask, rows: Sequence[EncodedRow]) -> Note:
        """Write the shard of each array; return their note."""
        output = self.journal.staging if task.is_staged else self.journal.output
        note: Note = {"bytes": {}, "stored": {}, "source": {}}
        for array in self.arrays:
            cells = [row.get(array, (None, 0)) for row in rows]
            data = shards.build_shard([chunk for chunk, _ in cells], task.group.shard)
            output.write(zarr_format.name_shard_file(task.group.named(array), task.number), data)
            note["bytes"][array] = len(data)
            note["stored"][array] = [0 if c is None else shards.crc32c(c) for c, _ in cells]
            note["source"][array] = [crc for _, crc in cells]
        return note
