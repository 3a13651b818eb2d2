"""The journal of an unfinished flow folder, from which an interrupted run continues.

Each line is a checkpoint in JSON: the number of frame pairs that are done, the state of the writer,
and the checksums of the files that were written or discarded since the line before. A line is
appended only when its files are on the disk. Files that no line lists are never reused.

Call `Journal.restore` first, then `add` for each written file, and `commit` at each checkpoint.
"""

import json
import os
import zlib
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.io import sync
from vsodpipe.io.files import remove


@dataclass(frozen=True)
class Checkpoint:
    """How far a flow folder is written."""

    pairs: int = 0
    """Frame pairs whose entries are written."""
    state: dict[str, Any] = field(default_factory=dict)
    """What the writer needs to continue."""
    entries: int | None = None
    """The number of entries of a complete folder; None before that."""
    damage: str = ""
    """Description of corrupt parts of the video file, known when the folder is complete."""


class Journal:
    """Tracks the files of one folder. `add` and `discard` may be called from several threads."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file = folder / record_files.JOURNAL
        self._changes: dict[str, int | None] = {}
        """File name -> checksum, or None if discarded, for changes since the last commit."""
        self.last = Checkpoint()
        """The latest checkpoint that was committed or restored."""

    def add(self, file: Path) -> None:
        """Register a file that is completely written."""
        self._changes[file.relative_to(self._folder).as_posix()] = _compute_checksum(file)

    def discard(self, file: Path) -> None:
        """Mark a file for deletion at the next `commit`; until then, resuming may need it."""
        self._changes[file.relative_to(self._folder).as_posix()] = None

    def commit(self, checkpoint: Checkpoint) -> None:
        """Sync the new files, append `checkpoint`, and delete the discarded files.

        No thread may write meanwhile.
        """
        names = [Path(name) for name, checksum in self._changes.items() if checksum is not None]
        paths: list[Path] = []
        for file in names:
            paths += [file, *file.parents]  # a new file is durable only once its folders are
        sync.sync_paths(self._folder / path for path in paths)
        with open(self._file, "a", encoding="ascii") as journal:
            journal.write(json.dumps({**asdict(checkpoint), "files": self._changes}) + "\n")
        sync.sync_paths([self._file, self._folder])
        self.last = checkpoint
        for name, checksum in self._changes.items():
            if checksum is None:
                (self._folder / name).unlink(missing_ok=True)
        self._changes = {}

    def restore(self) -> str | None:
        """Roll the folder back to its last checkpoint, and set `last` to that checkpoint.

        Returns:
            None on success. If a file is damaged, the folder is emptied, and the result is the name
            of that file.
        """
        text = self._file.read_bytes() if self._file.is_file() else b""
        lines = text.split(b"\n")[:-1]  # a kill may have cut the last one
        checkpoint = Checkpoint()
        changes: dict[str, int | None] = {}
        try:
            for line in lines:
                fields = json.loads(line)
                changes.update(fields.pop("files"))
                checkpoint = Checkpoint(**fields)
        except ValueError, TypeError, KeyError, AttributeError:
            return self._start_over(record_files.JOURNAL)
        checksums = {name: checksum for name, checksum in changes.items() if checksum is not None}
        existing_names = self._keep_only({record_files.JOURNAL, *checksums})
        for name, checksum in checksums.items():
            if name not in existing_names or _compute_checksum(self._folder / name) != checksum:
                return self._start_over(name)
        if text:  # drop an incomplete last line
            os.truncate(self._file, text.rfind(b"\n") + 1)
        self.last = checkpoint
        return None

    def _start_over(self, damaged_name: str) -> str:
        """Empty the folder, and pass `damaged_name` through as the result of `restore`."""
        remove(self._file)
        self._keep_only(set())
        return damaged_name

    def _keep_only(self, names: set[str]) -> set[str]:
        """Delete all other files and empty folders, and return the names of the files left."""
        existing_names = set()
        for path in sorted(self._folder.rglob("*"), reverse=True):  # files before their folders
            name = path.relative_to(self._folder).as_posix()
            if path.is_dir():
                if not any(path.iterdir()):
                    remove(path)
            elif name in names:
                existing_names.add(name)
            else:
                remove(path)
        return existing_names


def count_finished_pairs(folder: Path) -> int:
    """Return the pairs of the last checkpoint, which another process may be writing; else 0."""
    try:
        *_, last_line, _ = (folder / record_files.JOURNAL).read_bytes().split(b"\n")
        return int(json.loads(last_line)["pairs"])
    except OSError, ValueError, TypeError, KeyError:
        return 0


def _compute_checksum(file: Path) -> int:
    return zlib.crc32(file.read_bytes())
