"""Stopping cleanly on Ctrl-C, SIGTERM and SIGUSR1."""

import math
import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import FrameType

PREEMPTION_SIGNALS = (signal.SIGUSR1,) if hasattr(signal, "SIGUSR1") else ()
"""Signals with which schedulers announce the end of a job; Windows has none."""
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, *PREEMPTION_SIGNALS)
DOUBLE_TAP_SECONDS = 0.5
"""Seconds within which a second Ctrl-C belongs to the first: a double tap, or a launcher that
passes on what the terminal has sent already."""


class InterruptHandler:
    """Handles Ctrl-C for a whole process, so that a double tap does not cut its clean-up short."""

    def __init__(self) -> None:
        self.pressed = -math.inf
        self.exit_code: int | None = None

    def __call__(self, number: int, frame: FrameType | None) -> None:
        """Raise KeyboardInterrupt, or exit at once if the command is already over."""
        if time.monotonic() < self.pressed + DOUBLE_TAP_SECONDS:
            return
        self.pressed = time.monotonic()
        if self.exit_code is None:
            raise KeyboardInterrupt
        os._exit(self.exit_code)

    def mark_finished(self, exit_code: int) -> None:
        """Note that the command is over, and ignore Ctrl-C while it prints its error."""
        self.pressed = time.monotonic()
        self.exit_code = exit_code


@dataclass
class Stop:
    """Whether the user or a scheduler asked to stop."""

    requested: bool = False


@contextmanager
def catch_stop_signals(say: Callable[[str], None]) -> Iterator[Stop]:
    """Yield a Stop that the first signal sets; only Ctrl-C then interrupts at once.

    Other signals may repeat: Slurm sends SIGTERM to every process, and torchrun passes its own on.
    """
    stop = Stop()
    if threading.current_thread() is not threading.main_thread():
        yield stop  # only the main thread may handle signals
        return
    handlers = {number: signal.getsignal(number) for number in STOP_SIGNALS}

    def restore_handlers(numbers: Iterable[signal.Signals] = STOP_SIGNALS) -> None:
        for number in numbers:
            signal.signal(number, handlers[number])

    def request_stop(number: int, frame: FrameType | None) -> None:
        is_repeated = stop.requested
        stop.requested = True
        restore_handlers([signal.SIGINT])
        if is_repeated:
            return
        if isinstance(ctrl_c := handlers[signal.SIGINT], InterruptHandler):
            ctrl_c.pressed = time.monotonic()  # so that a double tap does not prevent the saving
        say("stopping after this step to save a checkpoint (press Ctrl-C again to stop at once)")

    for number in STOP_SIGNALS:
        signal.signal(number, request_stop)
    try:
        yield stop
    finally:
        restore_handlers()


@contextmanager
def ignore_ctrl_c() -> Iterator[None]:
    """Keep Ctrl-C from interrupting a block that saves what cannot be made again."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, handler)


def end_with_parent() -> None:
    """End this worker process when its parent ends, even if that was killed."""
    parent = multiprocessing.parent_process()
    assert parent is not None

    def wait_for_parent() -> None:
        parent.join()
        os._exit(1)

    threading.Thread(target=wait_for_parent, daemon=True).start()


def ignore_interrupt(_: int) -> None:
    """Ignore Ctrl-C in a data loading worker; the main process handles it."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
