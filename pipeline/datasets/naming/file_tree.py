"""List the files of a folder or archive as a `Tree`, and search it with path patterns.

`match_pattern` takes patterns such as `JPEGImages/{video}/{frame}.*`, as in dataset cards. Hidden
files are left out, and so is the folder that macOS adds to archives.
"""

import os
import re
from collections.abc import Container, Iterable, Iterator, Mapping
from pathlib import Path, PurePosixPath

from vsodpipe.datasets.naming.folders import is_hidden
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.files import make_read_error, make_relative

Tree = dict[str, list[str]]
"""Folder -> its file names in natural order: `{"": ["README"], "RGB/bear/": ["0.jpg"]}`."""

MAX_DEPTH = 16
"""Deeper folders are ignored; no dataset needs them."""
_ANY_IMAGE = "|".join(suffix[1:] for suffix in sorted(images.IMAGE_SUFFIXES))
_OUTSIDE_NUMBER = r"(?!(?<=[0-9])[0-9])"
"""Matches anywhere but between two digits."""


def scan_folder(folder: Path) -> Tree:
    """Return the files below `folder`, following links. Raises DataError if unreadable."""

    def refuse(error: OSError) -> None:
        raise make_read_error(error.filename or folder, error) from error

    tree: Tree = {}
    for current, subfolders, files in os.walk(folder, onerror=refuse, followlinks=True):
        path = make_relative(current, folder) + "/"
        tree["" if path == "./" else path] = _sort_visible(files)
        real_path = Path(os.path.realpath(current))
        # Keep `os.walk` from going too deep, and from following a link to an ancestor in circles.
        subfolders[:] = [
            name
            for name in _sort_visible(subfolders)
            if path.count("/") < MAX_DEPTH
            and not real_path.is_relative_to(os.path.realpath(os.path.join(current, name)))
        ]
    return tree


def _sort_visible(names: Iterable[str]) -> list[str]:
    return sorted((name for name in names if not is_hidden(name)), key=images.natural_key)


def build_tree(names: Iterable[str]) -> Tree:
    """Return the Tree of an archive, given the paths of its files with forward slashes.

    Raises DataError if a path is both a file and a folder.
    """
    tree: Tree = {}
    paths = sorted(names, key=images.natural_key)
    for path in paths:
        if not any(map(is_hidden, path.split("/"))):
            folder, separator, name = path.rpartition("/")
            tree.setdefault(folder + separator, []).append(name)
    files = set(paths)
    for folder in tree:
        for ancestor in (folder.rstrip("/"), *map(str, PurePosixPath(folder).parents)):
            if ancestor in files:
                raise DataError(f"{ancestor}: is a file and a folder. Get the archive again.")
    return tree


def match_pattern(
    tree: Tree, pattern: str, fixed_values: Mapping[str, str], start: str = ""
) -> Iterator[tuple[dict[str, str], str]]:
    """Find the files of a tree that match a pattern.

    Args:
        tree: The files to search.
        pattern: A path with placeholders. A repeated placeholder has the same value everywhere. `*`
            matches any text without a slash, and a final `.*` any image extension. The case of
            extensions is ignored.
        fixed_values: The values that some placeholders must have.
        start: The folder of the tree to which the pattern is relative, with a final slash.

    Yields:
        (placeholder values, path), such as `({"video": "bear", "frame": "0"}, "bear/0.jpg")`.
    """
    folder_pattern = pattern[: pattern.rfind("/") + 1]
    folder_regex = re.compile(re.escape(start) + pattern_to_regex(folder_pattern, fixed_values))
    folders = [folder for folder in tree if folder_regex.fullmatch(folder)]
    if not folders:  # as for most patterns of the cards; compiling takes longer than searching
        return
    file_regex = re.compile(re.escape(start) + pattern_to_regex(pattern, fixed_values))
    for folder in folders:
        for name in tree[folder]:
            if values := file_regex.fullmatch(folder + name):
                yield {**fixed_values, **values.groupdict()}, folder + name


def split_extension(pattern: str) -> tuple[str, str]:
    """Return a pattern without its extension, and the extension without its dot, if it has one."""
    parts = re.fullmatch(r"(.*)\.(\w+|\*)", pattern)
    return (parts[1], parts[2]) if parts else (pattern, "")


def pattern_to_regex(
    pattern: str,
    fixed_values: Mapping[str, str],
    numeric: Container[str] = (),
    *,
    is_lazy: bool = False,
    any_extension: str = _ANY_IMAGE,
) -> str:
    """Translate a path pattern to a regular expression with a named group for each placeholder.

    Args:
        pattern: A pattern as for `match_pattern`.
        fixed_values: Placeholders that match only the given text, and get no group.
        numeric: The names of the placeholders that match only digits.
        is_lazy: Whether placeholders and `*` match the shortest text instead of the longest.
        any_extension: The regular expression for the extension in a final `.*`.
    """
    stem, extension = split_extension(pattern)
    laziness = "?" if is_lazy else ""
    parts: list[str] = []
    group_names = set()
    last_star = None  # its place in `parts`, if no group has begun since
    # The split alternates between literal text, which may be empty, and a `{name}` or `*`.
    for position, part in enumerate(re.split(r"(\{\w+\}|\*)", stem)):
        is_literal = position % 2 == 0
        name = part[1:-1]  # without the braces
        if is_literal:
            if part:
                parts.append(re.escape(part))
            elif numeric:  # adjacent placeholders must not split a number between them
                parts.append(_OUTSIDE_NUMBER)
        elif part == "*":
            if last_star is not None:
                # The earliest match of the text between two stars is as good as any. Trying the
                # others would take exponential time.
                parts[last_star:] = [f"(?>[^/]*?{''.join(parts[last_star + 1 :])})"]
            last_star = len(parts)
            parts.append(f"[^/]*{laziness}")
        elif name in fixed_values:
            parts.append(re.escape(fixed_values[name]))
        elif name in group_names:  # a repeated placeholder
            parts.append(f"(?P={name})")
        else:
            characters = "[0-9]" if name in numeric else "[^/]"
            parts.append(f"(?P<{name}>{characters}+{laziness})")
            group_names.add(name)
            last_star = None
    if extension:
        parts.append(rf"\.(?i:{any_extension if extension == '*' else extension})")
    return "".join(parts)
