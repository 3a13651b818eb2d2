"""The files of a folder or archive, and path patterns that find some of them.

Hidden files are left out, and so is the folder that macOS adds to archives.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path, PurePosixPath

from vsodpipe.datasets.folders import is_hidden
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.files import make_read_error, make_relative

Tree = dict[str, list[str]]
"""Folder, such as `JPEGImages/bear/` (at the top: empty) -> names of its files; all in order."""

MAX_DEPTH = 16
"""Deeper folders are ignored; no dataset needs them."""
_ANY_IMAGE = "|".join(suffix[1:] for suffix in sorted(images.IMAGE_SUFFIXES))


def scan_folder(folder: Path) -> Tree:
    """Return the files below `folder`, following links. Raises DataError if unreadable."""

    def refuse(error: OSError) -> None:
        raise make_read_error(error.filename or folder, error) from error

    tree: Tree = {}
    for current, subfolders, files in os.walk(folder, onerror=refuse, followlinks=True):
        path = make_relative(current, folder) + "/"
        tree["" if path == "./" else path] = _sort_visible(files)
        real = Path(os.path.realpath(current))
        subfolders[:] = [  # without links to a folder above
            name
            for name in _sort_visible(subfolders)
            if path.count("/") < MAX_DEPTH
            and not real.is_relative_to(os.path.realpath(os.path.join(current, name)))
        ]
    return tree


def _sort_visible(names: Iterable[str]) -> list[str]:
    return sorted((name for name in names if not is_hidden(name)), key=images.natural_key)


def build_tree(names: Iterable[str]) -> Tree:
    """Return the files of an archive, given their paths with forward slashes."""
    tree: Tree = {}
    paths = sorted(names, key=images.natural_key)
    for path in paths:
        if not any(map(is_hidden, path.split("/"))):
            folder, separator, name = path.rpartition("/")
            tree.setdefault(folder + separator, []).append(name)
    files = set(paths)
    for folder in tree:
        for above in (folder.rstrip("/"), *map(str, PurePosixPath(folder).parents)):
            if above in files:
                raise DataError(f"{above}: is a file and a folder. Get the archive again.")
    return tree


def match_pattern(
    tree: Tree, pattern: str, known: Mapping[str, str], start: str = ""
) -> Iterator[tuple[dict[str, str], str]]:
    """Yield the values of the placeholders and the path of every file that matches `pattern`.

    A repeated placeholder has the same value everywhere, and `known` gives fixed values. `.*` at
    the end matches any image extension, `*` any single folder; the case of extensions is ignored.
    The pattern begins at the folder `start`.
    """
    stem, dot, suffix = pattern.rpartition(".")
    if not dot or set("}/") & set(suffix):
        stem = pattern
        suffix_regex = ""
    else:
        suffix_regex = rf"\.(?i:{_ANY_IMAGE if suffix == '*' else re.escape(suffix)})"
    folder_regex = re.compile(
        re.escape(start) + _pattern_to_regex(pattern[: pattern.rfind("/") + 1], known)
    )
    file_regex = re.compile(re.escape(start) + _pattern_to_regex(stem, known) + suffix_regex)
    for folder, names in tree.items():
        if not folder_regex.fullmatch(folder):
            continue
        for name in names:
            if values := file_regex.fullmatch(folder + name):
                yield {**known, **values.groupdict()}, folder + name


def _pattern_to_regex(pattern: str, known: Mapping[str, str]) -> str:
    """Return the regular expression for a pattern without its extension."""
    parts = []
    named = set()
    for part in re.split(r"(\{\w+\}|\*)", pattern):
        name = part[1:-1]
        if part == "*":
            parts.append("[^/]*")
        elif not part.startswith("{"):
            parts.append(re.escape(part))
        elif name in known or name in named:
            parts.append(re.escape(known[name]) if name in known else f"(?P={name})")
        else:
            parts.append(f"(?P<{name}>[^/]+)")
            named.add(name)
    return "".join(parts)
