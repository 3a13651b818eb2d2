"""Compare the size that a job expects to write with the free space.

Some file systems report wrong figures, so a job that does not fit gets a warning, and no error.
"""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from rich import filesize


def measure_free_bytes(location: str | Path) -> int | None:
    """Return the free space at a path, which need not exist yet; None at a URL, or if unknown."""
    if "://" in str(location):
        return None
    path = Path(os.path.abspath(location))
    with suppress(OSError):
        usage = shutil.disk_usage(next(filter(os.path.isdir, (path, *path.parents)), path))
        # Some FUSE mounts report a size of zero.
        return usage.free if usage.free or usage.total else None
    return None


def describe_shortage(subject: str, needed_bytes: float, free_bytes: int, share: float = 1) -> str:
    """Return a sentence if `subject` needs more than a `share` of the free space; else nothing."""
    if needed_bytes <= share * free_bytes:
        return ""
    limit = "the" if share == 1 else f"{share:.0%} of the"
    return (
        f"{subject} would take {filesize.decimal(round(needed_bytes))}, more than {limit} free "
        f"{filesize.decimal(free_bytes)}."
    )
