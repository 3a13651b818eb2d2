"""Messages of `vsodpipe.commands`: command lines become calls, and options become keywords.

Add no rule for a message that comes out garbled. Reword that message.
"""

import re
import shlex
from contextlib import suppress
from itertools import groupby
from typing import Any

from vsodpipe.cli import main, parameters
from vsodpipe.cli.parameter_types import walk_type
from vsodpipe.cli.parameters import Parameter, to_identifier

_COMMANDS = re.compile(r"(?P<lead>|.*?: )(?P<commands>vsodpipe .*)")
_WORD = r"""(?:(?:(?<!\w)'[^']*'|(?<!\w)"[^"]*"|[^\s.,;:()]|[.,;:]+(?=[^\s).,;:]))++)"""
"""A word of a command within a sentence, without the punctuation that follows it."""
_COMMAND_LINE = rf"(?: (?:\.\.?(?![^\s,])|{_WORD}))+"
_PARTS = re.compile(
    rf"""(?<![^\s(])(?:'[^']*'|(?:"[^"]*")"""  # a user's text
    rf"|(?:vsodpipe|pip|docker|torchrun|sbatch|srun|dask(?= worker| scheduler)){_COMMAND_LINE}"
    rf"|(?P<options>--[a-z][a-z-]*(?: (?:{_WORD} )?--[a-z][a-z-]*)*(?![\w/=-]|\.\w)"
    rf"(?: {_WORD})?))"
)
_PROSE = frozenset(
    "again alone also and are as does either first for has here instead is names only or then "
    "there to too with without".split()
)
"""Words that continue a sentence, where a value or an argument could stand."""


def translate_message(text: str, command: str) -> str:
    """Return an error or advice of a `command` as a caller of its function needs it.

    The options are those of `command`, or else of any other. Quotations stay as they are.
    """

    def translate_command(match: re.Match[str]) -> str:
        return match[0] if _PROSE & set(match[0].split()) else translate_step(match[0])

    def translate_part(match: re.Match[str]) -> str:
        if not match["options"]:
            return match[0]
        with suppress(KeyError, ValueError):  # no option of ours
            return _format_keywords(match[0], text[match.end() :][:1], command)
        return match[0]

    text = re.sub(rf"(?<=: )vsodpipe{_COMMAND_LINE}", translate_command, text)
    return _PARTS.sub(translate_part, text) if "--" in text else text


def _format_keywords(options: str, following: str, command: str) -> str:
    """Translate consecutive options, each with the word after it, which may be its value."""
    pairs = re.findall(rf"--([a-z-]+)(?: (?!--)({_WORD}))?", options)
    text = ""
    last_name = None
    values: list[Any] = []
    for number, (flag, word) in enumerate(pairs, 1):
        parameter = _find_parameter(flag.replace("-", "_"), command)
        name = to_identifier(flag)
        is_cut_off = number < len(pairs) or following != " "
        is_value = word and word not in _PROSE and (is_cut_off or _is_value(parameter, word))
        if last_name:
            text += ", "
        elif text:
            text += " "
        if is_value and not parameter.is_flag:
            if name == last_name:  # a repeated option is a list
                text = text[: text.rindex(f"{name}=")]
            else:
                values = []
            values.append(_read_value(parameter, word))
            text += f"{name}={values if len(values) > 1 else values[0]!r}"
            last_name = name
            continue
        if not word and following == ":":  # the option begins a message
            text += name
        elif parameter.is_flag:
            text += f"{name}=True"
        else:
            text += f"`{name}`"
        if word:
            text += f" {word}"
        last_name = None if word else name
    return text


def _find_parameter(name: str, command: str) -> Parameter:
    for candidate in (command, *parameters.load_program().commands):
        if name in (declared := parameters.list_parameters(candidate)):
            return declared[name]
    raise KeyError(name)


def _is_value(parameter: Parameter, word: str) -> bool:
    """Return whether a word in the middle of a sentence is the value of the option before it."""
    if not (word.isalpha() and word.islower()):
        return True
    is_choice = f"'{word}'" in str(parameter.annotation)
    return is_choice or word in ("all", "auto", "both", "cpu", "cuda", "dis", "native", "none")


def _read_value(parameter: Parameter, word: str) -> Any:
    (value,) = shlex.split(word) if word[0] in "'\"" else (word,)
    with suppress(ValueError):  # a placeholder, such as N
        return _read_word(parameter, value)
    return value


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
    except ValueError, main.ParserError:  # a sentence, or a command that is no function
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
    parts = list(walk_type(parameter.annotation))
    if parameter.is_number_or_text and re.fullmatch(r"[0-9]*\.?[0-9]+", word):
        return float(word)
    return next((kind(word) for kind in (int, float) if kind in parts), word)
