"""The journal, `.pack` in a store: what an interrupted job needs to resume. A commit deletes it.

owner            token of the job that started last
scans/HASH/...   scanned videos, by the settings that select their frames
order.json       the videos in their planned order, which new arrivals must not shift
notes/KEY.json   one for each finished shard; KEY is a hash of the shard's content
staged/...       files that replace those of the store, which stays readable meanwhile
commit.json      all files are staged; lists those to delete after moving them
"""

import hashlib
import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from vsodpipe.io.files import is_leftover, remove
from vsodpipe.io.output import OutputFolder

FOLDER = ".pack"
OWNER = f"{FOLDER}/owner"
ORDER = f"{FOLDER}/order.json"
NOTES = f"{FOLDER}/notes"
STAGED = f"{FOLDER}/staged"
COMMIT = f"{FOLDER}/commit.json"
_EARLIER_JOURNAL = (".plan", ".done/")
"""What earlier versions kept while they packed a dataset's files. That work is done again."""

Note = dict[str, Any]
"""The summary of a finished shard, from which the store's metadata is made. For each array, `bytes`
is its size; `stored` and `source` list the CRC-32C of each frame and of its source file."""


@dataclass(frozen=True)
class PackJournal:
    """The journal of the store in `output`."""

    output: OutputFolder

    @property
    def staging(self) -> OutputFolder:
        """Where files wait that replace those of the store."""
        return OutputFolder(f"{self.output.url}/{STAGED}")

    def save_scans(self, selection: str, data: bytes) -> None:
        """Keep scanned videos; `selection` names the settings that they depend on."""
        name = hashlib.sha256(data).hexdigest()[:16]
        self.output.write(f"{FOLDER}/scans/{selection}/{name}.json", data)

    def load_scans(self, selection: str, files: Iterable[str]) -> Iterator[bytes]:
        """Yield what `save_scans` has kept; `files` are all files of the store."""
        for file in files:
            if file.startswith(f"{FOLDER}/scans/{selection}/") and _is_finished(file):
                yield self.output.read(file) or b""

    def save_order(self, urls: Sequence[str]) -> None:
        """Keep the planned order of the videos."""
        self.output.write(ORDER, json.dumps(urls).encode())

    def load_order(self) -> list[str]:
        """Return the order that an interrupted job had planned."""
        return list(json.loads(self.output.read(ORDER) or b"[]"))

    def name_note(self, key: str) -> str:
        """Return the file of the note of a shard."""
        return f"{NOTES}/{key}.json"

    def save_note(self, key: str, note: Note) -> None:
        """Mark a shard as finished."""
        self.output.write(self.name_note(key), json.dumps(note).encode())

    def load_note(self, key: str) -> Note | None:
        """Return the note of a finished shard, None if it is not finished."""
        data = self.output.read(self.name_note(key))
        return None if data is None else dict(json.loads(data))

    def discard(self, shards: Sequence[str] = ()) -> None:
        """Delete the journal, and the files of `shards` that will not be committed.

        Notes go first, as they mark shards as finished. The rest goes last, as it marks the folder
        as ours.
        """
        files = list(filter(is_journal_file, self.output.list_files()))
        self.output.remove([file for file in files if file.startswith(NOTES)])
        self.output.remove(list(shards))
        self.output.remove([file for file in files if not file.startswith(NOTES)])
        if "://" not in self.output.url:
            remove(Path(self.output.url, FOLDER))
            self.output.remove_empty_folders()


def is_journal_file(name: str) -> bool:
    """Return whether a file of a store belongs to the journal of an unfinished job."""
    return name.startswith((f"{FOLDER}/", *_EARLIER_JOURNAL))


def _is_finished(file: str) -> bool:
    return not is_leftover(file.rpartition("/")[2])
