"""Read the arguments of a command on Windows, where paths have backslashes and no shell has globs.

Typer would expand every word that matches a file, quoted or not. `--remove "*"` and `--video "b*"`
would then name the files of the working folder, so `cli.main` turns that off.
"""

import glob
import os
from typing import Any

from vsodpipe.errors import use_slashes

_EXPRESSIONS = {"assignments", "where"}
"""The parameters of --set and --where, in which a backslash separates no folders."""
_COMMANDS_WITH_GLOBS = {"flow", "import", "pack", "predict"}
"""The commands that expand globs themselves, and leave out what is no video."""


def convert_values(command: Any, values: dict[str, Any]) -> None:
    """Change the parsed `values` of `command` to what a POSIX shell would have passed."""
    for parameter in command.params:
        if parameter.name in _EXPRESSIONS or parameter.name not in values:
            continue
        value = values[parameter.name]
        takes_many = parameter.param_type_name == "argument" and parameter.nargs == -1
        if value and takes_many and command.name not in _COMMANDS_WITH_GLOBS:
            value = tuple(match for word in value for match in _expand_glob(word))
        values[parameter.name] = _use_slashes(value)


def _expand_glob(word: Any) -> list[Any]:
    """Return the paths that `word` matches; `word` itself if it is a path, or matches none."""
    if os.path.lexists(word):
        return [word]
    return sorted(glob.glob(os.fspath(word), recursive=True)) or [word]


def _use_slashes(value: Any) -> Any:
    """Return an argument with `/` between the parts of a path, as in URLs and manifests."""
    if isinstance(value, list | tuple):
        return type(value)(map(_use_slashes, value))
    return use_slashes(value) if type(value) is str else value
