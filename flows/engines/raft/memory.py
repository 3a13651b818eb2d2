"""Estimate the memory that RAFT needs, and find settings that fit.

    for step in steps(batch=4):             # (batch, volume), from the fastest to the smallest
        if needed("raft_large", 1088, 1920, *step, ...) <= budget("cpu", None): ...

The order: the requested batch, half of it, and so on down to 1 pair; then a float16 volume; then
correlation on demand (see `volume`).
"""

import ctypes
import functools
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import torch

from vsodpipe.errors import UsageError
from vsodpipe.flows.engines.raft.volume import KINDS, block_bytes
from vsodpipe.runtime.devices import is_out_of_memory

GIB = 2**30


@dataclass(frozen=True)
class _Sizes:
    """Working memory of one network in bytes, with float32 convolutions."""

    encoder: int
    """Activations per pixel of the padded frame, measured on a CPU and rounded up."""
    update: int
    """Updates and upsampling per feature pixel, measured the same way."""
    features: int
    """Feature channels."""
    context: int
    """Context channels: the hidden state and the precomputed part of each recurrent unit."""


_NETWORKS = {
    "raft_large": _Sizes(encoder=230, update=10_000, features=256, context=128 + 2 * 3 * 128),
    "raft_small": _Sizes(encoder=120, update=6_000, features=128, context=96 + 3 * 96),
}

# Maximum overhead of allocators per thread, measured on a CPU.
_KEPT = 100_000_000

# Usable share of the free memory, leaving room for other programs and fragmentation.
_SHARE = 0.9


def steps(batch: int) -> list[tuple[int, str]]:
    """Return the pairs (batch, volume) in the order to try them."""
    options = [(batch, KINDS[0])]
    while batch > 1:
        batch //= 2
        options.append((batch, KINDS[0]))
    return options + [(1, kind) for kind in KINDS[1:]]


def needed(
    name: str,
    height: int,
    width: int,
    batch: int,
    volume: str,
    *,
    gap: int = 1,
    device: str = "cpu",
    item: int = 4,
    threads: int = 1,
) -> int:
    """Return the peak working memory of RAFT in bytes.

    `height` and `width` are those of the padded frame, `item` the bytes per number in convolutions,
    `threads` the number of frames encoded at once. Both directions share one volume.
    """
    sizes = _NETWORKS[name]
    pixels = height * width
    cells = pixels // 64
    # features and their three pooled levels, in float32; the context replaces the smaller picture
    frame = cells * (sizes.features * 4 * 4 // 3 + sizes.context * item)
    frames = (batch + gap) * frame
    correlation = {"full": 4, "half": 2, "on demand": 0}[volume] * batch * cells * cells * 4 // 3
    work = max(threads * pixels * sizes.encoder, batch * cells * sizes.update) * item // 4
    # blocks of products for a float16 volume; lookup windows with their indices
    blocks = {"full": 0, "half": 10, "on demand": 3}[volume] * block_bytes(torch.device(device))
    overhead = min(threads * _KEPT, 2 * work)
    return frames + correlation + work + blocks + overhead


def budget(device: str, memory: float | None) -> int:
    """Return the usable bytes on `device`: a share of the free memory, at most `memory` GiB."""
    where = torch.device(device)
    if where.type in ("cuda", "xpu"):
        free = _free_gpu(where)
    else:  # that of the machine, which Apple GPUs share, or of this container or batch job if less
        free = max(0, min([psutil.virtual_memory().available, *_free_groups()]))
    limit = int(free * _SHARE)
    return limit if memory is None else min(limit, int(memory * GIB))


def check_memory(memory: object) -> None:
    """Raise UsageError unless `memory` is None or a positive number."""
    number = isinstance(memory, int | float) and not isinstance(memory, bool)
    if memory is not None and not (number and 0 < float(str(memory)) < float("inf")):
        raise UsageError(f"raft memory: expected a number of GiB above 0, got {memory!r}.")


def give_back() -> None:
    """Return freed memory to the operating system.

    glibc keeps freed blocks of up to 32 MB: 0.2 to 0.3 GB for 1080p frames.
    """
    trim = _trim()
    if trim is not None:
        trim(0)


@functools.cache
def _trim() -> Any:
    try:
        return getattr(ctypes.CDLL(None), "malloc_trim", None)
    except (OSError, TypeError):  # not Linux
        return None


class Exhausted(Exception):
    """The memory ran out."""


@contextmanager
def noticed() -> Iterator[None]:
    """Turn out-of-memory errors into Exhausted."""
    try:
        yield
    except (RuntimeError, MemoryError) as error:
        if not is_out_of_memory(error):
            raise
        failure = Exhausted(str(error))
    else:
        return
    raise failure  # outside `except`, where it would keep the tensors alive


def _free_gpu(device: torch.device) -> int:
    """Return the free memory of the device, including unused memory reserved by torch."""
    gpu = getattr(torch, device.type)  # torch.cuda or torch.xpu
    unused = gpu.memory_reserved(device) - gpu.memory_allocated(device)
    return int(gpu.mem_get_info(device)[0] + unused)


def _free_groups() -> Iterator[int]:
    """Yield the free memory of the control groups around this process that have a limit."""
    mount = Path("/sys/fs/cgroup")
    # In a container, the named group may be one of the host, and its own is the root.
    lines = [*_text(Path("/proc/self/cgroup")).splitlines(), "0::/", "0:memory:/"]
    for _, kinds, path in (line.split(":", 2) for line in lines):
        if not kinds:  # version 2
            root, names = mount, ("memory.max", "memory.current", "inactive_file")
        elif "memory" in kinds.split(","):
            root = mount / "memory"
            names = ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file")
        else:
            continue
        group = root / path.strip("/")
        for folder in (group, *group.parents):  # the limit of a parent counts for its children
            limit = _text(folder / names[0]).strip()
            if limit.isdigit():
                # the page cache counts as used but can be reclaimed
                cache = _named(_text(folder / "memory.stat"), names[2])
                yield int(limit) - int(_text(folder / names[1]) or 0) + cache
            if folder == root:
                break


def _named(text: str, name: str) -> int:
    """Return the number after `name` at the start of a line; 0 if not found."""
    for line in text.splitlines():
        words = line.split()
        if words[:1] == [name]:
            return int(words[1])
    return 0


def _text(file: Path) -> str:
    """Return the text of `file`; empty if it cannot be read."""
    try:
        return file.read_text()
    except OSError:
        return ""
