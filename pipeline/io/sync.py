"""Waiting until files and folders are on the disk, so that they survive a power failure.

Syncing a file covers its content. Its name, like every rename and deletion, belongs to its folder.
"""

import errno
import os
import stat
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import takewhile
from pathlib import Path

SYNC_THREADS = 8
"""Files that are synced at the same time; a file system then commits them together."""
_CANNOT_SYNC = {
    errno.EACCES,  # also a folder on Windows
    errno.EBADF,
    errno.EINVAL,
    errno.ENOENT,  # another process has moved it
    errno.ENOSYS,
    errno.ENOTSUP,
    errno.EOPNOTSUPP,
    errno.EPERM,
    errno.EROFS,
}


def sync_path(path: Path) -> None:
    """Sync a file or folder, if its file system can. Raises OSError if writing it fails."""
    try:
        descriptor = os.open(path, os.O_RDWR if os.name == "nt" else os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno not in _CANNOT_SYNC:
            raise


def sync_paths(paths: Iterable[Path]) -> None:
    """Sync files and folders, in no particular order."""
    distinct = sorted(set(paths))
    if len(distinct) <= SYNC_THREADS:
        _sync_each(distinct)
        return
    with ThreadPoolExecutor(SYNC_THREADS) as pool:
        list(pool.map(_sync_each, (distinct[n::SYNC_THREADS] for n in range(SYNC_THREADS))))


def _sync_each(paths: Iterable[Path]) -> None:
    for path in paths:
        sync_path(path)


def sync_tree(path: Path) -> None:
    """Sync a file, or a folder with all that it holds. Links are not followed."""
    if stat.S_ISREG(path.lstat().st_mode):
        sync_path(path)
        return
    paths = [path]
    for folder, subfolders, files in () if path.is_symlink() else os.walk(path):
        paths += (Path(folder, name) for name in (*subfolders, *files))
    sync_paths(p for p in paths if stat.S_IFMT(p.lstat().st_mode) in (stat.S_IFREG, stat.S_IFDIR))


def make_folders(folder: Path) -> None:
    """Create `folder` and its missing parents, so that they last. Raises OSError."""
    if not folder.is_dir():
        missing = [folder, *takewhile(lambda parent: not parent.exists(), folder.parents)]
        folder.mkdir(parents=True, exist_ok=True)
        sync_paths(path.parent for path in missing)
