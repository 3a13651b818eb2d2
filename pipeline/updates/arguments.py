"""Let a command that has singled out some videos follow them to their new paths.

After `pack clips` and `pack clips/cat.mp4 --masks corrected`, the second command is about that
video and not about its path. Rule 3 still compares the labels that it finds there.
"""

import os
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from vsodpipe.io.images import is_image_file


def list_inner(commands: Sequence[Sequence[str]]) -> list[bool]:
    """Return for the video arguments of each command whether another one has named them too."""
    sizes = {name: len(names) for names in sorted(commands, key=len) for name in names}
    globs = [name for name in sizes if "*" in name]

    def is_inner(name: str, size: int) -> bool:
        is_matched = any(fnmatchcase(name, glob) for glob in globs if glob != name)
        folders = [name.rpartition("/")[0]] if "://" in name else map(str, Path(name).parents)
        return sizes[name] > size or is_matched or any(map(sizes.__contains__, folders))

    return [all(is_inner(name, len(names)) for name in names) for names in commands]


def follow_arguments(names: Sequence[str], moves: Mapping[str, str]) -> list[str]:
    """Return the arguments that name the same videos after their `moves`, from old to new path."""
    followed = []
    for name in names:
        path = name if name in moves or "://" in name else os.path.realpath(name)
        if path in moves:
            followed.append(moves[path])
        elif "://" in name or os.path.exists(path):
            followed.append(name)
        else:  # frames that share a folder have the path of an image, which names no video
            inside = (new for old, new in moves.items() if old.startswith(os.path.join(path, "")))
            followed += [new for new in inside if not is_image_file(Path(new))] or [name]
    return followed
