"""Measure the free memory of a device, and return freed memory to the operating system."""

import ctypes
import functools
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import psutil
import torch


class _CgroupNames(NamedTuple):
    """Where a version of Linux control groups reports memory."""

    limit_file: str
    usage_file: str
    cache_key: str
    """The line of memory.stat with the reclaimable page cache."""


_CGROUP_V1 = _CgroupNames("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file")
_CGROUP_V2 = _CgroupNames("memory.max", "memory.current", "inactive_file")


def release_freed_memory() -> None:
    """Return freed memory to the operating system.

    glibc keeps freed blocks of up to 32 MB: 0.2 to 0.3 GB for 1080p frames.
    """
    trim = _find_malloc_trim()
    if trim is not None:
        trim(0)


@functools.cache
def _find_malloc_trim() -> Any:
    try:
        return getattr(ctypes.CDLL(None), "malloc_trim", None)
    except (OSError, TypeError):  # not Linux
        return None


def measure_free_bytes(device: torch.device) -> int:
    """Return the free memory of `device`.

    For a CPU, and for Apple GPUs, which share its memory, that is the free memory of the machine,
    or of this container or batch job if less.
    """
    if device.type in ("cuda", "xpu"):
        return _measure_free_vram(device)
    return max(0, min([psutil.virtual_memory().available, *_measure_cgroups()]))


def _measure_free_vram(device: torch.device) -> int:
    """Return the free memory of the device, including unused memory reserved by torch."""
    gpu = getattr(torch, device.type)  # torch.cuda or torch.xpu
    unused = gpu.memory_reserved(device) - gpu.memory_allocated(device)
    return int(gpu.mem_get_info(device)[0] + unused)


def _measure_cgroups() -> Iterator[int]:
    """Yield the free memory of the control groups around this process that have a limit."""
    mount = Path("/sys/fs/cgroup")
    # In a container, the named group may be one of the host, and its own is the root.
    lines = [*_read_text(Path("/proc/self/cgroup")).splitlines(), "0::/", "0:memory:/"]
    for _, controllers, path in (line.split(":", 2) for line in lines):
        if not controllers:  # version 2
            root = mount
            names = _CGROUP_V2
        elif "memory" in controllers.split(","):
            root = mount / "memory"
            names = _CGROUP_V1
        else:
            continue
        group = root / path.strip("/")
        for folder in (group, *group.parents):  # the limit of a parent counts for its children
            limit = _read_text(folder / names.limit_file).strip()
            if limit.isdigit():
                # the page cache counts as used but can be reclaimed
                cache = _parse_stat(_read_text(folder / "memory.stat"), names.cache_key)
                yield int(limit) - int(_read_text(folder / names.usage_file) or 0) + cache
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
