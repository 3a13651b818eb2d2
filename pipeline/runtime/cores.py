"""How many threads to use. All commands that work on many frames ask here.

A process takes the cores that it may use. Workers of a cluster and the processes of torchrun or
srun share those of their machine. Results never depend on the number of threads.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

import psutil

from vsodpipe.runtime import cgroups
from vsodpipe.runtime.launcher import read_launch

MAX_POOL_BYTES = 2**31
"""Memory that the threads of one pool may need together; with large frames, there are fewer."""
MIN_POOL_THREADS = 2
"""Threads that a pool keeps beyond MAX_POOL_BYTES, if the process has the cores and the memory."""
POOL_MEMORY_SHARE = 0.25
"""Share of the memory limit of a process that one pool of threads may plan with."""
PROCESS_MEMORY_SHARE = 0.75
"""Share of the free memory that a pool of processes may plan with."""
THREAD_BYTES_PER_PIXEL = 64
"""Memory of a thread that reads or writes frames, for each pixel of one: the image, its flow, their
copies as float32, and the next frames in its queue."""
LOADER_THREAD_BYTES = 2**28
"""Memory of a data loading thread, which holds a batch or two."""

_shares: list[int] = []
"""The cores of each open block of `use_cores`; the largest number counts."""


def count_cores() -> int:
    """Return the number of processor cores that this process may use.

    Counts its affinity and the quota of its container, such as `docker run --cpus 2`.
    """
    return _read_core_limit()


@cache
def _read_core_limit() -> int:
    try:
        cores = len(psutil.Process().cpu_affinity())
    except AttributeError, psutil.Error:  # macOS has no affinity
        cores = os.cpu_count() or 1
    return max(1, min([cores, *cgroups.list_core_limits()]))


@cache
def _read_memory_limit() -> int:
    """Return the bytes of memory of this machine, or of its container or batch job if less."""
    limits = (limit.total for limit in cgroups.list_memory_limits())
    return int(min([psutil.virtual_memory().total, *limits]))


def measure_free_memory() -> int:
    """Return the free bytes of this machine, or of its container or batch job if less."""
    limits = (limit.free for limit in cgroups.list_memory_limits())
    return int(max(0, min([psutil.virtual_memory().available, *limits])))


def choose_processes(process_bytes: int) -> int:
    """Return the processes for a pool, each of which needs `process_bytes` of memory."""
    fitting = int(PROCESS_MEMORY_SHARE * measure_free_memory()) // process_bytes
    return max(1, min(count_cores(), fitting))


def share_cores(processes: int) -> int:
    """Return the cores for each of so many `processes` that this one starts."""
    return max(1, count_cores() // processes)


def share_machine(own_tasks: int, machine_tasks: int) -> int:
    """Return the cores of a worker that somebody else has started.

    The worker runs `own_tasks` at once, and all workers of its machine `machine_tasks`. A scheduler
    such as Slurm may have given each worker its own cores already.
    """
    return max(1, min(count_cores(), (os.cpu_count() or 1) * own_tasks // machine_tasks))


@contextmanager
def use_cores(count: int) -> Iterator[None]:
    """Let `choose_threads` plan with `count` cores during the block, in all threads."""
    _shares.append(count)
    try:
        yield
    finally:
        _shares.remove(count)


def count_own_cores() -> int:
    """Return the cores of `use_cores`, or else this process's share of its machine."""
    if share := max(_shares, default=0):
        return share
    launch = read_launch()
    if launch.launcher == "srun":
        return share_machine(1, launch.local_processes)
    return share_cores(launch.local_processes)


def choose_threads(thread_bytes: int = 1) -> int:
    """Return the threads for a pool, each of which needs `thread_bytes` of memory."""
    cores = count_own_cores()
    # ranks and workers share the memory as they share the cores
    memory = _read_memory_limit() * min(1, cores / count_cores())
    fitting = int(POOL_MEMORY_SHARE * memory) // thread_bytes
    worthwhile = max(MIN_POOL_THREADS, MAX_POOL_BYTES // thread_bytes)
    return max(1, min(cores, worthwhile, fitting))


def choose_loader_threads(device: str) -> int:
    """Return the default number of data loading threads for a network on `device`.

    It is 0 on a CPU, where the network needs all cores.
    """
    return 0 if device == "cpu" else choose_threads(LOADER_THREAD_BYTES)
