"""Locks between processes, also on different nodes of a shared file system.

Every lock is held on a file, because NFS and Lustre grant the lock of a folder on each node
separately. A folder is locked through a hidden file in it, which is deleted on release. A lock ends
with its process, so the file that a killed process leaves behind stops nobody.

`filelock` serves only on Windows. It has to write its lock file, so it could lock neither a data
file nor anything for a user who may only read.
"""

import errno
import hashlib
import logging
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache, partial
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.runtime import task_messages

_IS_WINDOWS = sys.platform == "win32"
if not _IS_WINDOWS:
    import fcntl

log = logging.getLogger(__name__)

Release = Callable[[], None]

_POLL_SECONDS = 0.05
"""Interval between attempts where the system cannot wait for a lock."""
_READ_ONLY = (errno.EACCES, errno.EPERM, errno.EROFS)


@contextmanager
def hold_lock(path: Path, say: Callable[[str], None] = lambda _: None) -> Iterator[None]:
    """Hold an exclusive lock on `path` during the block.

    Args:
        path: An existing folder or file, or a lock file, whose name ends with `record_files.LOCK`
            and which exists only while it is held. If `path` is replaced during the wait, the new
            one is locked. A folder must not be renamed or deleted during the block. A read-only
            folder needs no lock, as this process cannot change it.
        say: Gets one line that names the holder, if this process has to wait.

    Raises:
        FileNotFoundError: If the folder or file does not exist.
    """
    release = _acquire_lock(path, wait=False)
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


def describe_holder(path: Path) -> str:
    """Return the process that holds the lock of `path`, if the system tells, as text."""
    try:
        inode = os.stat(_locate_locked_file(path)).st_ino
        with open("/proc/locks", encoding="ascii") as table:
            for words in map(str.split, table):
                if words[1] == "FLOCK" and words[5].endswith(f":{inode}"):
                    return f"process {words[4]}"
    except OSError, ValueError, IndexError:
        pass
    return "another process"


def _locate_locked_file(path: Path) -> Path:
    return (path / record_files.LOCK if path.is_dir() else path).absolute()


def _acquire_lock(path: Path, wait: bool) -> Release | None:
    """Lock `path` and return what releases it; None if another process holds it."""
    file = _locate_locked_file(path)
    if _IS_WINDOWS:
        return _acquire_windows_lock(file, wait)
    while (handle := _open_locked_file(file)) is not None:
        try:
            _lock_handle(handle, wait)
        except BlockingIOError:
            os.close(handle)
            return None
        except OSError:
            _warn_of_missing_locks(task_messages.get_job())
        except BaseException:  # Ctrl-C while waiting
            os.close(handle)
            raise
        with suppress(FileNotFoundError):
            if os.path.samestat(os.fstat(handle), os.stat(file)):
                return partial(_release_lock, file, handle, os.getpid())
        os.close(handle)  # the previous holder has deleted or replaced the file
    return lambda: None


def _lock_handle(handle: int, wait: bool) -> None:
    blocking = 0 if wait else fcntl.LOCK_NB
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | blocking)
    except OSError as error:
        if error.errno != errno.EBADF:
            raise
        # NFS gives only a shared lock to a user who may only read. It still excludes the owner.
        fcntl.flock(handle, fcntl.LOCK_SH | blocking)


def _open_locked_file(file: Path) -> int | None:
    """Open a file to lock it; return None for an absent lock file in a read-only folder."""
    is_lock_file = file.name.endswith(record_files.LOCK)
    try:  # NFS only locks what is open for writing
        return os.open(file, os.O_RDWR | (os.O_CREAT if is_lock_file else 0), 0o666)
    except OSError as error:
        if error.errno not in _READ_ONLY:
            raise
    try:
        return os.open(file, os.O_RDONLY)
    except FileNotFoundError:
        if is_lock_file:
            return None
        raise


def _release_lock(file: Path, handle: int, owner: int) -> None:
    try:
        if os.getpid() == owner:  # and not a forked child
            with suppress(OSError):
                is_current = os.path.samestat(os.fstat(handle), os.stat(file))
                is_own = fcntl.fcntl(handle, fcntl.F_GETFL) & os.O_RDWR
                if is_current and is_own and file.name.endswith(record_files.LOCK):
                    file.unlink()
            with suppress(OSError):  # closing alone would leave the lock to forked children
                fcntl.flock(handle, fcntl.LOCK_UN)
    finally:
        os.close(handle)


@cache
def _warn_of_missing_locks(_job: str) -> None:
    log.warning(
        "a file system has no file locks, so do not run two commands on the same data at once, "
        "except for flow. Lustre has them with the mount option flock."
    )


def _acquire_windows_lock(file: Path, wait: bool) -> Release | None:
    """Do the same as `_acquire_lock` without `fcntl`.

    Windows cannot rename an open file. So a file with content, unlike a lock file, is represented
    by an empty temporary file.
    """
    import filelock

    is_lock_file = file.name.endswith(record_files.LOCK)
    lock_file = file
    if not is_lock_file:
        name = hashlib.sha256(os.fsencode(os.path.normcase(os.path.realpath(file)))).hexdigest()
        lock_file = Path(tempfile.gettempdir(), f"vsodpipe-{name[:32]}.lock")
    elif not _is_writable(file.parent):
        return lambda: None
    lock = filelock.FileLock(lock_file, thread_local=False)  # another thread may release it
    try:
        lock.acquire(blocking=wait, poll_interval=_POLL_SECONDS)
    except filelock.Timeout:
        return None
    if not file.exists():
        lock.release()
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(file))
    return lock.release


def _is_writable(folder: Path) -> bool:
    """Return whether a file can be created in `folder`. On Windows, `os.access` does not tell."""
    probe = folder / f".{os.urandom(8).hex()}{record_files.LOCK}"
    try:
        probe.touch()
    except OSError as error:
        if error.errno not in _READ_ONLY:
            raise
        return False
    probe.unlink(missing_ok=True)
    return True
