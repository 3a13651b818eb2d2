"""Child processes of the server: starting and stopping them, and cleaning up after a crash."""

import asyncio
import os
import signal
import sys
import time
from asyncio.subprocess import Process
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from vsodpipe.io.files import link_folder
from vsodpipe.service.server.settings import Settings

OWNER_VARIABLE = "VSODPIPE_JOB_OF"
"""Environment variable of all job processes, with the state folder of their server."""
GRACE_SECONDS = 30.0
"""Seconds that a job has to stop after an interrupt, before it is killed."""


def build_environment(settings: Settings) -> dict[str, str]:
    """Return the environment for a job: that of the server without token and address."""
    outer = {k: v for k, v in os.environ.items() if k not in ("VSODPIPE_SERVER", "VSODPIPE_TOKEN")}
    variables = {"VSODPIPE_DATA": str(settings.data), "VSODPIPE_PROGRESS": "json"}
    return outer | variables | {OWNER_VARIABLE: str(settings.state), "PYTHONUNBUFFERED": "1"}


def _prepare_working_folder(settings: Settings) -> Path:
    """Return a folder in which relative paths find nothing but `manifests`, where `pack` writes."""
    link = settings.state / "work" / "manifests"
    settings.manifests.mkdir(parents=True, exist_ok=True)
    if link.resolve() != settings.manifests.resolve():
        link.parent.mkdir(exist_ok=True)
        link.parent.chmod(0o755)
        link.unlink(missing_ok=True)
        link_folder(settings.manifests, link)
        link.parent.chmod(0o555)
    return link.parent


async def start_job(words: Sequence[str], out: Path, settings: Settings) -> Process:
    """Start `vsodpipe WORDS`, with stdout written to `out` and stderr as a pipe."""
    folder = _prepare_working_folder(settings)
    with open(out, "wb") as file:
        return await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "vsodpipe", *words),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=file,
            stderr=asyncio.subprocess.PIPE,
            cwd=folder,
            env=build_environment(settings),
            start_new_session=True,  # Ctrl-C in the server's terminal only reaches the server
            limit=2**20,
        )


async def stop_job(process: Process) -> None:
    """Interrupt a job as Ctrl-C does, and kill remaining processes after GRACE seconds."""
    if process.returncode is None:
        if _has_groups():
            process.send_signal(signal.SIGINT)
        else:
            kill_group(process.pid)
        with suppress(TimeoutError):
            await asyncio.wait_for(process.wait(), GRACE_SECONDS)
    kill_group(process.pid)


def kill_group(pid: int) -> None:
    """Kill the remaining processes in a job's group, such as its workers."""
    if _has_groups():
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)
        return
    with suppress(psutil.Error):
        job = psutil.Process(pid)
        if job.ppid() == os.getpid():  # else it has ended, and another process has its number
            for process in (*job.children(recursive=True), job):
                with suppress(psutil.Error):
                    process.kill()


def _has_groups() -> bool:
    """Return whether there are process groups and SIGINT for a child, which Windows lacks."""
    return hasattr(os, "killpg")


def find_orphans(state: Path) -> list[psutil.Process]:
    """Return the processes left by jobs of an earlier server with this `state`.

    They are identified by their environment.
    """
    left = []
    for process in psutil.process_iter():
        with suppress(psutil.Error):  # of another user, or just ended
            if process.pid != os.getpid() and process.environ().get(OWNER_VARIABLE) == str(state):
                left.append(process)
    return left


def end_orphans(state: Path, grace: float = 10.0) -> int:
    """Stop the processes left by an earlier server; return their number.

    They are interrupted, and killed after `grace` seconds. Their jobs start again and continue.
    """
    first = find_orphans(state)
    for process in first:
        with suppress(psutil.Error):
            process.send_signal(signal.SIGINT if _has_groups() else signal.SIGTERM)
    until = time.monotonic() + grace
    while running := find_orphans(state):
        for process in running if time.monotonic() > until else ():
            with suppress(psutil.Error):
                process.kill()
        time.sleep(0.05)
    return len(first)
