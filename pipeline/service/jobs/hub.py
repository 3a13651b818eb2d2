"""Notifying event streams of changes, without queues that could grow."""

import asyncio
from collections.abc import AsyncGenerator, Collection
from contextlib import suppress

ALIVE_SECONDS = 15.0
"""Time after which a stream is told that there is nothing new."""
_BATCH_SECONDS = 0.1
"""Seconds for which changes are collected."""

Change = tuple[str, int]
"""What has changed, and its job: `job` for its state, `progress` also for its output."""


class _Follower:
    """A listener for one job or all jobs; a slow one only accumulates job numbers."""

    def __init__(self, job: int | None, news: Collection[Change]) -> None:
        self.job = job
        self.news = set(news)
        self.woken = asyncio.Event()


class Hub:
    """Notifies followers."""

    def __init__(self) -> None:
        self._followers: set[_Follower] = set()
        self.closing = asyncio.Event()

    async def subscribe(
        self, job: int | None, first: Collection[Change]
    ) -> AsyncGenerator[Collection[Change]]:
        """Yield `first`, then changes of `job` or all jobs, until the server stops."""
        follower = _Follower(job, first)
        self._followers.add(follower)
        try:
            while not self.closing.is_set():
                news, follower.news = follower.news, set()
                yield news
                with suppress(TimeoutError):
                    await asyncio.wait_for(follower.woken.wait(), ALIVE_SECONDS)
                    await asyncio.sleep(_BATCH_SECONDS)
                follower.woken.clear()
        finally:
            self._followers.discard(follower)

    def publish(self, what: str, job: int) -> None:
        """Report a change."""
        for follower in self._followers:
            if follower.job in (None, job):
                follower.news.add((what, job))
                follower.woken.set()

    def close(self) -> None:
        """End all streams, because the server is stopping."""
        self.closing.set()
        for follower in self._followers:
            follower.woken.set()
