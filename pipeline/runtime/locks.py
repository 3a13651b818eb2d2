"""File locks between processes.

They are released when the process ends, so there are no stale locks. On file systems without such
locks, nothing is locked. Without `fcntl`, as on Windows, they hold among the processes of one user
on one machine.
"""

import errno
import hashlib
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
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
        return _acquire_portable_lock(path, wait)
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


def _acquire_portable_lock(path: Path, wait: bool) -> Release | None:
    """Do the same as `_acquire_lock` without `fcntl`.

    Windows cannot open a folder, nor rename a file that is open. So an empty temporary file stands
    for the path.
    """
    import filelock

    name = hashlib.sha256(os.fsencode(os.path.normcase(os.path.realpath(path)))).hexdigest()[:32]
    file = Path(tempfile.gettempdir(), f"vsodpipe-{name}.lock")
    lock = filelock.FileLock(file, thread_local=False)  # another thread may release it
    try:
        lock.acquire(blocking=wait, poll_interval=_POLL_SECONDS)
    except filelock.Timeout:
        return None
    if not path.exists():
        lock.release()
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
    return lock.release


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
