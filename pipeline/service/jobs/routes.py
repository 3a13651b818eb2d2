"""HTTP routes for jobs: submit, list, follow, cancel, log, results, delete."""

import asyncio
import re
from dataclasses import replace
from functools import reduce
from operator import or_
from typing import Annotated, Any, Literal

from fastapi import APIRouter, Body, Depends, Header, Query
from pydantic import BaseModel, ConfigDict, Field, PlainValidator, create_model
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, Response, StreamingResponse

from vsodpipe.errors import UsageError
from vsodpipe.service.data import copy_access
from vsodpipe.service.data.job_inputs import describe_inputs
from vsodpipe.service.data.manifest_names import check_manifest_names
from vsodpipe.service.input_files import ClientFiles, JobInputs
from vsodpipe.service.jobs import events, ownership, requests
from vsodpipe.service.jobs import results as job_results
from vsodpipe.service.jobs.hub import UPLOADS
from vsodpipe.service.jobs.job_record import JobRecord
from vsodpipe.service.jobs.kinds import KINDS
from vsodpipe.service.jobs.output_names import check_output_names, check_run_name
from vsodpipe.service.jobs.queue import OPEN
from vsodpipe.service.jobs.runner import Runner
from vsodpipe.service.senders import Sender
from vsodpipe.service.server import schemas

_MAX_PAGE_SIZE = 500
"""Maximum number of jobs per response."""
_NUMBER = re.compile("[0-9]{1,15}")


class Submission(BaseModel):
    """A request for a job; `arguments` is validated by the model of its kind."""

    model_config = ConfigDict(extra="forbid", strict=True)
    kind: str
    arguments: dict[str, Any] = Field(default_factory=dict)
    after: int | None = Field(None, gt=0, le=2**53)
    """The job that has to be done first; if that fails, this one is cancelled."""
    is_new: bool = False
    """Refuse the job if, at its start, another sender has a dataset of the name that it writes."""
    replace: bool = False
    """Replace what has been saved under the same name, instead of refusing the job (412)."""


def _build_submission_model(kind: str) -> type[BaseModel]:
    """Return the model that describes a `Submission` of one kind."""
    arguments = requests.build_arguments_model(kind)
    fields: dict[str, Any] = {
        "kind": (Literal[kind], ...),
        "arguments": (arguments, None),
        "after": (int | None, Submission.model_fields["after"]),
        "is_new": (bool, Submission.model_fields["is_new"]),
        "replace": (bool, Submission.model_fields["replace"]),
    }
    return create_model(f"{arguments.__name__}Job", **fields)


# The arguments are left to `validate_request`, whose errors have remedies.
_AS_ANY_KIND = PlainValidator(
    lambda body: Submission.model_validate(body),
    json_schema_input_type=reduce(or_, map(_build_submission_model, KINDS)),
)
router = APIRouter()


def _get_runner(request: Request) -> Runner:
    runner: Runner = request.app.state.jobs
    return runner


async def _find_job(request: Request, job: int) -> JobRecord:
    try:
        return _get_runner(request).get(job)
    except KeyError, OverflowError:
        raise HTTPException(404, f"no such job: {str(job)[:40]}.") from None


RequestedJob = Annotated[JobRecord, Depends(_find_job)]
JobNumber = Annotated[int | None, Query(ge=1, le=2**53)]


@router.post(
    "/api/jobs",
    status_code=201,
    response_model=schemas.Job,
    responses={200: {"model": schemas.Job}},
)
async def submit_job(
    request: Request, response: Response, asked: Annotated[Submission, Body(), _AS_ANY_KIND]
) -> JobRecord:
    """Submit a job (201); a request that equals an open job returns that job (200)."""
    sender = Sender.read_headers(request.headers)
    runner = _get_runner(request)
    if not asked.replace:
        checked = requests.validate_request(asked.kind, asked.arguments, runner.settings)
        checked = replace(checked, sender=sender)
        check_manifest_names(checked, runner.queue, runner.settings)
        check_output_names(checked, runner.queue, runner.settings)
        check_run_name(checked, runner.queue)
    job, is_new = runner.submit_or_reuse(
        asked.kind, asked.arguments, asked.after, sender=sender, is_new=asked.is_new
    )
    response.status_code = 201 if is_new else 200
    return job


@router.post("/api/jobs/check", status_code=204)
async def check_job(request: Request, asked: Annotated[Submission, Body(), _AS_ANY_KIND]) -> None:
    """Check a request for a job without submitting it, as before a long upload."""
    runner = _get_runner(request)
    checked = requests.validate_request(asked.kind, asked.arguments, runner.settings)
    checked = replace(checked, sender=Sender.read_headers(request.headers), is_new=asked.is_new)
    copy_access.check_arguments(checked.values, checked.sender, runner.settings)
    owners = runner.queue.list_owners()
    await asyncio.to_thread(ownership.check_target, checked, owners, runner.settings)


@router.post("/api/jobs/inputs")
def describe_job_inputs(
    request: Request,
    asked: Annotated[Submission, Body(), _AS_ANY_KIND],
    client: Annotated[ClientFiles, Query()],
) -> JobInputs:
    """Return the masks, maps and tables that a `pack` or `import` would read, kept ones too."""
    settings = request.app.state.settings
    checked = requests.validate_request(asked.kind, asked.arguments, settings)
    copy_access.check_arguments(checked.values, Sender.read_headers(request.headers), settings)
    return describe_inputs(checked, settings, client)


@router.get("/api/jobs", response_model=schemas.JobPage)
async def list_jobs(
    request: Request,
    state: schemas.JobState | None = None,
    limit: Annotated[int, Query(ge=1, le=_MAX_PAGE_SIZE)] = 100,
    before: JobNumber = None,
    naming: Annotated[str, Query(description="Only jobs with this text in their arguments.")] = "",
    kind: str | None = None,
) -> dict[str, Any]:
    """List jobs, newest first; `next` is the value of `before` for the next page."""
    runner = _get_runner(request)
    jobs = runner.queue.list_jobs(state, limit, before, naming, kind)
    following = jobs[-1]["id"] if len(jobs) == limit else None
    return {"jobs": [runner.attach_progress(row) for row in jobs], "next": following}


@router.get("/api/jobs/{job}", response_model=schemas.Job)
async def get_job(record: RequestedJob) -> JobRecord:
    """Return a job."""
    return record


@router.post("/api/jobs/{job}/cancel", response_model=schemas.Job)
async def cancel_job(request: Request, record: RequestedJob) -> JobRecord:
    """Cancel a job; if it is running, interrupt it."""
    try:
        return _get_runner(request).cancel(record["id"])
    except UsageError as ended:
        raise HTTPException(409, str(ended)) from None


@router.get("/api/jobs/{job}/log", **schemas.declare_content("text/plain"))
async def get_job_log(request: Request, record: RequestedJob) -> Response:
    """Return the log of a job as text."""
    file = _get_runner(request).get_log_file(record["id"])
    # It is read at once, since it grows while it is sent.
    log = await asyncio.to_thread(file.read_bytes) if file.is_file() else b""
    return Response(log, media_type="text/plain")


@router.get("/api/jobs/{job}/output", **schemas.declare_content("text/plain"))
async def get_job_output(request: Request, record: RequestedJob) -> Response:
    """Return the output of a job: its result with --json, or a table."""
    file = _get_runner(request).get_output_file(record["id"])
    return (
        FileResponse(file, media_type="text/plain")
        if file.is_file()
        else Response(media_type="text/plain")
    )


@router.get(
    "/api/jobs/{job}/results", response_model=schemas.JobResults, response_model_exclude_unset=True
)
async def list_job_results(request: Request, record: RequestedJob) -> dict[str, Any]:
    """Return the URLs of results: the store and manifest of `pack`, the files of `predict`."""
    settings = request.app.state.settings
    urls = {}
    if record["kind"] == "pack" and record["state"] == "done":
        output = _get_runner(request).get_output_file(record["id"])
        urls = job_results.locate_packed(output, settings)
    return {"videos": job_results.list_videos(record, settings), **urls}


@router.delete("/api/jobs/{job}", status_code=204)
async def delete_prediction(request: Request, record: RequestedJob) -> Response:
    """Delete a prediction that has ended: its results, its upload, its log and the job."""
    if record["kind"] != "predict":
        raise HTTPException(409, f"job {record['id']}: only predictions can be deleted.")
    if record["state"] in OPEN:
        raise HTTPException(409, f"job {record['id']}: is {record['state']}. Cancel it first.")
    runner = _get_runner(request)
    upload_id = job_results.find_upload(record)
    readers = runner.queue.list_jobs(None, 2, None, upload_id) if upload_id else []
    try:
        settings = request.app.state.settings
        await asyncio.to_thread(job_results.delete_files, record, settings, len(readers) > 1)
    except FileNotFoundError:
        raise HTTPException(409, f"job {record['id']}: is being deleted already.") from None
    except OSError as error:
        raise HTTPException(
            500, f"job {record['id']}: cannot be deleted: {error.strerror}."
        ) from None
    runner.delete(record["id"])
    return Response(status_code=204)


@router.get("/api/events", **schemas.declare_content("text/event-stream"))
async def stream_events(
    request: Request, job: JobNumber = None, last_event_id: Annotated[str, Header()] = "0"
) -> Response:
    """Stream server-sent events of one job (`job=ID`) or all jobs: job, progress, line, deleted."""
    runner = _get_runner(request)
    if job is None:
        stream = events.stream_all_jobs(runner)
    else:
        await _find_job(request, job)
        offset = int(last_event_id) if _NUMBER.fullmatch(last_event_id) else 0
        stream = events.stream_job(runner, job, offset)
    headers = {"cache-control": "no-store", "x-accel-buffering": "no"}
    return StreamingResponse(stream, media_type="text/event-stream", headers=headers)


@router.get("/api/changes", response_model=schemas.Changes)
async def list_changes(request: Request, after: str = "") -> dict[str, Any]:
    """Return what has changed since the response whose `cursor` is `after`.

    The page asks this every second. With event streams, six tabs would take all connections that a
    browser opens to one server.
    """
    runner = _get_runner(request)
    changed = runner.hub.list_changes(after)
    jobs = {job: events.find_job(runner, job) for job in changed or () if job != UPLOADS}
    return {
        "cursor": runner.hub.cursor,
        "is_complete": changed is not None,
        "jobs": list(filter(None, jobs.values())),
        "deleted": [job for job, record in jobs.items() if record is None],
        "has_uploads": UPLOADS in (changed or ()),
    }


@router.get("/api/kinds")
async def list_job_kinds() -> dict[str, Any]:
    """Return the JSON Schema of the arguments for each kind of job."""
    return {kind: requests.build_arguments_model(kind).model_json_schema() for kind in KINDS}
