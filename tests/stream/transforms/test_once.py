"""Checks and warnings that happen once for all workers."""

import time
from concurrent.futures import ThreadPoolExecutor

from vsodpipe.stream.transforms.once import Once


class SlowFlag:
    """A flag whose reader is interrupted before it can act on the value."""

    is_set = False

    @property
    def value(self):
        was_set = self.is_set
        time.sleep(0.02)
        return was_set

    @value.setter
    def value(self, is_set):
        self.is_set = is_set


def test_only_one_of_simultaneous_claims_succeeds():
    once = Once()
    once._has_happened = SlowFlag()
    with ThreadPoolExecutor(3) as pool:
        claims = list(pool.map(Once.claim, [once] * 3))
    assert sorted(claims) == [False, False, True]
