"""HTTP routes for the step Train: runs, their curves, and what can train on a manifest."""

import json
import subprocess
import sys
import threading
from functools import lru_cache
from pathlib import Path
from typing import Any

from fastapi import APIRouter
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.report.runs import read_curves
from vsodpipe.runtime.hints import has_gpu
from vsodpipe.service.data import runs
from vsodpipe.service.data.inventory import Inventory, build_url
from vsodpipe.service.jobs import processes
from vsodpipe.service.jobs.kinds import Rule, confine_value
from vsodpipe.service.page_wording import reword_message
from vsodpipe.service.server import schemas
from vsodpipe.service.server.settings import Settings


def create_router(settings: Settings, inventory: Inventory) -> APIRouter:
    """Return the routes. They read the disk in threads."""
    router = APIRouter()
    checking = threading.Lock()  # each process takes the memory of torch

    @router.get("/api/runs", response_model=schemas.RunList)
    async def list_runs(request: Request) -> dict[str, Any]:
        """List runs: model, state, checkpoints, scores, URLs of reports, and latest jobs."""
        jobs = request.app.state.jobs.queue.list_latest(list(runs.JOB_KINDS))
        return {"runs": await run_in_threadpool(runs.describe_runs, inventory, settings, jobs)}

    @router.get("/api/curves/{run:path}", response_model=schemas.Curves)
    def get_curves(run: str) -> dict[str, Any]:
        """Return the loss and the validation metrics of each stage of a run, so far."""
        folder = settings.runs / run
        if folder not in runs.list_result_folders(settings.runs):
            return {"stages": []}  # its job may not have started yet
        stages = inventory.read_cached(folder / record_files.EVENTS, read_curves)
        return {"stages": stages or []}

    @router.get("/api/obstacles/{manifest}", response_model=schemas.Obstacles)
    def list_obstacles(manifest: str) -> dict[str, Any]:
        """List the recipes that cannot train on a manifest, each with the reason."""
        file = Path(confine_value(manifest, Rule.MANIFEST, settings))
        if not file.is_file():
            raise DataError(f"{manifest}: no such manifest.")
        datasets = [row for row in inventory.list_datasets() if _is_listed(row, file)]
        with checking:
            return {"obstacles": find_obstacles(file, repr([file.stat().st_mtime_ns, datasets]))}

    @lru_cache(maxsize=64)
    def find_obstacles(manifest: Path, _version: str) -> dict[str, dict[str, str]]:
        device = "cuda" if has_gpu() else "cpu"
        check = subprocess.run(
            [sys.executable, "-m", "vsodpipe.service.data.trainable", manifest, device],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=processes.build_environment(settings),
        )
        if check.returncode:
            raise DataError(check.stderr.strip().rpartition("\n")[2] or "The check was killed.")
        obstacles = json.loads(check.stdout.splitlines()[-1])  # a plug-in may print
        return {
            model: {
                name: reword_message(settings.hide_paths(text)) for name, text in stages.items()
            }
            for model, stages in obstacles.items()
        }

    return router


def _is_listed(dataset: dict[str, Any], manifest: Path) -> bool:
    return build_url("manifests", manifest.name) in dataset["manifests"]
