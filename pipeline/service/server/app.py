"""The FastAPI application with all routes."""

import asyncio
import logging
import re
import sqlite3
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

from fastapi import APIRouter, FastAPI
from fastapi.exceptions import RequestValidationError
from fastapi.routing import APIRoute
from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, PlainTextResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from vsodpipe import __version__
from vsodpipe.errors import VsodpipeError
from vsodpipe.service.data import (
    copies,
    copy_access,
    files,
    inputs,
    known_names,
    sources,
    state,
    upload,
)
from vsodpipe.service.data.watch import watch_folder
from vsodpipe.service.jobs import routes as jobs_routes
from vsodpipe.service.jobs.hub import UPLOADS, Hub
from vsodpipe.service.jobs.requests import describe_validation_error
from vsodpipe.service.jobs.runner import Runner
from vsodpipe.service.page_wording import reword_message
from vsodpipe.service.server import docs_page, guard, schemas, sessions, telemetry
from vsodpipe.service.server.settings import Settings

LOG = logging.getLogger("vsodpipe.service")
_OWN_ROUTES = re.compile(r"/(api/.*|static/.*|metrics|healthz|docs|openapi\.json|)")
"""The paths that are no files of the served folders."""


def create_app(settings: Settings, hub: Hub) -> guard.Guard:
    """Return the application. Call `hub.close()` to end its event streams before it stops.

    Raises VsodpipeError if the queue cannot be opened.
    """
    meters = telemetry.Meters()
    router = APIRouter()

    @router.get("/metrics", **schemas.declare_content("text/plain"))
    async def get_metrics(request: Request) -> Response:
        """Return the metrics in the text format of Prometheus."""
        text = await telemetry.format_metrics(request.app.state.jobs, meters)
        return PlainTextResponse(text, media_type="text/plain; version=0.0.4")

    @router.get("/healthz", response_model=schemas.Health)
    async def check_health(request: Request) -> dict[str, Any]:
        """Check that the server responds, can read its queue, and starts jobs."""
        request.app.state.jobs.queue.counts()
        if any(task.done() for task in request.app.state.work):
            raise HTTPException(503, "jobs are no longer started; see the server's log.")
        return {"ok": True}

    @router.get("/openapi.json")
    async def get_openapi() -> dict[str, Any]:
        """Return the OpenAPI document."""
        return _describe_api(app)

    @router.get("/docs", **schemas.declare_content("text/html"))
    async def get_docs() -> Response:
        """Return the API description as a web page."""
        return HTMLResponse(docs_page.render_docs_page(_describe_api(app)))

    app = assemble_app(
        settings,
        files.create_router(settings),
        sessions.router,
        jobs_routes.router,
        state.create_router(settings),
        sources.create_router(settings),
        upload.create_router(settings),
        inputs.create_router(settings),
        known_names.create_router(settings),
        router,
    )
    app.add_middleware(_announce_uploads, hub)
    app.router.lifespan_context = _run_background_tasks
    app.state.jobs = Runner(settings, hub)
    return guard.Guard(app, settings, meters)


def assemble_app(settings: Settings, *routers: APIRouter) -> FastAPI:
    """Return an application with these routes and our errors, without queue and guard."""
    errors = (VsodpipeError, HTTPException, RequestValidationError, sqlite3.Error, ClientDisconnect)
    app = FastAPI(
        title="vsodpipe",
        version=__version__,
        openapi_url=None,  # FastAPI's own pages load their scripts from other hosts
        telemetry={"tracing": False, "metrics": False, "logs": False, "auto_configure": False},
        responses={"4XX": {"model": schemas.Error}, "5XX": {"model": schemas.Error}},
        exception_handlers=dict.fromkeys((*errors, Exception), _handle_error),
        generate_unique_id_function=_name_operation,
        separate_input_output_schemas=False,
    )
    app.add_middleware(_accept_plain_requests)
    for router in routers:
        app.include_router(router)
    files.mount_data_root(app.router.routes, settings)
    app.state.settings = settings
    return app


def _accept_plain_requests(app: ASGIApp) -> ASGIApp:
    """Accept JSON of any Content-Type, as `curl -d` sends it, and HEAD wherever there is GET.

    It is the guard that keeps out the forms of other sites.
    """

    async def adapt_request(scope: Scope, receive: Receive, send: Send) -> None:
        if scope.get("method") == "POST":
            MutableHeaders(scope=scope)["content-type"] = "application/json"
        elif scope.get("method") == "HEAD" and _OWN_ROUTES.fullmatch(scope["path"]):
            scope = {**scope, "method": "GET"}  # uvicorn leaves out the body
        await app(scope, receive, send)

    return adapt_request


def _announce_uploads(app: ASGIApp, hub: Hub) -> ASGIApp:
    """Let all pages know of each request that may have changed the uploaded files."""

    async def watch_request(scope: Scope, receive: Receive, send: Send) -> None:
        await app(scope, receive, send)
        is_change = scope.get("method") in ("POST", "PUT", "PATCH", "DELETE")
        if is_change and scope["path"].startswith(("/api/sources", "/api/uploads")):
            hub.note_change(UPLOADS)

    return watch_request


def _name_operation(route: APIRoute) -> str:
    """Return a name such as `post_api_jobs`, which generated clients give to their functions."""
    method = "_".join(route.methods or ())
    return f"{method.lower()}_" + re.sub(r"\W+", "_", route.path_format).strip("_")


def _describe_api(app: FastAPI) -> dict[str, Any]:
    """Return FastAPI's document, with summaries from the docstrings, and the guard's token."""
    document = app.openapi()
    for methods in document["paths"].values():
        for operation in methods.values():
            operation["summary"] = operation["description"].partition("\n")[0]
    document["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
    document["security"] = [{"token": []}]
    return document


@asynccontextmanager
async def _run_background_tasks(app: FastAPI) -> AsyncIterator[None]:
    settings: Settings = app.state.settings
    runner: Runner = app.state.jobs
    app.state.closing = runner.hub.closing
    work = app.state.work = [asyncio.create_task(runner.run())]
    work.append(asyncio.create_task(copies.expire_copies(settings, runner)))
    if settings.watch is not None:
        work.append(asyncio.create_task(watch_folder(settings, runner)))
    for task in work:
        task.add_done_callback(_log_failure)
    try:
        yield
    finally:
        for task in reversed(work):
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()):
        LOG.critical("stopped", exc_info=error)


async def _handle_error(request: Request, error: Exception) -> Response:
    """Return the response for an error."""

    def word_reason(reason: str) -> str:
        reason = request.app.state.settings.hide_paths(reason)
        return reword_message(reason) if guard.PAGE_HEADER in request.headers else reason

    match error:
        case HTTPException():
            unknown = error.detail == "Not Found"  # Starlette's default message
            reason = f"{request.url.path}: not found. See /docs." if unknown else error.detail
            response = guard.build_error_response(error.status_code, word_reason(reason))
            response.headers.update(error.headers or {})
            return response
        case RequestValidationError():
            return guard.build_error_response(*_explain_invalid_request(error.errors()[0]))
        case VsodpipeError():
            status = 403 if isinstance(error, copy_access.ForeignCopiesError) else 400
            return guard.build_error_response(status, word_reason(str(error)))
        case ClientDisconnect():
            return guard.build_error_response(
                400, "the client disconnected."
            )  # only seen in the log
        case sqlite3.Error():
            LOG.error("queue", extra={"problem": str(error)})
            return guard.build_error_response(503, f"the job queue is not available: {error}.")
    return guard.build_error_response(500, "internal error; see the server's log.")


def _explain_invalid_request(error: Mapping[str, Any]) -> tuple[int, str]:
    """Return the status and the message for an error of FastAPI's validation."""
    place, *location = error["loc"]
    if place == "path" or location == ["frame"]:
        return 404, f"no such {location[0]}: {str(error['input'])[:40]}."
    if error["type"] == "json_invalid":
        return 400, f"body: invalid json: {error['ctx']['error'].lower()}."
    if not location:
        return 400, "body: input should be an object."
    return 400, describe_validation_error(location, error["msg"].removeprefix("Value error, "))
