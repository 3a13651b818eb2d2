"""A dask scheduler on loopback, with workers in this process."""

import logging

from distributed import LocalCluster, Worker


def start_scheduler(workers: int, threads: int = 1) -> LocalCluster:
    """Return a cluster for a `with` block, whose `workers` have so many `threads` each."""
    loopback = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "protocol": "tcp://"}
    options = {"processes": False, "silence_logs": logging.CRITICAL, "worker_class": Worker}
    return LocalCluster(
        n_workers=workers, threads_per_worker=threads, memory_limit=0, **loopback, **options
    )
