"""The videos that `--remove` takes out of a dataset or a store."""

from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase

from vsodpipe.errors import UsageError, few, similar
from vsodpipe.io.text import make_name_key


class Removal:
    """The videos that `--remove` names; `*` stands for any text."""

    def __init__(self, patterns: Iterable[str]) -> None:
        self._patterns = {make_name_key(pattern) for pattern in patterns}
        self._globs = {p: p.replace("[", "[[]") for p in self._patterns if "*" in p}
        self._used: set[str] = set()

    def is_removed(self, name: str) -> bool:
        """Return whether a video is to be removed."""
        matches = {pattern for pattern, glob in self._globs.items() if fnmatchcase(name, glob)}
        matches |= self._patterns & {name}
        self._used |= matches
        return bool(matches)

    def check_used(self, holder: str, names: Sequence[str]) -> None:
        """Raise UsageError for a pattern that has matched no video; `holder` has `names`."""
        for pattern in sorted(self._patterns - self._used):
            raise UsageError(
                f"--remove {pattern}: {holder} has no such video.{similar(pattern, names)} It has "
                f"{few(names) or 'none'}."
            )
