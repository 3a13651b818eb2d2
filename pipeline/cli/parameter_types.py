"""The types of a command's parameters, as their annotations declare them."""

import inspect
from collections.abc import Iterator
from enum import Enum
from typing import Annotated, Any, Literal, get_args, get_origin


def read_types(command: Any) -> dict[str, Any]:
    """Return the type of each parameter of a command.

    They come from its signature: typer's wrapper has no `__annotations__`.
    """
    parameters = inspect.signature(command.callback, eval_str=True).parameters
    annotations = {name: parameter.annotation for name, parameter in parameters.items()}
    return {
        name: get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation
        for name, annotation in annotations.items()
    }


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
