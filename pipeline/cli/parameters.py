"""The parameters of the commands, read from their declarations, for Python and HTTP.

Both translate a call to a command line, so they run the same commands as a shell does.
"""

import inspect
import keyword
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, get_args, get_origin, get_type_hints

import typer

from vsodpipe.cli import main  # noqa: F401  (main registers the commands)
from vsodpipe.cli.app import app
from vsodpipe.cli.parameter_types import walk_type

REQUIRED = inspect.Parameter.empty
"""The default of a parameter that has none."""


@dataclass(frozen=True)
class Parameter:
    """An argument or option of a command."""

    name: str
    """Its name in the command's function, such as `container` for --format."""
    flag: str | None
    """How an option is spelled; None for an argument."""
    annotation: Any
    default: Any
    help: str
    minimum: float | None
    maximum: float | None

    @property
    def is_list(self) -> bool:
        """Whether it takes several values."""
        return any(get_origin(part) is list for part in walk_type(self.annotation))

    @property
    def is_flag(self) -> bool:
        """Whether it takes no value on the command line."""
        return bool in walk_type(self.annotation)

    @property
    def is_number_or_text(self) -> bool:
        """Whether it takes either. The parser knows no such type, so it is declared as text."""
        return self.name == "hold_out"

    @property
    def is_text(self) -> bool:
        """Whether it takes any text or path, rather than a number or one of some choices."""
        return any(part is str or part is Path for part in walk_type(self.annotation))


@cache
def load_program() -> Any:
    """Return the parser of the command line; its `commands` are by name."""
    return typer.main.get_command(app)


def get_json_name(parameter: Any) -> str:
    """Return the name in JSON and Python of a parser's parameter: max_side for --max-side."""
    longs = [word for word in parameter.opts if word.startswith("--")]
    return str(longs[0][2:].replace("-", "_") if longs else parameter.name)


def to_identifier(name: str) -> str:
    """Return the Python name of a command or option: `pseudo_labels`, `import_`, `with_`."""
    return f"{name}_" if keyword.iskeyword(name) else name.replace("-", "_")


@cache
def list_parameters(command_name: str) -> dict[str, Parameter]:
    """Return all parameters of a command by their JSON name."""
    command = load_program().commands[command_name]
    function = inspect.unwrap(command.callback)
    hints = get_type_hints(function, include_extras=True)
    signature = inspect.signature(function).parameters
    parameters = {}
    for parameter in command.params:
        if parameter.name not in signature:  # --help, --server
            continue
        annotation, declaration = get_args(hints[parameter.name])
        json_name = get_json_name(parameter)
        is_option = parameter.param_type_name == "option"
        parameters[json_name] = Parameter(
            name=parameter.name,
            flag=f"--{json_name.replace('_', '-')}" if is_option else None,
            annotation=annotation,
            default=signature[parameter.name].default,
            help=declaration.help or "",
            minimum=declaration.min,
            maximum=declaration.max,
        )
    return parameters


def format_command_line(command_name: str, values: Mapping[str, Any]) -> list[str]:
    """Return the words after `vsodpipe`: options as `--name=value`, then `--` and the arguments.

    `values` are by JSON name. None and False leave an option out.
    """
    options = []
    arguments = []
    for json_name, parameter in list_parameters(command_name).items():
        value = values.get(json_name)
        items = value if isinstance(value, list) else [value]
        if value is None or value is False:
            continue
        if parameter.flag is None:
            arguments += [str(item) for item in items]
        elif value is True:
            options.append(parameter.flag)
        else:
            options += [f"{parameter.flag}={item}" for item in items]
    return [command_name, *options, "--", *arguments]
