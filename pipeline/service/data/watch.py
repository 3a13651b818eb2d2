"""The watched folder: new videos go through import, flow, manifest and pack automatically.

A video file or folder of frames is taken when it has not changed for a while. It becomes a dataset
with its name; each step is an ordinary job. The progress is stored, so that a restarted server
continues.
"""

import asyncio
import json
import logging
import re
import time
from itertools import count
from pathlib import Path
from typing import Any

from starlette.concurrency import run_in_threadpool

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io import images
from vsodpipe.io.files import read_json, write_bytes
from vsodpipe.service.server.settings import Settings

LOG = logging.getLogger("vsodpipe.service")
SETTLE_SECONDS = 10.0
"""Seconds without a change after which a video is complete."""
POLL_SECONDS = 2.0
"""Seconds between checks; network folders do not send events."""

Drops = dict[str, dict[str, Any]]
"""By name in the folder: a mark to detect changes, dataset, step, and job or fault."""


async def watch_folder(
    settings: Settings, jobs: Any, settled: float = SETTLE_SECONDS, every: float = POLL_SECONDS
) -> None:
    """Process the watched folder until cancelled.

    `jobs` has `submit(kind, arguments)` and `get(id)`.
    """
    assert settings.watch is not None
    file = settings.state / record_files.WATCH
    try:
        drops: Drops = read_json(file) if file.is_file() else {}
    except DataError as error:  # starting from scratch would process everything again
        LOG.error("watch", extra={"problem": str(error)})
        return
    seen: dict[str, tuple[str, float]] = {}
    while True:
        saved = json.dumps(drops)
        try:
            for name, mark in (await run_in_threadpool(_scan_videos, settings.watch)).items():
                if name not in seen or seen[name][0] != mark:
                    seen[name] = mark, time.monotonic()
                drop = drops.get(name, {})
                is_new = drop.get("mark") != mark and drop.get("state") != "running"
                if is_new and time.monotonic() >= seen[name][1] + settled:
                    # a video with a known name keeps its dataset
                    dataset = drop.get("dataset") or _choose_dataset_name(name, drops, settings)
                    new = {"step": 0, "job": None, "state": "running"}
                    drops[name] = {"mark": mark, "dataset": dataset, **new}
            for name, drop in drops.items():
                if drop["state"] == "running":
                    _submit_next_step(name, drop, settings, jobs)
            if json.dumps(drops) != saved:  # save at once, so that no job is submitted twice
                write_bytes(file, json.dumps(drops, indent=1).encode())
        except DataError as error:  # a missing folder or a full disk may be temporary
            LOG.warning("watch", extra={"problem": str(error)})
        await asyncio.sleep(every)


def list_steps(drop: dict[str, Any], path: Path, engine: str) -> list[tuple[str, dict[str, Any]]]:
    """Return the jobs for a video in order, as (kind, arguments)."""
    dataset = drop["dataset"]
    return [
        ("import", {"name": dataset, "source": [str(path)], "own": True}),
        ("flow", {"names": [dataset], "engine": engine}),
        ("manifest", {"names": [dataset]}),
        ("pack", {"name": dataset}),
    ]


def _submit_next_step(name: str, drop: dict[str, Any], settings: Settings, jobs: Any) -> None:
    """Submit the next step for a video if the previous one is done."""
    assert settings.watch is not None
    todo = list_steps(drop, settings.watch / name, settings.engine)
    try:
        if drop["job"] is not None:
            state = jobs.get(drop["job"])["state"]
            if state in ("failed", "cancelled"):
                drop["state"] = state
            if state != "done":
                return
            drop["step"] += 1
            drop["job"] = None
        if drop["step"] == len(todo):
            drop["state"] = "done"
        else:
            drop["job"] = jobs.submit(*todo[drop["step"]])["id"]
    except (VsodpipeError, KeyError) as error:
        drop["state"] = "failed"
        LOG.warning("watch", extra={"drop": name, "problem": str(error)})


def _choose_dataset_name(name: str, drops: Drops, settings: Settings) -> str:
    """Return an unused dataset name, valid for folders and jobs."""
    stem = Path(name).stem if Path(name).suffix.lower() in images.VIDEO_SUFFIXES else name
    plain = re.sub(r"[^A-Za-z0-9_-]+", "_", stem).strip("_-")[:100] or "drop"
    used = {drop["dataset"] for drop in drops.values()}
    numbered = (plain if n == 1 else f"{plain}-{n}" for n in count(1))
    return next(n for n in numbered if n not in used and not _is_taken(n, settings))


def _is_taken(dataset: str, settings: Settings) -> bool:
    """Return whether the jobs of a new `dataset` would write over another's files."""
    places = (
        settings.data / dataset,
        settings.data / f"{dataset}.zarr",
        settings.sources / dataset,
        settings.manifests / f"{dataset.lower()}.json",
    )
    return any(place.exists() for place in places)


def _scan_videos(folder: Path) -> dict[str, str]:
    """Return a mark for each video file and folder of frames in `folder`, to detect changes.

    Raises DataError if the folder cannot be listed.
    """
    if not folders.is_folder(folder):
        raise DataError(f"{folder}: no such folder. Create or mount it.")
    inside = folders.list_entries(folder)
    copies = folders.find_proxies(inside)
    return {
        path.name: _compute_mark(path) for path in inside if _is_video(path) and path not in copies
    }


def _is_video(path: Path) -> bool:
    if path.is_dir():
        return folders.find_frame_folder(path) is not None
    return path.suffix.lower() in images.VIDEO_SUFFIXES and path.is_file()


def _compute_mark(path: Path) -> str:
    """Return the number, total bytes and latest modification time of the files."""
    try:
        about = [file.stat() for file in (path, *path.rglob("*")) if not file.is_dir()]
    except OSError:  # deleted in the meantime, which is a change
        return f"{time.monotonic_ns()}"
    newest = max((status.st_mtime_ns for status in about), default=0)
    return f"{len(about)}-{sum(status.st_size for status in about)}-{newest}"
