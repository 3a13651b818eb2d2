"""Wrap messages for a terminal: between words, with an indent, and never within a command.

A command that is wider than the terminal gets a line of its own, which the terminal continues
without a line break, so that it can be copied. Files and pipes get each message on one line.
"""

import logging
import re
import sys
import textwrap
from typing import IO

from rich.console import Console

_PROGRAM = "(?:vsodpipe|pip|python|torchrun|rm|mv|cp|curl|ffmpeg|dask|export|cd)"
_WORD = r"""(?:'[^']*'|"[^"]*"|\S)+"""
_GAP = r"(?<![,;:)])(?<![^ ./]\.) (?!\()"
"""A space that ends no clause. The paths `.` and `..` end none."""
_OPTION = rf"--{_WORD}(?:{_GAP}(?!--){_WORD})?"
_COMMAND = re.compile(rf"(?<![^ (])(?:{_PROGRAM}(?:{_GAP}{_WORD})+|{_OPTION}(?:{_GAP}{_OPTION})*)")
"""A program with the rest of its clause, or a run of options with their values."""


def fit_to_terminal(text: str, stream: IO[str]) -> str:
    """Return `text` wrapped to the width of `stream`; unchanged if that is no terminal."""
    if not stream.isatty():
        return text
    width = Console(file=stream).width
    return "\n".join(wrap_line(line, width) for line in text.split("\n"))


def wrap_line(line: str, width: int) -> str:
    """Return `line` broken into lines of `width` columns, unless a word or a command is wider."""
    # Each command becomes one word. Unlike rich, textwrap can leave a word whole that is too wide.
    joined = _COMMAND.sub(lambda command: command[0].replace(" ", "\0"), line)
    indent = line.removesuffix(line.lstrip(" ")) + "  "
    wrapped = textwrap.fill(
        joined, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    return wrapped.replace("\0", " ")


class TerminalFormatter(logging.Formatter):
    """Wraps the messages that the library logs to stderr."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        return fit_to_terminal(super().formatMessage(record), sys.stderr)
