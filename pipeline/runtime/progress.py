"""The `Reporter`, through which all commands print their messages and their progress.

Progress is a bar in a terminal or notebook, plain lines in a pipe, or JSON lines for programs.
"""

import html
import json
import math
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from importlib import import_module
from typing import Any, TypedDict

from rich import progress
from rich.console import Console, RenderableType
from rich.table import Column
from rich.text import Text

from vsodpipe.redaction import redact
from vsodpipe.runtime import environment
from vsodpipe.runtime.remarks import NOTE, WARNING, Remarks
from vsodpipe.runtime.task_messages import send_message
from vsodpipe.runtime.wrapping import fit_to_terminal

LONG_SECONDS = 30.0
"""Duration from which a task is long. A shorter one leaves no line in a terminal or pipe."""
MAX_PLAIN_SECONDS = 600.0
"""Longest interval between two plain lines of a task. Up to this, each interval doubles."""
JSON_SECONDS = 0.2
"""Interval between two JSON lines of a task (VSODPIPE_PROGRESS=json)."""
NOTEBOOK_SECONDS = 0.25
"""Interval between two updates of a bar in a notebook."""
UNKNOWN_TOTAL = -1
"""The total of a task that cannot see its end, such as reading an iterator."""

translator: ContextVar[Callable[[str], str]] = ContextVar("translator", default=str)
"""What a `Reporter` that is created now does to its messages; `vsodpipe.commands` sets it."""


class ProgressRecord(TypedDict):
    """The progress of a task, as printed with VSODPIPE_PROGRESS=json."""

    label: str
    done: int
    total: int
    """-1 while `write_store` reads iterators."""
    resumed_at: int
    """Units that were finished before this run."""
    elapsed: float
    """Seconds since the start of this run."""
    rate: float
    """Units per second."""
    unit: str
    eta: float | None
    """Seconds left; None if unknown."""
    note: str


class Counter:
    """The progress of a task; `advance` counts units, with a note such as the current loss."""

    def __init__(self, title: str, total: int, unit: str, done: int) -> None:
        self.title = escape_unprintable(title)
        self.total = total
        self.unit = unit
        self.done = self.resumed_at = done
        self.note = ""
        self.started = self.printed = time.monotonic()
        self.show: Callable[[], None] = lambda: None
        self.every = math.inf
        """Seconds between two calls of `show`; 0 to call it for each change."""
        self.while_long: Callable[[], None] = lambda: None
        """Is called for each change, once the task is long."""

    def advance(self, units: int = 1, note: str = "") -> None:
        """Count `units` more as done."""
        self.done += units
        self.note = escape_unprintable(note)
        if self.is_long:
            self.while_long()
        is_due = time.monotonic() - self.printed >= self.every
        # the reporter shows the end
        if not self.every or (is_due and not 0 <= self.total <= self.done):
            self.show()

    @property
    def elapsed(self) -> float:
        """Seconds since the start of this run."""
        return time.monotonic() - self.started

    @property
    def is_long(self) -> bool:
        """Whether the task has run for `LONG_SECONDS`."""
        return self.elapsed >= LONG_SECONDS

    @property
    def rate(self) -> float:
        """Units per second since the start of this run."""
        elapsed = self.elapsed
        return (self.done - self.resumed_at) / elapsed if elapsed > 0 else 0.0

    def status(self) -> str:
        """Return throughput and remaining time, such as `12.1 frame/s, 3 min left`."""
        rate = self.rate
        finished = self.done - self.resumed_at
        if rate <= 0 or (finished == 1 and self.total > 10):  # the first unit includes the start-up
            return "estimating the time"
        digits = max(0, 2 - int(math.log10(max(rate, 1 / rate))))
        is_fast = rate >= 1
        speed = f"{rate if is_fast else 1 / rate:.{digits}f} "
        speed += f"{self.unit}/s" if is_fast else f"s/{self.unit}"
        seconds = (self.total - self.done) / rate
        return f"{speed}, {format_duration(seconds)} left" if self.done < self.total else speed

    def record(self) -> ProgressRecord:
        """Return the progress as JSON values."""
        has_estimate = self.rate > 0 and self.total != UNKNOWN_TOTAL
        seconds = (self.total - self.done) / self.rate if has_estimate else None
        return {
            "label": self.title,
            "done": self.done,
            "total": self.total,
            "resumed_at": self.resumed_at,
            "elapsed": round(self.elapsed, 1),
            "rate": round(self.rate, 3),
            "unit": self.unit,
            "eta": None if seconds is None else round(seconds, 1),
            "note": self.note,
        }


class Reporter:
    """Prints messages and progress to stderr, or below a cell; `quiet` leaves only warnings."""

    def __init__(self, quiet: bool = False) -> None:
        self.quiet = quiet
        self._notebook = _is_in_notebook()  # which would show all of stderr as an error
        self.console = Console(
            stderr=not self._notebook, highlight=False, soft_wrap=True, force_jupyter=False
        )
        self._json = environment.PROGRESS.read() == "json"
        self._translate = translator.get()
        self._remarks: Remarks | None = None

    def say(self, text: str) -> None:
        """Print a line, unless quiet. Paths below the working directory become relative."""
        if not self.quiet:
            self._print_or_hold(_shorten_paths(text))

    def warn(self, text: str) -> None:
        """Print a warning, even when quiet."""
        if not send_message("warning", text):
            self._print_or_hold(f"{WARNING}{text}")

    @contextmanager
    def hold_remarks(self) -> Iterator[None]:
        """Keep the notes and warnings of a command for its end, where the user finds them.

        They appear earlier while a task is long, so that the user can still stop it.
        """
        self._remarks = Remarks()
        try:
            yield
        finally:
            self.print_remarks()
            self._remarks = None

    def print_remarks(self) -> None:
        """Print the notes and warnings that `hold_remarks` has kept so far."""
        for line in self._remarks.take_lines() if self._remarks else ():
            self._print(line)

    def _print_or_hold(self, line: str) -> None:
        if self._remarks and line.startswith((NOTE, WARNING)):
            self._remarks.add(line)
        else:
            self._print(line)

    def _print(self, line: str) -> None:
        text = Text(fit_to_terminal(escape_unprintable(self._translate(line)), self.console.file))
        if line.startswith(WARNING):
            text.stylize("yellow", 0, len(WARNING.rstrip()))
        self.console.print(text)

    @contextmanager
    def task(self, title: str, total: int, unit: str, done: int = 0) -> Iterator[Counter]:
        """Yield a Counter of `total` units, of which `done` are already finished."""
        counter = Counter(title, total, unit, done)
        counter.while_long = self.print_remarks
        if self.quiet:
            yield counter
        elif self._json or self._notebook:
            if self._json:
                counter.show = partial(_print_json_line, counter)
                counter.every = JSON_SECONDS
            else:
                counter.show = _NotebookBar(counter).show
                counter.every = NOTEBOOK_SECONDS
            counter.show()
            try:
                yield counter
            finally:
                counter.show()
        elif self.console.is_terminal:
            with _TerminalBar(self.console) as bar:
                end = None if total == UNKNOWN_TOTAL else total
                task = bar.add_task(counter.title, total=end, completed=done, counter=counter)
                counter.show = lambda: bar.update(task, completed=counter.done)
                counter.every = 0
                yield counter
                bar.live.transient = not counter.is_long
        else:
            counter.show = partial(_print_plain_line, counter)
            counter.every = LONG_SECONDS
            yield counter
            if counter.is_long and counter.done > counter.resumed_at:
                counter.show()


class SilentReporter(Reporter):
    """A reporter that also hides warnings, which the user has seen during the first search."""

    def __init__(self) -> None:
        super().__init__(quiet=True)

    def warn(self, text: str) -> None:
        """Print nothing."""


def _shorten_paths(text: str) -> str:
    """Return `text` without the working directory at the start of its paths."""
    try:
        folder = os.getcwd()
    except FileNotFoundError:  # it has been deleted
        return text
    if folder.endswith(os.sep) or re.search(r"\bcd .* && ", text):  # a command for another folder
        return text
    # What remains must not begin with - or ~, which a command would not take for a file.
    prefix = "[/\\\\]".join(map(re.escape, folder.split(os.sep)))
    return re.sub(rf"""(?<![^\s'"(=]){prefix}[/\\](?=\.?\w)""", "", text)


def _is_in_notebook() -> bool:
    """Return whether this is a kernel of Jupyter, Colab or VS Code."""
    get_shell = getattr(sys.modules.get("IPython"), "get_ipython", None)
    return get_shell is not None and hasattr(get_shell(), "kernel")


class _NotebookBar:
    """A bar below a cell that is updated in place, as plain HTML: it needs no widgets."""

    def __init__(self, counter: Counter) -> None:
        self._counter = counter
        self._output: Any = None

    def show(self) -> None:
        """Draw the bar, or update it."""
        counter = self._counter
        counter.printed = time.monotonic()
        text = _format_plain_line(counter)
        bar = f'<progress max="{counter.total}" value="{counter.done}"></progress>'
        if counter.total == UNKNOWN_TOTAL:
            bar = ""
        content = {"text/plain": text, "text/html": f"{bar} {html.escape(text)}"}
        if self._output is None:
            display = import_module("IPython.display").display
            self._output = display(content, raw=True, display_id=True)
        else:
            self._output.update(content, raw=True)


def _print_json_line(counter: Counter) -> None:
    counter.printed = time.monotonic()
    print(json.dumps({"progress": counter.record()}), file=sys.stderr, flush=True)


def _print_plain_line(counter: Counter) -> None:
    counter.printed = time.monotonic()
    counter.every = min(counter.elapsed, MAX_PLAIN_SECONDS)
    print(_format_plain_line(counter), file=sys.stderr, flush=True)


def _format_plain_line(counter: Counter) -> str:
    note = f", {counter.note}" if counter.note else ""
    total = "" if counter.total == UNKNOWN_TOTAL else f"/{counter.total}"
    line = f"{counter.title}: {counter.done}{total} {counter.unit}s"
    return f"{line} ({counter.status()}{note})"


class _TerminalBar(progress.Progress):
    """One line, in which the bar takes the room that the text leaves, and the note below it."""

    def __init__(self, console: Console) -> None:
        super().__init__(
            progress.TextColumn("{task.description}", markup=False),
            progress.BarColumn(),
            progress.MofNCompleteColumn(table_column=Column(no_wrap=True)),
            progress.TimeElapsedColumn(table_column=Column(no_wrap=True)),
            _StatusColumn(table_column=Column(no_wrap=True)),
            console=console,
            redirect_stdout=Console().is_terminal,  # what a caller prints to a file stays there
        )

    def get_renderables(self) -> Iterator[RenderableType]:
        yield from super().get_renderables()
        for task in self.tasks:
            if note := task.fields["counter"].note:
                yield Text(f"  {note}", no_wrap=True, overflow="ellipsis")


class _StatusColumn(progress.ProgressColumn):
    def render(self, task: progress.Task) -> Text:
        counter: Counter = task.fields["counter"]
        return Text(counter.status())


def escape_unprintable(text: str) -> str:
    """Make untrusted `text` fit to print: redact its URLs, and escape control characters."""
    text = redact(text)
    if text.isprintable():
        return text
    characters = (c if c.isprintable() or c in "\n\t" else repr(c)[1:-1] for c in text)
    return "".join(characters)


def format_duration(seconds: float) -> str:
    """Return `seconds` in readable form: `8 s`, `3 min`, `2 h 5 min`, `4 days`."""
    if seconds < 90:
        return f"{seconds:.0f} s"
    if seconds < 5400:
        return f"{seconds / 60:.0f} min"
    if seconds < 48 * 3600:
        return f"{int(seconds // 3600)} h {int(seconds % 3600 // 60)} min"
    return f"{seconds / 86400:.0f} days"
