"""How a reader gets one consistent state of a store that may be updated at any time.

An update *stages* its files, writes `commit.json`, and then moves them into place, the root last;
see `pack.transaction.commit`. From `commit.json` on, the new store is complete, and each of its
files is either still staged or in place. So readers neither wait nor repair, even if the writer was
killed: they look in both places (`StagedFiles`). What they have read belongs together if the
`Revision` is the same before and after.

NFS and HTTP caches may answer with an earlier state, so a revision is always read past them.
"""

import hashlib
import json
import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.errors import DataError, RefusedError, shell
from vsodpipe.io import remote
from vsodpipe.io.files import read_bytes
from vsodpipe.runtime.stamps import Stamp

COMMIT = f"{record_files.PACK_JOURNAL}/commit.json"
"""Exists while an update moves its files into place; see `pack.transaction.journal`."""
STAGED = f"{record_files.PACK_JOURNAL}/staged"
"""The folder of the files that this step has yet to move. The root is the last of them."""
MAX_ATTEMPTS = 100
"""How often a reader starts over because an update has moved the files that it was reading."""

_refuses_unfinished = ContextVar("refuses_unfinished", default=False)


class UnfinishedUpdateError(DataError):
    """Some files of the store at `url` are from before an update, and some from after it."""

    def __init__(self, url: str) -> None:
        super().__init__(
            f"{url}: an update was interrupted in its last step, or is in it right now. Run that "
            "vsodpipe pack command again (or that call of write_store), or only finish the "
            f"update: {shell('vsodpipe', 'store', url, '--check')}"
        )
        self.url = url

    def __reduce__(self) -> tuple[type[UnfinishedUpdateError], tuple[str]]:
        return type(self), (self.url,)


@contextmanager
def refuse_unfinished() -> Iterator[None]:
    """Raise UnfinishedUpdateError for stores with staged files, to finish or report the update."""
    token = _refuses_unfinished.set(True)
    try:
        yield
    finally:
        _refuses_unfinished.reset(token)


class Revision(NamedTuple):
    """What changes when an update of a store is committed, and again when it is finished."""

    root: str | None
    """The stamp of the root's metadata, or of a store that is a single file."""
    staged_root: str | None = None
    staged_files: frozenset[str] = frozenset()


def read_revision(url: str, root: str) -> Revision:
    """Return the present revision of a store whose metadata is in the file `root`."""
    if root and "://" not in url:
        _refresh_folders(url)
    staged_files = _read_commit(url) if root else frozenset()
    staged_root = read_stamp(url, f"{STAGED}/{root}") if staged_files else None
    # The root is looked at last, so that an update which has just ended shows in its stamp.
    if staged_root is None:
        return Revision(read_stamp(url, root))
    if _refuses_unfinished.get() and not remote.is_web_url(url):
        raise UnfinishedUpdateError(url)
    return Revision(read_stamp(url, root), staged_root, staged_files)


def make_cache_key(url: str, name: str, revision: Revision | None = None) -> str:
    """Return a key for `remote.bypass_caches`: that of a `revision`, or else one never used before.

    It is empty unless a web server has the file `name`, and accepts a query that it does not know.
    """
    if not remote.is_web_url(url):
        return ""
    seed = os.urandom(8) if revision is None else f"{revision.root} {revision.staged_root}".encode()
    key = hashlib.sha256(seed).hexdigest()[:16]
    with remote.bypass_caches(key):
        return "" if read_stamp(url, name) is None else key


def _refresh_folders(url: str) -> None:
    """Make NFS forget that it has found no commit, which it does when a folder is opened."""
    for folder in (url, f"{url}/{record_files.PACK_JOURNAL}"):
        with suppress(OSError):
            os.scandir(folder).close()


def _read_commit(url: str) -> frozenset[str]:
    """Return the files that a committed update has staged; none if there is no such update."""
    # A server may refuse what it does not have, or answer every path with a page of its own.
    with suppress(DataError, RefusedError, ValueError, LookupError, TypeError, RecursionError):
        with remote.bypass_caches():
            return frozenset(json.loads(read_bytes(remote.join_url(url, COMMIT)))["keep"])
    return frozenset()


def read_stamp(url: str, name: str) -> str | None:
    """Return what changes when the file `name` of a store is replaced; None if it is missing."""
    path = remote.join_url(url, name)
    try:
        if "://" not in url:
            return format_stamp(read_fresh_status(path))
        with remote.bypass_caches():
            return remote.read_status(path).stamp
    except OSError, DataError, RefusedError:
        return None


def has_stamp(folder: str, name: str, stamp: str | None) -> bool:
    """Return whether a local file still has `stamp`. If NFS remembers so, its server is spared."""
    with suppress(OSError):
        if format_stamp(os.stat(remote.join_url(folder, name))) == stamp:
            return True
    return read_stamp(folder, name) == stamp


def read_fresh_status(path: str) -> os.stat_result:
    """Return `os.stat(path)`, which NFS would take from its cache unless the file is opened."""
    try:
        descriptor = os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0))  # a pipe would wait
    except PermissionError:
        return os.stat(path)
    try:
        return os.fstat(descriptor)
    finally:
        os.close(descriptor)


def format_stamp(status: os.stat_result) -> str:
    return str(Stamp.from_status(status))


class StagedFiles:
    """Knows which of the files `names` of an update still wait to be moved; thread-safe."""

    def __init__(self, url: str, names: Iterable[str] = ()) -> None:
        self._url = url
        self._waiting = set(names)
        self._seen: set[str] = set()

    def __len__(self) -> int:
        return len(self._waiting)

    def locate(self, name: str) -> str:
        """Return where a file was last seen, relative to the store."""
        if name in self._waiting and name not in self._seen:
            self._look_for(name)
        return f"{STAGED}/{name}" if name in self._waiting else name

    def refresh(self) -> None:
        """Notice which of the located files have been moved since."""
        for name in self._seen & self._waiting:
            self._look_for(name)

    def _look_for(self, name: str) -> None:
        if read_stamp(self._url, f"{STAGED}/{name}") is None:
            self._waiting.discard(name)
        self._seen.add(name)


def make_restless_error(url: str) -> DataError:
    """Return the error for a reader that has used up its attempts."""
    return DataError(f"{url}: keeps changing while it is read. Run again when it is packed.")
