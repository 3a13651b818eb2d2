"""What a reporter prints into a pipe, and in which order."""

from types import SimpleNamespace

import pytest

from vsodpipe.errors import DataError
from vsodpipe.runtime import progress
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def run_task(reporter, clock, seconds):
    with reporter.task("flow", seconds, "frame") as counter:
        for _ in range(seconds):
            clock.now += 1
            counter.advance()


@pytest.mark.parametrize(
    ("seconds", "printed_at"),
    [(29, []), (31, [30, 31]), (2500, [30, 60, 120, 240, 480, 960, 1560, 2160, 2500])],
)
def test_progress_starts_after_half_a_minute_and_thins_out(seconds, printed_at, clock, capsys):
    run_task(Reporter(), clock, seconds)
    lines = [line.partition(" (")[0] for line in capsys.readouterr().err.splitlines()]
    assert lines == [f"flow: {done}/{seconds} frames" for done in printed_at]


def test_notes_and_warnings_follow_the_result_with_one_line_for_each_subject(capsys):
    reporter = Reporter()
    with reporter.hold_remarks():
        for video in ("cat", "my dog", "cat"):
            reporter.warn(f"{video}: no masks")
            reporter.say("note: masks are white on black")
        reporter.warn("fish: no frames")
        reporter.say("waiting for a lock")
        Outcome(None, ("pets: 3 videos",), "vsodpipe flow pets").print_summary(reporter)
    assert capsys.readouterr().err.splitlines() == [
        "waiting for a lock",
        "pets: 3 videos",
        "note: masks are white on black",
        "warning: cat, my dog: no masks",
        "warning: fish: no frames",
        "Next: vsodpipe flow pets",
    ]


def test_sentences_with_the_same_remedy_stay_apart(capsys):
    reporter = Reporter()
    with reporter.hold_remarks():
        reporter.warn("cat is short. Run: vsodpipe trace")
        reporter.warn("dog is dark. Run: vsodpipe trace")
    assert capsys.readouterr().err.count(". Run: vsodpipe trace\n") == 2


def test_a_warning_does_not_wait_for_the_end_of_a_long_task(clock, capsys):
    reporter = Reporter()
    with reporter.hold_remarks():
        reporter.warn("the disk will be full")
        run_task(reporter, clock, 29)
        assert capsys.readouterr().err == ""
        run_task(reporter, clock, 40)
        assert capsys.readouterr().err.startswith("warning: the disk will be full\nflow: 30/40")
    assert capsys.readouterr().err == ""


def test_a_command_that_fails_keeps_its_warnings(capsys):
    reporter = Reporter(quiet=True)
    with pytest.raises(DataError), reporter.hold_remarks():
        reporter.say("note: masks are white on black")
        reporter.warn("cat: no masks")
        raise DataError("dog: no frames")
    assert capsys.readouterr().err == "warning: cat: no masks\n"
