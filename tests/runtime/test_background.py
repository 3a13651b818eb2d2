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
