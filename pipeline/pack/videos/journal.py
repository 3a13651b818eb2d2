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
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from vsodpipe.io.files import is_leftover, remove
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.shard import Note
from vsodpipe.pack.videos.scanned import VIDEOS, ScannedVideo

FOLDER = ".pack"
OWNER = f"{FOLDER}/owner"
ORDER = f"{FOLDER}/order.json"
NOTES = f"{FOLDER}/notes"
STAGED = f"{FOLDER}/staged"
COMMIT = f"{FOLDER}/commit.json"


@dataclass(frozen=True)
class Journal:
    """The journal of the store in `output`."""

    output: OutputFolder
    selection: str
    """Names the settings that scans depend on."""

    @property
    def staging(self) -> OutputFolder:
        """Where files wait that replace those of the store."""
        return OutputFolder(f"{self.output.url}/{STAGED}")

    def save_scans(self, videos: Sequence[ScannedVideo]) -> None:
        """Keep scanned videos, so that they are not decoded again."""
        if videos:
            data = VIDEOS.dump_json(list(videos))
            name = hashlib.sha256(data).hexdigest()[:16]
            self.output.write(f"{FOLDER}/scans/{self.selection}/{name}.json", data)

    def load_scans(self, files: Iterable[str]) -> dict[str, list[ScannedVideo]]:
        """Return URL -> its saved scans; `files` are all files of the store."""
        scans: dict[str, list[ScannedVideo]] = {}
        for file in files:
            if file.startswith(f"{FOLDER}/scans/{self.selection}/") and _is_finished(file):
                with suppress(ValueError):  # it is only a cache
                    for video in VIDEOS.validate_json(self.output.read(file) or b""):
                        scans.setdefault(video.url, []).append(video)
        return scans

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

    def discard(self) -> None:
        """Delete the journal. Notes go first, as they mark shards as finished."""
        files = [file for file in self.output.list_files() if file.startswith(f"{FOLDER}/")]
        self.output.remove([file for file in files if file.startswith(NOTES)])
        self.output.remove(files)
        if "://" not in self.output.url:
            remove(Path(self.output.url, FOLDER))


def _is_finished(file: str) -> bool:
    return not is_leftover(file.rpartition("/")[2])
