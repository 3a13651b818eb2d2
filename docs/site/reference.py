"""Write the reference of Python names, commands and environment variables, from the source:

python docs/site/reference.py
"""

import inspect
import re
import runpy
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import typer.main

import vsodpipe.__main__  # noqa: F401  (registers all commands)
from vsodpipe.cli import help_page
from vsodpipe.cli.app import GROUPS, app
from vsodpipe.runtime import environment

DOCS = Path(__file__).resolve().parents[1]
GENERATED = "<!-- Written by docs/site/reference.py. Do not edit. -->"
SHARED_BY = 2
"""An option that so many commands describe in the same words is explained once, at the end."""


def format_pages() -> dict[str, str]:
    """Return the text of each page, by the name of its file."""
    pages = {
        "commands.md": format_commands(),
        "environment.md": format_environment(),
        "api.md": runpy.run_path(str(DOCS / "site/api.py"))["format_page"](),
    }
    return {name: f"{text}\n{GENERATED}\n" for name, text in pages.items()}


def format_commands() -> str:
    """Return the page of all commands, in the order of `vsodpipe --help`."""
    program: Any = typer.main.get_command(app)
    shared_options = _find_shared_options(program.commands.values())
    introduction = "The `--help` of each command prints the same, and `-h` only the main options."
    lines = ["# Commands and options", "", introduction, ""]
    for title, names in GROUPS.items():
        lines.append(f"- {title}: {', '.join(f'[`{name}`](#{name})' for name in names)}")
    lines.append("")
    for title, names in GROUPS.items():
        lines += [f"## {title}", ""]
        for name in names:
            lines += _format_command(name, program.commands[name], shared_options)
    lines += ["## Shared options", "", *_format_table("Options", sorted(shared_options.items()))]
    return "\n".join(lines)


def format_environment() -> str:
    """Return the page of the environment variables."""
    rows = ((variable.name, variable.description) for variable in environment.VARIABLES)
    return "\n".join(["# Environment variables", "", *_format_table("variable", rows)])


def _find_shared_options(commands: Iterable[Any]) -> dict[str, str]:
    """Return option -> description. Of several descriptions, it is the most frequent one."""
    counts = Counter(
        (_format_parameter(parameter), _describe_parameter(parameter))
        for command in commands
        for parameter in help_page.describe_parameters(command)
        if not help_page.is_argument(parameter) and not _is_main_option(parameter, command.name)
    )
    shared_options: dict[str, str] = {}
    for (option, description), count in counts.most_common():
        if count >= SHARED_BY:
            shared_options.setdefault(option, description)
    return shared_options


def _is_main_option(parameter: Any, command_name: str) -> bool:
    return parameter.opts[0] in help_page.MAIN_OPTIONS.get(command_name, ())


def _format_command(name: str, command: Any, shared_options: Mapping[str, str]) -> list[str]:
    parameters = help_page.describe_parameters(command)
    arguments = map(_format_parameter, filter(help_page.is_argument, parameters))
    usage = " ".join(["vsodpipe", name, "[OPTIONS]", *arguments])
    lines = [f"### {name}", "", f"    {usage}", "", _escape(inspect.cleandoc(command.help)), ""]
    if command.epilog:
        lines += [f"    {command.epilog}", ""]
    sections: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": []}
    shared_flags = []
    for parameter in parameters:
        term, description = _format_parameter(parameter), _describe_parameter(parameter)
        if shared_options.get(term) == description and not _is_main_option(parameter, name):
            shared_flags.append(f"`{parameter.opts[0]}`")
        else:
            kind = "Arguments" if help_page.is_argument(parameter) else "Options"
            sections.setdefault(parameter.rich_help_panel or kind, []).append((term, description))
    for title, rows in sections.items():
        if rows:
            lines += _format_table(title, rows)
    if shared_flags:
        lines += [f"[Shared options](#shared-options): {', '.join(shared_flags)}.", ""]
    return lines


def _format_parameter(parameter: Any) -> str:
    """Return what a user types, such as `--out PATH`, or `[NAME...]` for optional arguments."""
    if not help_page.is_argument(parameter):
        return f"{', '.join(parameter.opts)} {parameter.metavar}".rstrip()
    term = parameter.metavar + ("" if parameter.nargs == 1 else "...")
    return term if parameter.required else f"[{term}]"


def _describe_parameter(parameter: Any) -> str:
    """Return the help text with what typer adds to it: the default, or that there is none."""
    if parameter.required:
        return parameter.help if help_page.is_argument(parameter) else f"{parameter.help} Required."
    if parameter.default is None or isinstance(parameter.default, bool):
        return parameter.help
    return f"{parameter.help} Default: {parameter.default}."


def _format_table(heading: str, rows: Iterable[Sequence[str]]) -> list[str]:
    cells = (f"| {_format_term(term)} | {_escape(' '.join(text.split()))} |" for term, text in rows)
    return [f"| {heading} | |", "| --- | --- |", *cells, ""]


def _format_term(term: str) -> str:
    """Return it as code. GitHub would end the cell at a bar, even between backticks."""
    return " or ".join(f"`{part}`" for part in term.split("|"))


def _escape(text: str) -> str:
    """Return help text as Markdown: options as code, and all else as it is written."""
    parts = re.split(r"(`[^`]*`|(?<![\w-])--[a-z][\w-]*)", text)
    return "".join(
        f"`{part.strip('`')}`"
        if number % 2
        else re.sub(r"[\\*_\[\]<>|#&]", _escape_character, part)
        for number, part in enumerate(parts)
    )


def _escape_character(character: re.Match[str]) -> str:
    return {"<": "&lt;", ">": "&gt;", "&": "&amp;"}.get(character[0], f"\\{character[0]}")


if __name__ == "__main__":
    for file, page in format_pages().items():
        (DOCS / file).write_text(page, encoding="utf-8")
