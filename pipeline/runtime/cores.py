"""How many threads to use. All commands that work on many frames ask here.

A process takes the cores that it may use. Workers of a cluster and ranks of torchrun share those of
their machine. Results never depend on the number of threads.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager

MAX_POOL_BYTES = 2**31
"""Memory that the threads of one pool may need together; with large frames, there are fewer."""
MIN_POOL_THREADS = 2
"""Threads that a pool keeps however much memory they need, if the process has the cores."""
THREAD_BYTES_PER_PIXEL = 64
"""Memory of a thread that reads or writes frames, for each pixel of one: the image, its flow, their
copies as float32, and the next frames in its queue."""
LOADER_THREAD_BYTES = 2**28
"""Memory of a data loading thread, which holds a batch or two."""

_shares: list[int] = []
"""The cores of each open block of `use_cores`."""


def count_cores() -> int:
    """Return the number of processor cores that this process may use.

    Counts its affinity and the quota of its container, such as `docker run --cpus 2`.
    """
    from dask.system import CPU_COUNT

    return int(CPU_COUNT)


def share_cores(processes: int) -> int:
    """Return the cores for each of so many `processes` that this one starts."""
    return max(1, count_cores() // processes)


def share_machine(own_tasks: int, machine_tasks: int) -> int:
    """Return the cores for a task of a worker that somebody else has started.

    The worker runs `own_tasks` at once, and all workers of its machine `machine_tasks`. A scheduler
    such as Slurm may have given each worker its own cores already.
    """
    return max(1, min(share_cores(own_tasks), (os.cpu_count() or 1) // machine_tasks))


@contextmanager
def use_cores(count: int) -> Iterator[None]:
    """Let `choose_threads` plan with `count` cores during the block, in all threads."""
    _shares.append(count)
    try:
        yield
    finally:
        _shares.remove(count)


def choose_threads(thread_bytes: int = 1) -> int:
    """Return the threads for a pool, each of which needs `thread_bytes` of memory."""
    ranks = os.environ.get("LOCAL_WORLD_SIZE", "")  # set by torchrun
    rank_cores = share_cores(max(1, int(ranks)) if ranks.isdecimal() else 1)
    cores = next(iter(_shares[-1:]), rank_cores)
    return min(cores, max(MIN_POOL_THREADS, MAX_POOL_BYTES // thread_bytes))


def choose_loader_threads(device: str) -> int:
    """Return the default number of data loading threads for a network on `device`.

    It is 0 on a CPU, where the network needs all cores.
    """
    return 0 if device == "cpu" else choose_threads(LOADER_THREAD_BYTES)
