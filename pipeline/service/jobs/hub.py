"""Telling event streams and pages of changes, without queues that could grow."""

import asyncio
import re
import secrets
from collections.abc import AsyncGenerator, Collection
from contextlib import suppress

ALIVE_SECONDS = 15.0
"""Time after which a stream is told that there is nothing new."""
_BATCH_SECONDS = 0.1
"""Seconds for which changes are collected."""
KEPT_CHANGES = 500
"""The jobs whose latest change is remembered; a page that has missed more loads everything."""
UPLOADS = 0
"""Stands for the uploaded files among the numbers of changed jobs."""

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
        self._start = secrets.token_hex(4)
        """Tells the cursors of this server from those of an earlier one."""
        self._version = 0
        self._forgotten_version = 0
        self._versions: dict[int, int] = {}
        """Job -> the version of its latest change, the oldest first."""

    @property
    def cursor(self) -> str:
        """Stands for all changes so far."""
        return f"{self._start}-{self._version}"

    def list_changes(self, cursor: str) -> list[int] | None:
        """Return the jobs that have changed since `cursor`; None if that is no longer known."""
        known = re.fullmatch(rf"{self._start}-([0-9]{{1,18}})", cursor)
        if known is None or int(known[1]) < self._forgotten_version:
            return None
        return [job for job, version in self._versions.items() if version > int(known[1])]

    def note_change(self, job: int) -> None:
        """Remember for `list_changes` that a job has changed, or the `UPLOADS`."""
        self._version += 1
        self._versions.pop(job, None)
        self._versions[job] = self._version
        if len(self._versions) > KEPT_CHANGES:
            self._forgotten_version = self._versions.pop(next(iter(self._versions)))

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
        self.note_change(job)
        for follower in self._followers:
            if follower.job in (None, job):
                follower.news.add((what, job))
                follower.woken.set()

    def close(self) -> None:
        """End all streams, because the server is stopping."""
        self.closing.set()
        for follower in self._followers:
            follower.woken.set()
