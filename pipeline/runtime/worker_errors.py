"""Errors of tasks on other machines: which worker had them, and whether it only lacks a file."""

import os
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from vsodpipe.errors import DataError, UsageError, VsodpipeError


@dataclass(frozen=True)
class Failure:
    """The result of a task that has raised `error` on `worker`."""

    worker: str
    error: VsodpipeError
    missing: str | None = None
    """The path that the error is about, if the worker does not have it."""

    def explain(self) -> VsodpipeError:
        """Return the error that the client raises."""
        if self.missing is not None and os.path.exists(self.missing):
            return UsageError(
                f"{self.missing}: is here, but not on worker {self.worker}. Copy or mount it there "
                "under the same path, or run without --cluster."
            )
        self.error.args = (f"worker {self.worker}: {self.error}",)
        return self.error


def select_local_files(paths: Iterable[object]) -> list[str]:
    """Return those `paths` that exist on this machine; a path may be None or a URL."""
    return [str(path) for path in paths if path and os.path.exists(str(path))]


def _find_path(error: BaseException | None) -> str | None:
    """Return the path that an error, or one of its causes, could not read."""
    while error is not None:
        if isinstance(error, VsodpipeError) and error.path is not None:
            return error.path
        if isinstance(error, OSError) and error.filename is not None:
            return str(error.filename)
        error = error.__cause__
    return None


def run_checked[R](task: Callable[[], R], files: Iterable[str]) -> R | Failure:
    """On a worker, return `task()`, or its failure; it does not start without all `files`."""
    from dask.distributed import get_worker

    worker = f"{get_worker().name} ({socket.gethostname()})"
    for file in files:
        if not os.path.exists(file):
            return Failure(worker, DataError(f"{file}: no such file. Run again."), file)
    try:
        return task()
    except VsodpipeError as error:
        path = _find_path(error)
        return Failure(worker, error, None if path is None or os.path.exists(path) else path)
    except Exception as error:
        error.add_note(f"on worker {worker}")
        raise
