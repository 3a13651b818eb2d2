"""Where the encoded frames of a video wait until its shards are written."""

import tempfile
import threading
from array import array
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from rich import filesize

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows.still_frames import StillFrames
from vsodpipe.store import shards
from vsodpipe.store.reader import Store

_ABSENT = -1
_STORED = -2
"""In place of an offset: the frame lacks the array, or a store already has this chunk."""


class ChunkFile:
    """A temporary file in `folder`, which has no name and so cannot be left behind."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file: IO[bytes] | None = None
        self._lock = threading.Lock()
        self.size = 0

    def append(self, data: shards.Data) -> int:
        """Write `data`, and return its offset. Raises VsodpipeError if the disk refuses."""
        with self._lock:
            try:
                # Without a buffer, the earlier chunks stay readable when the disk is full.
                self._file = self._file or tempfile.TemporaryFile(dir=self._folder, buffering=0)
                offset = self._file.seek(self.size)
                rest = memoryview(data)
                while rest:
                    rest = rest[self._file.write(rest) :]
            except OSError as error:
                raise VsodpipeError(
                    f"{self._folder}: cannot keep the frames of iterators until they are stored: "
                    f"{error.strerror} after {filesize.decimal(self.size)}. Choose a smaller size, "
                    "a compression, or another folder."
                ) from error
            self.size += len(data)
            return offset

    def read(self, offset: int, length: int) -> bytes:
        assert self._file is not None
        with self._lock:
            self._file.seek(offset)
            data = self._file.read(length)
            while len(data) < length and (more := self._file.read(length - len(data))):
                data += more
            return data

    def truncate(self, size: int) -> None:
        """Free the space of all that was written since the file had this `size`."""
        if self._file is not None:
            self.size = self._file.truncate(size)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


@dataclass
class VideoChunks:
    """The encoded frames of one video. A store has those of the arrays that were never added."""

    file: ChunkFile | None
    store: Store | None = None
    indices: range = range(0)
    """The frames of the video of this name in `store`."""
    may_be_damaged: bool = False
    """Whether `store` has to be read to know that it has a chunk; else its checksums tell."""
    _spans: dict[str, array[int]] = field(default_factory=dict)
    """For each array, the offset and the length of one frame after the other."""
    still_frames: StillFrames = field(default_factory=StillFrames)
    """Those among the frames whose flow images were computed for these chunks."""

    def add_chunks(self, name: str, chunks: list[shards.Data | None]) -> None:
        """Append frames to an array. What the store already has takes no space."""
        assert self.file is not None
        spans = self._spans.setdefault(name, array("q"))
        previous: shards.Data = b""
        offset = 0
        for data in chunks:
            if data is None or self._is_stored(name, len(spans) // 2, data):
                spans.extend((_ABSENT if data is None else _STORED, 0))
                continue
            if previous and isinstance(data, bytes) and data.startswith(previous):
                self.file.append(data[len(previous) :])  # as in a group of H.264
            else:
                offset = self.file.append(data)
            spans.extend((offset, len(data)))
            previous = data

    def repeat_first(self, name: str) -> None:
        """Move the frames of an array on by one, and keep the first in its place too."""
        assert self.file is not None
        spans = self._spans[name]
        for row in range(len(spans) // 2):
            if spans[2 * row] == _STORED:  # which would now mean another frame
                data = self.read_chunk(name, row) or b""
                spans[2 * row : 2 * row + 2] = array("q", (self.file.append(data), len(data)))
        spans[:0] = spans[:2]

    def read_chunk(self, name: str, row: int) -> bytes | None:
        """Return one frame of an array; None if the frame lacks it."""
        spans = self._spans.get(name)
        offset, length = (_STORED, 0) if spans is None else spans[2 * row : 2 * row + 2]
        if offset == _STORED:
            assert self.store is not None
            return self.store.chunk(self.indices[row], name)
        assert self.file is not None
        return None if offset == _ABSENT else self.file.read(offset, length)

    def _is_stored(self, name: str, row: int, data: shards.Data) -> bool:
        store = self.store
        if store is None or row >= len(self.indices) or name not in store.arrays:
            return False
        index = self.indices[row]
        if not store.has(name)[index] or store.checksums(name)[index] != shards.crc32c(data):
            return False
        with suppress(DataError):  # a damaged frame is written again
            return not self.may_be_damaged or store.chunk(index, name) == bytes(data)
        return False
