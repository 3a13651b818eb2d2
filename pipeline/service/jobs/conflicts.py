"""Which job waits for which.

A job has a lock on each group of datasets and each device that it uses. The mode of a lock says
what the job does there. Jobs that conflict run in the order of their submission.
"""

import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe import flows, record_files
from vsodpipe.cli.parameters import list_parameters
from vsodpipe.errors import VsodpipeError
from vsodpipe.service.data import stores
from vsodpipe.service.data.inventory import read_dataset_names
from vsodpipe.service.input_files import TEMPORARY
from vsodpipe.service.jobs.kinds import KINDS
from vsodpipe.service.server.settings import INPUTS, PREDICTED

Mode = bool | str
"""The queues of earlier releases have only False and True."""
Locks = dict[str, Mode]

READ = False
"""Reads a dataset with all that earlier jobs add to it."""
SNAPSHOT = "snapshot"
"""Reads the videos of an existing manifest."""
ADD = "add"
"""Writes what is not there yet, such as flow or a manifest. Later jobs may need that."""
GROW = "grow"
"""Adds videos to an existing store, whose manifests stay valid."""
EXCLUSIVE = True
"""Replaces or removes data, or occupies a device."""

ALL_DATASETS = "*"
_NEW_MANIFESTS = "folder manifests"
"""The lock by which a job whose manifest does not exist yet waits for a plain `manifest`."""
_WAITS_FOR: dict[Mode, set[Mode]] = {
    SNAPSHOT: {ADD, EXCLUSIVE},
    READ: {ADD, GROW, EXCLUSIVE},
    ADD: {ADD, GROW, EXCLUSIVE},
    GROW: {ADD, GROW, EXCLUSIVE},
    EXCLUSIVE: {READ, SNAPSHOT, ADD, GROW, EXCLUSIVE},
}
"""The mode of a job -> the modes of the earlier jobs that it waits for."""


class OpenJob(NamedTuple):
    """A job that has not ended, and the job that it was submitted to follow."""

    id: int
    locks: Locks
    is_running: bool = False
    predecessor: int | None = None


def find_blockers(jobs: Iterable[OpenJob]) -> dict[int, list[int]]:
    """Return, for each job that is not running, the jobs directly ahead of it."""
    holders: dict[str, dict[Mode, int]] = defaultdict(dict)
    blockers = {}
    jobs_ahead = set()
    for job in sorted(jobs, key=lambda job: (not job.is_running, job.id)):
        locks = dict(job.locks)
        if not job.is_running:
            awaited = set(_find_holders(job, holders))
            if job.predecessor is not None and job.predecessor in jobs_ahead:
                awaited.add(job.predecessor)
            blockers[job.id] = sorted(awaited)
            # A job on all datasets would stall the whole queue, so others may pass it. That ends
            # with the last earlier job that it waits for, or it might never start.
            if any(other < job.id for other in awaited):
                locks.pop(ALL_DATASETS, None)
        jobs_ahead.add(job.id)
        for name, mode in locks.items():
            holders[name][mode] = job.id
    return blockers


def _find_holders(job: OpenJob, holders: dict[str, dict[Mode, int]]) -> Iterator[int]:
    for name, mode in job.locks.items():
        names = [name, ALL_DATASETS] if _is_dataset(name) else [name]
        if name == ALL_DATASETS:
            names = list(filter(_is_dataset, holders))
        for other_name in names:
            for other_mode, other in holders[other_name].items():
                # A reader needs nothing of what a later job adds.
                matters = other < job.id or mode in _WAITS_FOR[other_mode]
                if matters and other_mode in _WAITS_FOR[mode]:
                    yield other


def _is_dataset(lock: str) -> bool:
    """Return whether the name of a lock stands for datasets, and not for a device or uploads."""
    others = ("device ", _NEW_MANIFESTS, TEMPORARY, PREDICTED, record_files.SERVICE_FOLDER)
    return not lock.startswith(others)


def list_locks(kind: str, values: dict[str, Any], data: Path) -> Locks:
    """Return the datasets (grouped as in manifests) and devices that a job uses."""
    if kind in ("pack", "update") and values.get("dry_run"):  # it need not wait for a training
        return {}
    about = KINDS[kind]
    named = [values[option] for option in (*about.writes, *about.reads) if option in values]
    names = [name for value in named for name in ([value] if isinstance(value, str) else value)]
    groups = [group for name in names for group in sorted(_find_dataset_groups(name, data))]
    store = _find_existing_store(values, groups, data) if kind == "pack" else None

    mode: Mode = ADD if store is None else GROW
    if about.reads:
        has_manifests = "manifest" in values and all(map(os.path.isfile, names))
        mode = SNAPSHOT if has_manifests else READ
    elif kind == "manifest" and "name" in values:
        mode = READ
    elif kind in ("run", "update") or values.get("force") or values.get("remove"):
        mode = EXCLUSIVE
    locks = dict.fromkeys(groups or [ALL_DATASETS], mode)

    if kind == "manifest" and "name" in values:
        locks[get_dataset_group(values["name"])] = EXCLUSIVE
    elif (kind == "manifest" and not names) or ("manifest" in values and mode is READ):
        locks[_NEW_MANIFESTS] = mode
    if _needs_device(kind, values, store):
        aliases = {"auto": "cuda:0" if Path("/dev/nvidia0").exists() else "cpu", "cuda": "cuda:0"}
        devices = map(str.strip, values.get("device", "auto").split(","))
        locks |= {f"device {aliases.get(name, name)}": EXCLUSIVE for name in devices}
    return locks


def _find_existing_store(values: dict[str, Any], groups: list[str], data: Path) -> Path | None:
    """Return the store that `pack` updates, if there is one."""
    defaults = [data / f"{name}.zarr" for name in (Path(values["name"]).stem, groups[0])]
    candidates = [Path(values["out"])] if "out" in values else defaults
    existing = filter(os.path.exists, candidates)
    return next((store for store in existing if stores.locate_metadata(store).is_file()), None)


def _needs_device(kind: str, values: dict[str, Any], store: Path | None) -> bool:
    """Return whether a job runs a network, which needs a device to itself."""
    if kind not in ("flow", "pack") or "for" in values:
        return kind == "update" or "device" in list_parameters(kind)
    if values.keys() == {"name", "remove"} and values["name"].endswith(".zarr"):
        return False
    if "engine" not in values and store is not None:  # an update keeps the store's engine
        with suppress(VsodpipeError, OSError):
            engine = stores.describe_store(stores.locate_metadata(store))["engine"]
            return engine is not None and _is_run_on_device(engine)
    return "engine" not in values or _is_run_on_device(values["engine"])


def ask_engines() -> None:
    """Ask all flow engines before the server starts, as a slow import would stall its requests."""
    for engine in flows.names():
        _is_run_on_device(engine)


def _is_run_on_device(engine: str) -> bool:
    """Return whether a flow engine uses a device. One that cannot be asked is assumed to."""
    with suppress(Exception):  # an import can raise anything, which the job will report
        # Any other name may be that of a file, whose code must not run in the server.
        return engine not in flows.names() or flows.uses_device(engine)
    return True


def _find_dataset_groups(name: str, data: Path) -> set[str]:
    """Return the groups of datasets in an argument: a name, a path or glob, or a manifest."""
    if name.endswith(".json"):
        with suppress(OSError, ValueError):  # missing or invalid: left to the command
            return {
                get_dataset_group(dataset)
                for dataset in (Path(name).stem, *read_dataset_names(Path(name)))
            }
        return {get_dataset_group(Path(name).stem)}
    parts = Path(name).relative_to(data).parts if Path(name).is_absolute() else (name,)
    if parts[:2] == (record_files.SOURCES_FOLDER, INPUTS) and len(parts) > 2:
        return {get_dataset_group(parts[2].rpartition("-")[0])}
    inside = parts[1:2] if parts[:1] == (record_files.SOURCES_FOLDER,) else parts[:1]
    # the data root itself has no parts
    return {"*"} if set("*?[{") & set("".join(inside) or "*") else {get_dataset_group(inside[0])}


def get_dataset_group(dataset: str) -> str:
    """Return the group of a dataset: davis for DAVIS_train and DAVIS_train.zarr."""
    return re.sub(r"(_train|_val|_test)?(\.zarr|\.h5|\.hdf5)?$", "", dataset).lower()
