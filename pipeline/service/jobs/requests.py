"""Typed requests for jobs, generated from the signatures of the commands.

A request is translated to a command line, so jobs run the same commands as users.
"""

import inspect
import json
import re
import time
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from functools import cache, reduce
from operator import or_
from pathlib import Path
from types import UnionType
from typing import Any, Literal, TypeVar, get_args, get_origin, get_type_hints

import typer
from pydantic import BaseModel, ConfigDict, Field, ValidationError, create_model

from vsodpipe.cli.app import app
from vsodpipe.errors import UsageError, shell, unknown
from vsodpipe.service.data.inventory import read_dataset_names
from vsodpipe.service.data.runs import RUN_RECORDS
from vsodpipe.service.jobs.kinds import KINDS, confine_value, get_json_name
from vsodpipe.service.server.settings import Settings

Model = TypeVar("Model", bound=BaseModel)
_NEW_RUN_OPTIONS = ("stage", "set", "backbone_weights", "init", "strict_data", "task", "run")
"""Options for starting a training that do not apply when resuming it."""
_MAX_VALUES = 1000
"""Maximum number of values per option."""


@dataclass(frozen=True)
class Option:
    """A parameter of a command: Python name, flag (None for an argument) and pydantic field."""

    name: str
    flag: str | None
    field: tuple[Any, Any]


@dataclass(frozen=True)
class Request:
    """A validated request."""

    kind: str
    arguments: dict[str, Any]
    values: dict[str, Any]
    """The arguments with absolute paths, as the command receives them."""
    command: str
    """The command as a user would type it."""
    locks: dict[str, bool]
    """The datasets and devices it uses -> whether exclusively."""

    @property
    def digest(self) -> str:
        """Equal for requests of the same work."""
        return json.dumps([self.kind, self.arguments], sort_keys=True)


def validate_request(kind: str, arguments: dict[str, Any], settings: Settings) -> Request:
    """Validate a request to run `kind` with these `arguments`.

    Raises UsageError for an unknown kind, invalid arguments, options that are not available over
    HTTP, and paths outside the folders that the server allows.
    """
    if kind not in KINDS:
        raise unknown("kind of job", kind, KINDS)
    rules = KINDS[kind].options
    for name in arguments.keys() - rules.keys():
        if name in list_options(kind):
            raise UsageError(f"{kind}: {_format_flag(name)} is not available over HTTP.")
        raise unknown(f"argument of {kind}", name, rules)
    try:
        checked = build_arguments_model(kind).model_validate(arguments)
    except ValidationError as error:
        raise UsageError(f"{kind}: {describe_validation_error(error)}") from None
    requested = checked.model_dump(by_alias=True, exclude_unset=True, exclude_none=True)
    allowed = {}
    for name, value in requested.items():
        try:
            allowed[name] = confine_value(value, rules[name], settings)
        except UsageError as error:
            raise UsageError(f"{kind}: {name}: {error}") from None
    uploads = settings.state / "uploads"  # whose files are shown without this folder
    words = [
        Path(w).name if Path(w).is_relative_to(uploads) else w
        for w in _format_arguments(kind, requested)
    ]
    return Request(
        kind,
        requested,
        allowed,
        shell("vsodpipe", *(word for word in words if word != "--")),
        _list_locks(kind, allowed, settings.data),
    )


def describe_validation_error(error: ValidationError) -> str:
    """Return the first error in a request, with its position."""
    first = error.errors()[0]
    return f"{'.'.join(map(str, first['loc'])) or 'body'}: {first['msg'].lower()}."


def parse_body(shape: type[Model], body: bytes) -> Model:
    """Parse the JSON body of a request. Raises UsageError."""
    try:
        return shape.model_validate_json(body)
    except ValidationError as error:
        raise UsageError(describe_validation_error(error)) from None


def _format_flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


@cache
def list_options(kind: str) -> dict[str, Option]:
    """Return all parameters of a command by their JSON name."""
    command = _load_commands()[kind]
    function = inspect.unwrap(command.callback)
    hints = get_type_hints(function, include_extras=True)
    signature = inspect.signature(function).parameters
    options_by_name = {}
    for parameter in command.params:
        if parameter.name not in signature:  # --help, --server
            continue
        base, info = get_args(hints[parameter.name])
        json_key = get_json_name(parameter)
        flag = _format_flag(json_key) if parameter.param_type_name == "option" else None
        default = signature[parameter.name].default
        limits = {"alias": json_key, "ge": info.min, "le": info.max, "description": info.help}
        if any(get_origin(part) is list for part in (base, *get_args(base))):
            limits |= {"max_length": _MAX_VALUES, "min_length": 1}
        known_limits = {key: value for key, value in limits.items() if value is not None}
        field = Field(... if default is inspect.Parameter.empty else default, **known_limits)
        options_by_name[json_key] = Option(parameter.name, flag, (_to_json_type(base), field))
    return options_by_name


@cache
def _load_commands() -> dict[str, Any]:
    group = typer.main.get_command(app)
    commands: dict[str, Any] = group.commands  # type: ignore[attr-defined]
    return commands


def _to_json_type(base: Any) -> Any:
    """Return the JSON type: strings for paths and enums."""
    if isinstance(base, type) and issubclass(base, Path):
        return str
    if isinstance(base, type) and issubclass(base, Enum):
        return Literal[tuple(choice.value for choice in base)]
    if get_origin(base) is list:
        return list[_to_json_type(get_args(base)[0])]  # type: ignore[misc]
    if get_origin(base) is UnionType:
        return reduce(or_, map(_to_json_type, get_args(base)))
    return base


@cache
def build_arguments_model(kind: str) -> type[BaseModel]:
    """Return the pydantic model for the arguments of `kind`."""
    allowed = KINDS[kind].options
    parameters = list_options(kind).items()
    fields: dict[str, Any] = {option.name: option.field for n, option in parameters if n in allowed}
    config = ConfigDict(extra="forbid", strict=True)
    arguments: type[BaseModel] = create_model(
        f"{kind.capitalize()}Arguments", __config__=config, **fields
    )
    return arguments


def build_command_line(job: dict[str, Any], settings: Settings) -> list[str]:
    """Return the command line of a `job` after `vsodpipe`, with the options set by the server.

    Raises UsageError if the server no longer allows its arguments.
    """
    kind = job["kind"]
    names = job["arguments"].get("names")
    values = validate_request(kind, job["arguments"], settings).values
    if settings.cluster is not None and "cluster" in list_options(kind):
        values["cluster"] = settings.cluster
    if "json" in list_options(kind) and not KINDS[kind].prints:
        values["json"] = True
    if kind == "manifest":
        values["out"] = settings.manifests
    if kind == "run":
        values["manifests"] = settings.manifests
        values.setdefault("out", settings.runs / values["name"].lower())
    folder = get_default_folder(job, settings)
    if kind == "predict" and "out" not in values:
        if len(names) == 1 and names[0][0] != "/" and (settings.data / names[0]).is_dir():
            folder = folder / "maps" / Path(names[0]).parts[0]  # where the viewer looks
        values["out"] = folder
    if kind == "train" and "resume" not in values:
        run = Path(values.get("run", folder))
        if any((run / record).is_file() for record in RUN_RECORDS):
            values = {k: v for k, v in values.items() if k not in _NEW_RUN_OPTIONS} | {
                "resume": run
            }
        else:
            values["run"] = run
    return _format_arguments(kind, values)


def get_default_folder(job: dict[str, Any], settings: Settings) -> Path:
    """Return the folder for the results of a job that names none; the same at every start."""
    when = time.strftime("%Y%m%d-%H%M%S", time.localtime(job["created"]))
    return settings.runs / f"{job['arguments'].get('model', job['kind'])}-{when}-{job['id']}"


def _format_arguments(kind: str, values: dict[str, Any]) -> list[str]:
    """Return the command line: `--name=value`, and arguments after `--`."""
    flags = [kind]
    rest = []
    for name, option in list_options(kind).items():
        value = values.get(name)
        many = value if isinstance(value, list) else [value]
        if value is None or value is False:
            continue
        if option.flag is None:
            rest += [str(item) for item in many]
        elif value is True:
            flags.append(option.flag)
        else:
            flags += [f"{option.flag}={item}" for item in many]
    return [*flags, "--", *rest]


def _list_locks(kind: str, values: dict[str, Any], data: Path) -> dict[str, bool]:
    """Return the datasets (grouped as in manifests) and devices that the job uses."""
    locks: dict[str, bool] = {}
    for option, is_exclusive in ((KINDS[kind].writes, True), (KINDS[kind].reads, False)):
        if option is None:
            continue
        named = values.get(option) or ([] if kind == "run" else ["*"])
        for name in [named] if isinstance(named, str) else named:
            # `run` computes flow and packs stores for the datasets that it reads, too
            locks |= dict.fromkeys(_find_dataset_groups(name, data), is_exclusive or kind == "run")
    if kind == "manifest" and "name" in values:
        locks[_get_dataset_group(values["name"])] = True
    # DIS runs on the CPU
    if "device" in list_options(kind) and (kind != "flow" or values.get("engine") != "dis"):
        aliases = {"auto": "cuda:0" if Path("/dev/nvidia0").exists() else "cpu", "cuda": "cuda:0"}
        names = map(str.strip, values.get("device", "auto").split(","))
        locks |= {f"device {aliases.get(name, name)}": True for name in names}
    return locks


def _find_dataset_groups(name: str, data: Path) -> set[str]:
    """Return the groups of datasets in an argument: a name, a path or glob, or a manifest."""
    if name.endswith(".json"):
        with suppress(OSError, ValueError):  # missing or invalid: left to the command
            return {
                _get_dataset_group(dataset)
                for dataset in (Path(name).stem, *read_dataset_names(Path(name)))
            }
        return {_get_dataset_group(Path(name).stem)}
    inside = Path(name).relative_to(data).parts[:1] if name.startswith("/") else (name,)
    # the data root itself has no parts
    return {"*"} if set("*?[") & set("".join(inside) or "*") else {_get_dataset_group(inside[0])}


def _get_dataset_group(dataset: str) -> str:
    """Return the group of a dataset: davis for DAVIS_train."""
    return re.sub("_(train|val|test)$", "", dataset).lower()
