"""Marks a call from a user's Python program, whose errors and advice name keywords, not flags.

A message that the library can show writes its options with `spell_options` or `name_option`.
Messages of the commands alone have plain flags, which `cli/python_calls.py` translates.
"""

import functools
import inspect
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from vsodpipe.errors import shell

_find_keyword: ContextVar[Callable[[str], str | None]] = ContextVar(
    "find_keyword", default=lambda option: None
)
"""Gives the keyword of an option in the running call; None if only its flag helps the caller."""


def spell_options(**options: object) -> str:
    """Return options as the caller writes them: `--max-side 480`, or `max_side=480` in Python.

    The keywords are those of `vsodpipe.commands`. True is a flag alone, and a list repeats a flag.
    The text depends on the running call, so it belongs in no constant, hash or command line.
    Other threads get flags, unless they run in a copy of the context.
    """
    find_keyword = _find_keyword.get()
    if all(map(find_keyword, options)):
        return ", ".join(f"{find_keyword(option)}={value!r}" for option, value in options.items())
    words: list[object] = []
    for option, values in options.items():
        for value in values if isinstance(values, list) else [values]:
            words += [_format_flag(option)] if value is True else [_format_flag(option), value]
    return shell(*words)


def name_option(option: str) -> str:
    """Return the name of an option without a value: its flag, or its keyword in Python."""
    keyword = _find_keyword.get()(option)
    return f"`{keyword}`" if keyword else _format_flag(option)


def _format_flag(option: str) -> str:
    return f"--{option.removesuffix('_').replace('_', '-')}"


@contextmanager
def use_keywords(find_keyword: Callable[[str], str | None] = str) -> Iterator[None]:
    """Let the messages of the block name keywords; by default, for all options."""
    token = _find_keyword.set(find_keyword)
    try:
        yield
    finally:
        _find_keyword.reset(token)


def keep_keywords[T](items: Iterator[T]) -> Generator[T]:
    """Return the lazy result of the running call, whose later messages name its keywords too."""
    find_keyword = _find_keyword.get()

    def take_item() -> T:
        with use_keywords(find_keyword):
            return next(items)

    def yield_items() -> Generator[T]:
        try:
            while True:
                yield take_item()
        except StopIteration:
            return
        finally:
            if isinstance(items, Generator):
                items.close()

    return yield_items()


def name_keywords[**P, T](
    *, advises_command: bool = False, **renamed: str
) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Decorate a public function whose messages may name options.

    An option becomes a keyword if the function has it, perhaps `renamed`, or if the messages advise
    to run a command. Calls from within the package are left alone, since commands make them too.
    """

    def decorate(function: Callable[P, T]) -> Callable[P, T]:
        keywords = {name: name for name in inspect.signature(function).parameters} | renamed

        def find_keyword(option: str) -> str | None:
            return option if advises_command else keywords.get(option)

        @functools.wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> T:
            if sys._getframe(1).f_globals.get("__name__", "").startswith("vsodpipe."):
                return function(*args, **kwargs)
            with use_keywords(find_keyword):
                return function(*args, **kwargs)

        return call

    return decorate
