"""The local files behind a recorded source, which is a file, a folder, a glob or a pattern."""

import glob
import os
from collections.abc import Iterable, Iterator

from vsodpipe.datasets.discovery import patterns


def has_match(source: str) -> bool:
    """Return whether a file or folder is there, or a glob or a pattern has a match."""
    return bool(expand_to_paths(source))


def has_any_file(source: str) -> bool:
    """Do the same, but return False for a folder whose last file was deleted."""
    files = list_files(source)
    return os.path.isfile(source) or any(os.path.basename(file)[0] != "." for file in files)


def list_gone(sources: Iterable[str]) -> list[str]:
    """Return the local `sources` without any file. {video} may also stand in a folder's name."""
    return [
        source
        for source in dict.fromkeys(sources)
        if source and "://" not in source
        if not has_any_file(source)
        if not glob.glob(glob.escape(source).replace("{video}", "*") + "/*")
    ]


def list_files(source: str) -> Iterator[str]:
    """Yield the files that a file, folder, glob or pattern stands for."""
    for path in expand_to_paths(source):
        if os.path.isfile(path):
            yield path
        for folder, _, names in os.walk(path):
            yield from (os.path.join(folder, name) for name in names)


def expand_to_paths(source: str) -> list[str]:
    """Return the existing paths that a path, glob or pattern stands for."""
    if patterns.is_pattern(source):
        return list(patterns.PathPattern(source).files)
    return [source] if os.path.exists(source) else glob.glob(source, recursive=True)
