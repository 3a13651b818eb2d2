"""Measure the free memory of a device, and return freed memory to the operating system."""

import ctypes
import functools
from typing import Any

import torch

from vsodpipe.runtime.cores import measure_free_memory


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
    except OSError, TypeError:  # not Linux
        return None


def measure_free_bytes(device: torch.device) -> int:
    """Return the free memory of `device`.

    For a CPU, and for Apple GPUs, which share its memory, that is the free memory of the machine,
    or of this container or batch job if less.
    """
    if device.type in ("cuda", "xpu"):
        return _measure_free_vram(device)
    return measure_free_memory()


def _measure_free_vram(device: torch.device) -> int:
    """Return the free memory of the device, including unused memory reserved by torch."""
    gpu = getattr(torch, device.type)  # torch.cuda or torch.xpu
    unused = gpu.memory_reserved(device) - gpu.memory_allocated(device)
    return int(gpu.mem_get_info(device)[0] + unused)
