"""Marks a call from a user's Python program, whose errors and advice name keywords, not options.

All messages are written once, for the shell. `cli/python_calls.py` translates them.
"""

import functools
import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from importlib import import_module
from typing import ParamSpec, TypeVar

from vsodpipe.errors import VsodpipeError

P = ParamSpec("P")
T = TypeVar("T")

translator: ContextVar[Callable[[str], str]] = ContextVar("translator", default=str)
"""What a `Reporter` that is created now does to its messages."""


@contextmanager
def translate_messages(translate: Callable[[str], str]) -> Iterator[None]:
    """Apply `translate` to the error of the block, and to what its new reporters print."""
    token = translator.set(translate)
    try:
        yield
    except VsodpipeError as error:
        error.args = tuple(translate(arg) if isinstance(arg, str) else arg for arg in error.args)
        raise
    finally:
        translator.reset(token)


def name_keywords(
    command: str, *, advises_command: bool = False, **renamed: str
) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Decorate a public function whose messages may name options of `command`.

    An option becomes a keyword if the function has it, perhaps `renamed`, or if the messages advise
    to run that command. Calls from within the package are left alone, since commands make them too.
    """

    def decorate(function: Callable[P, T]) -> Callable[P, T]:
        def translate(text: str) -> str:
            if "--" not in text:  # the declarations of the commands are slow to import
                return text
            own = {name: name for name in inspect.signature(function).parameters} | renamed
            calls = import_module("vsodpipe.cli.python_calls")
            return str(calls.translate_options(text, command, None if advises_command else own))

        @functools.wraps(function)
        def call(*arguments: P.args, **keywords: P.kwargs) -> T:
            if sys._getframe(1).f_globals.get("__name__", "").startswith("vsodpipe."):
                return function(*arguments, **keywords)
            with translate_messages(translate):
                return function(*arguments, **keywords)

        return call

    return decorate
