"""HTTP routes for jobs: submit, list, follow, cancel, log, results, delete."""

import asyncio
import re
from pathlib import Path
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response, StreamingResponse
from starlette.routing import BaseRoute, Route

from vsodpipe.errors import UsageError, unknown
from vsodpipe.service.jobs import events, requests
from vsodpipe.service.jobs import results as job_results
from vsodpipe.service.jobs.job_record import JobRecord
from vsodpipe.service.jobs.kinds import KINDS
from vsodpipe.service.jobs.queue import OPEN, STATES
from vsodpipe.service.jobs.runner import Runner
from vsodpipe.service.server import guard
from vsodpipe.service.server.settings import Settings

_MAX_PAGE_SIZE = 500
"""Maximum number of jobs per response."""
_NUMBER = re.compile("[0-9]{1,15}")
_SESSION_SECONDS = 4 * 7 * 24 * 3600
"""Lifetime of the session cookie."""


class Submission(BaseModel):
    """A request for a job; `arguments` is validated by the model of its kind."""

    model_config = ConfigDict(extra="forbid", strict=True)
    kind: str
    arguments: dict[str, Any] = Field(default_factory=dict)
    after: int | None = Field(None, gt=0, le=2**53)
    """The job that has to be done first; if that fails, this one is cancelled."""


class Login(BaseModel):
    """The token sent by the web page."""

    model_config = ConfigDict(extra="forbid", strict=True)
    token: str


class JobView(BaseModel):
    """A job in responses."""

    id: int
    kind: str
    arguments: dict[str, Any]
    command: str
    data_set: str | None
    state: Literal["queued", "waiting", "running", "done", "failed", "cancelled"]
    code: int | None
    created: float
    started: float | None
    ended: float | None
    progress: dict[str, Any] | None
    message: str | None
    summary: Any


def create_routes() -> list[BaseRoute]:
    """Return the routes for jobs, events and the session."""
    return [
        Route("/api/jobs", submit_job, methods=["POST"]),
        Route("/api/jobs", list_jobs, methods=["GET"]),
        Route("/api/jobs/{job}", get_job, methods=["GET"]),
        Route("/api/jobs/{job}", delete_prediction, methods=["DELETE"]),
        Route("/api/jobs/{job}/cancel", cancel_job, methods=["POST"]),
        Route("/api/jobs/{job}/log", get_job_log, methods=["GET"]),
        Route("/api/jobs/{job}/output", get_job_output, methods=["GET"]),
        Route("/api/jobs/{job}/results", list_job_results, methods=["GET"]),
        Route("/api/events", stream_events, methods=["GET"]),
        Route("/api/kinds", list_job_kinds, methods=["GET"]),
        Route("/api/me", get_auth_status, methods=["GET"]),
        Route("/login", log_in, methods=["POST"]),
    ]


def _get_runner(request: Request) -> Runner:
    runner: Runner = request.app.state.jobs
    return runner


def _parse_query_integer(request: Request, name: str, most: int, default: int | None) -> int | None:
    text = request.query_params.get(name)
    if text is None:
        return default
    if not _NUMBER.fullmatch(text) or not 0 < int(text) <= most:
        raise UsageError(f"{name}={text[:40]}: expected an integer from 1 to {most}.")
    return int(text)


async def submit_job(request: Request) -> Response:
    """Submit a job (201); a request that equals an open job returns that job (200)."""
    asked = requests.parse_body(Submission, await request.body())
    job, new = _get_runner(request).submit_or_reuse(asked.kind, asked.arguments, asked.after)
    return JSONResponse(job, 201 if new else 200)


async def list_jobs(request: Request) -> Response:
    """List jobs, newest first; `next` is the value of `before` for the next page."""
    state = request.query_params.get("state")
    if state is not None and state not in STATES:
        raise unknown("state", state[:40], STATES)
    limit = _parse_query_integer(request, "limit", _MAX_PAGE_SIZE, 100) or 100
    runner = _get_runner(request)
    jobs = runner.queue.list_jobs(
        state, limit, _parse_query_integer(request, "before", 2**53, None)
    )
    following = jobs[-1]["id"] if len(jobs) == limit else None
    return JSONResponse({"jobs": [runner.attach_progress(row) for row in jobs], "next": following})


def _get_requested_job(request: Request) -> JobRecord:
    number = str(request.path_params["job"])
    try:
        if _NUMBER.fullmatch(number):
            return _get_runner(request).get(int(number))
    except KeyError:
        pass
    raise HTTPException(404, f"no such job: {number[:40]}.")


async def get_job(request: Request) -> Response:
    """Return a job."""
    return JSONResponse(_get_requested_job(request))


async def cancel_job(request: Request) -> Response:
    """Cancel a job; if it is running, interrupt it."""
    try:
        return JSONResponse(_get_runner(request).cancel(_get_requested_job(request)["id"]))
    except UsageError as ended:
        raise HTTPException(409, str(ended)) from None


async def get_job_log(request: Request) -> Response:
    """Return the log of a job as text."""
    return _send_text_file(_get_runner(request).get_log_file(_get_requested_job(request)["id"]))


async def get_job_output(request: Request) -> Response:
    """Return the output of a job: its result with --json, or a table."""
    return _send_text_file(_get_runner(request).get_output_file(_get_requested_job(request)["id"]))


def _send_text_file(file: Path) -> Response:
    return FileResponse(file, media_type="text/plain") if file.is_file() else Response(b"")


async def list_job_results(request: Request) -> Response:
    """List the videos of a finished prediction, with the URLs of overlay, maps and others."""
    videos = job_results.list_videos(_get_requested_job(request), request.app.state.settings)
    return JSONResponse({"videos": videos})


async def delete_prediction(request: Request) -> Response:
    """Delete a prediction that has ended: its results, its upload, its log and the job."""
    job = _get_requested_job(request)
    if job["kind"] != "predict":
        raise HTTPException(409, f"job {job['id']}: only predictions can be deleted.")
    if job["state"] in OPEN:
        raise HTTPException(409, f"job {job['id']}: is {job['state']}. Cancel it first.")
    try:
        await asyncio.to_thread(job_results.delete_files, job, request.app.state.settings)
    except FileNotFoundError:
        raise HTTPException(409, f"job {job['id']}: is being deleted already.") from None
    except OSError as error:
        raise HTTPException(500, f"job {job['id']}: cannot be deleted: {error.strerror}.") from None
    _get_runner(request).delete(job["id"])
    return Response(status_code=204)


async def stream_events(request: Request) -> Response:
    """Stream server-sent events of one job (`job=ID`) or all jobs: job, progress, line, deleted."""
    number = _parse_query_integer(request, "job", 2**53, None)
    runner = _get_runner(request)
    if number is None:
        stream = events.stream_all_jobs(runner)
    else:
        request.path_params["job"] = number
        _get_requested_job(request)
        last_event_id = request.headers.get("last-event-id", "0")
        stream = events.stream_job(
            runner, number, int(last_event_id) if _NUMBER.fullmatch(last_event_id) else 0
        )
    headers = {"cache-control": "no-store", "x-accel-buffering": "no"}
    return StreamingResponse(stream, media_type="text/event-stream", headers=headers)


async def list_job_kinds(request: Request) -> Response:
    """Return the JSON Schema of the arguments for each kind of job."""
    return JSONResponse(
        {kind: requests.build_arguments_model(kind).model_json_schema() for kind in KINDS}
    )


async def get_auth_status(request: Request) -> Response:
    """Return whether a token is required, and whether this request has it."""
    settings: Settings = request.app.state.settings
    return JSONResponse(
        {"token": settings.token is not None, "ok": guard.is_authenticated(request, settings)}
    )


async def log_in(request: Request) -> Response:
    """Exchange the token for a session cookie."""
    settings: Settings = request.app.state.settings
    token = requests.parse_body(Login, await request.body()).token
    if settings.token is None or not guard.is_same_secret(token, settings.token):
        await asyncio.sleep(0.5)  # slows down guessing
        raise HTTPException(401, "wrong token.")
    response = Response(status_code=204)
    response.set_cookie(
        guard.COOKIE,
        guard.derive_session_cookie(settings.token),
        max_age=_SESSION_SECONDS,
        httponly=True,
        samesite="strict",
        secure=request.url.scheme == "https",
    )
    return response
