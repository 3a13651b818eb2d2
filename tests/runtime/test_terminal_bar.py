"""The progress bar in a terminal."""

import io

import pytest
from rich.console import Console
from rich.text import Text

from vsodpipe.runtime.progress import Counter, Reporter

NOTE = "loss 0.512, lr 0.00098, 12.3 samples/s, 10% waiting for data, 11.2 GB"


@pytest.mark.parametrize("width", [40, 80, 200])
def test_a_training_takes_two_lines(width, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(Counter, "rate", 0.5)
    screen = io.StringIO()
    reporter = Reporter()
    reporter.console = Console(file=screen, force_terminal=True, width=width, soft_wrap=True)
    with reporter.task("train dbsnet finetune", 9000, "step") as counter:
        counter.started -= 60
        counter.advance(4500, NOTE)
    last_drawn = screen.getvalue().rpartition("\x1b[2K")[2]
    bar, note = Text.from_ansi(last_drawn).plain.rstrip().splitlines()
    assert max(len(bar), len(note)) <= width
    if width >= 80:
        assert bar.startswith("train dbsnet finetune ━") and "4500/9000" in bar
        assert bar.endswith("2.00 s/step, 2 h 30 min left")
        assert note.strip() == NOTE


@pytest.mark.parametrize(("seconds", "stays"), [(0, False), (60, True)])
def test_only_the_bar_of_a_long_task_stays(seconds, stays, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(Counter, "elapsed", seconds)
    screen = io.StringIO()
    reporter = Reporter()
    reporter.console = Console(file=screen, force_terminal=True, width=80)
    with reporter.task("flow", 9, "frame") as counter:
        counter.advance(9)
    assert "9/9" in screen.getvalue()
    assert ("9/9" in screen.getvalue().rpartition("\x1b[2K")[2]) == stays


def test_a_short_task_within_a_long_one_leaves_no_bar(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    screen = io.StringIO()
    reporter = Reporter()
    reporter.console = Console(file=screen, force_terminal=True, width=80)
    with reporter.task("predict", 1, "video") as videos:
        videos.started -= 60
        with reporter.task("predict cat", 9, "frame") as frames:
            frames.advance(9)
        videos.advance()
    last_drawn = screen.getvalue().rpartition("\x1b[2K")[2]
    assert "1/1" in last_drawn and "9/9" not in last_drawn
