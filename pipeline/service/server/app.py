"""The Starlette application with all routes."""

import asyncio
import logging
import sqlite3
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, JSONResponse, PlainTextResponse, Response
from starlette.routing import BaseRoute, Route

from vsodpipe.errors import VsodpipeError
from vsodpipe.service.data import files, sources, state, upload
from vsodpipe.service.data.watch import watch_folder
from vsodpipe.service.jobs import routes as jobs_routes
from vsodpipe.service.jobs.hub import Hub
from vsodpipe.service.jobs.runner import Runner
from vsodpipe.service.server import guard, openapi, telemetry
from vsodpipe.service.server.settings import Settings

LOG = logging.getLogger("vsodpipe.service")


def create_app(settings: Settings, hub: Hub) -> guard.Guard:
    """Return the application. Call `hub.close()` to end its event streams before it stops.

    Raises VsodpipeError if the queue cannot be opened.
    """
    meters = telemetry.Meters()

    async def get_metrics(request: Request) -> Response:
        """Return the metrics in the text format of Prometheus."""
        text = await telemetry.format_metrics(request.app.state.jobs, meters)
        return PlainTextResponse(text, media_type="text/plain; version=0.0.4")

    async def check_health(request: Request) -> Response:
        """Check that the server responds, can read its queue, and starts jobs."""
        request.app.state.jobs.queue.counts()
        if any(task.done() for task in request.app.state.work):
            raise HTTPException(503, "jobs are no longer started; see the server's log.")
        return JSONResponse({"ok": True})

    async def get_openapi(request: Request) -> Response:
        """Return the OpenAPI document."""
        return JSONResponse(openapi.describe_api(routes, settings.token is not None))

    async def get_docs(request: Request) -> Response:
        """Return the API description as a web page."""
        return HTMLResponse(
            openapi.render_docs_page(openapi.describe_api(routes, settings.token is not None))
        )

    routes: list[BaseRoute] = [
        *jobs_routes.create_routes(),
        Route("/metrics", get_metrics),
        Route("/healthz", check_health),
        Route("/openapi.json", get_openapi),
        Route("/docs", get_docs),
        *state.create_routes(settings),
        *sources.create_routes(settings),
        *upload.create_routes(settings),
        *files.create_routes(settings),  # last, as it matches all remaining paths
    ]
    app = Starlette(
        routes=routes,
        exception_handlers=dict.fromkeys(
            (VsodpipeError, HTTPException, sqlite3.Error, ClientDisconnect, Exception),
            _handle_error,
        ),
        lifespan=_run_background_tasks,
    )
    app.state.settings = settings
    app.state.jobs = Runner(settings, hub)
    return guard.Guard(app, settings, meters)


@asynccontextmanager
async def _run_background_tasks(app: Starlette) -> AsyncIterator[None]:
    settings: Settings = app.state.settings
    runner: Runner = app.state.jobs
    app.state.closing = runner.hub.closing
    work = app.state.work = [asyncio.create_task(runner.run())]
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
    match error:
        case HTTPException():
            unknown = error.detail == "Not Found"  # Starlette's default message
            reason = f"{request.url.path}: not found. See /docs." if unknown else error.detail
            response = guard.build_error_response(error.status_code, reason)
            response.headers.update(error.headers or {})
            return response
        case VsodpipeError():
            return guard.build_error_response(
                400, request.app.state.settings.hide_paths(str(error))
            )
        case ClientDisconnect():
            return guard.build_error_response(
                400, "the client disconnected."
            )  # only seen in the log
        case sqlite3.Error():
            LOG.error("queue", extra={"problem": str(error)})
            return guard.build_error_response(503, f"the job queue is not available: {error}.")
    return guard.build_error_response(500, "internal error; see the server's log.")
