"""The reference of commands, options and environment variables, from their declarations."""

import inspect
import re
from collections.abc import Iterable, Sequence
from typing import Any

import typer.main

import vsodpipe.__main__  # noqa: F401  (registers all commands)
from vsodpipe import environment
from vsodpipe.cli import help_page
from vsodpipe.cli.app import GROUPS, app


def format_commands() -> str:
    """Return the page of all commands, in the order of `vsodpipe --help`."""
    program: Any = typer.main.get_command(app)
    lines = ["# Commands and options", "", "`vsodpipe COMMAND --help` prints the same.", ""]
    for title, names in GROUPS.items():
        lines += [f"## {title}", ""]
        for name in names:
            lines += _format_command(name, program.commands[name])
    return "\n".join(lines)


def format_environment() -> str:
    """Return the page of the environment variables."""
    rows = ((variable.name, variable.description) for variable in environment.VARIABLES)
    return "\n".join(["# Environment variables", "", *_format_table("variable", rows)])


def _format_command(name: str, command: Any) -> list[str]:
    usage = f"vsodpipe {name} [OPTIONS] {command.format_arguments()}".rstrip()
    lines = [f"### {name}", "", f"    {usage}", "", _escape(inspect.cleandoc(command.help)), ""]
    context = command.context_class(command, help_option_names=[])
    for title, rows in help_page.describe_parameters(command, context).items():
        lines += _format_table(title, rows)
    if command.epilog:
        lines += [f"    {command.epilog}", ""]
    return lines


def _format_table(heading: str, rows: Iterable[Sequence[str]]) -> list[str]:
    cells = (f"| `{term}` | {_escape(' '.join(text.split()))} |" for term, text in rows)
    return [f"| {heading} | |", "| --- | --- |", *cells, ""]


def _escape(text: str) -> str:
    """Return help text as Markdown: options as code, and all else as it is written."""
    parts = re.split(r"(`[^`]*`|(?<![\w-])--[a-z][\w-]*)", text)
    return "".join(
        f"`{part.strip('`')}`" if number % 2 else re.sub(r"[\\*_\[\]<>|#&]", _to_entity, part)
        for number, part in enumerate(parts)
    )


def _to_entity(character: re.Match[str]) -> str:
    return f"&#{ord(character[0])};"
