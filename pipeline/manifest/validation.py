"""Safety checks for untrusted manifests, which `schema.py` applies while reading.

`parse_json` limits the memory that a file can take. The `check_` functions are pydantic validators
for texts, paths and names: each returns its argument, or raises ValueError.
"""

import json
from collections import Counter
from typing import Any

from pydantic import AfterValidator

from vsodpipe.io.text import shown

MAX_KEYS = 1000
"""Maximum keys per object; flow metadata has about twenty."""

_MIN_CHARS_PER_VALUE = 6
"""Minimum characters per JSON value: `[[],[],...` would take forty times its size in memory."""

_MAX_UNCHECKED_CHARS = 2**20
"""Texts up to this length are exempt from that minimum."""


def parse_json(text: str) -> Any:
    """Parse the JSON in `text`.

    Raises ValueError (or RecursionError) for invalid JSON, duplicate keys, NaN and infinity, and
    input that would take too much memory.
    """
    if not text or text.isspace():
        raise ValueError("it is empty")
    value_count = sum(text.count(mark) for mark in ",[{")
    if len(text) > _MAX_UNCHECKED_CHARS and value_count * _MIN_CHARS_PER_VALUE > len(text):
        raise ValueError(f"{value_count} values in {len(text)} characters are not a list of files")
    return json.loads(text, object_pairs_hook=_parse_object, parse_constant=_reject_constant)


def _parse_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build the dict of a JSON object. Raises ValueError for too many or duplicate keys."""
    if len(pairs) > MAX_KEYS:
        raise ValueError(f"an object of {len(pairs)} keys")
    values = dict(pairs)
    if len(values) < len(pairs):
        repeated_key = next(key for i, (key, _) in enumerate(pairs) if key in dict(pairs[:i]))
        raise ValueError(f"key {shown(repeated_key)} appears twice in one object")
    return values


def _reject_constant(text: str) -> Any:
    raise ValueError(f"{text} is not a valid number")


def check_inside_root(path: str) -> str:
    """Return `path` if it stays inside its root, else raise ValueError."""
    parts = path.split("/")
    is_absolute_or_empty = not parts[0] or not path.strip("./")
    if is_absolute_or_empty or ".." in parts or ":" in parts[0] or "\\" in path:
        raise ValueError(f"path {shown(path)} leaves the manifest's root")
    return path


def require_unique(key: str) -> AfterValidator:
    """Return a validator that refuses a tuple if two items are equal in the attribute `key`."""

    def check(items: tuple[Any, ...]) -> tuple[Any, ...]:
        counts = Counter(getattr(item, key) for item in items)
        name, count = counts.most_common(1)[0]
        if count > 1:
            raise ValueError(f"{key} {shown(name)} appears {count} times")
        return items

    return AfterValidator(check)
