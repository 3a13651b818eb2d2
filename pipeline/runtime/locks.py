"""File locks between processes.

They are released when the process ends, so there are no stale locks. On file systems without such
locks, nothing is locked. Without `fcntl`, as on Windows, they hold among the processes of one user
on one machine.
"""

import errno
import hashlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

Release = Callable[[], None]

_POLL_SECONDS = 0.05
"""Interval between attempts where the system cannot wait for a lock."""


@contextmanager
def hold_lock(path: Path, say: Callable[[str], None] = lambda _: None) -> Iterator[None]:
    """Hold an exclusive lock on `path`, an existing folder or file, during the block.

    While another process holds it, wait and name that process with `say`. If `path` is replaced in
    the meantime, lock the new one. Raises FileNotFoundError if it does not exist.
    """
    release = _acquire_lock(path)
    if release is None:
        say(f"waiting for {describe_holder(path)}, which is using {path}")
    while release is None:
        release = _acquire_lock(path, wait=True)
    try:
        yield
    finally:
        release()


def hold_lock_or_raise(
    path: Path, error: Callable[[str], Exception]
) -> AbstractContextManager[None]:
    """Like `hold_lock`, but raise `error(holder)` instead of waiting."""

    def refuse(_: str) -> None:
        raise error(describe_holder(path))

    return hold_lock(path, refuse)


def _acquire_lock(path: Path, wait: bool = False) -> Release | None:
    """Lock `path` and return what releases it; None if another process holds or replaced it."""
    try:
        import fcntl
    except ImportError:
        return _acquire_sqlite_lock(path, wait)
    # NFS only locks what is open for writing
    writable = not path.is_dir() and os.access(path, os.W_OK)
    handle = os.open(path, os.O_RDWR if writable else os.O_RDONLY)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
        if os.path.samestat(os.fstat(handle), os.stat(path)):
            return partial(os.close, handle)
    except (BlockingIOError, FileNotFoundError):
        pass
    except OSError as error:
        # NFS needs a handle that is open for writing, which a folder cannot have
        if error.errno == errno.EBADF and path.is_dir() and (file := _create_lock_file(path)):
            os.close(handle)
            return _acquire_lock(file, wait)
        return partial(os.close, handle)  # not supported by this file system
    except BaseException:  # Ctrl-C while waiting
        os.close(handle)
        raise
    os.close(handle)
    return None


def _acquire_sqlite_lock(path: Path, wait: bool) -> Release | None:
    """Do the same as `_acquire_lock` without `fcntl`.

    Windows cannot open a folder, nor rename a file that is open. So an empty temporary file stands
    for the path, and SQLite locks it: the one portable file lock of the standard library.
    """
    import sqlite3

    name = hashlib.sha256(os.fsencode(os.path.normcase(os.path.realpath(path)))).hexdigest()[:32]
    file = Path(tempfile.gettempdir(), f"vsodpipe-{name}.lock")
    with suppress(FileExistsError):  # an open and close would release the lock of another thread
        file.touch(exist_ok=False)
    with ExitStack() as stack:
        try:
            identity = file.stat()
            database = sqlite3.connect(
                file, timeout=0, isolation_level=None, check_same_thread=False
            )
            stack.callback(database.close)
            database.execute("PRAGMA journal_mode = OFF")
            database.execute("BEGIN EXCLUSIVE")
            if not os.path.samestat(identity, file.stat()):
                return None
        except FileNotFoundError:  # its holder has just deleted it
            return None
        except sqlite3.OperationalError as error:
            is_busy = error.sqlite_errorcode & 0xFF == sqlite3.SQLITE_BUSY
            with suppress(FileNotFoundError):
                if not is_busy and os.path.samestat(identity, file.stat()):
                    raise OSError(errno.EIO, str(error), str(file)) from error
            time.sleep(_POLL_SECONDS * wait)
            return None
        stack.pop_all()

    def release() -> None:
        try:
            file.unlink()
        except OSError:  # Windows deletes only what nobody has open, so never a lock in use
            database.close()
            with suppress(OSError):
                file.unlink()
        database.close()

    if not path.exists():
        release()
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
    return release


def _create_lock_file(folder: Path) -> Path | None:
    """Create the file that is locked instead of a folder; None if that is not possible."""
    folder = folder.absolute()
    # beside it, so that the folder can be deleted during the lock; named like a leftover
    file = folder.with_name(f".{folder.name}.lock.partial")
    try:
        file.touch()
    except OSError:
        return None
    return file


def describe_holder(path: Path) -> str:
    """Return the process that holds the lock of `path`, if the system tells, as text."""
    try:
        inode = os.stat(path).st_ino
        with open("/proc/locks", encoding="ascii") as table:
            for words in map(str.split, table):
                if words[1] == "FLOCK" and words[5].endswith(f":{inode}"):
                    return f"process {words[4]}"
    except (OSError, ValueError, IndexError):
        pass
    return "another process"
