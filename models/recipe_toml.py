"""Convert frozen dataclasses to nested values and TOML, and back; apply `key=value` changes.

Unknown keys and wrong types raise UsageError with a suggestion.
"""

import ast
import copy
import inspect
import json
import os
import re
import tomllib
import types
import typing
from collections.abc import Iterable, Mapping
from dataclasses import MISSING, asdict, fields, is_dataclass, replace
from typing import Any, Literal, TypeVar

from vsodpipe.errors import UsageError, names_of, unknown
from vsodpipe.runtime.python_call import name_option

R = TypeVar("R")


def to_dict(recipe: Any) -> dict[str, Any]:
    """Return `recipe` as nested dictionaries, lists and numbers, ready for TOML or JSON."""
    values: dict[str, Any] = json.loads(json.dumps(asdict(recipe)))  # no tuples
    return values


def from_dict(kind: type[R], values: Mapping[str, Any], where: str = "") -> R:
    """Build dataclass `kind` from `values` as of `to_dict`. Raises UsageError for wrong ones.

    `where` is the prefix of the keys in error messages, such as `network.`.
    """
    hints = typing.get_type_hints(kind)
    kinds = {f.name: hints[f.name] for f in fields(kind)}  # type: ignore[arg-type]
    for key in values:
        if key not in kinds:
            raise unknown("recipe key", where + key, (where + k for k in kinds))
    for field in fields(kind):  # type: ignore[arg-type]
        required = field.default is MISSING and field.default_factory is MISSING
        if required and field.name not in values:
            raise UsageError(f"recipe key {where}{field.name} is missing.")
    return kind(**{k: _convert_value(kinds[k], v, where + k) for k, v in values.items()})


def update(recipe: R, values: Mapping[str, Any], where: str = "") -> R:
    """Return `recipe` with the nested `values` of a TOML file. Raises UsageError for wrong ones."""
    current = {field.name: getattr(recipe, field.name) for field in fields(recipe)}  # type: ignore[arg-type]
    for key, value in values.items():
        inner = current.get(key)
        is_part = is_dataclass(inner) and isinstance(value, Mapping)
        current[key] = update(inner, value, f"{where}{key}.") if is_part else value
    return from_dict(type(recipe), current, where)


def override(recipe: R, assignments: Iterable[str]) -> R:
    """Return `recipe` with `key.sub=value` applied; values are TOML (`[384, 640]`) or a bare word.

    Keys that depend on each other are checked after the last assignment, so they can be given in
    any order. Raises UsageError for unknown keys and wrong types.
    """
    return _check_recipe(apply_assignments(recipe, assignments))


def apply_assignments(recipe: R, assignments: Iterable[str]) -> R:
    """Like `override`, but check only names and types, and not whether the values fit together."""
    for text in assignments:
        key, sep, raw = text.partition("=")
        if not sep:
            raise UsageError(
                f"{name_option('set')} {text!r}: expected key=value, for example optim.lr=1e-4."
            )
        key = key.strip()
        change = _nest_change(recipe, key.split("."), _parse_value(raw.strip()), key)
        recipe = _apply_change(recipe, change, "")
    return recipe


def _apply_change(recipe: R, change: Mapping[str, Any], where: str) -> R:
    """Return a copy of `recipe` with one nested value, of which only the type is checked."""
    ((key, value),) = change.items()
    names = [field.name for field in fields(recipe)]  # type: ignore[arg-type]
    if key not in names:
        groups = [name for name in names if is_dataclass(getattr(recipe, name))]
        if meant := [f"{where}{g}.{key}" for g in groups if key in vars(getattr(recipe, g))]:
            raise UsageError(
                f"unknown recipe key {where + key!r}. Did you mean {' or '.join(meant)}?"
            )
        raise unknown("recipe key", where + key, (where + name for name in names))
    if is_dataclass(part := getattr(recipe, key)):
        value = _apply_change(part, value, f"{where}{key}.")
    else:
        value = _convert_value(typing.get_type_hints(type(recipe))[key], value, where + key)
    changed = copy.copy(recipe)
    object.__setattr__(changed, key, value)  # `replace` would run `__post_init__`
    return changed


def _check_recipe(recipe: R) -> R:
    """Build `recipe` and its parts again, which raises UsageError for values that do not fit."""
    values = {field.name: getattr(recipe, field.name) for field in fields(recipe)}  # type: ignore[arg-type]
    parts = {key: _check_recipe(value) for key, value in values.items() if is_dataclass(value)}
    return replace(recipe, **parts)  # type: ignore[type-var]


def list_assignments(settings: Any) -> list[str]:
    """Return changes of a recipe as `override` takes them: texts, or a mapping of keys to values.

    A mapping may be nested, as in `{"optim": {"lr": 1e-4}}`. Raises UsageError for anything else.
    """
    if not isinstance(settings, Mapping):
        return names_of("settings", settings, '["optim.lr=1e-4"], or a dict')
    assignments = []
    for key, value in settings.items():
        if not isinstance(key, str) or "=" in key:
            raise UsageError(f"recipe key {key!r}: expected a name, such as 'optim.lr'.")
        if isinstance(value, Mapping) and value:
            assignments += list_assignments({f"{key}.{inner}": v for inner, v in value.items()})
        else:
            assignments.append(f"{key}={_format_value(_simplify_value(key, value))}")
    return assignments


def _simplify_value(key: str, value: Any) -> Any:
    """Return a value in Python's own types, also if it is a path, an array or a tensor."""
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if hasattr(value, "tolist"):
        return value.tolist()
    if isinstance(value, list | tuple):
        return [_simplify_value(key, item) for item in value]
    if not isinstance(value, str | int | float | None) and value != {}:
        raise UsageError(f"recipe key {key}: expected a number, text or list, got {value!r}.")
    return value


def to_toml(recipe: Any, *, explain: bool = False) -> str:
    """Return `recipe` as TOML text; `tomllib` and `from_dict` read it back to an equal recipe.

    `recipe` is a dataclass or a dictionary of them. `explain` adds a comment above each key.
    """
    return "\n".join(_format_table(recipe, "", explain)).strip() + "\n"


def _format_table(table: Any, prefix: str, explain: bool) -> list[str]:
    notes = read_field_docs(type(table)) if explain and is_dataclass(table) else {}
    if is_dataclass(table):
        table = {field.name: getattr(table, field.name) for field in fields(table)}
    lines = []
    groups = []
    for key, value in table.items():
        note = [f"# {notes[key]}"] if key in notes else []
        if is_dataclass(value) or isinstance(value, dict):
            name = f"{prefix}{_format_key(key)}"
            groups += ["", *note, f"[{name}]", *_format_table(value, f"{name}.", explain)]
        else:
            lines += [*note, f"{_format_key(key)} = {_format_value(value)}"]
    return lines + groups


def read_field_docs(kind: type) -> dict[str, str]:
    """Return the docstrings of the fields of a dataclass."""
    parent = kind.__mro__[1]
    notes = {} if parent is object else read_field_docs(parent)
    try:
        body = ast.parse(inspect.getsource(kind)).body[0]
    except OSError:  # generated from the arguments of a class
        return notes
    assert isinstance(body, ast.ClassDef)
    for assignment, node in zip(body.body, body.body[1:], strict=False):
        text = node.value if isinstance(node, ast.Expr) else None
        if isinstance(assignment, ast.AnnAssign) and isinstance(text, ast.Constant):
            assert isinstance(assignment.target, ast.Name)
            notes[assignment.target.id] = " ".join(str(text.value).split())
    return notes


def _format_key(key: str) -> str:
    return key if re.fullmatch("[A-Za-z0-9_-]+", key) else _format_value(key)


def _format_value(value: Any) -> str:
    if value is None:
        return '"none"'  # TOML has no null; _convert_value reads it back
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
    if isinstance(value, list | tuple):
        return "[" + ", ".join(_format_value(v) for v in value) + "]"
    return repr(value)


def _parse_value(raw: str) -> Any:
    try:
        return tomllib.loads(f"x = {raw}")["x"]
    except (ValueError, RecursionError):
        return raw  # a string without quotes


def _nest_change(recipe: Any, path: list[str], value: Any, key: str) -> dict[str, Any]:
    """Return the change of one key in the form that `update` takes."""
    head, *rest = path
    current: Any = getattr(recipe, head, None)
    if is_dataclass(current):
        if not rest:
            inner = (f"{key}.{f.name}" for f in fields(current))
            raise UsageError(f"recipe key {key} is a group. Its keys: {', '.join(inner)}.")
        return {head: _nest_change(current, rest, value, key)}
    if rest and not isinstance(current, dict):
        known = (f.name for f in fields(recipe))
        raise unknown("recipe key", key, (key.removesuffix(".".join(path)) + n for n in known))
    if rest:
        kind = typing.get_args(typing.get_type_hints(type(recipe))[head])[-1]
        *names, last = rest  # module names have dots
        if names and is_dataclass(kind):
            old = current.get(".".join(names)) or typing.cast(type, kind)()
            value = update(old, {last: value}, key.removesuffix(last))
            rest = names
        value = {**current, ".".join(rest): value}
    return {head: value}


def _convert_value(kind: Any, value: Any, key: str) -> Any:
    """Convert `value` to `kind`; integers are valid floats, and lists valid tuples.

    Raises UsageError, which names the recipe `key`.
    """
    origin = typing.get_origin(kind)
    args = typing.get_args(kind)
    if kind is Any:
        return value
    if is_dataclass(kind) and isinstance(value, Mapping):
        return from_dict(typing.cast(type, kind), value, f"{key}.")
    if is_dataclass(kind) and isinstance(value, typing.cast(type, kind)):
        return value
    if origin is Literal:
        if value in args:
            return value
        raise unknown(f"value of recipe key {key}:", str(value), map(str, args))
    if origin is types.UnionType and type(None) in args and value in (None, "none"):
        return None
    if kind == int | float and isinstance(value, float):
        return value
    if origin is types.UnionType:
        return _convert_value(next(a for a in args if a is not type(None)), value, key)
    if origin is tuple and isinstance(value, list | tuple):
        kinds = [args[0]] * len(value) if args[-1] is Ellipsis else list(args)
        if len(kinds) == len(value):
            return tuple(_convert_value(k, v, key) for k, v in zip(kinds, value, strict=True))
    if origin is dict and isinstance(value, Mapping):
        return {str(k): _convert_value(args[1], v, f"{key}.{k}") for k, v in value.items()}
    if kind is float and isinstance(value, int) and not isinstance(value, bool):
        return float(value)
    if kind is bool or not isinstance(value, bool):  # True is an int in Python
        if isinstance(kind, type) and isinstance(value, kind):
            return value
    name = getattr(kind, "__name__", None) if origin is None else str(kind)
    raise UsageError(f"recipe key {key}: expected {name}, got {value!r}.")


def positive(owner: object, *names: str) -> None:
    """Raise UsageError unless the attributes `names` of `owner` are above 0."""
    for name in names:
        value = getattr(owner, name)
        if not value > 0:
            raise UsageError(f"recipe key {name}: expected a number above 0, got {value!r}.")


def check_not_negative(owner: object, *names: str) -> None:
    """Raise UsageError if one of the attributes `names` of `owner` is below 0."""
    for name in names:
        value = getattr(owner, name)
        if value is not None and not value >= 0:
            raise UsageError(f"recipe key {name}: expected 0 or more, got {value!r}.")
