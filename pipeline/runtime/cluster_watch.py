"""Telling the user what the workers of a dask cluster do, so that no job waits in silence."""

from __future__ import annotations

import hashlib
import logging
import threading
from asyncio import CancelledError
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

from rich import filesize

from vsodpipe.errors import VsodpipeError, counted, few

if TYPE_CHECKING:
    from dask.distributed import Client

log = logging.getLogger(__name__)

POLL_SECONDS = 3.0
"""Interval between two requests for the state of the workers."""
_PACKAGES = ("vsodpipe", "vsodpipe.flows", "vsodpipe.models")
"""The packages that lie in folders of their own in a checkout."""


class ClusterWatch:
    """Reports the devices of workers to `say`, and logs a warning when workers are in trouble.

    `address` is that of the scheduler; None for a local cluster, whose workers have this version
    and no memory limit, and are replaced when they die.
    """

    def __init__(self, client: Client, address: str | None, say: Callable[[str], None]) -> None:
        self._client = client
        self._address = address
        self._say = say
        self._lock = threading.Lock()
        self._devices: dict[str, tuple[str, str]] = {}
        self._compared_workers: set[str] = set()
        self._other_versions: dict[str, str] = {}
        """Worker -> its version, if that is not this one."""
        self._last_lines: dict[str, str] = {}

    @contextmanager
    def keep_watching(self) -> Iterator[None]:
        """Report now, and during the block whatever changes.

        Raises VsodpipeError as `check_versions` does.
        """
        stopped = threading.Event()

        def poll() -> None:
            # the job itself reports a lost scheduler
            with suppress(OSError, RuntimeError, CancelledError):
                while not stopped.wait(POLL_SECONDS):
                    self.report_changes()

        self.report_changes()
        self.check_versions()
        thread = threading.Thread(target=poll, name="cluster watch", daemon=True)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join(POLL_SECONDS)

    def check_versions(self) -> None:
        """Raise VsodpipeError if a worker has another version, whose results may differ."""
        with self._lock:
            versions = dict(self._other_versions)
        if versions:
            raise VsodpipeError(
                f"--cluster {self._address}: {next(iter(versions.values()))} is installed on "
                f"{few(list(versions), 3)}, and here {describe_version()}. Install this version "
                "there, and restart the workers."
            )

    def note_device(self, worker: str, device: str) -> None:
        """Note that the worker with this address computes on `device`."""
        host = worker.partition("://")[2].rpartition(":")[0]
        with self._lock:
            self._devices[worker] = host, "cuda:0" if device == "cuda" else device

    def report_changes(self) -> None:
        """Report what has changed since the last call."""
        if self._address is not None:
            workers = self._client.scheduler_info(n_workers=-1).get("workers", {})
            link = self._client.dashboard_link
            self._report("count", self._say, describe_workers(len(workers), self._address, link))
            self._report("stall", log.warning, _describe_stall(workers, self._address))
            self._compare_versions(workers)
            with self._lock:
                for worker in self._other_versions.keys() - workers:
                    del self._other_versions[worker]
                self._devices = {key: self._devices[key] for key in self._devices.keys() & workers}
        self.report_devices()

    def report_devices(self) -> None:
        """Report on which devices the workers compute, if that has changed."""
        with self._lock:
            devices = list(self._devices.values())
        self._report("devices", self._say, _describe_devices(devices))
        self._report("mixture", log.warning, _describe_mixture(devices))

    def _report(self, topic: str, write: Callable[[str], None], line: str) -> None:
        with self._lock:
            is_new = self._last_lines.get(topic) != line
            self._last_lines[topic] = line
        if line and is_new:
            write(line)

    def _compare_versions(self, workers: Mapping[str, Any]) -> None:
        arrivals = sorted(workers.keys() - self._compared_workers)
        if not arrivals:
            return
        self._compared_workers.update(arrivals)
        versions = self._client.run(describe_version, workers=arrivals, on_error="return")
        for worker, version in versions.items():
            if version != describe_version() and not isinstance(version, OSError):  # else it left
                name = version if isinstance(version, str) else "an older version, or none,"
                with self._lock:
                    self._other_versions[worker] = name


@cache
def describe_version() -> str:
    """Return the version of vsodpipe, with a hash of its code, which tells checkouts apart."""
    specs = filter(None, map(find_spec, _PACKAGES))  # which are not imported
    files = {file for spec in specs for file in Path(str(spec.origin)).parent.rglob("*.py")}
    # git may change the line ends
    digests = [hashlib.sha256(file.read_bytes().replace(b"\r", b"")).digest() for file in files]
    code = hashlib.sha256(b"".join(sorted(digests))).hexdigest()[:8]
    return f"{metadata.version('vsodpipe')} (code {code})"


def describe_workers(count: int, address: str, dashboard: str) -> str:
    """Return the line that introduces a cluster."""
    # the dashboard needs bokeh on the scheduler; assume the same packages as here
    link = f", dashboard {dashboard}" if find_spec("bokeh") else ""
    return f"{counted(count, 'worker')} of {address}{link}"


def _describe_stall(workers: Mapping[str, Any], address: str) -> str:
    """Return why tasks wait, empty if all workers run."""
    command = f"dask worker {address} --nthreads 1 --memory-limit 0"
    if not workers:
        return f"cluster: waiting for workers. Start some: {command}"
    paused = [about for about in workers.values() if about.get("status") == "paused"]
    if not paused:
        return ""
    limit = min(about.get("memory_limit") or 0 for about in paused)
    effect = ", so the job waits" if len(paused) == len(workers) else ""
    return (
        f"cluster: dask has paused {len(paused)} of {counted(len(workers), 'worker')} near the "
        f"memory limit of {filesize.decimal(limit)}{effect}. Start workers without a limit: "
        f"{command}"
    )


def _describe_devices(devices: list[tuple[str, str]]) -> str:
    """Return how many workers compute on what, given host and device of each."""
    parts = []
    for kind in sorted({device.partition(":")[0] for _, device in devices}):
        places = [(host, device) for host, device in devices if device.startswith(kind)]
        gpus = counted(len(set(places)), f"{kind} device")
        parts.append(f"{counted(len(places), 'worker')} on {'the CPU' if kind == 'cpu' else gpus}")
    return f"computing with {', '.join(parts)}" if parts else ""


def _describe_mixture(devices: list[tuple[str, str]]) -> str:
    """Return a warning if only some workers have a GPU."""
    hosts = sorted({host for host, device in devices if device == "cpu"})
    if not hosts or all(device == "cpu" for _, device in devices):
        return ""
    return (
        f"cluster: workers on {few(hosts)} compute on the CPU, others on a GPU. Check their "
        "drivers; --device cuda refuses workers without a GPU."
    )
