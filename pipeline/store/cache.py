"""A local cache of remote files with a size limit; the least recently used files are deleted first.

Several threads and processes may share one folder: one of them downloads a file, which appears by
atomic rename. A deleted file is downloaded again, and an open one stays readable.

The caches of fsspec have no size limit.
"""

import hashlib
import logging
import os
import secrets
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from contextvars import copy_context
from pathlib import Path
from typing import BinaryIO

from vsodpipe.errors import DataError
from vsodpipe.io import remote
from vsodpipe.io.files import remove
from vsodpipe.redaction import redact
from vsodpipe.runtime import locks

log = logging.getLogger(__name__)

PART_BYTES = 2 * 2**20
"""Files are downloaded in parts of this size, many at once, as a single connection is slow; larger
parts cost time for memory allocation."""
PARALLEL_REQUESTS = 32
"""Parts of a file that are requested at the same time."""
STALE_SECONDS = 3600
"""Age after which a partial download that nobody holds a lock on is deleted."""
POLL_SECONDS = 0.02
"""Interval at which a process looks whether another one has finished a download."""

TagReader = Callable[[Path, remote.FileStatus], str]
"""Returns the tag of a downloaded file, given the status that it had on its server."""


class ShardCache:
    """Local copies of remote files in `folder`, up to `limit` bytes (or one larger file).

    `sends_parts` is False if the server is known to send whole files only.
    """

    def __init__(self, folder: Path, limit: int, sends_parts: bool = True) -> None:
        self.folder = folder
        self.limit = limit
        self._sends_parts = sends_parts
        self._reset_state()

    def _reset_state(self) -> None:
        self._lock = threading.Lock()
        self._downloads: dict[Path, threading.Lock] = {}
        self._process = os.getpid()

    def __reduce__(self) -> tuple[type, tuple[Path, int, bool]]:
        return ShardCache, (self.folder, self.limit, self._sends_parts)

    def fetch_file(self, url: str, tag: str, read_tag: TagReader) -> Path:
        """Return the local copy of `url`, downloading it if necessary.

        `tag` distinguishes versions of a file, such as a hash of its content. The server may have
        another version by now, so a download is kept under the result of `read_tag`.

        Open the copy at once: other readers may evict it, so on FileNotFoundError call this again.
        Raises the errors of `remote` if the download fails.
        """
        if self._process != os.getpid():  # threads that held a lock do not survive a fork
            self._reset_state()
        path = self._locate_file(url, tag)
        with self._lock:
            download = self._downloads.setdefault(path, threading.Lock())
        with download:  # other threads wait for the first one
            try:
                os.utime(path)  # modification time = last use, for eviction
            except FileNotFoundError:
                return self._download_once(url, path, read_tag)
            except PermissionError:  # another user has downloaded it, and it may be readable
                pass
        return path

    def discard_file(self, url: str, tag: str) -> bool:
        """Delete a damaged copy of `url`, with a note; return whether there was one."""
        try:
            self._locate_file(url, tag).unlink()
        except OSError:
            return False
        log.warning(f"{redact(url)}: its copy in {self.folder} is damaged; downloading it again")
        return True

    def _locate_file(self, url: str, tag: str) -> Path:
        name = hashlib.sha256(f"{url}\n{tag}".encode()).hexdigest()
        return self.folder / f"{name[:32]}.shard"

    def _download_once(self, url: str, path: Path, read_tag: TagReader) -> Path:
        """Download `url`, or wait for the process that downloads it to `path`; return the copy.

        It polls, as a worker that is forked during a download would never release that lock.
        """
        claim = path.with_suffix(".lock")
        while not path.exists():
            self._create_file(claim)
            with ExitStack() as stack:
                try:
                    stack.enter_context(locks.hold_lock_or_raise(claim, BlockingIOError))
                except BlockingIOError, FileNotFoundError:
                    time.sleep(POLL_SECONDS)
                    continue
                stack.callback(remove, claim)
                if not path.exists():
                    return self._download(url, path, read_tag)
        return path

    def _create_file(self, path: Path) -> None:
        """Create an empty file in the cache, unless it exists. Raises DataError."""
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            with suppress(FileExistsError):
                path.touch(exist_ok=False)
        except OSError as error:
            raise DataError(
                f"{self.folder}: cannot be written: {error.strerror}. Choose another cache folder."
            ) from error

    def _download(self, url: str, expected_path: Path, read_tag: TagReader) -> Path:
        """Download `url` to a temporary file, and then name that after its tag."""
        status = remote.read_status(url)
        size = status.size or 0
        with ExitStack() as stack:
            with self._lock:  # from here on, the partial file counts towards the limit
                self._make_room(size)
                # not mkstemp, whose files ignore the umask, so that other users cannot read them
                partial = Path(f"{expected_path}{secrets.token_hex(8)}.partial")
                stack.callback(remove, partial)
                file = stack.enter_context(open(partial, "xb"))
                stack.enter_context(locks.hold_lock(partial))  # marks it as in use
                file.truncate(size)
            if not (size and self._sends_parts and self._download_parts(url, file, size)):
                remote.download_file(url, file, status)
            file.close()  # Windows neither renames nor replaces an open file
            path = self._locate_file(url, read_tag(partial, status))
            try:
                os.replace(partial, path)
            except PermissionError:
                if not path.exists():  # else another process has downloaded it, too
                    raise
        return path

    def _download_parts(self, url: str, file: BinaryIO, size: int) -> bool:
        """Download parts in parallel. Returns False if the server only sends whole files."""
        writing = threading.Lock()
        context = copy_context()  # with any `remote.bypass_caches`

        def download_part(start: int) -> bool:
            data = context.copy().run(remote.read_range, url, start, min(start + PART_BYTES, size))
            if data is None:
                self._sends_parts = False
                return False
            with writing:
                file.seek(start)
                file.write(data)
            return True

        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            return all(pool.map(download_part, range(0, size, PART_BYTES)))

    def _make_room(self, size: int) -> None:
        """Delete the least recently used files until `size` more bytes fit."""
        cached = []
        for file in self.folder.glob("*.shard*"):
            with suppress(FileNotFoundError, BlockingIOError, PermissionError):
                status = file.stat()
                cached.append((status.st_mtime, status.st_size, file))
                age = abs(time.time() - status.st_mtime)  # abs: the clock may have been set back
                if file.suffix == ".partial" and age > STALE_SECONDS:
                    # If nobody holds its lock, the file was left by a killed process.
                    with locks.hold_lock_or_raise(file, BlockingIOError):
                        file.unlink()
                        cached.pop()
        total = sum(bytes_ for _, bytes_, _ in cached)
        for _, bytes_, file in sorted(cached):
            if total + size <= self.limit:
                return
            if file.suffix == ".shard":
                with suppress(PermissionError):  # on Windows, while it is being read
                    file.unlink(missing_ok=True)
                    total -= bytes_
