"""The notes and warnings of a command, which wait so that they can follow its result."""

import re
import threading

from vsodpipe.errors import few

NOTE = "note: "
"""The start of a line that says what a command has assumed."""
WARNING = "warning: "
"""The start of a line that needs the user's attention."""
MAX_SUBJECTS = 10
"""Names that one line lists; it counts the others."""

_NAME = r"(?:(?![.,;:] ).)+"
"""A name or path may have spaces, but no punctuation that ends a clause."""
_REMARK = re.compile(rf"({NOTE}|{WARNING})(?:({_NAME}): )?(.*)", re.DOTALL)


class Remarks:
    """Collects lines such as `warning: cat: has no masks`, from any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._seen: set[str] = set()
        self._waiting: list[str] = []

    def add(self, line: str) -> None:
        """Keep a line that starts with `NOTE` or `WARNING`, unless it has come before."""
        with self._lock:
            if line not in self._seen:
                self._seen.add(line)
                self._waiting.append(line)

    def take_lines(self) -> list[str]:
        """Return the waiting notes, and then the warnings, and forget them."""
        with self._lock:
            lines, self._waiting = self._waiting, []
        return sorted(_merge_subjects(lines), key=lambda line: line.startswith(WARNING))


def _merge_subjects(lines: list[str]) -> list[str]:
    """Join lines that say the same of several subjects: `warning: cat, dog: no masks`."""
    subjects: dict[tuple[str, str], list[str]] = {}
    for line in lines:
        match = _REMARK.fullmatch(line)
        assert match is not None
        label, subject, text = match.groups()
        subjects.setdefault((label, text), []).extend([subject] if subject else [])
    return [
        f"{label}{few(names, MAX_SUBJECTS)}: {text}" if names else f"{label}{text}"
        for (label, text), names in subjects.items()
    ]
