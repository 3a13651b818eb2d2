"""Convert frozen dataclasses to nested values and TOML, and back; apply `key=value` changes.

Unknown keys and wrong types raise UsageError with a suggestion.
"""

import ast
import inspect
import json
import os
import tomllib
import typing
from collections.abc import Iterable, Mapping
from dataclasses import MISSING, asdict, fields, is_dataclass, replace
from functools import cache
from typing import Any, Literal

import tomlkit
from pydantic import TypeAdapter
from tomlkit.items import Item, Table

from vsodpipe.errors import UsageError, names_of, unknown
from vsodpipe.runtime.python_call import name_option


def to_dict(recipe: Any) -> dict[str, Any]:
    """Return `recipe` as nested dictionaries, lists and numbers, ready for TOML or JSON."""
    values: dict[str, Any] = json.loads(json.dumps(asdict(recipe)))  # no tuples
    return values


def from_dict[R](kind: type[R], values: Mapping[str, Any], where: str = "") -> R:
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


def update[R](recipe: R, values: Mapping[str, Any], where: str = "") -> R:
    """Return `recipe` with the nested `values` of a TOML file. Raises UsageError for wrong ones."""
    current = {field.name: getattr(recipe, field.name) for field in fields(recipe)}  # type: ignore[arg-type]
    for key, value in values.items():
        inner = current.get(key)
        is_part = is_dataclass(inner) and isinstance(value, Mapping)
        current[key] = update(inner, value, f"{where}{key}.") if is_part else value
    return from_dict(type(recipe), current, where)


def override[R](recipe: R, assignments: Iterable[str]) -> R:
    """Return `recipe` with `key.sub=value` applied; values are TOML (`[384, 640]`) or a bare word.

    Keys that depend on each other are checked after the last assignment, so they can be given in
    any order. Raises UsageError for unknown keys and wrong types.
    """
    return _replace_nested(recipe, parse_assignments(recipe, assignments))


def parse_assignments(recipe: Any, assignments: Iterable[str]) -> dict[str, Any]:
    """Return the nested values that `override` would change. Only names and types are checked."""
    changes: dict[str, Any] = {}
    for text in assignments:
        key, sep, raw = text.partition("=")
        if not sep:
            raise UsageError(
                f"{name_option('set')} {text!r}: expected key=value, for example optim.lr=1e-4."
            )
        _add_change(changes, recipe, key.strip(), _parse_value(raw.strip()))
    return changes


def _parse_value(raw: str) -> Any:
    try:
        return tomllib.loads(f"x = {raw}")["x"]
    except ValueError, RecursionError:
        return raw  # a string without quotes


def _add_change(changes: dict[str, Any], group: Any, key: str, value: Any, where: str = "") -> None:
    """Put the `value` of a dotted `key` of the dataclass `group` into its nested `changes`."""
    name, dot, rest = key.partition(".")
    current = changes.get(name, vars(group).get(name))
    if is_dataclass(part := vars(group).get(name)):
        if not dot:
            inner = (f"{where}{key}.{field.name}" for field in fields(part))
            raise UsageError(f"recipe key {where}{key} is a group. Its keys: {', '.join(inner)}.")
        _add_change(changes.setdefault(name, {}), part, rest, value, f"{where}{name}.")
        return
    if name not in vars(group) or (dot and not isinstance(current, dict)):
        raise _make_key_error(group, key, where)
    kind = typing.get_type_hints(type(group))[name]
    if dot:
        value = _set_entry(current, typing.get_args(kind)[-1], rest, value, f"{where}{name}.")
    changes[name] = _convert_value(kind, value, where + name)


def _make_key_error(group: Any, key: str, where: str) -> UsageError:
    """Return the error for an unknown `key`, which names the inner groups that have such a key."""
    parts = {name: part for name, part in vars(group).items() if is_dataclass(part)}
    if meant := [f"{where}{name}.{key}" for name, part in parts.items() if key in vars(part)]:
        return UsageError(f"unknown recipe key {where + key!r}. Did you mean {' or '.join(meant)}?")
    return unknown("recipe key", where + key, (where + name for name in vars(group)))


def _set_entry(entries: Any, kind: Any, key: str, value: Any, where: str) -> dict[str, Any]:
    """Return a dictionary with a new entry of this `kind`, or with a new field of that entry."""
    name, dot, field_name = key.rpartition(".")  # module names have dots
    if dot and is_dataclass(kind):
        entry = entries.get(name) or typing.cast(type, kind)()
        return {**entries, name: update(entry, {field_name: value}, f"{where}{name}.")}
    return {**entries, key: value}


def _replace_nested(recipe: Any, changes: Mapping[str, Any]) -> Any:
    """Build each changed group once, which raises UsageError for values that do not fit."""
    values = {}
    for name, value in changes.items():
        part = getattr(recipe, name)
        values[name] = _replace_nested(part, value) if is_dataclass(part) else value
    return replace(recipe, **values)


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
            assignments.append(f"{key}={_make_item(_simplify_value(key, value)).as_string()}")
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
    document = tomlkit.document()
    _fill_table(document, recipe, explain)
    return document.as_string().lstrip()


def _fill_table(table: tomlkit.TOMLDocument | Table, group: Any, explain: bool) -> None:
    """Add the keys of a dataclass or dictionary to a TOML table."""
    notes = read_field_docs(type(group)) if explain and is_dataclass(group) else {}
    values = vars(group) if is_dataclass(group) else group
    subtables = [key for key in values if is_dataclass(values[key]) or type(values[key]) is dict]
    for key in sorted(values, key=subtables.__contains__):
        item: Item
        if key in subtables:
            table.add(tomlkit.nl())
            item = tomlkit.table(is_super_table=False)
            _fill_table(item, values[key], explain)
        else:
            item = _make_item(values[key])
        if key in notes:
            table.add(tomlkit.comment(notes[key]))
        table.add(key, item)
        item.trivia.indent = ""  # tomlkit would part a table from its comment


def _make_item(value: Any) -> Item:
    """Return a value that fits on the line of its key."""
    if isinstance(value, list | tuple):
        return tomlkit.item([_make_item(entry) for entry in value])
    if value is None:
        return tomlkit.item("none")  # TOML has no null; _convert_value reads it back
    return tomlkit.inline_table() if value == {} else tomlkit.item(value)


def read_field_docs(kind: type) -> dict[str, str]:
    """Return the docstrings of the fields of a dataclass; pydantic omits the inherited ones."""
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


def _convert_value(kind: Any, value: Any, key: str) -> Any:
    """Convert `value` to `kind`. Raises UsageError, which names the recipe `key`."""
    origin = typing.get_origin(kind)
    args = typing.get_args(kind)
    if kind is Any or (is_dataclass(kind) and isinstance(value, typing.cast(type, kind))):
        return value
    if is_dataclass(kind) and isinstance(value, Mapping):
        return from_dict(typing.cast(type, kind), value, f"{key}.")
    if origin is dict and isinstance(value, Mapping):
        return {str(k): _convert_value(args[1], v, f"{key}.{k}") for k, v in value.items()}
    is_none = type(None) in args and value == "none"
    try:
        # For JSON, the strict mode takes lists as tuples and 1 as 1.0, but not "1" or true as 1.
        return _make_adapter(kind).validate_json(
            json.dumps(None if is_none else value), strict=True
        )
    except (ValueError, TypeError) as error:
        if origin is Literal:
            raise unknown(f"value of recipe key {key}:", str(value), map(str, args)) from error
        expected = kind.__name__ if origin is None else kind
        raise UsageError(f"recipe key {key}: expected {expected}, got {value!r}.") from error


@cache
def _make_adapter(kind: Any) -> TypeAdapter[Any]:
    return TypeAdapter(kind)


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
