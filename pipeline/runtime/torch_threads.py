"""The number of CPU threads with which torch computes."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import torch

from vsodpipe.runtime.cores import count_cores

ONE_THREAD_PIXELS = 2**17
"""Pixels per step below which torch uses one thread. Measured on two cores: a second thread gains
at most 20 %, and is up to 25 times slower when another process uses one of the cores."""
_THREADS = torch.get_num_threads()
"""Torch's number of CPU threads at import."""


def use_threads(pixels: int) -> None:
    """Let torch use one CPU thread for a step with few `pixels`, else all that it may use."""
    torch.set_num_threads(1 if pixels < ONE_THREAD_PIXELS else min(_THREADS, count_cores()))


def limit_threads() -> None:
    """Keep torch's default threads within the quota of a container, which torch does not read."""
    if torch.get_num_threads() == _THREADS > count_cores():
        torch.set_num_threads(count_cores())


_thread_count_lock = threading.Lock()
_previous_thread_counts: list[int] = []
"""Torch's number of threads before each open block; the first is restored at the end."""


@contextmanager
def torch_thread_pool(count: int, name: str, each: int = 1) -> Iterator[ThreadPoolExecutor]:
    """Yield a pool of `count` threads called `name`, with `each` intra-op threads per thread.

    Other threads that start during the block get as many. At the end, waiting tasks are dropped.
    """
    # `torch.set_num_threads` applies to the calling thread, and to others until their first
    # operation. So the old number is restored when the last open block ends, whichever that is.
    ready = threading.Barrier(count + 1)

    def init_thread() -> None:
        torch.set_num_threads(each)
        ready.wait()

    with _thread_count_lock:
        _previous_thread_counts.append(torch.get_num_threads())
    pool = ThreadPoolExecutor(count, name)
    try:
        for _ in range(count):
            pool.submit(init_thread)
        ready.wait()
        yield pool
    finally:
        pool.shutdown(cancel_futures=True)
        with _thread_count_lock:
            number = _previous_thread_counts.pop()  # only the last one is used
            if not _previous_thread_counts:
                torch.set_num_threads(number)
