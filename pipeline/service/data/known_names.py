"""The route by which a client learns which of its arguments name data on the server."""

import glob
import os
from contextlib import suppress
from pathlib import Path
from typing import Literal

from fastapi import APIRouter
from pydantic import BaseModel, ConfigDict
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery import patterns
from vsodpipe.errors import VsodpipeError
from vsodpipe.provenance.records.store_record import is_packed_from_files
from vsodpipe.resolve.names import locate_datasets
from vsodpipe.service.data import stores
from vsodpipe.service.data.inputs import FolderName
from vsodpipe.service.jobs.kinds import Rule, confine_value
from vsodpipe.service.server.settings import Settings


class NameList(BaseModel):
    """Arguments of a command: only `paths`, or also the names of `datasets`."""

    model_config = ConfigDict(extra="forbid")
    names: list[str]
    meaning: Literal["paths", "datasets"]


def create_router(settings: Settings) -> APIRouter:
    """Return the route. It reads the disk in a thread."""
    router = APIRouter()

    @router.post("/api/names")
    async def find_names(
        request: Request, asked: NameList, folder: FolderName | None = None
    ) -> NameList:
        """Return those of some names, paths, globs and patterns that exist on the server.

        If the client has filled its `folder` of inputs for a store, it does not mean other stores.
        """
        has_sent = folder in request.app.state.jobs.queue.list_owners()
        dataset = folder.rpartition("-")[0] if folder and has_sent else None
        return await run_in_threadpool(_select_known, asked, dataset, settings)

    return router


def _select_known(asked: NameList, sent_dataset: str | None, settings: Settings) -> NameList:
    known = set()
    if asked.meaning == "datasets":
        known = set(locate_datasets(settings.data))
        plain_names = filter(catalogue.is_plain_name, asked.names)
        known.update(name for name in plain_names if catalogue.list_group(name, settings.data))
        if sent_dataset and _is_packed_from_files(settings.data / f"{sent_dataset}.zarr"):
            known = {name for name in known if not (settings.data / f"{name}.zarr").exists()}
    names = [
        name for name in asked.names if name in known or _has_files(name, asked.meaning, settings)
    ]
    return NameList(names=names, meaning=asked.meaning)


def _is_packed_from_files(store: Path) -> bool:
    with suppress(VsodpipeError, OSError):
        return is_packed_from_files(stores.open_store(store))
    return False


def _has_files(name: str, meaning: str, settings: Settings) -> bool:
    try:
        is_manifest = name.endswith(".json") and meaning == "datasets"
        path = confine_value(name, Rule.MANIFEST if is_manifest else Rule.SOURCE, settings)
        if patterns.is_pattern(path):
            return bool(patterns.PathPattern(path).files)
        return os.path.exists(path) or any(glob.iglob(path, recursive=True))
    except VsodpipeError, OSError:
        return False
