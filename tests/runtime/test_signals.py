"""Ctrl-C that comes again while the program is ending."""

import pytest

from helpers.zygote import Zygote

PROGRAM = """
import atexit, signal, time
from vsodpipe.cli import main
from vsodpipe.runtime import signals

def ctrl_c():
    signal.raise_signal(signal.SIGINT)

def command(**_):
    try:
        ctrl_c()
    except KeyboardInterrupt:
        {again}
        print("cleaned up", flush=True)
        return 130

signals.DOUBLE_TAP_SECONDS, main.app = {echo}, command
main.program()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("again", "echo", "out"),
    [
        ("ctrl_c()", 600, "cleaned up\n"),
        ("ctrl_c()", 0, ""),
        ("atexit.register(ctrl_c)", 600, "cleaned up\n"),
        ("atexit.register(time.sleep, 600); atexit.register(ctrl_c)", 0, "cleaned up\n"),
    ],
    ids=("a double tap", "at once", "a double tap at the exit", "no more waiting at the exit"),
)
def test_a_second_ctrl_c_ends_in_one_line(forks: Zygote, again: str, echo: int, out: str) -> None:
    ended = forks.run(code=PROGRAM.format(again=again, echo=echo))
    assert (ended.code, ended.out) == (130, out)
    assert ended.err == "error: interrupted. Run the same command again to continue.\n"


TRAINING = """
import signal
from vsodpipe.cli import main
from vsodpipe.runtime import signals

def command(**_):
    with signals.catch_stop_signals(lambda message: None) as stop:
        signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
        print("saved", stop.requested, flush=True)
    return 130

signals.DOUBLE_TAP_SECONDS, main.app = {echo}, command
main.program()
"""


@pytest.mark.slow
@pytest.mark.parametrize(("echo", "out"), [(600, "saved True\n"), (0, "")])
def test_a_double_tap_lets_a_training_save(forks: Zygote, echo: int, out: str) -> None:
    ended = forks.run(code=TRAINING.format(echo=echo))
    assert (ended.code, ended.out) == (130, out)
