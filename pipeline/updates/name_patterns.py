"""Match the names of videos against the patterns of `--remove` and `--confirm`."""

from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase

from vsodpipe.errors import UsageError, few, similar
from vsodpipe.io.text import make_name_key


class NamePatterns:
    """The videos that an option names; `*` stands for any text."""

    def __init__(self, patterns: Iterable[str]) -> None:
        # `make_name_key` normalises Unicode, which macOS spells differently.
        self._patterns = {make_name_key(pattern) for pattern in patterns}
        # Pattern -> its form for fnmatch, in which `[[]` matches a literal bracket.
        self._globs = {p: p.replace("[", "[[]") for p in self._patterns if "*" in p}
        self._used: set[str] = set()

    def matches(self, *names: str) -> bool:
        """Return whether a pattern matches one of the `names` of a video, and mark it as used."""
        matching: set[str] = set()
        for name in map(make_name_key, names if self._patterns else ()):
            matching.update(p for p, glob in self._globs.items() if fnmatchcase(name, glob))
            matching.update(self._patterns & {name})
        self._used |= matching
        return bool(matching)

    def check_used(self, holder: str, names: Sequence[str]) -> None:
        """Raise UsageError if a pattern of `--remove` has matched no video in any call.

        Args:
            holder: The name of the dataset or store, for the message.
            names: The names of its videos, which the message suggests.
        """
        if unused_patterns := self._patterns - self._used:
            pattern = min(unused_patterns)
            raise UsageError(
                f"--remove {pattern}: {holder} has no such video.{similar(pattern, names)} It has "
                f"{few(names) or 'none'}."
            )
