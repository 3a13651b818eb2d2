"""The journal, `.pack` in a store: what an interrupted job needs to resume. A commit deletes it.

owner            token of the job that owns the store; see `destination`
damaged.json     the shard files in which `store --check` has found damage
scans/HASH/...   scanned videos, by the settings that select their frames
order.json       the videos in their planned order, which new arrivals must not shift
notes/KEY.json   one for each finished shard; KEY hashes its content, and which arrays were written
staged/...       files that replace those of the store, which stays readable meanwhile
commit.json      all files are staged; lists those to delete after moving them
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NotRequired, TypedDict

from rich import filesize

from vsodpipe import record_files
from vsodpipe.errors import counted
from vsodpipe.io.files import is_leftover, remove
from vsodpipe.io.output import OutputFolder
from vsodpipe.store.updates import STAGED
from vsodpipe.store.zarr_format import METADATA_FILE

OWNER = f"{record_files.PACK_JOURNAL}/owner"
DAMAGED = f"{record_files.PACK_JOURNAL}/damaged.json"
ORDER = f"{record_files.PACK_JOURNAL}/order.json"
NOTES = f"{record_files.PACK_JOURNAL}/notes"
_EARLIER_JOURNAL = (record_files.PLAN, ".done/")
"""What earlier versions kept while they packed a dataset's files. That work is done again."""


class ShardNote(TypedDict):
    """The summary of the written files of a shard, from which the store's metadata is built."""

    bytes: dict[str, int]
    """Array -> the size of its shard file."""
    stored: dict[str, Any]
    """Array -> the CRC-32C of each encoded frame, as a list or NumPy array."""
    source: dict[str, Any]
    """Array -> the CRC-32C of the source file of each frame."""
    soft_rows: NotRequired[list[int]]
    """The positions of the frames with a soft mask. Notes of earlier versions lack this key."""


@dataclass(frozen=True)
class PackJournal:
    """The journal of the store in `output`."""

    output: OutputFolder

    @property
    def staging(self) -> OutputFolder:
        """The folder in which new files wait until the commit moves them into the store."""
        return replace(self.output, url=f"{self.output.url}/{STAGED}")

    def list_files(self) -> set[str]:
        """Return the files of the journal, and the top-level files of the store.

        Listing all shards takes many requests, so only an unfinished store is listed completely.
        """
        files = set(self.output.match_files("*"))
        if METADATA_FILE not in files or any(map(is_journal_file, files)):
            return set(self.output.list_files())
        return files.union(self.output.list_files(record_files.PACK_JOURNAL))

    def save_damaged(self, files: Iterable[str]) -> None:
        """Note shard files that the next job is to verify."""
        self.output.write(DAMAGED, json.dumps(sorted(files)).encode())

    def load_damaged(self) -> set[str]:
        try:
            return set(json.loads(self.output.read(DAMAGED) or b"[]"))
        except ValueError, TypeError:  # the next check writes it again
            return set()

    def save_scans(self, selection: str, data: bytes) -> None:
        """Save the JSON `data` of scanned videos. `selection` is a `FrameSelection.frame_key`."""
        name = hashlib.sha256(data).hexdigest()[:16]
        self.output.write(f"{record_files.PACK_JOURNAL}/scans/{selection}/{name}.json", data)

    def load_scans(self, selection: str, files: Iterable[str]) -> Iterator[bytes]:
        """Yield what `save_scans` has kept; `files` are from `list_files`."""
        folder = f"{record_files.PACK_JOURNAL}/scans/{selection}/"
        scans = (file for file in files if file.startswith(folder))
        names = (file for file in scans if not is_leftover(file.rpartition("/")[2]))
        return (data or b"" for data in self.output.read_many(names))

    def save_order(self, urls: Sequence[str]) -> None:
        """Keep the planned order of the videos."""
        self.output.write(ORDER, json.dumps(urls).encode())

    def load_order(self, files: Collection[str]) -> list[str]:
        """Return the order that an interrupted job had planned; `files` are from `list_files`."""
        if ORDER not in files:
            return []
        return list(json.loads(self.output.read(ORDER) or b"[]"))

    def locate_note(self, key: str) -> str:
        return f"{NOTES}/{key}.json"

    def save_note(self, key: str, note: ShardNote) -> None:
        """Mark a shard as finished."""
        self.output.write(self.locate_note(key), json.dumps(note).encode())

    def load_notes(self, keys: Iterable[str]) -> Iterator[ShardNote | None]:
        """Yield the note of each shard, None if it is not finished."""
        for data in self.output.read_many(map(self.locate_note, keys)):
            yield None if data is None else json.loads(data)

    def describe_notes(self, files: Iterable[str]) -> str:
        """Return the frames and bytes of the shards whose notes are these `files`."""
        frames = size = 0
        for data in self.output.read_many(files):
            with suppress(ValueError, TypeError, KeyError, AttributeError):
                note = json.loads(data or b"")
                frames += max(map(len, note["stored"].values()))
                size += sum(note["bytes"].values())
        return f"{counted(frames, 'frame')}, {filesize.decimal(size)}"

    def discard(self, shards: Sequence[str] = ()) -> None:
        """Delete the journal, and the uncommitted shard files `shards`.

        The order makes an interruption safe. Notes go first, so that no deleted shard counts as
        finished, nor a committed job as unfinished. `owner` goes last, so that the folder is still
        recognised as an unfinished store.
        """
        files = sorted(filter(is_journal_file, self.list_files() - {OWNER}))
        self.output.remove([file for file in files if file.startswith((NOTES, ORDER))])
        self.output.remove(list(shards))
        self.output.remove([file for file in files if not file.startswith((NOTES, ORDER))])
        self.output.remove([OWNER])
        if "://" not in self.output.url:
            remove(Path(self.output.url, record_files.PACK_JOURNAL))
        self.output.remove_empty_folders()


def read_shard_key(note: str) -> str:
    """Return the key of the shard that the file `note` belongs to."""
    return note.rpartition("/")[2].removesuffix(".json").partition("-")[0]


def select_notes(files: Iterable[str]) -> set[str]:
    """Return those files of a store that mark a shard as finished."""
    notes = (file for file in files if file.startswith(f"{NOTES}/"))
    return {file for file in notes if not is_leftover(file.rpartition("/")[2])}


def is_journal_file(name: str) -> bool:
    """Return whether a file of a store belongs to the journal of an unfinished job."""
    return name.startswith((f"{record_files.PACK_JOURNAL}/", *_EARLIER_JOURNAL))
