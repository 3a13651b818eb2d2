"""Background threads that read ahead of a computation or write its results.

Each function limits the tasks in flight and re-raises errors in the caller's thread. The threads
end with the block or iterator.
"""

import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import CancelledError, Executor, Future, ThreadPoolExecutor, wait
from contextlib import closing, contextmanager
from contextvars import copy_context
from queue import SimpleQueue
from typing import Any

from vsodpipe.runtime.task_messages import current_outbox

Submit = Callable[[Callable[[], Any]], Future[Any]]
"""Starts a task in a thread, and returns its future."""
_END: Any = object()

_running_task = threading.local()
"""In a thread of `map_in_threads` or of a `Consumer`: the event `ended`, which cancels it."""


def map_ahead[T, R](
    function: Callable[[T], R], items: Iterable[T], pool: Executor, depth: int
) -> Generator[R]:
    """Yield `function(item)` in the order of `items`, computed in `pool` up to `depth` ahead.

    Unlike in `Executor.map`, an error of `items` comes after the results of the items before it.
    """
    pending: deque[Future[R]] = deque()
    iterator = iter(items)
    try:
        while True:
            try:
                item = next(iterator, _END)
            except Exception:
                while pending:
                    yield pending.popleft().result()
                raise
            if item is _END:
                break
            pending.append(pool.submit(function, item))
            if len(pending) > depth:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()
    finally:
        for future in pending:
            future.cancel()


def map_lazily[T, R](
    function: Callable[[T], R], items: Iterable[T], threads: int, depth: int, name: str
) -> Generator[R]:
    """Do `map_ahead` in `threads` of its own, called `name`; with 0, in the caller's thread."""
    if threads == 0:
        for item in items:  # `map` would end at a StopIteration of the function
            yield function(item)
        return
    with _open_pool(threads, name) as pool:
        yield from map_ahead(function, items, pool, depth)


def _prepare_threads(prepare: Callable[[], None] = lambda: None) -> Callable[[], None]:
    """Return an initializer that calls `prepare`, and sends warnings where the caller's go."""
    outbox = current_outbox.get()

    def initialize() -> None:
        current_outbox.set(outbox)
        prepare()

    return initialize


class _LastingPool(ThreadPoolExecutor):
    """Once the main thread has ended, Python starts no task. This pool then runs them in place."""

    def __init__(self, threads: int, name: str, initialize: Callable[[], None]) -> None:
        super().__init__(threads, name, initialize)
        self.unfinished: set[Future[Any]] = set()
        self._is_refused = False

    def submit[**P, R](self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> Future[R]:
        if not self._is_refused:
            try:
                started = super().submit(fn, *args, **kwargs)
                self.unfinished.add(started)
                started.add_done_callback(self.unfinished.discard)
                return started
            except RuntimeError as error:
                if "interpreter shutdown" not in str(error):
                    raise
            self._is_refused = True
            self.shutdown()  # the earlier tasks come first
        future: Future[R] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except Exception as error:
            future.set_exception(error)
        return future


@contextmanager
def _open_pool(threads: int, name: str) -> Iterator[ThreadPoolExecutor]:
    """Yield a pool for a generator, which the garbage collector may close in any thread."""
    owner = threading.get_ident()
    members: set[int] = set()
    pool = _LastingPool(threads, name, _prepare_threads(lambda: members.add(threading.get_ident())))
    try:
        yield pool
    finally:
        # A starting thread holds a lock that `join` needs, so other threads wait only for tasks.
        pool.shutdown(wait=threading.get_ident() == owner, cancel_futures=True)
        if threading.get_ident() not in members:
            wait([future for future in pool.unfinished.copy() if not future.done()])


@contextmanager
def map_in_threads[T, R](
    function: Callable[[T], R], items: Iterable[T], threads: int
) -> Iterator[Iterator[R]]:
    """Yield an iterator over `function(item)` in the order of `items`, computed by `threads`.

    The end of the block waits for the running calls. Long ones should `check_cancelled`.
    """
    ended = threading.Event()
    prepare = _prepare_threads(lambda: setattr(_running_task, "ended", ended))
    with ThreadPoolExecutor(threads, "map", prepare) as pool:
        try:
            with closing(map_ahead(function, items, pool, 2 * threads)) as results:
                yield results
        finally:
            ended.set()


def check_cancelled() -> None:
    """In a thread of `map_in_threads` or a `Consumer`, raise CancelledError if it is to stop."""
    ended = getattr(_running_task, "ended", None)
    if ended is not None and ended.is_set():
        raise CancelledError


@contextmanager
def read_ahead[T](items: Iterable[T], depth: int) -> Iterator[Iterator[T]]:
    """Yield an iterator over `items` that a thread reads up to `depth` items ahead, from now on."""
    iterator = iter(items)

    def take_items() -> Generator[T]:
        while True:
            pending.append(pool.submit(next, iterator, _END))
            if (item := pending.popleft().result()) is _END:
                return
            yield item

    with _open_pool(1, "read-ahead") as pool, closing(take_items()) as taken:
        pending = deque(pool.submit(next, iterator, _END) for _ in range(depth))
        yield taken


@contextmanager
def postpone_error[T](items: Iterable[T]) -> Iterator[Iterator[T]]:
    """Yield an iterator over `items` that ends at their error, which the block raises at its end.

    So code that collects batches still delivers the results of the items before the error.
    """
    errors: list[Exception] = []

    def take_items() -> Iterator[T]:
        try:
            yield from items
        except Exception as error:
            errors.append(error)

    yield take_items()
    if errors:
        raise errors.pop()


@contextmanager
def run_behind(threads: int, depth: int) -> Iterator[Submit]:
    """Yield a function that submits a task to a pool of `threads`.

    It blocks while more than `depth` tasks are pending. The block waits for all tasks.
    """
    pending: deque[Future[Any]] = deque()

    def submit[R](task: Callable[[], R]) -> Future[R]:
        future = pool.submit(task)
        pending.append(future)
        while len(pending) > depth or (pending and pending[0].done()):
            pending.popleft().result()
        return future

    pool = ThreadPoolExecutor(threads, "run-behind", _prepare_threads())
    try:
        yield submit
        while pending:
            pending.popleft().result()
    finally:
        pool.shutdown(cancel_futures=True)


class Consumer[T, R]:
    """A thread that calls `consume` with the items of `feed`, and goes on after these have ended.

    At most `depth` items wait for it. The caller ends with `wait` or `cancel`.
    """

    def __init__(self, consume: Callable[[Iterator[T]], R], depth: int) -> None:
        self._consume = consume
        self._items: SimpleQueue[T] = SimpleQueue()
        self._room = threading.Semaphore(depth)
        self._cancelled = threading.Event()
        self._feeding_error: BaseException | None = None
        self._outcome: Future[R] = Future()
        # a daemon, so that it cannot outlast a caller that is interrupted before the last item
        self._thread = threading.Thread(
            target=copy_context().run, args=[self._run], name="consume", daemon=True
        )

    def feed(self, items: Iterable[T]) -> None:
        """Start the thread, and pass it `items`, which are read in the calling thread.

        An error of `items` is raised in `consume` too, after the items before it. This method
        raises what `consume` then raises, or has raised meanwhile, but never hides Ctrl-C.
        """
        self._thread.start()
        try:
            for item in items:
                self._room.acquire()
                if self._outcome.done():
                    break
                self._items.put(item)
            else:
                self._items.put(_END)
                return
        except BaseException as error:
            self._feeding_error = error
            self._items.put(_END)
            if not isinstance(error, Exception):
                self.cancel()
                raise
        self.wait()

    @property
    def error(self) -> BaseException | None:
        """What `consume` has raised so far."""
        return self._outcome.exception() if self._outcome.done() else None

    def wait(self) -> R:
        """Return the result of `consume`. Ctrl-C cancels it."""
        try:
            return self._outcome.result()
        finally:
            self.cancel()

    def cancel(self) -> None:
        """Wait until `consume` has ended, or has reached its next `check_cancelled`."""
        self._cancelled.set()
        self._thread.join()

    def _run(self) -> None:
        _running_task.ended = self._cancelled
        try:
            self._outcome.set_result(self._consume(self._take_items()))
        except BaseException as error:
            self._outcome.set_exception(error)
        self._room.release()

    def _take_items(self) -> Iterator[T]:
        while (item := self._items.get()) is not _END:
            self._room.release()
            yield item
        if self._feeding_error is not None:
            raise self._feeding_error


@contextmanager
def write_in_order[T, R](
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
