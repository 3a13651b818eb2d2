"""Running command lines in this process, and finding the commands in what they print."""

import io
import json
import re
import shlex
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import typer

from sequences.model import Fault, require
from vsodpipe.cli import parameters
from vsodpipe.cli.main import ParserError, main

Words = tuple[str, ...]
"""A command line without `vsodpipe`."""
TRAIN = (
    *("train", str(Path(__file__).with_name("network.py")), "--device", "cpu", "--workers", "0"),
    *("--set", "epochs=1", "--set", "batch=2", "--set", "data.size=[32,32]"),
)
"""A training that takes a moment."""
_get_command = cache(typer.main.get_command)
_ADVICE = re.compile(r"(?:Run|run|flow|store): (vsodpipe .*)")
_SEED_ADVICE = re.compile(r"(vsodpipe manifest .*) comes closer")


@dataclass(frozen=True)
class Result:
    """What a command has printed."""

    value: Any
    """Its JSON; None if it has stopped."""
    text: str

    @property
    def error(self) -> str:
        """The line with which it has stopped; empty if it has not."""
        return self.text.partition("error: ")[2].strip() if self.value is None else ""

    def names(self, *words: str) -> bool:
        """Return whether a warning or note has one of `words`."""
        lines = re.findall(r"^(?:warning|note): .*", self.text, re.MULTILINE)
        return any(word in line for line in lines for word in words)

    def list_remedies(self) -> list[Words]:
        """Return the commands that its error advises."""
        match = _ADVICE.search(self.error)
        return _split_commands(match[1].removesuffix(".")) if match else []

    def list_next(self) -> list[Words]:
        """Return the commands of its line `Next:`."""
        match = re.search(r"^Next: (vsodpipe .*)", self.text, re.MULTILINE)
        return _split_commands(match[1]) if match else []

    def list_better_seeds(self) -> list[Words]:
        """Return the commands that it proposes for a split of a more fitting size."""
        return [_split_commands(text)[0] for text in _SEED_ADVICE.findall(self.text)]


def _split_commands(text: str) -> list[Words]:
    return [tuple(shlex.split(part)[1:]) for part in re.split(r" && |, then ", text)]


def run_command(words: Sequence[str], codes: Sequence[int] = (0, 2)) -> Result:
    """Run a command with --json. Raises Fault unless it ends with one of the exit `codes`."""
    printed = io.StringIO()
    said = io.StringIO()
    code: object = 0
    with (
        mock.patch.object(sys, "argv", ["vsodpipe", *words, "--json"]),
        redirect_stdout(printed),
        redirect_stderr(said),
    ):
        try:
            main()
        except SystemExit as end:
            code = end.code
    require(code in codes, "crash", said.getvalue())
    return Result(None if code else json.loads(printed.getvalue()), said.getvalue())


def keep_parser() -> AbstractContextManager[object]:
    """Let the commands of a block share one parser, which takes longer to build than most run."""
    return mock.patch.object(typer.main, "get_command", _get_command)


def parse_options(words: Sequence[str]) -> dict[str, Any]:
    """Return the parameters of a command line by name. Raises Fault if it has unknown ones."""
    command = parameters.load_program().commands[words[0]]
    try:
        return dict(command.make_context(words[0], list(words[1:])).params)
    except ParserError as error:
        raise Fault("advice does not run", f"{shlex.join(words)}: {error}") from error


def succeed(line: str) -> Result:
    """Run a command line that has to work."""
    result = run_command(shlex.split(line))
    require(result.value is not None, "refused", result.text)
    return result


def refuse(line: str) -> Result:
    """Run a command line that has to stop with an error."""
    result = run_command(shlex.split(line))
    require(result.value is None, "not refused", result.text)
    return result
