"""A local cache of remote files with a size limit; the least recently used files are deleted first.

Several threads and processes may share one folder: files appear by atomic rename, a deleted file is
downloaded again, and an open one stays readable after its deletion.
"""

import hashlib
import os
import random
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TypeVar

from vsodpipe.errors import DataError
from vsodpipe.io import remote
from vsodpipe.io.files import remove, summarise_error
from vsodpipe.runtime import locks

T = TypeVar("T")

ATTEMPTS = 5
"""Attempts per request, with pauses of about 0.2, 0.4, 0.8 and 1.6 s."""
FIRST_WAIT = 0.2
"""Seconds before the first retry; each further pause is twice as long."""
PART_BYTES = 2 * 2**20
"""Files are downloaded in parts of this size, many at once, as a single connection is slow; larger
parts cost time for memory allocation."""
PARALLEL_REQUESTS = 32
"""Parts of a file that are requested at the same time."""
STALE_SECONDS = 3600
"""Age after which a partial download that nobody holds a lock on is deleted."""


def not_found_error(url: str) -> DataError:
    """Return the error for a missing remote file."""
    return DataError(f"{url}: no such file. Check the URL, or re-pack the store.")


def retry(fetch: Callable[[], T], url: str) -> T:
    """Return `fetch()`, trying up to ATTEMPTS times with growing pauses.

    Raises DataError with the last failure, and at once if the file does not exist.
    """
    for attempt in range(ATTEMPTS):
        try:
            return fetch()
        except DataError:
            raise
        except FileNotFoundError as error:
            raise not_found_error(url) from error
        except Exception as error:  # each remote file system has its own exceptions
            if refused := remote.diagnose_refusal(url, error):
                raise refused from error
            if attempt + 1 == ATTEMPTS:
                raise DataError(
                    f"{url}: cannot be read after {ATTEMPTS} attempts: {summarise_error(error)}. "
                    "Check the connection and run again."
                ) from error
            # random, so that many readers do not retry at the same moment
            time.sleep(FIRST_WAIT * 2**attempt * random.uniform(0.5, 1.5))
    raise AssertionError("unreachable")


class ShardCache:
    """Local copies of remote files in `folder`, up to `limit` bytes (or one larger file)."""

    def __init__(self, folder: Path, limit: int) -> None:
        self.folder = folder
        self.limit = limit
        self._reset_state()

    def _reset_state(self) -> None:
        self._lock = threading.Lock()
        self._downloads: dict[Path, threading.Lock] = {}
        self._process = os.getpid()
        self._sends_parts = False

    def __reduce__(self) -> tuple[type, tuple[Path, int]]:
        return ShardCache, (self.folder, self.limit)

    def fetch_file(self, url: str, tag: str = "") -> Path:
        """Return the local copy of `url`, downloading it if necessary.

        `tag` distinguishes versions of a file, such as the fingerprint of its store. Open the copy
        at once: other readers may evict it, so on FileNotFoundError call this again. Raises
        DataError if the download fails.
        """
        if self._process != os.getpid():  # threads that held a lock do not survive a fork
            self._reset_state()
        name = hashlib.sha256(f"{url}\n{tag}".encode()).hexdigest()
        path = self.folder / f"{name[:32]}.shard"
        with self._lock:
            download = self._downloads.setdefault(path, threading.Lock())
        with download:  # other threads wait for the first one
            try:
                os.utime(path)  # modification time = last use, for eviction
            except FileNotFoundError:
                self._download(url, path)
        return path

    def _download(self, url: str, path: Path) -> None:
        """Download `url` in parallel parts to a temporary file, then rename it to `path`."""
        system, where = remote.open_filesystem(url)
        size: int | None = retry(lambda: system.size(where), url)
        first = b""
        if size is None:  # a server may send a file without telling its size
            first = retry(lambda: system.cat_file(where), url)
            size = len(first)
        elif not self._sends_parts:  # not known yet: some servers only send whole files
            first = retry(lambda: system.cat_file(where, start=0, end=min(PART_BYTES, size)), url)
            if len(first) not in (PART_BYTES, size):
                raise DataError(f"{url}: got {len(first)} bytes, expected {size}. Run again.")
            self._sends_parts = len(first) < size
        with ExitStack() as stack:
            with self._lock:  # from here on, the partial file counts towards the limit
                self._make_room(size)
                handle, partial = tempfile.mkstemp(".partial", path.name, self.folder)
                stack.callback(remove, Path(partial))
                file = stack.enter_context(open(handle, "wb"))
                stack.enter_context(locks.hold_lock(Path(partial)))  # marks it as in use
                file.truncate(size)
                file.write(first)
            writing = threading.Lock()

            def download_part(start: int) -> None:
                end = min(start + PART_BYTES, size)
                data = retry(lambda: system.cat_file(where, start=start, end=end), url)
                if len(data) != end - start:
                    raise DataError(
                        f"{url}: got {len(data)} bytes, expected {end - start}. Run again."
                    )
                with writing:
                    file.seek(start)
                    file.write(data)

            with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
                list(pool.map(download_part, range(len(first), size, PART_BYTES)))
            file.close()  # Windows neither renames nor replaces an open file
            try:
                os.replace(partial, path)
            except PermissionError:
                if not path.exists():  # else another process has downloaded it, too
                    raise

    def _make_room(self, size: int) -> None:
        """Delete the least recently used files until `size` more bytes fit."""
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise DataError(
                f"{self.folder}: cannot be written: {error.strerror}. Choose another cache folder."
            ) from error
        cached = []
        for file in self.folder.glob("*.shard*"):
            with suppress(FileNotFoundError, BlockingIOError, PermissionError):
                status = file.stat()
                cached.append((status.st_mtime, status.st_size, file))
                age = abs(time.time() - status.st_mtime)  # abs: the clock may have been set back
                if file.suffix == ".partial" and age > STALE_SECONDS:
                    with locks.hold_lock_or_raise(
                        file, BlockingIOError
                    ):  # left by a killed process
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
