"""Uploaded videos and masks, kept as they are until `pack` makes a store of them.

    DATA/.sources/clips/videos/cat.mp4
    DATA/.sources/clips/videos/dog/00000.jpg
    DATA/.sources/clips/masks/cat/00000.png
    DATA/.sources/clips/masks/labels.json

The folder is hidden, so it is neither served nor taken for a dataset.
"""

import asyncio
import re
from functools import partial
from pathlib import Path
from typing import Any, Literal

from fastapi import APIRouter
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response

from vsodpipe.datasets import card
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError
from vsodpipe.io.files import remove
from vsodpipe.io.images import is_image_file
from vsodpipe.resolve.names import locate_datasets
from vsodpipe.service.data import pairing
from vsodpipe.service.data import removal as removals
from vsodpipe.service.data.inventory import sum_file_sizes
from vsodpipe.service.data.sorting import get_stem, list_files
from vsodpipe.service.jobs import conflicts, processes
from vsodpipe.service.senders import Sender
from vsodpipe.service.server import schemas
from vsodpipe.service.server.settings import MASKS, VIDEOS, Settings

NAME = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"
"""The name of a dataset."""
_REMOVAL = "/api/sources/{dataset}/{kind}/{name:path}/removal"
Removable = Literal["videos", "exports"]


def create_router(settings: Settings) -> APIRouter:
    """Return the routes. They read the disk in threads."""
    router = APIRouter()
    removing = asyncio.Lock()
    pairings = pairing.Pairings(settings, processes.build_environment(settings))

    @router.get("/api/sources", response_model=schemas.SourcesList)
    def list_sources() -> dict[str, Any]:
        """List the uploaded videos of each dataset, and how `pack` names them and their masks."""
        datasets = filter(_has_uploads, sorted(folders.list_entries(settings.sources)))
        return {"sources": list(map(_describe_sources, datasets))}

    @router.delete("/api/sources/{dataset}/{kind}/{name}", status_code=204)
    def delete_source(dataset: str, kind: str, name: str) -> Response:
        """Delete an uploaded video, or a folder of masks; a store keeps what it has packed."""
        remove(_find_upload(dataset, kind, name, settings))
        if not list_files(settings.sources / dataset):
            remove(settings.sources / dataset)
        return Response(status_code=204)

    @router.get("/api/sources/{dataset}/pairing")
    def get_pairing(dataset: str) -> pairing.PairingTable:
        """Return the frames and masks of each uploaded video, as `pack` will pair them."""
        if not (re.fullmatch(NAME, dataset) and _has_uploads(settings.sources / dataset)):
            raise HTTPException(404, "no such uploads.")
        return pairing.describe_pairing(dataset, pairings.pair_dataset(dataset), settings)

    async def plan_removal(
        request: Request, dataset: str, kind: Removable, name: str, only_masks: bool
    ) -> removals.UploadRemoval:
        """Return the requested removal. It is refused while a job needs what it would change."""
        await asyncio.to_thread(_find_upload, dataset, kind, name, settings)
        paired = await asyncio.to_thread(pairings.pair_dataset, dataset)
        # or the store could change while it is read
        _check_is_free(request, dataset, name, is_exclusive=False)
        plan_video = partial(removals.plan_removal, keeps_video=only_masks)
        plan = plan_video if kind == VIDEOS else removals.plan_export_removal
        removal = await asyncio.to_thread(plan, dataset, name, paired, settings)
        _check_is_free(request, dataset, name, is_exclusive=removal.video is not None)
        return removal

    @router.get(_REMOVAL, response_model=schemas.RemovalPlan)
    async def get_removal(
        request: Request, dataset: str, kind: Removable, name: str, only_masks: bool = False
    ) -> dict[str, Any]:
        """Say what would be lost with an uploaded video, its masks, or one export."""
        removal = await plan_removal(request, dataset, kind, name, only_masks)
        return await asyncio.to_thread(removals.describe_removal, removal, settings)

    @router.post(
        _REMOVAL,
        response_model=schemas.RemovalStart,
        responses={202: {"model": schemas.RemovalStart}},
    )
    async def remove_video(
        request: Request,
        response: Response,
        dataset: str,
        kind: Removable,
        name: str,
        only_masks: bool = False,
    ) -> dict[str, Any]:
        """Remove a video, its masks or an export, also from the store; `job` is null if done."""
        async with removing:
            removal = await plan_removal(request, dataset, kind, name, only_masks)
            if removal.video is not None and not removal.is_last:
                response.status_code = 202
                return {
                    "job": request.app.state.jobs.submit_removal(
                        removal, Sender.read_headers(request.headers)
                    )
                }
            await asyncio.to_thread(removals.remove_without_job, removal, settings)
            return {"job": None}

    return router


def _has_uploads(folder: Path) -> bool:
    """Return whether a folder is that of a dataset; `import` unpacks its archives beside them."""
    return any(folders.list_entries(folder / kind) for kind in (VIDEOS, MASKS))


def _find_upload(dataset: str, kind: str, name: str, settings: Settings) -> Path:
    root = settings.sources / dataset / (VIDEOS if kind == VIDEOS else MASKS)
    if re.fullmatch(NAME, dataset) and kind in (VIDEOS, MASKS, "exports"):
        is_entry = kind != "exports"
        for path in folders.list_entries(root) if is_entry else list_files(root):
            if path.relative_to(root).as_posix() == name and (is_entry or not is_image_file(path)):
                return path
    raise HTTPException(404, "no such upload.")


def _check_is_free(request: Request, dataset: str, upload: str, *, is_exclusive: bool) -> None:
    locks: conflicts.Locks = {conflicts.get_dataset_group(dataset): is_exclusive}
    if job := request.app.state.jobs.queue.find_conflict(locks):
        raise HTTPException(
            409,
            f"{upload}: cannot be removed while job {job['id']} ({job['kind']}) uses {dataset}. "
            "Wait for it, or cancel it.",
        )


def check_name(dataset: str, settings: Settings) -> None:
    """Raise UsageError if the store of uploads would be confused with another dataset."""
    is_official = dataset.lower() in card.load_cards(settings.data)
    if is_official or card.find_card(dataset, settings.data) or (settings.data / dataset).exists():
        raise UsageError(f"{dataset}: is the name of another dataset. Choose a new name.")
    names = {path.name for path in folders.list_entries(settings.sources)}
    names.update(locate_datasets(settings.data))
    # The names of manifests are in lower case.
    if dataset not in names and (twins := [n for n in names if n.lower() == dataset.lower()]):
        raise UsageError(
            f"{dataset}: differs from the dataset {twins[0]} only in case. Choose a new name."
        )


def _describe_sources(folder: Path) -> dict[str, Any]:
    """Return the videos of a dataset, and the arguments of `pack`."""
    videos = pairing.list_videos(folder)
    return {
        "name": folder.name,
        "videos": [
            {"name": v.name, "stem": get_stem(v), "bytes": sum_file_sizes(v)} for v in videos
        ],
        "pack_arguments": pairing.build_pack_arguments(folder),
    }
