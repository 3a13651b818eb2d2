"""How many cores and loader threads to use."""


def count_cores() -> int:
    """Return the number of processor cores that this process may use.

    Counts its affinity and the quota of its container, such as `docker run --cpus 2`.
    """
    from dask.system import CPU_COUNT

    return int(CPU_COUNT)


def choose_loader_threads(device: str) -> int:
    """Return the default number of data loading threads for a network on `device`.

    It is 0 on a CPU, where the network needs all cores.
    """
    return 0 if device == "cpu" else min(4, count_cores())
