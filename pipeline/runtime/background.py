"""Background threads that read ahead of a computation or write its results.

Each function limits the tasks in flight and re-raises errors in the caller's thread. The threads
end with the block or iterator.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import repeat, takewhile
from typing import Any, TypeVar

T = TypeVar("T")
R = TypeVar("R")
_END: Any = object()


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
def read_ahead(items: Iterable[T], depth: int) -> Iterator[Iterator[T]]:
    """Yield an iterator over `items` that a thread reads up to `depth` items ahead."""
    iterator = iter(items)
    with ThreadPoolExecutor(1, "read-ahead") as pool:
        ahead = map_ahead(lambda _: next(iterator, _END), repeat(None), pool, depth)
        with closing(ahead):
            yield takewhile(lambda item: item is not _END, ahead)


@contextmanager
def run_behind(threads: int, depth: int) -> Iterator[Callable[[Callable[[], None]], None]]:
    """Yield a function that submits a task to a pool of `threads`.

    It blocks while more than `depth` tasks are pending. The block waits for all tasks.
    """
    pending: deque[Future[None]] = deque()

    def submit(task: Callable[[], None]) -> None:
        pending.append(pool.submit(task))
        while len(pending) > depth or (pending and pending[0].done()):
            pending.popleft().result()

    pool = ThreadPoolExecutor(threads, "run-behind")
    try:
        yield submit
        while pending:
            pending.popleft().result()
    finally:
        pool.shutdown(cancel_futures=True)
