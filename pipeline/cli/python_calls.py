"""A proposed command line as calls of `vsodpipe.commands`."""

import re
import shlex
from itertools import groupby
from typing import Any

from vsodpipe.cli import help_page, main, parameters
from vsodpipe.cli.parameters import Parameter, to_identifier

_COMMANDS = re.compile(r"(?P<lead>|.*?: )(?P<commands>vsodpipe .*)")


def translate_step(step: str) -> str:
    """Return a step with its commands as Python statements; any other text stays as it is.

    The commands are all of `step`, or follow a colon to its end. `&&` may join several.
    """
    match = _COMMANDS.fullmatch(step)
    if match is None:
        return step
    try:
        parts = groupby(_split_words(match["commands"]), lambda word: word == "&&")
        calls = [_format_call(*words) for is_joint, words in parts if not is_joint]
    except (ValueError, main.ParserError):  # a sentence, or a command that is no function
        return step
    return match["lead"] + "; ".join(calls)


def _split_words(line: str) -> list[str]:
    """Undo `errors.shell`. Raises ValueError for a line that has escape sequences."""
    if " $'" in line:
        raise ValueError("only a shell expands $'...'")
    return shlex.split(line)


def _format_call(program: str, name: str = "", *words: str) -> str:
    """Return the call that does what a command line does. Raises ValueError if there is none."""
    command = parameters.load_program().commands.get(name)
    if program != "vsodpipe" or command is None or "json" not in parameters.list_parameters(name):
        raise ValueError(f"{program} {name} is no function")
    values, rest, order = command.make_parser(command.context_class(command)).parse_args([*words])
    declared = parameters.list_parameters(name)
    arguments: list[str] = []
    keywords = []
    for given in dict.fromkeys(order):
        json_name = parameters.get_json_name(given)
        value = values[given.name]
        if rest or json_name not in declared:
            raise ValueError(f"{name} takes no {rest or json_name} in Python")
        parameter = declared[json_name]
        items = value if isinstance(value, (list, tuple)) else [value]
        items = [_read_word(parameter, item) for item in items if isinstance(item, (str, bool))]
        if parameter.flag is None:
            arguments += map(repr, items)
        else:
            keywords.append(
                f"{to_identifier(json_name)}={items[0] if len(items) == 1 else items!r}"
            )
    return f"vp.commands.{to_identifier(name)}({', '.join([*arguments, *keywords])})"


def _read_word(parameter: Parameter, word: Any) -> Any:
    """Return a word as the number that a parameter takes it for; else as it is."""
    parts = list(help_page.walk_type(parameter.annotation))
    return next((kind(word) for kind in (int, float) if kind in parts), word)
