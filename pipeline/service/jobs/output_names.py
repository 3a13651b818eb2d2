"""Keeps a job from overwriting another job's report, table or plot.

Runs, saliency maps, flow and stores need no such check, as their commands refuse other results. But
a second training in the folder of a queued one would fail late, and hide the first.
"""

import os
from contextlib import suppress
from typing import Any

from starlette.exceptions import HTTPException

from vsodpipe.errors import UsageError
from vsodpipe.service.jobs.job_record import JobRecord
from vsodpipe.service.jobs.kinds import KINDS, Rule, confine_value
from vsodpipe.service.jobs.queue import OPEN, Queue
from vsodpipe.service.jobs.requests import Request, locate_run_report, validate_request
from vsodpipe.service.replacing import refuse_replacing
from vsodpipe.service.server.settings import Settings


def check_output_names(request: Request, queue: Queue, settings: Settings) -> None:
    """Raise `refuse_replacing` if an output exists or is queued.

    The same command may write it again. So may the same `--server` client, which cannot confirm.
    """
    for file in _list_outputs(request.kind, request.arguments, settings):
        jobs = queue.list_latest([kind for kind in KINDS if KINDS[kind].overwrites])
        writers = (j for j in jobs if file in _list_outputs(j["kind"], j["arguments"], settings))
        writer = next((job for job in writers if job["state"] in (*OPEN, "done")), None)
        if writer and _is_own(writer, request, queue):
            continue
        if writer and writer["state"] in OPEN:
            raise refuse_replacing(f"{file}: job {writer['id']} is going to write this file.")
        if os.path.exists(file):
            raise refuse_replacing(f"{file}: already exists.")


def check_run_name(request: Request, queue: Queue) -> None:
    """Raise status 409 if an open job starts another training in the same run folder."""
    run = request.arguments.get("run") if request.kind == "train" else None
    for job in queue.list_latest(["train"]) if run else ():
        is_other = job["arguments"].get("run") == run and job["arguments"] != request.arguments
        if is_other and job["state"] in OPEN:
            raise HTTPException(409, f"{run}: job {job['id']} trains there. Choose another run.")


def _is_own(job: JobRecord, request: Request, queue: Queue) -> bool:
    is_same_client = bool(request.sender.id) and queue.get_sender(job["id"])[0] == request.sender
    return is_same_client or (job["kind"], job["arguments"]) == (request.kind, request.arguments)


def _list_outputs(kind: str, arguments: dict[str, Any], settings: Settings) -> list[str]:
    names = [arguments[option] for option in KINDS[kind].overwrites if option in arguments]
    if kind == "run":  # its table and its report are those of the latest comparison
        folder = names[0] if names else settings.runs / arguments["name"].lower()
        names = [f"{folder}/report.html"]
    with suppress(UsageError):  # a job of a server with other folders
        if kind == "report" and not names:
            places = validate_request(kind, arguments, settings).values["places"]
            report = locate_run_report(places, settings)
            return [str(report)] if report else []
        return list(confine_value(names, Rule.RUN, settings))
    return []
