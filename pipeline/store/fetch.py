"""Reading bytes from the files of a store: local ones directly, remote ones through fsspec.

Remote ranges are requested in parallel. With a cache, shards are downloaded whole on first use. A
server that only sends whole files (`python -m http.server`) gets a temporary cache.
"""

import errno
import logging
import os
import shutil
import tempfile
import weakref
from collections import deque
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, check_local
from vsodpipe.io import remote
from vsodpipe.io.files import read_bytes
from vsodpipe.io.remote.seekable_file import RemoteFile
from vsodpipe.redaction import redact
from vsodpipe.store import updates
from vsodpipe.store.cache import ShardCache
from vsodpipe.store.shards import CorruptError, Data, ShardContent, corruption_error

log = logging.getLogger(__name__)

_IOV_MAX = 1024
"""Buffers that one call of `preadv` accepts."""
MAX_OPEN_FILES = 256
"""Files of all local stores that a process keeps open; at most a quarter of its limit."""
OPEN_FILE_LIMIT = 1024
"""The limit of open files is raised to this, the usual one on Linux."""
_REPLACED = "was replaced while it was read. Run again."

Range = tuple[str, int, int]
"""File name, first byte, and the byte after the last one."""

_kept_open: deque[tuple[weakref.ref[Files], str]] = deque()
"""The store and name of each file that this process keeps open, the oldest first."""


class ReplacedError(DataError):
    """A local file is not the one that its reader has opened before."""


class _OpenFile:
    """An open file that is closed when nothing refers to it any more."""

    def __init__(self, path: str | Path) -> None:
        self.descriptor = -1  # for __del__, if opening fails
        self.descriptor = os.open(path, os.O_RDONLY | getattr(os, "O_BINARY", 0))

    def __del__(self) -> None:
        if self.descriptor >= 0:
            os.close(self.descriptor)

    def read_at(self, views: Sequence[memoryview], start: int) -> int:
        """Read from byte `start` into `views`, and return the number of bytes, possibly fewer."""
        if hasattr(os, "preadv"):
            return os.preadv(self.descriptor, views[:_IOV_MAX], start)
        # Windows has no reads at a position
        with open(self.descriptor, "rb", buffering=0, closefd=False) as file:
            file.seek(start)
            return file.readinto(views[0]) or 0


class Files:
    """Reads the files below a folder or URL. A store in a single file has the file name ""."""

    def __init__(
        self,
        url: str,
        cache: Path | None,
        cache_bytes: int,
        revision: updates.Revision | None = None,
    ) -> None:
        self.url = url
        self.is_local = "://" not in url
        self.location = os.path.abspath(url) if self.is_local else url
        """The URL, or a path that stays valid when the working directory changes."""
        _raise_open_file_limit()
        if cache:
            check_local("cache", cache, "Name a folder on a disk of this machine.")
        self.cache = ShardCache(cache, cache_bytes) if cache and not self.is_local else None
        self.revision = revision or updates.Revision(None)
        """The state of the store that these files belong to."""
        self.staged = updates.StagedFiles(self.location, self.revision.staged_files)
        self.shard_contents: dict[str, ShardContent] = {}
        """The expected content of shards, by name, after which the cache names their copies."""
        self._tags = {"": self.revision.root} if self.revision.root else {}
        """The version of each file that is read from the cache."""
        self._outdated: dict[str, str] = {}
        """The files that an HTTP cache may have in an earlier version, and a key to bypass it."""
        self._first_stamps: dict[str, str] = {}
        self._opened: dict[str, _OpenFile] = {}

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_opened": {}}

    def path(self, name: str) -> str:
        """Return the path or URL of a file."""
        return remote.join_url(self.url, self.staged.locate(name))

    def _resolve_path(self, name: str) -> str:
        return f"{self.location}/{self.staged.locate(name)}" if name else self.location

    def _find_tag(self, name: str) -> str:
        """Return the version of a file to look for in the cache: its content, or else its stamp."""
        if name not in self._tags:
            if content := self.shard_contents.get(name):
                self._tags[name] = content.hash_frames()
            else:
                self._tags[name] = updates.read_stamp(self.location, name) or ""
        return self._tags[name]

    def _read_tag(self, name: str, copy: Path, status: remote.FileStatus) -> str:
        """Return the version of a downloaded file, and look for that version from now on."""
        tag = status.stamp
        if content := self.shard_contents.get(name):
            with suppress(CorruptError):  # reading it reports that
                tag = content.read_actual(copy).hash_frames()
        self._tags[name] = tag
        return tag

    def read_whole(self, names: Sequence[str]) -> Sequence[Data]:
        """Return the content of several files at once. Raises DataError if one is missing."""
        if self.is_local:
            return [read_bytes(self.path(name)) for name in names]
        return self._fetch_ranges([(name, None, None) for name in names])

    def size(self, name: str, *, fresh: bool = False) -> int | None:
        """Return the size of a local file in bytes, None if it is missing or remote.

        Unless it is `fresh`, it may be from the cache of NFS.
        """
        read_status = updates.read_fresh_status if fresh else os.stat
        try:
            return read_status(self._resolve_path(name)).st_size if self.is_local else None
        except OSError:
            return None

    def read_ranges(self, wanted: Sequence[Range]) -> Sequence[Data]:
        """Return byte ranges, in order. Raises DataError if a file is missing or too short."""
        if self.is_on_disk:
            buffers = [np.empty(max(0, end - start), np.uint8) for _, start, end in wanted]
            for (name, start, _), buffer in zip(wanted, buffers, strict=True):
                self.read_into(name, start, [buffer])
            return [buffer.data for buffer in buffers]
        try:
            parts = self._fetch_ranges(wanted)
        except remote.PartsUnavailable:
            self._start_temporary_cache()
            return self.read_ranges(wanted)
        for (name, start, end), part in zip(wanted, parts, strict=True):
            if len(part) != end - start:
                raise corruption_error(self.path(name), "truncated, or changed while it was read")
        return parts

    def open_stream(self) -> Any:
        """Open a store that is a single file."""
        if not self.is_local:
            Files.read_ranges(self, [("", 1, 2)])  # finds out whether the server sends parts
            if self.cache is None:
                return RemoteFile.locate(self.url).open()
        file = self._open_new_file("")  # closes when it goes out of scope
        return os.fdopen(os.dup(file.descriptor), "rb")

    def read_into(self, name: str, start: int, slots: Sequence[NDArray[Any]]) -> None:
        """Read consecutive bytes of a file into C-contiguous arrays, beginning at `start`."""
        file = self._open_file(name)
        views = [slot.data.cast("B") for slot in slots]
        while views:  # a read may return early
            try:
                count = file.read_at(views, start) if start >= 0 else 0
            except OSError as error:
                if error.errno != errno.ESTALE:
                    raise
                # On NFS, an open file is lost when another machine replaces it.
                self._opened.pop(name, None)
                raise ReplacedError(f"{self.path(name)}: {_REPLACED}") from error
            if not count:
                raise corruption_error(self.path(name), "truncated")
            start += count
            while views and count >= len(views[0]):
                count -= len(views.pop(0))
            if count:
                views[0] = views[0][count:]

    @property
    def is_on_disk(self) -> bool:
        """Whether files are read from the local disk, possibly through the cache."""
        return self.is_local or self.cache is not None

    def discard_copy(self, error: Exception, discarded: set[str]) -> bool:
        """Distrust cached copies of the file that `error` calls corrupt; return whether to reread.

        The copy may be in our cache or in an HTTP cache, and the caller may have kept its index.
        `discarded` collects these files, so that each is downloaded only once more.
        """
        if self.is_local or not isinstance(error, CorruptError) or error.file in discarded:
            return False
        discarded.add(error.file)
        names = (*self.shard_contents, *self._tags)
        name = next((name for name in names if self.path(name) == error.file), "")
        if remote.is_web_url(self.url):
            self._outdated[name] = updates.make_cache_key(
                self.url, self.staged.locate(name), self.revision
            )
        if self.cache is not None:
            self.cache.discard_file(self.path(name), self._find_tag(name))
        return True

    def _choose_caching(self, key: str | None) -> AbstractContextManager[None]:
        """Return the context of a request. Only outdated files have a `key`."""
        return nullcontext() if key is None else remote.bypass_caches(key)

    def _download_file(self, cache: ShardCache, name: str) -> Path:
        with self._choose_caching(self._outdated.get(name)):
            return cache.fetch_file(
                self.path(name), self._find_tag(name), partial(self._read_tag, name)
            )

    def prefetch(self, names: Sequence[str]) -> None:
        """Download remote files to the cache, if there is one."""
        if self.cache is not None:
            for name in names:
                self._download_file(self.cache, name)

    def _open_file(self, name: str) -> _OpenFile:
        """Return an open file.

        Local files stay open: opening and closing them all the time would make threads wait. Not so
        on Windows, where an open file cannot be replaced, and threads would share its position.
        """
        file = self._opened.get(name)
        if file is not None:
            return file
        file = self._open_new_file(name)
        if self.is_local:  # its frames are verified only once, and its index is read only once
            stamp = updates.format_stamp(os.fstat(file.descriptor))
            if self._first_stamps.setdefault(name, stamp) != stamp:
                raise ReplacedError(f"{self.path(name)}: {_REPLACED}")
        # cached files are opened each time, to update their last use
        if self.cache is None and hasattr(os, "preadv"):
            self._opened[name] = file
            _kept_open.append((weakref.ref(self), name))
            self._close_oldest_files()
        return file

    @staticmethod
    def _close_oldest_files() -> None:
        """Close files of any store until the process is within its bound."""
        limit = os.sysconf("SC_OPEN_MAX")  # -1 is no limit
        bound = min(MAX_OPEN_FILES, limit // 4) if limit > 0 else MAX_OPEN_FILES
        with suppress(IndexError):  # other threads were faster
            while len(_kept_open) > bound:
                owner, name = _kept_open.popleft()
                if (files := owner()) is not None:
                    files._opened.pop(name, None)

    def _open_new_file(self, name: str) -> _OpenFile:
        try:
            while self.cache is not None:
                with suppress(FileNotFoundError):  # evicted in the meantime
                    return _OpenFile(self._download_file(self.cache, name))
            return _OpenFile(self._resolve_path(name))
        except OSError as error:
            raise DataError(
                f"{self.path(name)}: cannot be read: {error.strerror}. "
                "Copy the store again or re-pack it."
            ) from error

    def _fetch_ranges(self, wanted: Sequence[tuple[str, int | None, int | None]]) -> Sequence[Data]:
        """Read ranges of remote files in parallel."""
        keys = [self._outdated.get(name) for name, _, _ in wanted]
        answers = {}
        for key in set(keys):
            requests = [
                (self.path(name), first, end)
                for (name, first, end), own_key in zip(wanted, keys, strict=True)
                if own_key == key
            ]
            with self._choose_caching(key):
                answers[key] = iter(remote.read_ranges(requests))
        return [next(answers[key]) for key in keys]

    def _start_temporary_cache(self) -> None:
        """Download whole files from now on, into at most half of the free temporary space."""
        log.warning(
            f"{redact(self.url)}: its server sends whole files instead of parts. They are "
            "downloaded to a temporary folder; train with --cache-dir to keep them for next time."
        )
        folder = make_temporary_folder(self)
        self.cache = ShardCache(folder, shutil.disk_usage(folder).free // 2, sends_parts=False)


def make_temporary_folder(owner: object) -> Path:
    """Return a new folder that is deleted with `owner`, but not by a forked worker."""
    folder = Path(tempfile.mkdtemp(prefix="vsodpipe-"))
    process = os.getpid()

    def delete() -> None:
        if os.getpid() == process:
            shutil.rmtree(folder, ignore_errors=True)

    weakref.finalize(owner, delete)
    return folder


@cache
def _raise_open_file_limit() -> None:
    """Raise a low limit of open files, such as 256 on macOS, so that more shards stay open."""
    with suppress(ImportError, OSError, ValueError):  # not on every system
        import resource

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        most = OPEN_FILE_LIMIT if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILE_LIMIT)
        if 0 < soft < most:  # -1 is no limit
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))
