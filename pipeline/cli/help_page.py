"""What typer's help pages show: the sections, the placeholders of values, and the choices.

All follows from the annotations of a command, so a new command needs nothing for it.
"""

import re
import sys
from copy import copy
from pathlib import Path
from typing import Any

from typer.core import TyperCommand

from vsodpipe.cli.parameter_types import list_choices, read_types, walk_type

PLACEHOLDERS = {Path: "PATH", int: "N", float: "NUMBER"}
"""Type of a value -> its placeholder. Strings and fixed choices are a NAME."""

MAIN_OPTIONS = {
    "import": ("--own", "--stride", "--remove", "--masks", "--class"),
    "flow": ("--engine", "--weights", "--max-side", "--format", "--out", "--force"),
    "manifest": ("--name", "--hold-out", "--video", "--where", "--check"),
    "train": ("--manifest", "--run", "--stage", "--set", "--init", "--device"),
    "test": ("--checkpoint", "--manifest", "--dataset", "--out", "--device"),
    "eval": ("--manifest", "--truth", "--protocol", "--format", "--metric", "--compare"),
    "report": ("--manifest", "--out", "--protocol", "--quoted"),
    "pack": ("--out", "--engine", "--size", "--compression", "--masks"),
    "predict": ("--checkpoint", "--out", "--write", "--network", "--device"),
    "run": ("--network", "--with", "--engine", "--set", "--out", "--dry-run"),
    "pseudo-labels": ("--checkpoint", "--manifest", "--out", "--task"),
    "stats": ("--sort", "--preview", "--csv"),
}
"""For each command with many options, those that most people need. -h shows only these."""

MASK_OPTIONS = ("--masks", "--class", "--void", "--skip-void", "--masks-as", "--unlabelled")
"""The options that --help shows together, in this order, even if -h has some as main options."""

_OTHER_OPTIONS = "Other options"
_IS_SHORT = "vsodpipe.short_help"
"""The key in the `meta` of a context that says whether the user typed -h."""


class Command(TyperCommand):
    """A command with this help. Its arguments have upper-case names, also in errors."""

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        for parameter in self.params:
            if is_argument(parameter):
                parameter.metavar = parameter.metavar or str(parameter.name).upper()

    def get_help_option_names(self, ctx: Any) -> list[str]:
        # Typer keeps the names of the first context, which in a Python call has no program.
        return ["-h", "--help"]

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        ctx.meta[_IS_SHORT] = "--help" not in args
        return super().parse_args(ctx, args)

    def format_help(self, ctx: Any, formatter: Any) -> None:
        page = copy(self)
        page.help = re.sub(r"(?<=.)\n(?=.)", " ", self.help or "")  # typer keeps line breaks
        page.params = describe_parameters(self)
        if ctx.meta.get(_IS_SHORT) and (main := MAIN_OPTIONS.get(str(self.name))):
            page.params = [p for p in page.params if is_argument(p) or p.opts[0] in main]
            page.epilog = f"All options and an example: {ctx.command_path} --help"
        clear_flag_placeholders(page, ctx)
        TyperCommand.format_help(page, ctx, formatter)


def clear_flag_placeholders(command: Any, ctx: Any) -> None:
    """Keep typer from showing `<bool>` behind flags, which take nothing, its own included."""
    for parameter in command.get_params(ctx):
        if not is_argument(parameter) and parameter.is_flag:
            parameter.metavar = ""


def describe_parameters(command: Any) -> list[Any]:
    """Return copies of a command's parameters as its help shows them, and in that order."""
    types = read_types(command)
    main = MAIN_OPTIONS.get(command.name, ())
    parameters = [copy(parameter) for parameter in command.params]
    for parameter in parameters:
        parameter.help = _add_choices(parameter, types[parameter.name])
        if not is_argument(parameter):
            parameter.metavar = _choose_placeholder(parameter, types[parameter.name])
            parameter.rich_help_panel = _choose_section(parameter, main)
    ranks = {flag: rank for rank, flag in enumerate((*main, *MASK_OPTIONS))}
    parameters.sort(key=lambda parameter: ranks.get(parameter.opts[0], sys.maxsize))
    return sorted(parameters, key=lambda parameter: parameter.rich_help_panel == _OTHER_OPTIONS)


def is_argument(parameter: Any) -> bool:
    """Return whether a parameter is given by its position, and not as an option."""
    return parameter.param_type_name == "argument"


def _choose_section(option: Any, main: tuple[str, ...]) -> str | None:
    """Return the title of an option's section; None for the first one."""
    if option.opts[0] in MASK_OPTIONS:
        return "Masks"
    if option.opts[0] in main:
        return None
    return option.rich_help_panel or (_OTHER_OPTIONS if main else None)


def _choose_placeholder(option: Any, annotation: Any) -> str:
    """Return what follows an option: nothing for a flag."""
    if option.is_flag:
        return ""
    by_type = (PLACEHOLDERS[part] for part in walk_type(annotation) if part in PLACEHOLDERS)
    return option.metavar or next(by_type, "NAME")


def _add_choices(parameter: Any, annotation: Any) -> str:
    """Return the help text of a parameter, with the names that it takes."""
    text = parameter.help or ""
    if choices := list_choices(annotation):
        text += f" Choices: {', '.join(choices)}."
    if parameter.name == "engine":
        from vsodpipe import flows  # imports NumPy, which the other pages do not need

        text += f" Choices: {flows.format_engines()}."
    if parameter.name == "model":
        from vsodpipe import models

        text += f" Built in: {', '.join(models.list_built_in())}."
    return text
