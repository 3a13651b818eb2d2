"""The type of a job as the queue returns it, and as the API sends it."""

import time
from pathlib import Path, PurePath
from typing import Any, TypedDict

from vsodpipe.service.server.settings import Settings

_SUBJECTS = ("name", "names", "model", "checkpoint", "folders", "places")
"""The arguments that say what a job is about."""
_RUNS = {"train": ("run", "resume"), "test": ("checkpoint",)}
"""The arguments that name its run."""


class JobRecord(TypedDict):
    """One job. `schemas.Job` describes the same keys for the OpenAPI schema."""

    id: int
    kind: str
    """The command, a key of `kinds.KINDS`."""
    arguments: dict[str, Any]
    """The arguments of the request."""
    command: str
    """The same job as a shell command."""
    title: str
    sender: str | None
    """Who has submitted it, as that client has stated."""
    waits_for: list[int]
    """The jobs directly ahead of it, while its state is `waiting`."""
    state: str
    """One of `queue.STATES`."""
    code: int | None
    """The exit code of its process."""
    created: float
    """In seconds since the epoch, like `started` and `ended`."""
    started: float | None
    ended: float | None
    progress: dict[str, Any] | None
    """The latest progress event."""
    message: str | None
    """The last line of its log, or why it has failed or is queued again."""
    warnings: list[str]
    """Its first warnings, once it has ended."""
    page_message: str | None
    """`message` as the web page words it."""
    page_warnings: list[str]
    unconfirmed: list[str]
    """If it has stopped for `--confirm`: the values with which it would go on."""
    summary: Any
    """The result of the command, as with --json."""


def format_title(kind: str, arguments: dict[str, Any]) -> str:
    """Return a few words for a job, such as `train dbsnet on davis.json`."""

    def shorten(value: str | list[str]) -> str:
        first, *others = [value] if isinstance(value, str) else value
        name = PurePath(first.removesuffix("/maps")).name
        return f"{name} and {len(others)} more" if others else name

    keys = ("out", "name") if kind == "pack" else _SUBJECTS
    subject = next((shorten(arguments[key]) for key in keys if key in arguments), "of all datasets")
    data = f" on {shorten(arguments['manifest'])}" if "manifest" in arguments else ""
    run = next((arguments[key] for key in _RUNS.get(kind, ()) if key in arguments), None)
    data += f" ({run})" if run and shorten(run) != subject else ""
    return f"{kind} {subject}{data}{' (estimate)' if arguments.get('dry_run') else ''}"


def get_default_folder(job: JobRecord, settings: Settings) -> Path:
    """Return the folder for the results of a job that names none; the same at every start."""
    when = time.strftime("%Y%m%d-%H%M%S", time.localtime(job["created"]))
    return settings.runs / f"{job['arguments'].get('model', job['kind'])}-{when}-{job['id']}"
