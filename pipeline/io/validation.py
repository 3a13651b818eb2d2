"""Checks of the names and texts in untrusted files, which stores and manifests share.

The `check_` functions are pydantic validators: each returns its argument, or raises ValueError.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from pydantic import ValidationError

from vsodpipe.errors import DataError, has_drive
from vsodpipe.io.text import shown

MAX_NAME = 255
"""Maximum length of a name, as in file systems."""

MAX_PATH = 4096
"""Maximum length of a path or any other text."""


def check_plain_text(text: str) -> str:
    """Return `text` if it is a short line of valid UTF-8, else raise ValueError."""
    if len(text) > MAX_PATH:
        raise ValueError(f"{shown(text)} has {len(text)} characters, the limit is {MAX_PATH}")
    if not text.isprintable():
        # file names in other encodings have surrogates, which JSON does not allow
        if re.search("[\0\ud800-\udfff]", text):
            raise ValueError(f"{shown(text)} is not UTF-8 text")
        # control codes, line separators, and marks that change the direction of text
        if re.search("[\x01-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]", text):
            raise ValueError(f"{shown(text)} has control characters")
    return text


def check_single_name(name: str) -> str:
    """Return `name` if it has no path separators, else raise ValueError."""
    if name in ("", ".", "..") or "/" in name or "\\" in name or has_drive(name):
        raise ValueError(f"name {shown(name)} is not one part of a path")
    if len(name) > MAX_NAME:
        raise ValueError(f"name {shown(name)} has {len(name)} characters, the limit is {MAX_NAME}")
    return name


@contextmanager
def valid(subject: str, remedy: str) -> Iterator[None]:
    """Turn a pydantic error into a one-line DataError: `subject`, the first fault, `remedy`."""
    try:
        yield
    except ValidationError as error:
        first, *further = error.errors(include_url=False, include_input=False)
        where = ".".join(map(_format_location, first["loc"])) or "the top"
        rest = f" ({len(further)} more faults)" if further else ""
        raise DataError(f"{subject}: at {where}: {first['msg']}{rest}. {remedy}") from error


def _format_location(step: int | str) -> str:
    """Format one key or index in the location of a pydantic error; unusual keys are quoted."""
    is_plain = isinstance(step, int) or re.fullmatch(r"\w{1,40}", step)
    return str(step) if is_plain else shown(str(step), 40)
