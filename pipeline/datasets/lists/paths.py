"""Find the files of a txt list on this disk, even if the list was written on another computer.

`PathResolver` reads `D:/data/DAVIS/bear/00000.jpg` as `ROOT/DAVIS/bear/00000.jpg` if that exists.
It also tolerates backslashes, `~`, variables, and another case or Unicode form of the names.
"""

import os
import re
from collections import Counter
from collections.abc import Callable, Sequence
from functools import cache, lru_cache
from pathlib import Path

from vsodpipe.errors import DataError, shell, use_slashes
from vsodpipe.io import text
from vsodpipe.io.text import shown

_NON_UTF8 = re.compile("[\ud800-\udfff]")
"""Bytes of a name that is not UTF-8."""
_MIN_MATCHING_PARTS = 3
"""Parts of a path from another computer that must exist here: VIDEO/FOLDER/FRAME."""


def list_start_folders(file: Path) -> list[Path]:
    """Return the folders at which the relative paths of a list may start, the likeliest first."""
    return [*Path(os.path.abspath(file)).parents, Path.cwd()]


class PathResolver:
    """Maps the paths of a list to files on this disk; call `find` for each path.

    Args:
        file: The list, for messages.
        first_frame: The image path in the first row. It decides which prefix is removed from all
            paths, and which root they start from. Raises DataError if it is not found.
        roots: The folders from which the paths may start, in order of preference.
        say: Prints a note on the first path that had to be rewritten.
    """

    def __init__(
        self, file: Path, first_frame: str, roots: Sequence[Path], say: Callable[[str], None]
    ) -> None:
        self.file = file
        self.say: Callable[[str], None] | None = say
        self.index_entries = lru_cache(maxsize=64)(_index_entries)
        self.resolve_folder = cache(self._resolve_folder)
        for spelling in dict.fromkeys((first_frame, _localise_path(first_frame))):
            for tail in _list_tails(spelling):
                for root in map(os.path.abspath, roots):
                    if os.path.isfile(self.find_spelling(os.path.join(root, tail)) or ""):
                        self.root = root
                        self.has_native_syntax = spelling == first_frame
                        self.foreign_prefix = spelling.removesuffix(tail)
                        return
        raise _make_not_found_error(file, first_frame, roots)

    def find(self, path: str, row_number: int) -> str:
        """Return the absolute path, with slashes, of a listed file; empty for an empty `path`.

        Raises DataError if the file is missing. Only the first rewritten path is reported.
        """
        if not path:
            return ""
        local_path = path if self.has_native_syntax else _localise_path(path)
        expected_path = os.path.normpath(
            os.path.join(self.root, local_path.removeprefix(self.foreign_prefix))
        )
        spelling = self.find_spelling(expected_path)
        if spelling is None:
            if _NON_UTF8.search(path):
                raise text.make_encoding_error(self.file)
            raise DataError(f"{self.file}: row {row_number}: {shown(path)} not found. Restore it.")
        resolved_path = use_slashes(spelling)
        if self.say and (self.foreign_prefix or local_path != path or spelling != expected_path):
            self.say(f"{self.file}: {shown(path)} is read as {resolved_path}, and others likewise")
            self.say = None  # report only once
        return resolved_path

    def find_spelling(self, path: str) -> str | None:
        """Return the existing path that equals `path` up to case and Unicode form, or None."""
        parent, name = os.path.split(os.path.normpath(path))
        folder = self.resolve_folder(parent)
        names = self.index_entries(folder) if folder else {}
        entry = names.get(name) or names.get(text.make_name_key(name).casefold())
        return os.path.join(folder or "", entry) if entry else None

    def _resolve_folder(self, path: str) -> str | None:
        """Like `find_spelling` for a folder, but without listing its parent if that is needless."""
        if os.path.dirname(path) == path:  # `/` or a drive, even a missing one
            return path
        if not os.path.isdir(path):
            return self.find_spelling(path)
        # Windows and macOS find a folder in any case, but its name becomes that of a video
        ignores_case = os.path.isdir(path.swapcase())
        if ignores_case:
            return self.find_spelling(path) or path
        return path


def _list_tails(path: str) -> list[str]:
    """Return a path and its ever shorter endings: `/a/b/c/d`, `a/b/c/d` and `b/c/d`."""
    parts = path.lstrip("/").split("/")
    last_start = max(0, len(parts) - _MIN_MATCHING_PARTS)
    tails = ["/".join(parts[start:]) for start in range(last_start + 1)]
    return list(dict.fromkeys((path, *tails)))


def _index_entries(folder: str) -> dict[str, str]:
    """Return the entries of a folder by name, and by case-folded name where that is unique."""
    try:
        entries = os.listdir(folder)
    except OSError:
        return {}
    keys = [text.make_name_key(name).casefold() for name in entries]
    key_counts = Counter(keys)
    by_key = {key: name for key, name in zip(keys, entries, strict=True) if key_counts[key] == 1}
    return by_key | {name: name for name in entries}


def _localise_path(path: str) -> str:
    """Return a path with `~`, `$VAR`, backslashes or a drive letter as this computer writes it."""
    path = os.path.expanduser(os.path.expandvars(path)).replace("\\", "/")
    return re.sub(r"^[A-Za-z]:/*", "/", path)


def _make_not_found_error(file: Path, first_frame: str, roots: Sequence[Path]) -> DataError:
    if _NON_UTF8.search(first_frame):
        return text.make_encoding_error(file)
    cause = ""
    if variable := re.search(r"\$\w+|\$\{\w+\}|%\w+%", _localise_path(first_frame)):
        cause = f" {variable[0]} is not set here."
    elif first_frame.startswith("~"):
        cause = f" ~ is the home folder {os.path.expanduser('~')}."
    elif "\\" in first_frame:
        cause = " It is a path of Windows."
    where = f"{roots[0]}, every folder above it and {roots[-1]}" if roots[1:] else roots[0]
    return DataError(
        f"{file}: first frame {shown(first_frame)} not found (looked in {where}).{cause} Name the "
        "folder that the paths are relative to: "
        f"{shell('vsodpipe', 'manifest', file, '--root', 'FOLDER')}"
    )
