"""Match the names of videos against the patterns of `--remove` and `--confirm`."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase

from vsodpipe.errors import UsageError, few, shell, similar
from vsodpipe.io.text import make_name_key
from vsodpipe.updates.record import get_file_name, is_vacated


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


def spell_for_removal(names: Iterable[str], paths: Mapping[str, str]) -> list[str]:
    """Return stored `names` in a spelling that passes `check_removal` with these `paths`."""
    file_names = _list_file_names(paths)
    taken = {file for name, file in file_names.items() if file != name}
    return [
        file if name in taken and (file := file_names.get(name, name)) not in paths else name
        for name in names
    ]


def _list_file_names(paths: Mapping[str, str]) -> dict[str, str]:
    return {name: get_file_name(p) for name, p in paths.items() if p and not is_vacated(p)}


def check_removal(is_removed: Callable[[str], bool], paths: Mapping[str, str]) -> None:
    """Raise UsageError if `--remove` has the stored name of one video and the file name of another.

    `paths` has the path of each stored name. A video that has no other name is removed.
    """
    file_names = _list_file_names(paths)
    by_file_name = {file: name for name, file in file_names.items() if file != name}
    for name, file_name in file_names.items():
        other = by_file_name.get(name)
        if other is None or file_name in paths or not is_removed(name):
            continue
        if not (is_removed(file_name) or is_removed(other)):
            raise UsageError(
                f"--remove {name}: may mean two videos. For the one that was stored as {name} and "
                f"is now {file_name}, write {shell('--remove', file_name)}. For the one whose file "
                f"is now called {name}, write {shell('--remove', other)}."
            )
