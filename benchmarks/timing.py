"""Measure several variants fairly."""

import random
import statistics
import time
from collections.abc import Callable
from typing import Any


def measure_variants(
    variants: dict[str, Callable[[], Any]],
    rounds: int,
    check: Callable[[dict[str, Any]], None] | None = None,
    clock: Callable[[], float] = time.perf_counter,
) -> dict[str, float]:
    """Return the median time of each variant in seconds, in random order, after a warm-up.

    `check` gets the results of the warm-up. With `time.process_time`, the `clock` is CPU time.
    """
    results = {name: variant() for name, variant in variants.items()}
    if check is not None:
        check(results)
    seconds: dict[str, list[float]] = {name: [] for name in variants}
    for _ in range(rounds):
        for name in random.sample(list(variants), len(variants)):
            start = clock()
            variants[name]()
            seconds[name].append(clock() - start)
    return {name: statistics.median(values) for name, values in seconds.items()}
