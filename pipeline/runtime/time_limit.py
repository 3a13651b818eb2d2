"""A time limit for a check, which remembers what it has cut short."""

import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import TypeVar

T = TypeVar("T")

ITEMS_PER_STEP = 100
"""Items between two looks at the clock. So the check of a small dataset is never cut short."""


class TimeLimit:
    """Some `seconds` from now."""

    def __init__(self, seconds: float = math.inf) -> None:
        self.is_set = math.isfinite(seconds)
        self._end = time.monotonic() + seconds
        self.left_out: Counter[str] = Counter()
        """How many items were not done, by their noun."""

    def split(
        self, items: Sequence[T], noun: str, step: int | None = None
    ) -> Iterator[Sequence[T]]:
        """Yield `items` in parts of `step` while there is time, and the first part in any case."""
        step = step or ITEMS_PER_STEP
        for start in range(0, len(items), step):
            if start and time.monotonic() > self._end:
                self.left_out[noun] += len(items) - start
                return
            yield items[start : start + step]


NO_LIMIT = TimeLimit()
