"""The result of a job, for users and for programs."""

from dataclasses import dataclass
from typing import Any

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class Outcome:
    """The result of a job, the same for the command line, HTTP and Python."""

    value: Any
    """JSON values: what `--json` prints and the service returns."""
    lines: tuple[str, ...] = ()
    """Summary lines for the user."""
    next: str = ""
    """What to do next, such as a command to type."""
    shown: tuple[Any, ...] = ()
    """Texts and tables that a command prints on stdout, unless it prints the value as JSON."""
    fault: str = ""
    """Why the command fails in spite of its result, such as problems that a check found."""
    fault_type: type[VsodpipeError] = DataError
    """The error that reports the fault, and so decides the exit code."""

    def raise_fault(self) -> None:
        """Raise the fault, if there is one."""
        if self.fault:
            raise self.fault_type(self.fault)

    def print_summary(self, reporter: Reporter) -> None:
        """Print the lines, the notes and warnings that the reporter holds, and the next step."""
        for line in self.lines:
            reporter.say(line)
        reporter.print_remarks()
        if self.next:
            reporter.say(f"Next: {self.next}")
