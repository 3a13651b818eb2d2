"""Wrap messages for a terminal: between words, with an indent, and never within a command.

A command that is wider than the terminal gets a line of its own, which the terminal continues
without a line break, so that it can be copied. Files and pipes get each message on one line.
"""

import logging
import os
import re
import sys
from collections.abc import Iterator
from typing import IO

from rich.cells import cell_len

INDENT = "  "
"""What a continued line starts with."""

# A quote within a word is an apostrophe, unless it continues a quoted word of the shell.
_WORD = re.compile(r""" *(?:\(?\$?(?:'[^']*'|"[^"]*")+[^ ]*|[^ ]+)""")
_PROGRAMS = ("vsodpipe", "pip", "python", "torchrun", "rm", "mv", "ffmpeg", "dask", "export", "cd")
_CLAUSE_END = re.compile(r"(?:[^ ./]\.|[,;:)])$")
"""The end of a word that ends a clause; the paths `.` and `..` do not."""


def fit_to_terminal(text: str, stream: IO[str]) -> str:
    """Return `text` wrapped to the width of `stream`; unchanged if that is no terminal."""
    try:
        width = os.get_terminal_size(stream.fileno()).columns if stream.isatty() else 0
    except (OSError, ValueError):  # the console of an editor
        return text
    return "\n".join(wrap_line(line, width) for line in text.split("\n")) if width else text


def wrap_line(line: str, width: int) -> str:
    """Return `line` broken into lines of `width` columns, unless a word or a command is wider."""
    indent = line.removesuffix(line.lstrip(" ")) + INDENT
    lines = [""]
    for part in _split_parts(_WORD.findall(line), width - len(indent)):
        is_label = lines[-1] in ("", "error:", "warning:", "note:", "Next:")
        if is_label or cell_len(lines[-1] + part) <= width:
            lines[-1] += part
        else:
            lines.append(indent + part.lstrip(" "))
    return "\n".join(lines)


def _split_parts(words: list[str], width: int) -> Iterator[str]:
    """Yield commands, runs of options, and all other words, each with the spaces before it."""
    bare = [word.lstrip(" (") for word in words]
    start = 0
    while start < len(words):
        end = start + 1
        is_program = bare[start] in _PROGRAMS
        if is_program or bare[start].startswith("--"):
            while end < len(words) and not _CLAUSE_END.search(words[end - 1]):
                is_option_or_value = bare[end].startswith("--") or bare[end - 1].startswith("--")
                if words[end].lstrip().startswith("(") or not (is_program or is_option_or_value):
                    break
                end += 1
        part = "".join(words[start:end])
        is_proposed = start == 0 or bare[start - 1].endswith((":", "then")) or " --" in part
        if is_program and not is_proposed and cell_len(part) > width:  # a sentence about it
            end = start + 1
        yield "".join(words[start:end])
        start = end


class TerminalFormatter(logging.Formatter):
    """Wraps the messages that the library logs to stderr."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        return fit_to_terminal(super().formatMessage(record), sys.stderr)
