"""The Python values that the functions of `vsodpipe.commands` take, as words of a command line."""

import os
import sys
from collections.abc import Iterable, Mapping
from numbers import Integral, Real
from typing import Any

from vsodpipe.cli.parameter_types import list_choices, walk_type
from vsodpipe.cli.parameters import Parameter
from vsodpipe.errors import UsageError

_PAIRS = {"assignments": "Mapping[str, Any]", "weight": "Mapping[str, float]"}
_NAMED_PATHS = "Mapping[str, str | Path]"
_COMMA_LISTS = ("device", "write")
"""Parameters whose one word may list several values."""
_MAY_BE_EMPTY = ("assignments", "init", "weight")
"""Repeatable parameters that take an empty list; elsewhere, none would select everything."""


def convert_value(name: str, parameter: Parameter, value: Any) -> bool | list[str]:
    """Return whether a flag is set, or the words of another parameter. Raises UsageError."""
    plain = _spell_compound(parameter, _unwrap_scalar(value))
    if parameter.is_flag:
        if isinstance(plain, bool):
            return plain
    else:
        items = list_items(plain) if parameter.is_list else [plain]
        if all(map(_is_word, items)) and (items or parameter.name in _MAY_BE_EMPTY):
            return [os.fspath(i) if isinstance(i, os.PathLike) else str(i) for i in items]
    expected = format_type(parameter, is_list=parameter.is_list)
    raise UsageError(f"{name}: expected {expected}, got {value!r}. {parameter.help}")


def list_items(value: Any) -> list[Any]:
    """Return the items of a list, tuple or generator; anything else is one item."""
    is_several = isinstance(value, Iterable) and not isinstance(value, (str, bytes, Mapping))
    return list(value) if is_several else [value]


def format_type(parameter: Parameter, *, is_list: bool) -> str:
    """Return the type of a parameter as source code; where a list fits, one value does too."""
    parts = list(walk_type(parameter.annotation))
    plain_types = (kind.__name__ for kind in (bool, int, float) if kind in parts)
    text = next(plain_types, "str | Path")
    if choices := list_choices(parameter.annotation):
        text = f"Literal{choices}"
    if _is_size(parameter):
        return "tuple[int, int] | int | str"
    if parameter.is_number_or_text:
        return "float | str"
    if parameter.name in _COMMA_LISTS:
        return "str | Iterable[str]"
    text = f"{text} | Iterable[{text}]" if is_list else text
    mapping = _find_mapping_type(parameter)
    return f"{text} | {mapping}" if mapping else text


def _is_size(parameter: Parameter) -> bool:
    return parameter.name == "size" and parameter.is_text


def _is_word(item: Any) -> bool:
    return isinstance(item, (str, os.PathLike, Real)) and not isinstance(item, bool)


def _find_mapping_type(parameter: Parameter) -> str | None:
    """Return the type of a dict for a parameter that takes KEY=VALUE; None for any other."""
    is_named_paths = parameter.name == "checkpoint" and parameter.is_list
    return _NAMED_PATHS if is_named_paths else _PAIRS.get(parameter.name)


def _unwrap_scalar(value: Any) -> Any:
    """Return a scalar of numpy or torch as one of Python, and a torch device by its name."""
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.device):
        return str(value)
    return value.item() if getattr(value, "ndim", None) == 0 else value


def _spell_compound(parameter: Parameter, value: Any) -> Any:
    """Return a size, a dict or a list for one word as the shell has it; else `value`."""
    if isinstance(value, Mapping) and parameter.name == "assignments":
        from vsodpipe.models.recipe_toml import list_assignments  # too slow for --help

        return list_assignments(value)
    if isinstance(value, Mapping) and _find_mapping_type(parameter):
        return [f"{key}={_unwrap_scalar(item)}" for key, item in value.items()]
    if not (_is_size(parameter) or parameter.name in _COMMA_LISTS) or isinstance(value, set):
        return value
    items = [_unwrap_scalar(item) for item in list_items(value)]
    if _is_size(parameter):
        is_pair = len(items) == 2 and all(isinstance(side, Integral) for side in items)
        return f"{items[0]}x{items[1]}" if is_pair else value
    return ",".join(items) if items and all(isinstance(item, str) for item in items) else value
