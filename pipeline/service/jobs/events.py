"""Server-sent events: state changes, progress and output lines of jobs.

A stream starts with the current state, so clients can simply reconnect. Lines have their position
in the log as id, and continue after the Last-Event-ID.
"""

import json
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing
from pathlib import Path
from typing import Any

from fastapi.sse import KEEPALIVE_COMMENT, format_sse_event

from vsodpipe.service.jobs.job_record import JobRecord
from vsodpipe.service.jobs.queue import ENDED
from vsodpipe.service.jobs.runner import Runner

_LOG_CHUNK_BYTES = 2 * 2**20
"""Bytes of a log that are read at once; a line has at most half of them."""
_MAX_CHANGES = 500
"""If more changes come at once, clients are told to reload the list."""


async def stream_all_jobs(runner: Runner) -> AsyncIterator[bytes]:
    """Yield the events of all jobs while the server runs."""
    running = [("job", job) for job in runner.progress]
    async with aclosing(runner.hub.subscribe(None, running)) as stream:
        async for news in stream:
            if not news:
                yield KEEPALIVE_COMMENT
            if len(news) > _MAX_CHANGES:
                yield _format_event("reload", {"jobs": len(news)})
                continue
            for what, job in sorted(news):
                if what == "job":
                    state = find_job(runner, job)
                    yield (
                        _format_event("job", state)
                        if state
                        else _format_event("deleted", {"id": job})
                    )
                elif job in runner.progress:
                    yield _format_event("progress", runner.progress[job])


async def stream_job(runner: Runner, job: int, offset: int) -> AsyncIterator[bytes]:
    """Yield the events of a job until it ends, with its log lines from byte `offset`."""
    sent = 0  # finished tasks
    async with aclosing(runner.hub.subscribe(job, [("job", job)])) as stream:
        async for news in stream:
            if not news:
                yield KEEPALIVE_COMMENT
            # before reading the log, so that no line comes after the end
            state = find_job(runner, job)
            if state is None:
                yield _format_event("deleted", {"id": job})
                return
            ended = state["state"] in ENDED
            if ("job", job) in news and not ended:
                yield _format_event("job", state)
            for task in runner.finished.get(job, [])[sent:]:
                yield _format_event("progress", task)
                sent += 1
            if state["progress"] is not None:
                yield _format_event("progress", state["progress"])
            while lines := _read_line_events(runner.get_log_file(job), job, offset):
                yield b"".join(lines.values())
                offset = max(lines)
            if ended:
                yield _format_event("job", state)
                return


def find_job(runner: Runner, job: int) -> JobRecord | None:
    """Return a job, None if it was deleted."""
    try:
        return runner.get(job)
    except KeyError:
        return None


def _format_event(kind: str, data: Mapping[str, Any], event_id: str | None = None) -> bytes:
    return format_sse_event(event=kind, data_str=json.dumps(data), id=event_id)


def _read_line_events(log: Path, job: int, offset: int) -> dict[int, bytes]:
    """Return the next complete lines of a log as events, by the offset behind them."""
    try:
        with open(log, "rb") as file:
            file.seek(offset)
            chunk = file.read(_LOG_CHUNK_BYTES)
    except FileNotFoundError:
        return {}
    lines = {}
    for line in chunk[: chunk.rfind(b"\n") + 1].splitlines(keepends=True):
        offset += len(line)
        text = line.decode(errors="replace").rstrip("\n")
        lines[offset] = _format_event("line", {"job": job, "text": text}, str(offset))
    return lines
