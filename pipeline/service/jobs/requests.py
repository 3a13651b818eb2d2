"""Typed requests for jobs, generated from the signatures of the commands.

A request is translated to a command line, so jobs run the same commands as users.
"""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from functools import cache, reduce
from operator import or_
from pathlib import Path
from types import UnionType
from typing import Any, Literal, get_args, get_origin

from pydantic import BaseModel, ConfigDict, Field, ValidationError, create_model

from vsodpipe import flows, models
from vsodpipe.cli.parameter_types import list_choices
from vsodpipe.cli.parameters import REQUIRED, Parameter, format_command_line, list_parameters
from vsodpipe.errors import UsageError, shell, unknown, use_slashes
from vsodpipe.runtime.option_fields import NONE
from vsodpipe.service.data.removal import UploadRemoval
from vsodpipe.service.data.runs import RUN_RECORDS
from vsodpipe.service.jobs.conflicts import Locks, list_locks
from vsodpipe.service.jobs.job_record import JobRecord, get_default_folder
from vsodpipe.service.jobs.kinds import KINDS, Rule, confine_value, list_available_options
from vsodpipe.service.senders import UNKNOWN, Sender
from vsodpipe.service.server.settings import Settings

_MAX_VALUES = 1000
"""Maximum number of values per option."""
_RUN_ARGUMENTS = {"test": "checkpoint", "eval": "folders", "report": "places"}
"""The commands that default to the manifest of a run, each with the argument that names it."""


@dataclass(frozen=True)
class Request:
    """A validated request."""

    kind: str
    arguments: dict[str, Any]
    values: dict[str, Any]
    """The arguments with absolute paths, as the command receives them."""
    command: str
    """The command as a user would type it in the server's folder."""
    locks: Locks
    """The datasets and devices it uses."""
    after: int | None = None
    """The job that has to succeed first."""
    removal: UploadRemoval | None = None
    """What the server finishes after the command."""
    sender: Sender = UNKNOWN
    is_new: bool = False
    """Whether the sender means to make a dataset, and not to add to one."""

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
    if kind == "test" and "model" in arguments and not arguments.get("checkpoint"):  # test RUN
        arguments = {**arguments, "model": None, "checkpoint": arguments["model"]}
    available = list_available_options(kind)
    for name in arguments.keys() - available.keys():
        if name in list_parameters(kind):
            flag = list_parameters(kind)[name].flag
            reason = KINDS[kind].refused[name]
            raise UsageError(f"{kind}: {flag} is not available over HTTP: {reason}.")
        raise unknown(f"argument of {kind}", name, available)
    if isinstance(arguments.get("manifest"), str) and available["manifest"].is_list:
        arguments = {**arguments, "manifest": [arguments["manifest"]]}
    try:
        checked = build_arguments_model(kind).model_validate(arguments)
    except ValidationError as error:
        first = error.errors()[0]
        reason = describe_validation_error(first["loc"], first["msg"])
        raise UsageError(f"{kind}: {reason}") from None
    requested = checked.model_dump(by_alias=True, exclude_unset=True, exclude_none=True)
    rules = KINDS[kind].rules
    if kind in _RUN_ARGUMENTS and not requested.keys() & {"manifest", "truth"}:
        # The run names its manifest, and an uploaded run could name any file.
        rules = {**rules, _RUN_ARGUMENTS[kind]: Rule.RUN}
    allowed = {}
    for name, value in requested.items():
        is_word = kind in ("pack", "import") and name in ("masks", "attributes") and value == NONE
        rule = Rule.FREE if is_word else rules.get(name, Rule.FREE)
        try:
            allowed[name] = confine_value(value, rule, settings)
        except UsageError as error:
            raise UsageError(f"{kind}: {name}: {error}") from None
    command = _format_command(kind, allowed, settings)
    return Request(kind, requested, allowed, command, list_locks(kind, allowed, settings.data))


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
        if path_match is None or str(settings.state) in word or str(settings.predicted) in word:
            return shell(settings.hide_paths(word))
        option, rest = (shell(use_slashes(part)) if part else "" for part in path_match.groups())
        return f"{option}{root}{rest}"

    words = (word for word in format_command_line(kind, values) if word != "--")
    return " ".join(["vsodpipe", *map(format_word, words)])


def describe_validation_error(location: Sequence[int | str], message: str) -> str:
    """Return an error of pydantic in one line, with its position in the request."""
    return f"{'.'.join(map(str, location)) or 'body'}: {message.lower()}."


def _build_field(kind: str, name: str, parameter: Parameter) -> tuple[Any, Any]:
    """Return the type and the pydantic field of a parameter; `examples` are for forms to offer."""
    about = KINDS[kind]
    examples = list_choices(parameter.annotation)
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
    if parameter.is_number_or_text:
        return float | str | None, Field(default, **settings)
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
    config = ConfigDict(extra="forbid", strict=True, allow_inf_nan=False)
    arguments: type[BaseModel] = create_model(
        f"{kind.capitalize()}Arguments", __config__=config, **fields
    )
    return arguments


def build_command_line(job: JobRecord, settings: Settings) -> list[str]:
    """Return the command line of a `job` after `vsodpipe`, with the options set by the server.

    Raises UsageError if the server no longer allows its arguments.
    """
    return format_command_line(job["kind"], complete_values(job, settings))


def complete_values(job: JobRecord, settings: Settings) -> dict[str, Any]:
    """Return the values of that command line."""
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
        values["out"] = locate_run_report(values["places"], settings) or folder / "report.html"
    if kind == "train" and "resume" not in values:
        values.setdefault("run", folder)  # so that the same command resumes after a restart
    return values


def locate_run_report(places: Sequence[str], settings: Settings) -> Path | None:
    """Return the default file of a report on these absolute `places`, if they are a single run."""
    run = Path(places[0])
    is_one_run = len(places) == 1 and run.is_relative_to(settings.runs)
    has_record = is_one_run and any((run / record).is_file() for record in RUN_RECORDS)
    return run / "report.html" if has_record else None
