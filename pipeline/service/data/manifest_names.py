"""Keeps a `manifest` job from replacing a saved selection unasked.

A job may write a selection again with the same arguments, which brings it up to date. The shell
has no way to confirm, so a `--server` client may also change what it has saved of the same data.
"""

from dataclasses import fields
from pathlib import Path
from typing import Any

from vsodpipe.curate import hold_out
from vsodpipe.curate.options import ManifestOptions, build_command
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.resolve.names import abbreviate, locate_datasets
from vsodpipe.service.data.runs import list_runs_on_manifest
from vsodpipe.service.jobs.queue import OPEN, Queue
from vsodpipe.service.jobs.requests import Request
from vsodpipe.service.replacing import refuse_replacing
from vsodpipe.service.server.settings import Settings

_MAX_JOBS = 500
"""The number of jobs of one state that are searched for a name."""


def check_manifest_names(request: Request, queue: Queue, settings: Settings) -> None:
    """Raise `refuse_replacing` if a job would replace a selection, also one that is only queued."""
    if request.kind != "manifest" or request.values.get("check"):
        return
    names = _list_names(request.arguments, settings)
    for job in (job for state in OPEN for job in queue.list_jobs(state, _MAX_JOBS, None)):
        arguments = job["arguments"]
        if (
            job["kind"] == "manifest"
            and _is_selection(arguments)
            and arguments != request.arguments
        ):
            for name in names & _list_names(arguments, settings):
                raise refuse_replacing(
                    f"{name}.json: job {job['id']} saves another selection there."
                )
    for name in sorted(names):
        file = settings.manifests / f"{name}.json"
        head = manifest_commands.read_head(file)
        commands = manifest_commands.split_commands(head.get("made_by"))
        if not commands or _drop_data_root(commands[-1]) == _format_command(request, name):
            continue
        arguments = head.get("made_with", {})
        is_same_data = arguments.get("names") == request.values.get("names")
        if not (is_same_data and _has_saved(request, name, queue)):
            reason = f"{file.name}: already holds {_describe_selection(arguments)}."
            raise refuse_replacing(reason, list_runs_on_manifest(settings, file.name))


def _describe_selection(arguments: dict[str, Any]) -> str:
    """Return a few words on the `made_with` of a manifest."""
    datasets = ", ".join(Path(dataset).name for dataset in arguments.get("names", ()))
    parts = [f"a selection of {datasets}" if datasets else "another selection"]
    if where := arguments.get("where"):
        parts.append(f"where {where}")
    if isinstance(share := arguments.get("hold_out"), float):
        parts.append(f"with {100 * share:g} % held out")
    return ", ".join(parts)


def _is_selection(arguments: dict[str, Any]) -> bool:
    return "name" in arguments or "hold_out" in arguments


def _list_names(arguments: dict[str, Any], settings: Settings) -> set[str]:
    """Return the names of the manifests that a job writes."""
    datasets = arguments.get("names", [])
    if "name" in arguments:
        return {arguments["name"]}
    if "hold_out" in arguments:
        return {f"{abbreviate(dataset)}-split" for dataset in datasets[:1]}
    cards = catalogue.load_cards(settings.data)
    datasets = map(abbreviate, datasets or locate_datasets(settings.data))
    return {catalogue.get_group_and_split(cards, dataset)[0] for dataset in datasets}


def _format_command(request: Request, name: str) -> list[str]:
    """Return the words that the selection of a job would record, without the data root."""
    values = {**request.values, "name": name, "classes": request.values.get("class", ())}
    values["hold_out"] = hold_out.parse_option(values.get("hold_out"))
    known = {field.name for field in fields(ManifestOptions)}
    options = ManifestOptions(**{key: values[key] for key in values.keys() & known})
    return _drop_data_root(list(map(str, build_command(options))))


def _drop_data_root(words: list[str]) -> list[str]:
    return words[:-2] if words[-2] == "--data" else words


def _has_saved(request: Request, name: str, queue: Queue) -> bool:
    """Return whether a `--server` client is the one whose job has last saved this name."""
    jobs = (job for job in queue.list_jobs("done", _MAX_JOBS, None) if job["kind"] == "manifest")
    latest = next((job for job in jobs if name in (job["summary"] or ())), None)
    sender = latest and queue.get_sender(latest["id"])[0]
    return bool(request.sender.id) and sender == request.sender
