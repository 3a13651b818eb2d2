"""Typed requests for jobs, generated from the signatures of the commands.

A request is translated to a command line, so jobs run the same commands as users.
"""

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
from typing import Any, Literal, TypeVar, get_args, get_origin

from pydantic import BaseModel, ConfigDict, Field, ValidationError, create_model

from vsodpipe import flows, models, record_files
from vsodpipe.cli.choices import hide_old_words
from vsodpipe.cli.help_page import list_choices
from vsodpipe.cli.parameters import REQUIRED, Parameter, format_command_line, list_parameters
from vsodpipe.errors import UsageError, shell, unknown, use_slashes
from vsodpipe.service.data.inventory import read_dataset_names
from vsodpipe.service.data.removal import UploadRemoval
from vsodpipe.service.data.runs import RUN_RECORDS
from vsodpipe.service.jobs.job_record import JobRecord
from vsodpipe.service.jobs.kinds import KINDS, Rule, confine_value, list_available_options
from vsodpipe.service.server.settings import Settings

Model = TypeVar("Model", bound=BaseModel)
_NEW_RUN_OPTIONS = ("stage", "set", "backbone_weights", "init", "strict_data", "task", "run")
"""Options for starting a training that do not apply when resuming it."""
_MAX_VALUES = 1000
"""Maximum number of values per option."""


@dataclass(frozen=True)
class Request:
    """A validated request."""

    kind: str
    arguments: dict[str, Any]
    values: dict[str, Any]
    """The arguments with absolute paths, as the command receives them."""
    command: str
    """The command as a user would type it in the server's folder."""
    locks: dict[str, bool]
    """The datasets and devices it uses -> whether exclusively."""
    after: int | None = None
    """The job that has to succeed first."""
    removal: UploadRemoval | None = None
    """What the server finishes after the command."""

    @property
    def digest(self) -> str:
        """Equal for requests of the same work."""
        order = [] if self.after is None else [self.after]
        return json.dumps([self.kind, self.arguments, *order], sort_keys=True)


def validate_request(kind: str, arguments: dict[str, Any], settings: Settings) -> Request:
    """Validate a request to run `kind` with these `arguments`.

    Raises UsageError for an unknown kind, invalid arguments, options that are not available over
    HTTP, and paths outside the folders that the server allows.
    """
    if kind not in KINDS:
        raise unknown("kind of job", kind, KINDS)
    rules = KINDS[kind].rules
    available = list_available_options(kind)
    for name in arguments.keys() - available.keys():
        if name in list_parameters(kind):
            flag = list_parameters(kind)[name].flag
            raise UsageError(f"{kind}: {flag} is not available over HTTP.")
        raise unknown(f"argument of {kind}", name, available)
    if isinstance(arguments.get("manifest"), str) and available["manifest"].is_list:
        arguments = {**arguments, "manifest": [arguments["manifest"]]}
    try:
        checked = build_arguments_model(kind).model_validate(arguments)
    except ValidationError as error:
        raise UsageError(f"{kind}: {describe_validation_error(error)}") from None
    requested = checked.model_dump(by_alias=True, exclude_unset=True, exclude_none=True)
    allowed = {}
    for name, value in requested.items():
        try:
            allowed[name] = confine_value(value, rules.get(name, Rule.FREE), settings)
        except UsageError as error:
            raise UsageError(f"{kind}: {name}: {error}") from None
    command = _format_command(kind, allowed, settings)
    return Request(kind, requested, allowed, command, _list_locks(kind, allowed, settings.data))


def _format_command(kind: str, values: dict[str, Any], settings: Settings) -> str:
    """Return the command of a job, with paths from the folder in which the server was started.

    No absolute path of the server is shown, so a data root elsewhere is `$VSODPIPE_DATA`.
    """
    home = settings.runs.parent
    if "data" in list_parameters(kind) and settings.data != home / "datasets":
        values = {**values, "data": settings.data}
    root = '"$VSODPIPE_DATA"'
    if settings.data.is_relative_to(home):
        root = shell(settings.data.relative_to(home))

    def format_word(word: str) -> str:
        path_match = re.fullmatch(rf"(.*=)?{re.escape(str(settings.data))}([/\\].*)?", word)
        # An upload keeps the name of its file.
        if path_match is None or str(settings.state) in word:
            return shell(settings.hide_paths(word))
        option, rest = (shell(use_slashes(part)) if part else "" for part in path_match.groups())
        return f"{option}{root}{rest}"

    words = (word for word in format_command_line(kind, values) if word != "--")
    return " ".join(["vsodpipe", *map(format_word, words)])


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


def _build_field(kind: str, name: str, parameter: Parameter) -> tuple[Any, Any]:
    """Return the type and the pydantic field of a parameter; `examples` are for forms to offer."""
    about = KINDS[kind]
    examples = hide_old_words(list_choices(parameter.annotation))
    if about.rules.get(name) is Rule.KNOWN:
        examples = list(flows.names() if name == "engine" else models.names())
    settings: dict[str, Any] = {
        "alias": name,
        "ge": parameter.minimum,
        "le": parameter.maximum,
        "description": about.help.get(name, parameter.help),
        "examples": examples or None,
    }
    if parameter.is_list:
        settings |= {"max_length": _MAX_VALUES, "min_length": 1}
    default: Any = ... if parameter.default is REQUIRED else parameter.default
    settings = {key: value for key, value in settings.items() if value is not None}
    return _to_json_type(parameter.annotation), Field(default, **settings)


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
    fields: dict[str, Any] = {
        parameter.name: _build_field(kind, name, parameter)
        for name, parameter in list_available_options(kind).items()
    }
    config = ConfigDict(extra="forbid", strict=True)
    arguments: type[BaseModel] = create_model(
        f"{kind.capitalize()}Arguments", __config__=config, **fields
    )
    return arguments


def build_command_line(job: JobRecord, settings: Settings) -> list[str]:
    """Return the command line of a `job` after `vsodpipe`, with the options set by the server.

    Raises UsageError if the server no longer allows its arguments.
    """
    kind = job["kind"]
    names = job["arguments"].get("names", [])
    values = validate_request(kind, job["arguments"], settings).values
    if settings.cluster is not None and "cluster" in list_parameters(kind):
        values["cluster"] = settings.cluster
    if "json" in list_parameters(kind) and not KINDS[kind].prints:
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
    if kind == "report" and "out" not in values:
        run = Path(values["places"][0])
        is_one_run = len(values["places"]) == 1 and run.is_relative_to(settings.runs)
        is_one_run = is_one_run and any((run / record).is_file() for record in RUN_RECORDS)
        values["out"] = (run if is_one_run else folder) / "report.html"
    if kind == "train" and "resume" not in values:
        run = Path(values.get("run", folder))
        if any((run / record).is_file() for record in RUN_RECORDS):
            values = {k: v for k, v in values.items() if k not in _NEW_RUN_OPTIONS} | {
                "resume": run
            }
        else:
            values["run"] = run
    return format_command_line(kind, values)


def get_default_folder(job: JobRecord, settings: Settings) -> Path:
    """Return the folder for the results of a job that names none; the same at every start."""
    when = time.strftime("%Y%m%d-%H%M%S", time.localtime(job["created"]))
    return settings.runs / f"{job['arguments'].get('model', job['kind'])}-{when}-{job['id']}"


def _list_locks(kind: str, values: dict[str, Any], data: Path) -> dict[str, bool]:
    """Return the datasets (grouped as in manifests) and devices that the job uses."""
    about = KINDS[kind]
    if kind == "pack" and values.get("dry_run"):  # an estimate need not wait for a training
        return {}
    locks: dict[str, bool] = {}
    for options, is_exclusive in ((about.writes, True), (about.reads, False)):
        named = [values[option] for option in options if option in values]
        names = [name for value in named for name in ([value] if isinstance(value, str) else value)]
        for name in names or (["*"] if options else []):
            locks |= dict.fromkeys(_find_dataset_groups(name, data), is_exclusive)
    if kind == "manifest" and "name" in values:  # it only reads them, so it waits for no training
        locks = dict.fromkeys(locks, False)
        locks[get_dataset_group(values["name"])] = True
    uses_engine_only = kind in ("flow", "pack") and "for" not in values
    is_dis = uses_engine_only and values.get("engine") == "dis"  # which needs no device to itself
    only_removes = values.keys() == {"name", "remove"} and values["name"].endswith(".zarr")
    if "device" in list_parameters(kind) and not (is_dis or only_removes):
        aliases = {"auto": "cuda:0" if Path("/dev/nvidia0").exists() else "cpu", "cuda": "cuda:0"}
        devices = map(str.strip, values.get("device", "auto").split(","))
        locks |= {f"device {aliases.get(name, name)}": True for name in devices}
    return locks


def _find_dataset_groups(name: str, data: Path) -> set[str]:
    """Return the groups of datasets in an argument: a name, a path or glob, or a manifest."""
    if name.endswith(".json"):
        with suppress(OSError, ValueError):  # missing or invalid: left to the command
            return {
                get_dataset_group(dataset)
                for dataset in (Path(name).stem, *read_dataset_names(Path(name)))
            }
        return {get_dataset_group(Path(name).stem)}
    parts = Path(name).relative_to(data).parts if Path(name).is_absolute() else (name,)
    inside = parts[1:2] if parts[:1] == (record_files.SOURCES_FOLDER,) else parts[:1]
    # the data root itself has no parts
    return {"*"} if set("*?[{") & set("".join(inside) or "*") else {get_dataset_group(inside[0])}


def get_dataset_group(dataset: str) -> str:
    """Return the group of a dataset: davis for DAVIS_train and DAVIS_train.zarr."""
    return re.sub(r"(_train|_val|_test)?(\.zarr|\.h5|\.hdf5)?$", "", dataset).lower()
