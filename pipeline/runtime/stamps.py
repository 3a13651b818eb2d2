"""The stamp by which a cache notices that a file has changed.

A cache takes it of each file that it has read. The stamp of a folder changes only with the names in
it. Records keep `io.fingerprints.read_time_stamp` instead, which outlasts moving a file.
"""

import os
from typing import NamedTuple


class Stamp(NamedTuple):
    """What differs once a file is replaced or overwritten, unless within a tick of the clock."""

    size: int
    inode: int
    mtime_ns: int
    ctime_ns: int
    """It changes even if a copy keeps the modification time, as `cp -p` does."""

    @classmethod
    def from_status(cls, status: os.stat_result) -> Stamp:
        return cls(status.st_size, status.st_ino, status.st_mtime_ns, status.st_ctime_ns)

    @property
    def changed_ns(self) -> int:
        """The time of the last change."""
        return max(self.mtime_ns, self.ctime_ns)


def read_stamp(file: str | os.PathLike[str]) -> Stamp | None:
    """Return the stamp of a local file or folder; None if it is not there."""
    try:
        return Stamp.from_status(os.stat(file))
    except OSError, ValueError:
        return None
