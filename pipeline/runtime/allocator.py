"""The settings of glibc's allocator for processes that work on frames.

Flow engines and networks allocate large arrays for every frame. On a CPU, getting new pages for
each of them takes up to a third of the time. `dask worker --preload vsodpipe.runtime.allocator`
applies the settings to workers that vsodpipe does not start.
"""

import ctypes
from contextlib import suppress

M_TRIM_THRESHOLD = -1
"""From malloc.h: the setting for how much freed memory is kept, in bytes."""
M_MMAP_MAX = -4
"""From malloc.h: the setting for how many blocks may be mapped from the system one by one."""


def reuse_memory() -> None:
    """Let this process reuse freed memory instead of returning it to the system."""
    with suppress(AttributeError, OSError, TypeError):  # not glibc
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(M_TRIM_THRESHOLD, 2**31 - 1)
        mallopt(M_MMAP_MAX, 0)


def dask_setup(worker: object) -> None:
    """Called by dask on a worker that preloads this module."""
    reuse_memory()
