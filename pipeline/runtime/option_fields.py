"""Reading a dataclass of options by its fields, so that no list of their names is kept by hand."""

from collections.abc import Container, Mapping
from dataclasses import fields
from typing import Any

NONE = "none"
"""In place of a source of masks, maps or attributes: the result is to have none."""

_FLAGS = {
    "container": "--format",
    "network": "--for",
    "maps": "--map",
    "classes": "--class",
    "formats": "--format",
}
"""The options whose flags differ from their names."""


def collect_given(options: object, declaring_class: type) -> dict[str, Any]:
    """Return those fields of `declaring_class` that `options` has set to another than the default.

    The options of a job inherit from several classes, each of which reads only its own fields.
    """
    values = ((field, getattr(options, field.name)) for field in fields(declaring_class))
    return {field.name: value for field, value in values if value not in (None, field.default)}


def inherit_options(
    given: Container[str], recorded: Mapping[str, Any], displaced: Container[str] = ()
) -> dict[str, Any]:
    """Return the `recorded` settings of a result that its update keeps: all that are not `given`.

    This is the one rule for masks, engines and stores; docs/changing.md states it for users.
    `displaced` are settings that contradict a given one, as the preset of another engine does.
    """
    return {k: v for k, v in recorded.items() if k not in given and k not in displaced}


def name_flag(option: str) -> str:
    return _FLAGS.get(option, f"--{option.replace('_', '-')}")


def format_flags(options: Mapping[str, Any]) -> list[object]:
    """Return command-line words. None and False leave a flag out, and a list repeats it."""
    words: list[object] = []
    for option, values in options.items():
        for value in values if isinstance(values, list | tuple) else [values]:
            if value is True:
                words.append(name_flag(option))
            elif value is not None and value is not False:
                words += [name_flag(option), value]
    return words
