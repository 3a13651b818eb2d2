"""The page that --help prints, and its short form for -h.

Typer shows Python types, such as `<bool>` and `<list[str]>`. This page shows flags without a value,
and a placeholder for each other value: `PATH`, `N`, `NAME`, or the option's own `metavar`. It
follows from the annotations of a command, so a new command needs nothing for it.
"""

import inspect
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from pathlib import Path
from typing import Annotated, Any, Literal, get_args, get_origin

from rich.console import Console
from rich.padding import Padding
from rich.panel import Panel
from rich.table import Table
from rich.text import Text
from typer.core import TyperCommand

from vsodpipe.cli.choices import hide_old_words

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
"""For each command with many options, those that most people need. Its page begins with them."""

MASK_OPTIONS = ("--masks", "--class", "--void", "--skip-void", "--masks-as", "--unlabelled")
"""The options that --help shows together, in this order, even if -h has some as main options."""

IS_SHORT = "vsodpipe.short_help"
"""The key in the `meta` of a context that says whether the user typed -h."""

Row = tuple[str, str]
"""What a user types, and its description."""


class Command(TyperCommand):
    """A command with this help page. Its arguments have upper-case names, also in errors."""

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        for parameter in self.params:
            if _is_argument(parameter):
                parameter.metavar = parameter.metavar or str(parameter.name).upper()

    def format_help(self, ctx: Any, formatter: Any) -> None:
        if ctx.meta.get(IS_SHORT):
            rows = _describe_main_parameters(self)
            print_short_page(self, ctx, self.format_arguments(), rows, "All options and an example")
        else:
            print_page(self, ctx, self.format_arguments(), {})

    def format_arguments(self) -> str:
        """Return the arguments as the usage line shows them."""
        return " ".join(_format_argument(p) for p in self.params if _is_argument(p))


def choose_page(ctx: Any, args: Sequence[str]) -> None:
    """Note in the context whether the `args` ask for the short page."""
    ctx.meta[IS_SHORT] = "-h" in args and "--help" not in args


def print_page(command: Any, ctx: Any, usage: str, sections: Mapping[str, Sequence[Row]]) -> None:
    """Print the help of a command, or of the whole program.

    `usage` follows `[OPTIONS]` in the first line. `sections` come before those of the parameters.
    """
    sections = {**sections, **describe_parameters(command, ctx)}
    width = max(len(term) for rows in sections.values() for term, _ in rows)
    console = Console(markup=False, highlight=False, emoji=False)
    usage = f"Usage: {ctx.command_path} [OPTIONS] {usage}".rstrip()
    console.print(Padding(Text(usage, style="bold"), (1, 1, 0, 1), expand=False))
    console.print(Padding("\n\n".join(_split_paragraphs(command)), 1, expand=False))
    if command.epilog:  # not wrapped, so that it can be copied
        console.print(f" {command.epilog}\n", soft_wrap=True)
    for title, rows in sections.items():
        table = _tabulate_rows(rows, width)
        console.print(Panel(table, title=title, title_align="left", border_style="dim"))


def _describe_main_parameters(command: Command) -> list[Row]:
    """Return the rows of the arguments and the main options."""
    annotations = read_types(command)
    options: dict[str, Any] = {p.opts[0]: p for p in command.params if not _is_argument(p)}
    rows = [
        (_format_argument(argument), _describe_parameter(argument, annotations[str(argument.name)]))
        for argument in filter(_is_argument, command.params)
    ]
    for flag in MAIN_OPTIONS.get(str(command.name), options):
        option = options[flag]
        annotation = annotations[option.name]
        rows.append((_format_option(option, annotation), _describe_parameter(option, annotation)))
    return rows


def print_short_page(command: Any, ctx: Any, usage: str, rows: Sequence[Row], omitted: str) -> None:
    """Print `rows` without frames, so that they fit on one screen.

    `usage` is as in `print_page`, and `omitted` says what only --help shows.
    """
    console = Console(markup=False, highlight=False, emoji=False)
    console.print(f"Usage: {ctx.command_path} [OPTIONS] {usage}".rstrip(), style="bold")
    console.print(_split_paragraphs(command)[0])
    table = _tabulate_rows(rows, max(len(term) for term, _ in rows))
    console.print(Padding(table, (1, 0, 1, 2), expand=False))
    console.print(f"{omitted}: {ctx.command_path} --help")


def _split_paragraphs(command: Any) -> list[str]:
    """Return the paragraphs of a command's description, without the line breaks of its source."""
    return [" ".join(text.split()) for text in inspect.cleandoc(command.help or "").split("\n\n")]


def _tabulate_rows(rows: Sequence[Row], term_width: int) -> Table:
    table = Table.grid(padding=(0, 2))
    table.add_column(style="bold cyan", width=term_width, overflow="fold")
    table.add_column(overflow="fold")
    for row in rows:
        table.add_row(*row)
    return table


def describe_parameters(command: Any, ctx: Any) -> dict[str, list[Row]]:
    """Return the rows of the arguments and options by the titles of their sections."""
    annotations = read_types(command)
    main = MAIN_OPTIONS.get(command.name, ())
    sections: dict[str, list[Row]] = {"Arguments": [], "Main options": [], "Masks": []}
    order = (*main, *MASK_OPTIONS)
    ranks = {flag: rank for rank, flag in enumerate(order)}
    parameters = sorted(command.get_params(ctx), key=lambda p: ranks.get(p.opts[0], len(order)))
    for parameter in parameters:
        if parameter.hidden:
            continue
        annotation = annotations.get(parameter.name)  # --help has none
        if _is_argument(parameter):
            title = "Arguments"
            term = _format_argument(parameter)
        else:
            title = parameter.rich_help_panel or ("Other options" if main else "Options")
            title = "Main options" if parameter.opts[0] in main else title
            title = "Masks" if parameter.opts[0] in MASK_OPTIONS else title
            term = _format_option(parameter, annotation)
        sections.setdefault(title, []).append((term, _describe_parameter(parameter, annotation)))
    titles = sorted(sections, key=lambda title: title == "Other options")
    return {title: sections[title] for title in titles if sections[title]}


def read_types(command: Any) -> dict[str, Any]:
    """Return the type of each parameter of a command.

    They come from its signature: from Python 3.14 on, typer's wrapper has no `__annotations__`.
    """
    parameters = inspect.signature(command.callback, eval_str=True).parameters
    annotations = {name: parameter.annotation for name, parameter in parameters.items()}
    return {
        name: get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation
        for name, annotation in annotations.items()
    }


def _is_argument(parameter: Any) -> bool:
    return parameter.param_type_name == "argument"


def _format_argument(argument: Any) -> str:
    """Return `NAME`, with `...` if it takes several values, in brackets if it is optional."""
    term = argument.metavar + ("" if argument.nargs == 1 else "...")
    return term if argument.required else f"[{term}]"


def _format_option(option: Any, annotation: Any) -> str:
    """Return the spellings of an option, and the placeholder of its value unless it is a flag."""
    spellings = ", ".join(sorted([*option.opts, *option.secondary_opts], key=len, reverse=True))
    if option.is_flag:
        return spellings
    by_type = (PLACEHOLDERS[part] for part in walk_type(annotation) if part in PLACEHOLDERS)
    return f"{spellings} {option.metavar or next(by_type, 'NAME')}"


def _describe_parameter(parameter: Any, annotation: Any) -> str:
    """Return the help text of a parameter, with its choices and its default."""
    text = parameter.help or ""
    has_default = not parameter.required and parameter.default is not None
    if has_default and not isinstance(parameter.default, bool):
        text = f"{text.removesuffix('.')} (default: {parameter.default})."
    if choices := hide_old_words(list_choices(annotation)):
        text += f" Choices: {', '.join(choices)}."
    if parameter.name == "engine":
        from vsodpipe import flows  # imports NumPy, which the other pages do not need

        text += f" Choices: {flows.format_engines()}."
    if parameter.name == "model":
        from vsodpipe import models

        text += f" Built in: {', '.join(models.list_built_in())}."
    if parameter.required and not _is_argument(parameter):  # the usage line shows the arguments
        text += " Required."
    return text


def list_choices(annotation: Any) -> list[str]:
    """Return the values of the `Literal` or enum in an annotation, if it has one."""
    for part in walk_type(annotation):
        if get_origin(part) is Literal:
            return [str(value) for value in get_args(part)]
        if isinstance(part, type) and issubclass(part, Enum):
            return [str(member.value) for member in part]
    return []


def walk_type(annotation: Any) -> Iterator[Any]:
    """Yield a type and all types in it: for `list[Path] | None`, also `list[Path]` and `Path`."""
    yield annotation
    for part in get_args(annotation):
        yield from walk_type(part)
