"""Background threads: limited, in order, and stopped at the end."""

import threading
from collections.abc import Iterator

import numpy as np
import pytest

from vsodpipe.runtime import background


def test_items_arrive_in_order_and_then_the_error() -> None:
    def arrays() -> Iterator[np.ndarray]:
        yield from np.arange(6).reshape(3, 2)
        raise OSError("broken")

    with background.read_ahead(arrays(), 2) as items:
        assert [next(items).tolist() for _ in range(3)] == [[0, 1], [2, 3], [4, 5]]
        with pytest.raises(OSError, match="broken"):
            next(items)
    with background.read_ahead(range(3), 8) as numbers:
        assert list(numbers) == [0, 1, 2]


def test_reading_ahead_is_bounded() -> None:
    read: list[int] = []

    def numbers() -> Iterator[int]:
        for n in range(100):
            read.append(n)
            yield n

    with background.read_ahead(numbers(), 3) as items:
        assert [next(items) for _ in range(5)] == [0, 1, 2, 3, 4]
    assert len(read) <= 5 + 3 + 2
    assert not [t for t in threading.enumerate() if t.name.startswith("read-ahead")]


def test_running_behind_is_bounded() -> None:
    gate, begun = threading.Event(), []

    def task() -> None:
        begun.append(None)
        gate.wait(10)

    threading.Timer(0.2, gate.set).start()
    with background.run_behind(2, 3) as run:
        for _ in range(8):
            run(task)
            there = len(begun)
            assert there <= 2 or gate.is_set()
    assert len(begun) == 8


def test_what_is_encoded_is_written_after_an_interruption() -> None:
    written: list[int] = []
    encoded, interrupted = threading.Semaphore(0), threading.Event()

    def encode(number: int) -> int:
        encoded.release()
        return number

    def write(number: int) -> None:
        assert interrupted.wait(30)
        written.append(number)

    with pytest.raises(KeyboardInterrupt), background.write_in_order(encode, write, 2, 8) as submit:
        for number in range(6):
            submit(number)
            assert encoded.acquire(timeout=30)
        interrupted.set()
        raise KeyboardInterrupt
    assert written == list(range(6))


@pytest.mark.parametrize("failing", ["encode", "write"])
def test_all_before_a_failure_is_written_and_nothing_after_it(failing: str) -> None:
    written: list[int] = []
    submitted = threading.Event()

    def encode(number: int) -> int:
        if (failing, number) == ("encode", 3):
            raise OSError("broken")
        return number

    def write(number: int) -> None:
        assert submitted.wait(30)
        if (failing, number) == ("write", 3):
            raise OSError("broken")
        written.append(number)

    with (
        pytest.raises(OSError, match="broken"),
        background.write_in_order(encode, write, 2, 8) as submit,
    ):
        for number in range(6):
            submit(number)
        submitted.set()
    assert written == [0, 1, 2]


def test_a_consumer_takes_the_items_before_an_error_and_then_gets_it() -> None:
    seen = []

    def numbers() -> Iterator[int]:
        yield from range(5)
        raise OSError("broken")

    def consume(items: Iterator[int]) -> None:
        try:
            seen.extend(items)
        except OSError as error:
            raise ValueError("explained") from error

    with pytest.raises(ValueError, match="explained"):
        background.Consumer(consume, 2).feed(numbers())
    assert seen == [0, 1, 2, 3, 4]


def test_a_failed_consumer_stops_the_feeding() -> None:
    numbers = iter(range(1000))
    with pytest.raises(ZeroDivisionError):
        background.Consumer(lambda items: 1 / next(items), 2).feed(numbers)
    assert next(numbers) <= 5


def test_ctrl_c_cancels_a_consumer_and_is_not_hidden_by_its_error() -> None:
    def interrupt() -> Iterator[int]:
        yield 0
        raise KeyboardInterrupt

    def work_forever(items: Iterator[int]) -> None:
        while True:
            background.check_cancelled()

    before = set(threading.enumerate())
    with pytest.raises(KeyboardInterrupt):
        background.Consumer(work_forever, 2).feed(interrupt())
    assert set(threading.enumerate()) <= before


def test_another_thread_closes_a_pool_without_joining_its_threads(monkeypatch) -> None:
    """The garbage collector may do so in a starting thread, where `join` never returns."""
    started = threading.Event()
    finished = []

    def work(number):
        if number == 1:
            started.set()
            threading.Event().wait(0.05)
        finished.append(number)

    results = background.map_lazily(work, range(2), threads=1, depth=1, name="test")
    next(results)
    started.wait()
    closer = threading.Thread(target=results.close)
    joined = []
    with monkeypatch.context() as patch:
        join = threading.Thread.join
        patch.setattr(threading.Thread, "join", lambda thread: joined.append(thread))
        closer.start()
        join(closer)
    assert finished == [0, 1] and not joined
