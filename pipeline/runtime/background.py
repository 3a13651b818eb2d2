"""Background threads that read ahead of a computation or write its results.

Each function limits the tasks in flight and re-raises errors in the caller's thread. The threads
end with the block or iterator.
"""

import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import CancelledError, Executor, Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import repeat, takewhile
from typing import Any, TypeVar

T = TypeVar("T")
R = TypeVar("R")
Submit = Callable[[Callable[[], Any]], Future[Any]]
"""Starts a task in a thread, and returns its future."""
_END: Any = object()

_running_task = threading.local()
"""In a thread of `map_in_threads`: the event `ended`, which is set when its block ends."""


def map_ahead(
    function: Callable[[T], R], items: Iterable[T], pool: Executor, depth: int
) -> Generator[R, None, None]:
    """Yield `function(item)` in the order of `items`, computed in `pool` up to `depth` ahead."""
    pending: deque[Future[R]] = deque()
    try:
        for item in items:
            pending.append(pool.submit(function, item))
            if len(pending) > depth:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()
    finally:
        for future in pending:
            future.cancel()


@contextmanager
def map_in_threads(
    function: Callable[[T], R], items: Iterable[T], threads: int
) -> Iterator[Iterator[R]]:
    """Yield an iterator over `function(item)` in the order of `items`, computed by `threads`.

    The end of the block waits for the running calls. Long ones should `check_cancelled`.
    """
    ended = threading.Event()
    with ThreadPoolExecutor(threads, "map", setattr, (_running_task, "ended", ended)) as pool:
        try:
            with closing(map_ahead(function, items, pool, 2 * threads)) as results:
                yield results
        finally:
            ended.set()


def check_cancelled() -> None:
    """In a thread of `map_in_threads`, raise CancelledError if nobody waits for its result."""
    ended = getattr(_running_task, "ended", None)
    if ended is not None and ended.is_set():
        raise CancelledError


@contextmanager
def read_ahead(items: Iterable[T], depth: int) -> Iterator[Iterator[T]]:
    """Yield an iterator over `items` that a thread reads up to `depth` items ahead."""
    iterator = iter(items)
    with ThreadPoolExecutor(1, "read-ahead") as pool:
        ahead = map_ahead(lambda _: next(iterator, _END), repeat(None), pool, depth)
        with closing(ahead):
            yield takewhile(lambda item: item is not _END, ahead)


@contextmanager
def run_behind(threads: int, depth: int) -> Iterator[Submit]:
    """Yield a function that submits a task to a pool of `threads`.

    It blocks while more than `depth` tasks are pending. The block waits for all tasks.
    """
    pending: deque[Future[Any]] = deque()

    def submit(task: Callable[[], R]) -> Future[R]:
        future = pool.submit(task)
        pending.append(future)
        while len(pending) > depth or (pending and pending[0].done()):
            pending.popleft().result()
        return future

    pool = ThreadPoolExecutor(threads, "run-behind")
    try:
        yield submit
        while pending:
            pending.popleft().result()
    finally:
        pool.shutdown(cancel_futures=True)


@contextmanager
def write_in_order(
    encode: Callable[[T], R], write: Callable[[R], None], threads: int, depth: int
) -> Iterator[Callable[[T], None]]:
    """Yield a function that has `threads` encode an item, and one thread write the results.

    It blocks while more than `depth` items are pending. Items are written in order and without a
    gap: none after one that failed. An error or Ctrl-C drops only what is not encoded yet.
    """
    pending: deque[Future[None]] = deque()

    def write_next(encoded: Future[R], previous: Future[None] | None) -> None:
        if previous is not None:
            previous.result()
        write(encoded.result())

    def submit(item: T) -> None:
        previous = pending[-1] if pending else None
        pending.append(writer.submit(write_next, encoders.submit(encode, item), previous))
        while len(pending) > depth or (pending and pending[0].done()):
            pending.popleft().result()

    encoders = ThreadPoolExecutor(threads, "encode")
    with ThreadPoolExecutor(1, "write") as writer:
        try:
            yield submit
            while pending:
                pending.popleft().result()
        finally:
            encoders.shutdown(cancel_futures=True)
