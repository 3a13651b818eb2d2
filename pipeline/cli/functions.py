"""Commands as Python functions, built from their declarations; `vsodpipe.commands` has them."""

import inspect
import json
import re
import textwrap
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import typer

from vsodpipe.cli import main, parameters, python_calls, python_values
from vsodpipe.cli.app import format_json, outcome_receiver
from vsodpipe.cli.parameters import REQUIRED, Parameter, to_identifier
from vsodpipe.cli.result import Result
from vsodpipe.errors import Interrupted, UsageError, VsodpipeError, unknown, unwritable
from vsodpipe.runtime.global_state import hide_main_script, keep_global_state
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter, translator

DOCSTRING_WIDTH = 96
"""Columns of a docstring, without its indentation."""
_OUTPUT_PARAMETERS = ("as_json", "form")
"""Parameters that choose how a result is printed; a function returns it instead."""
_RUN_NETWORKS = ("train", "run", "demo", "pseudo-labels", "test", "export", "inspect", "download")
"""The commands that seed the global generators, or draw from them, and choose thread counts.

Nothing is restored after any other command: that would undo the effects of the caller's own code.
"""
_FLAG = re.compile(r"(?<![\w-])--([a-z][a-z-]*)")


class _TypeText(str):
    """An annotation that `help()` shows without quotes."""

    __repr__ = str.__str__


def build_functions() -> dict[str, Callable[..., Any]]:
    """Return a function for each command that has a result, by its Python name."""
    program = parameters.load_program()
    names = [n for n in program.list_commands(None) if "json" in parameters.list_parameters(n)]
    return {to_identifier(name): _build_function(name) for name in names}


def _list_keywords(command: str) -> dict[str, Parameter]:
    """Return the parameters of a command by their Python names."""
    return {
        to_identifier(json_name): parameter
        for json_name, parameter in parameters.list_parameters(command).items()
        if parameter.name not in _OUTPUT_PARAMETERS
    }


def _build_function(command: str) -> Callable[..., Any]:
    declared = _list_keywords(command)

    def run_command(*arguments: Any, **options: Any) -> Any:
        with _translate_messages(command), _explain_parser_errors(command, declared):
            values = _bind_values(declared, arguments, options)
            return _run(parameters.format_command_line(command, {**values, "json": True}))

    run_command.__name__ = run_command.__qualname__ = to_identifier(command)
    run_command.__module__ = "vsodpipe.commands"
    run_command.__doc__ = _write_docstring(command, declared)
    run_command.__signature__ = _build_signature(declared)  # type: ignore[attr-defined]
    return run_command


# calling


def parse_call(
    command: str, arguments: Iterable[Any], options: Mapping[str, Any]
) -> dict[str, Any]:
    """Check a call of a command without running it; return the value of each of its parameters."""
    declared = _list_keywords(command)
    with _translate_messages(command), _explain_parser_errors(command, declared):
        values = _bind_values(declared, arguments, options)
        _, *words = parameters.format_command_line(command, values)
        with parameters.load_program().commands[command].make_context(command, words) as context:
            return dict(context.params)


def call_job(command: str, job: Callable[[Reporter], Outcome], quiet: bool) -> Any:
    """Run a job in this process, with the output, result and errors of a command's function."""
    with _translate_messages(command), _translate_job_errors():
        reporter = Reporter(quiet)
        with reporter.hold_remarks():
            return _report_outcome(job(reporter), reporter)


@contextmanager
def _translate_messages(command: str) -> Iterator[None]:
    """Translate the error of the block for Python, and what its new reporters print."""
    translate = partial(python_calls.translate_message, command=command)
    token = translator.set(translate)
    try:
        yield
    except VsodpipeError as error:
        error.args = tuple(translate(arg) if isinstance(arg, str) else arg for arg in error.args)
        raise
    finally:
        translator.reset(token)


@contextmanager
def _explain_parser_errors(command: str, declared: Mapping[str, Parameter]) -> Iterator[None]:
    try:
        yield
    except main.ParserError as error:
        reason = error.format_message().replace("Value error, ", "")  # type: ignore[attr-defined]
        reason = _spell_as_keywords(reason, declared).rstrip(".")
        manual = f"help(vsodpipe.commands.{to_identifier(command)})"
        raise UsageError(f"{reason}. See: {manual}") from None


def _bind_values(
    declared: Mapping[str, Parameter], arguments: Iterable[Any], options: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the values of a call by their JSON names. Raises UsageError."""
    for name in options.keys() - declared.keys():
        raise unknown("keyword", name, declared)
    remaining = []
    for argument in arguments:
        items = python_values.list_items(argument)
        if not items:  # such as a glob without matches, which must not mean all datasets
            raise UsageError("expected at least one name or path, got an empty list.")
        remaining += items
    values = dict(options)
    for name, parameter in declared.items():
        if parameter.flag is None and remaining:
            if name in values:
                raise UsageError(f"{name}: got it both by position and by keyword. Remove one.")
            count = len(remaining) if parameter.is_list else 1
            values[name] = remaining[:count] if parameter.is_list else remaining[0]
            del remaining[:count]
    if remaining:
        raise UsageError(f"unexpected argument {remaining[0]!r}. Pass options by keyword.")
    return {
        name.removesuffix("_"): python_values.convert_value(name, declared[name], value)
        for name, value in values.items()
        if value is not None
    }


def _run(words: list[str]) -> Any:
    """Run a command line that has --json; return what it would print."""
    program = parameters.load_program()
    results: list[Any] = []

    def receive(outcome: Outcome, reporter: Reporter) -> None:
        results.append(_report_outcome(outcome, reporter))

    token = outcome_receiver.set(receive)
    try:
        with (
            _translate_job_errors(),
            hide_main_script() if words[0] in _RUN_NETWORKS else nullcontext(),
            keep_global_state() if words[0] in _RUN_NETWORKS else nullcontext(),
            program.make_context("vsodpipe", words) as context,
        ):
            program.invoke(context)
    except typer.Exit:  # an exit code that repeats the result, such as weights that do not load
        pass
    finally:
        outcome_receiver.reset(token)
    return results[-1] if results else None


def _report_outcome(outcome: Outcome, reporter: Reporter) -> Any:
    """Print the summary of a job, with its commands as Python calls, and return its result."""
    value = json.loads(format_json(outcome.value))
    *lines, next_step = map(python_calls.translate_step, (*outcome.lines, outcome.next))
    replace(outcome, lines=tuple(lines), next=next_step).print_summary(reporter)
    outcome.raise_fault()
    return Result(value, outcome.shown) if isinstance(value, dict) else value


@contextmanager
def _translate_job_errors() -> Iterator[None]:
    try:
        yield
    except Interrupted as error:  # so that `except VsodpipeError` does not swallow Ctrl-C
        Reporter().say(str(error))
        raise KeyboardInterrupt from error
    except OSError as error:
        error_class = type(unwritable("", error))
        cause = f"{error.filename or 'a file'}: {error.strerror or error}."
        raise error_class(" ".join([cause, *getattr(error, "__notes__", ())])) from error
    except RuntimeError as error:
        if message := main.explain_device_error(error):
            raise VsodpipeError(message) from error
        raise


# describing


def _build_signature(declared: Mapping[str, Parameter]) -> inspect.Signature:
    """Return the signature: arguments by position, options by keyword."""
    entries: list[inspect.Parameter] = []
    for name, parameter in declared.items():
        is_variadic = parameter.flag is None and parameter.is_list
        is_path = isinstance(parameter.default, Path)
        default = str(parameter.default) if is_path else parameter.default
        is_first = not entries and parameter.flag is None
        takes_list = parameter.is_list or (is_first and "more" in declared)
        annotation = python_values.format_type(parameter, is_list=takes_list)
        if default is None and not is_variadic:
            annotation += " | None"
        entry = inspect.Parameter(
            name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=_TypeText(annotation)
        )
        if is_variadic:
            entry = entry.replace(kind=entry.VAR_POSITIONAL, default=REQUIRED)
        elif parameter.flag is None:
            entry = entry.replace(kind=entry.POSITIONAL_OR_KEYWORD)
        entries.append(entry)
    return inspect.Signature(entries, return_annotation=_TypeText("dict[str, Any]"))


def _write_docstring(command: str, declared: Mapping[str, Parameter]) -> str:
    summary = " ".join(parameters.load_program().commands[command].help.split())
    lines = [*textwrap.wrap(summary, DOCSTRING_WIDTH - len('"""')), "", "Args:"]
    for name, parameter in declared.items():
        text = _spell_as_keywords(parameter.help, declared).replace("; repeatable", "; or a list")
        lines += textwrap.wrap(
            f"{name}: {text}", DOCSTRING_WIDTH, initial_indent=" " * 4, subsequent_indent=" " * 8
        )
    lines += ["", f"Returns what `vsodpipe {command} --json` prints. Raises VsodpipeError."]
    return "\n".join(lines)


def _spell_as_keywords(text: str, declared: Mapping[str, Parameter]) -> str:
    """Replace the command's own flags in `text` with their keywords: max_side for --max-side."""

    def spell(match: re.Match[str]) -> str:
        name = to_identifier(match[1])
        return name if name in declared else match[0]

    return _FLAG.sub(spell, text)
