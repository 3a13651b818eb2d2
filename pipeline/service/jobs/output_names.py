"""Keeps a job from overwriting another job's report, table or plot.

Runs, saliency maps, flow and stores need no such check, as their commands refuse other results.
"""

import json
import os
from contextlib import suppress
from pathlib import Path

from vsodpipe.errors import UsageError
from vsodpipe.service.jobs.job_record import JobRecord
from vsodpipe.service.jobs.kinds import KINDS, Rule, confine_value
from vsodpipe.service.jobs.queue import OPEN, Queue
from vsodpipe.service.jobs.requests import Request
from vsodpipe.service.replacing import refuse_replacing
from vsodpipe.service.server.settings import Settings

_MAX_JOBS = 500
"""The number of jobs that are searched for a name."""


def check_output_names(request: Request, queue: Queue, settings: Settings) -> None:
    """Raise `refuse_replacing` if an output exists or is queued, unless of the same command."""
    for option in request.values.keys() & set(KINDS[request.kind].overwrites):
        file = request.values[option]
        jobs = queue.list_jobs(None, _MAX_JOBS, None, json.dumps(Path(file).name)[1:-1])
        writers = (job for job in jobs if _writes(job, file, settings))
        writer = next((job for job in writers if job["state"] in (*OPEN, "done")), None)
        if writer and (writer["kind"], writer["arguments"]) == (request.kind, request.arguments):
            continue
        if writer and writer["state"] in OPEN:
            raise refuse_replacing(f"{file}: job {writer['id']} is going to write this file.")
        if os.path.exists(file):
            raise refuse_replacing(f"{file}: already exists.")


def _writes(job: JobRecord, file: str, settings: Settings) -> bool:
    names = [job["arguments"].get(option) for option in KINDS[job["kind"]].overwrites]
    with suppress(UsageError):  # a job of a server with other folders
        return file in confine_value(names, Rule.RUN, settings)
    return False
