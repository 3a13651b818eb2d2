"""A file at a URL, for libraries that want to seek in it.

Unlike fsspec's buffered files, it stops if the file changes between two reads, works on servers
without ranges, and hashes what it reads, so that a checksum needs no second download.
"""

import hashlib
import io
import os
import tempfile
import threading
import weakref
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import BinaryIO, cast

from vsodpipe.errors import VsodpipeError
from vsodpipe.io import remote
from vsodpipe.io.remote import FileStatus
from vsodpipe.redaction import redact

MAX_IN_MEMORY_BYTES = 16 * 2**20
"""Size up to which a file is fetched in one request and kept in memory."""
BLOCK_BYTES = 4 * 2**20
"""Size of a range request for a larger file."""
CACHED_BLOCKS = 4
"""Blocks that are kept in memory: containers jump between their index, video and audio."""


@dataclass(frozen=True, repr=False)
class RemoteFile:
    """One version of the file at a URL. As text, it is the redacted URL.

    Reading raises the errors of `remote`, and RemoteError if the file has changed. A file of
    unknown size, or on a server that sends no ranges, is downloaded to a temporary file.
    """

    url: str
    size: int | None
    version: str = ""

    @classmethod
    def locate(cls, url: str, stamp: str | None = None) -> RemoteFile:
        """Return the file as it was when it had the `stamp`; without one, as it is now."""
        status = remote.read_status(url) if stamp is None else FileStatus.parse_stamp(stamp)
        return cls(url, status.size, status.version)

    def __repr__(self) -> str:
        return redact(self.url)

    def open(self) -> BinaryIO:
        """Open the file, for a `with` block, whose end raises again what a read has raised."""
        return cast(BinaryIO, _BlockReader(self._blocks))

    def compute_sha256(self) -> str:
        """Return the hash of the content. What was read in order before is not fetched again."""
        return self._blocks.compute_sha256()

    @cached_property
    def _blocks(self) -> _Blocks:
        return _Blocks(self.url, FileStatus(self.size, self.version))


class _LocalCopy:
    """A remote file in a temporary one, which has no name and so cannot be left behind."""

    def __init__(self, url: str, status: FileStatus) -> None:
        self._file = tempfile.TemporaryFile()
        weakref.finalize(self, self._file.close)
        self._lock = threading.Lock()
        remote.download_file(url, cast(BinaryIO, self._file), status)
        self.size = self._file.tell()

    def read(self, start: int, end: int) -> bytes:
        with self._lock:
            self._file.seek(start)
            return self._file.read(end - start)


@lru_cache(maxsize=1)  # the shards of a long video follow each other
def _reuse_copy(url: str, status: FileStatus, _process: int) -> _LocalCopy:
    return _LocalCopy(url, status)


class _Blocks:
    """The content of a remote file, in blocks that are fetched when they are needed."""

    def __init__(self, url: str, status: FileStatus) -> None:
        self._url = url
        self._status = status
        self._copy = None if status.size else self._download()
        self.size: int = self._copy.size if self._copy else status.size or 0
        self.block_bytes = BLOCK_BYTES if self.size > MAX_IN_MEMORY_BYTES else max(self.size, 1)
        self._cache: dict[int, bytes] = {}
        self._hash = hashlib.sha256()
        self._hashed_bytes = 0

    def read_block(self, start: int) -> bytes:
        """Return the block that begins at byte `start`."""
        block = self._cache.pop(start, None) or self._fetch_block(start)
        self._cache[start] = block
        if len(self._cache) > CACHED_BLOCKS:
            del self._cache[next(iter(self._cache))]  # the least recently used
        if start == self._hashed_bytes:
            self._hash.update(block)
            self._hashed_bytes += len(block)
        return block

    def compute_sha256(self) -> str:
        while self._hashed_bytes < self.size:
            self.read_block(self._hashed_bytes)
        return self._hash.hexdigest()

    def _fetch_block(self, start: int) -> bytes:
        end = min(start + self.block_bytes, self.size)
        if self._copy is None:
            block = remote.read_range(self._url, start, end, self._status)
            if block is not None:
                return block
            self._copy = self._download()
        return self._copy.read(start, end)

    def _download(self) -> _LocalCopy:
        if not self._status.version:  # an earlier copy may be outdated
            return _LocalCopy(self._url, self._status)
        return _reuse_copy(self._url, self._status, os.getpid())


class _BlockReader(io.RawIOBase):
    """An open remote file.

    FFmpeg and HDF5 take a failed read for damage, or try again and again. So the file seems to end
    after its first error, and the end of the `with` block raises that error in place of theirs.
    """

    def __init__(self, blocks: _Blocks) -> None:
        self._blocks = blocks
        self._position = 0
        self._error: VsodpipeError | None = None

    def __exit__(self, *_: object) -> None:
        self.close()
        if self._error is not None:
            raise self._error

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        position = offset + (0, self._position, self._blocks.size)[whence]
        if position < 0:
            raise OSError("negative position")
        self._position = position
        return position

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        view = memoryview(buffer).cast("B")
        count = 0
        while count < len(view) and self._position < self._blocks.size and self._error is None:
            offset = self._position % self._blocks.block_bytes
            try:
                block = self._blocks.read_block(self._position - offset)
            except VsodpipeError as error:
                self._error = error
                raise
            piece = memoryview(block)[offset : offset + len(view) - count]
            view[count : count + len(piece)] = piece
            count += len(piece)
            self._position += len(piece)
        return count
