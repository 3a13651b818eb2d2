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
from vsodpipe.service.jobs.kinds import KINDS
from vsodpipe.service.jobs.queue import OPEN, STATES
from vsodpipe.service.jobs.runner import Runner
from vsodpipe.service.server import guard
from vsodpipe.service.server.settings import Settings

_PAGE = 500
"""Maximum number of jobs per response."""
_NUMBER = re.compile("[0-9]{1,15}")
_WEEKS = 4 * 7 * 24 * 3600


class Submission(BaseModel):
    """A request for a job; `arguments` is validated by the model of its kind."""

    model_config = ConfigDict(extra="forbid", strict=True)
    kind: str
    arguments: dict[str, Any] = Field(default_factory=dict)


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


def routes() -> list[BaseRoute]:
    """Return the routes for jobs, events and the session."""
    return [
        Route("/api/jobs", submit, methods=["POST"]),
        Route("/api/jobs", listed, methods=["GET"]),
        Route("/api/jobs/{job}", job, methods=["GET"]),
        Route("/api/jobs/{job}", delete_prediction, methods=["DELETE"]),
        Route("/api/jobs/{job}/cancel", cancel, methods=["POST"]),
        Route("/api/jobs/{job}/log", log, methods=["GET"]),
        Route("/api/jobs/{job}/output", output, methods=["GET"]),
        Route("/api/jobs/{job}/results", results, methods=["GET"]),
        Route("/api/events", follow, methods=["GET"]),
        Route("/api/kinds", kinds, methods=["GET"]),
        Route("/api/me", me, methods=["GET"]),
        Route("/login", login, methods=["POST"]),
    ]


def _runner(request: Request) -> Runner:
    runner: Runner = request.app.state.jobs
    return runner


def _number(request: Request, name: str, most: int, default: int | None) -> int | None:
    text = request.query_params.get(name)
    if text is None:
        return default
    if not _NUMBER.fullmatch(text) or not 0 < int(text) <= most:
        raise UsageError(f"{name}={text[:40]}: expected an integer from 1 to {most}.")
    return int(text)


async def submit(request: Request) -> Response:
    """Submit a job (201); a request that equals an open job returns that job (200)."""
    asked = requests.parsed(Submission, await request.body())
    job, new = _runner(request).submitted(asked.kind, asked.arguments)
    return JSONResponse(job, 201 if new else 200)


async def listed(request: Request) -> Response:
    """List jobs, newest first; `next` is the value of `before` for the next page."""
    state = request.query_params.get("state")
    if state is not None and state not in STATES:
        raise unknown("state", state[:40], STATES)
    limit = _number(request, "limit", _PAGE, 100) or 100
    runner = _runner(request)
    jobs = runner.queue.page(state, limit, _number(request, "before", 2**53, None))
    following = jobs[-1]["id"] if len(jobs) == limit else None
    return JSONResponse({"jobs": [runner.shown(row) for row in jobs], "next": following})


def _known(request: Request) -> dict[str, Any]:
    number = str(request.path_params["job"])
    try:
        if _NUMBER.fullmatch(number):
            return _runner(request).get(int(number))
    except KeyError:
        pass
    raise HTTPException(404, f"no such job: {number[:40]}.")


async def job(request: Request) -> Response:
    """Return a job."""
    return JSONResponse(_known(request))


async def cancel(request: Request) -> Response:
    """Cancel a job; if it is running, interrupt it."""
    try:
        return JSONResponse(_runner(request).cancel(_known(request)["id"]))
    except UsageError as ended:
        raise HTTPException(409, str(ended)) from None


async def log(request: Request) -> Response:
    """Return the log of a job as text."""
    return _text(_runner(request).log(_known(request)["id"]))


async def output(request: Request) -> Response:
    """Return the output of a job: its result with --json, or a table."""
    return _text(_runner(request).output(_known(request)["id"]))


def _text(file: Path) -> Response:
    return FileResponse(file, media_type="text/plain") if file.is_file() else Response(b"")


async def results(request: Request) -> Response:
    """List the videos of a finished prediction, with the URLs of overlay, maps and others."""
    videos = job_results.list_videos(_known(request), request.app.state.settings)
    return JSONResponse({"videos": videos})


async def delete_prediction(request: Request) -> Response:
    """Delete a prediction that has ended: its results, its upload, its log and the job."""
    job = _known(request)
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
    _runner(request).delete(job["id"])
    return Response(status_code=204)


async def follow(request: Request) -> Response:
    """Stream server-sent events of one job (`job=ID`) or all jobs: job, progress, line, deleted."""
    number, runner = _number(request, "job", 2**53, None), _runner(request)
    if number is None:
        stream = events.of_all(runner)
    else:
        request.path_params["job"] = number
        _known(request)
        place = request.headers.get("last-event-id", "0")
        stream = events.of_job(runner, number, int(place) if _NUMBER.fullmatch(place) else 0)
    headers = {"cache-control": "no-store", "x-accel-buffering": "no"}
    return StreamingResponse(stream, media_type="text/event-stream", headers=headers)


async def kinds(request: Request) -> Response:
    """Return the JSON Schema of the arguments for each kind of job."""
    return JSONResponse({kind: requests.model(kind).model_json_schema() for kind in KINDS})


async def me(request: Request) -> Response:
    """Return whether a token is required, and whether this request has it."""
    settings: Settings = request.app.state.settings
    return JSONResponse({"token": settings.token is not None, "ok": guard.known(request, settings)})


async def login(request: Request) -> Response:
    """Exchange the token for a session cookie."""
    settings: Settings = request.app.state.settings
    token = requests.parsed(Login, await request.body()).token
    if settings.token is None or not guard.same(token, settings.token):
        await asyncio.sleep(0.5)  # slows down guessing
        raise HTTPException(401, "wrong token.")
    response = Response(status_code=204)
    response.set_cookie(
        guard.COOKIE,
        guard.session(settings.token),
        max_age=_WEEKS,
        httponly=True,
        samesite="strict",
        secure=request.url.scheme == "https",
    )
    return response
