"""The limits that Linux control groups put on this process, in a container or a batch job.

Dask reads them too, but ignores parent groups, and the memory limit of a Slurm job.
"""

import math
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_MOUNT = Path("/sys/fs/cgroup")


class MemoryLimit(NamedTuple):
    """The memory of one control group, in bytes."""

    total: int
    free: int
    """Includes the page cache that can be reclaimed."""


class _MemoryNames(NamedTuple):
    """Where a version of control groups reports memory."""

    limit_file: str
    usage_file: str
    cache_prefix: str
    """What precedes `active_file` and `inactive_file` in memory.stat."""


_MEMORY_NAMES = {
    1: _MemoryNames("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
    2: _MemoryNames("memory.max", "memory.current", ""),
}


def list_memory_limits() -> Iterator[MemoryLimit]:
    """Yield the memory of each control group around this process that has a limit."""
    for version, folder in _list_groups("memory"):
        names = _MEMORY_NAMES[version]
        limit = _read_text(folder / names.limit_file).strip()
        if limit.isdigit():
            used = int(_read_text(folder / names.usage_file) or 0)
            stat = _read_text(folder / "memory.stat")
            # Files that were read twice are active, and are reclaimed all the same.
            keys = ("active_file", "inactive_file")
            cache = sum(_parse_stat(stat, names.cache_prefix + key) for key in keys)
            yield MemoryLimit(int(limit), int(limit) - used + cache)


def list_core_limits() -> Iterator[int]:
    """Yield the CPU quota of each control group around this process that has one, rounded up."""
    for version, folder in _list_groups("cpu"):
        files = ("cpu.max",) if version == 2 else ("cpu.cfs_quota_us", "cpu.cfs_period_us")
        words = " ".join(_read_text(folder / file) for file in files).split()
        if len(words) == 2 and all(map(str.isdigit, words)):  # without a quota: max, or -1
            quota, period = map(int, words)
            yield math.ceil(quota / period)


def _list_groups(controller: str) -> Iterator[tuple[int, Path]]:
    """Yield version and folder of the groups of this process, and of their parents."""
    # In a container, the named group may be one of the host, and its own is the root.
    lines = [*_read_text(Path("/proc/self/cgroup")).splitlines(), "0::/", f"0:{controller}:/"]
    for _, controllers, path in (line.split(":", 2) for line in lines):
        if not controllers:
            version, root = 2, _MOUNT
        elif controller in controllers.split(","):
            version, root = 1, _MOUNT / controller
        else:
            continue
        group = root / path.strip("/")
        for folder in (group, *group.parents):
            yield version, folder
            if folder == root:
                break


def _parse_stat(text: str, name: str) -> int:
    """Return the number after `name` at the start of a line; 0 if not found."""
    for line in text.splitlines():
        words = line.split()
        if words[:1] == [name]:
            return int(words[1])
    return 0


def _read_text(file: Path) -> str:
    """Return the text of `file`; empty if it cannot be read."""
    try:
        return file.read_text()
    except OSError:
        return ""
