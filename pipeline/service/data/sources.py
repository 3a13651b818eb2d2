"""Uploaded videos and masks, kept as they are until `pack` makes a store of them.

    DATA/.sources/clips/videos/cat.mp4
    DATA/.sources/clips/masks/cat/00000.png

The folder is hidden, so it is neither served nor taken for a dataset.
"""

import asyncio
import filecmp
import os
import re
from collections.abc import Container, Sequence
from pathlib import Path
from typing import Any

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Route

from vsodpipe import record_files
from vsodpipe.datasets import card
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import archive, images
from vsodpipe.io.files import remove
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.data import removal as removals
from vsodpipe.service.jobs import requests
from vsodpipe.service.server.settings import MASKS, VIDEOS, Settings

NAME = r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"
"""The name of a dataset."""


def create_routes(settings: Settings) -> list[BaseRoute]:
    """Return the routes. They read the disk in threads."""
    removing = asyncio.Lock()

    def list_sources(request: Request) -> Response:
        """List the uploaded videos and masks of each dataset, and how `pack` names them."""
        datasets = map(_describe_sources, sorted(folders.list_entries(settings.sources)))
        return JSONResponse({"sources": list(datasets)})

    def delete_source(request: Request) -> Response:
        """Delete an uploaded video, or a folder of masks; a store keeps what it has packed."""
        dataset = request.path_params["dataset"]
        remove(_find_upload(request, request.path_params["kind"], settings))
        if not _list_files(settings.sources / dataset):
            remove(settings.sources / dataset)
        return Response(status_code=204)

    async def get_removal(request: Request) -> Response:
        """Say what removing an uploaded video would do to masks, store and manifests."""
        removal = await _plan_removal(request, settings)
        return JSONResponse(await asyncio.to_thread(removals.describe_removal, removal, settings))

    async def remove_video(request: Request) -> Response:
        """Remove an uploaded video from store, manifests and uploads; `job` is null if done."""
        async with removing:
            removal = await _plan_removal(request, settings)
            if removal.video is not None and not removal.is_last:
                return JSONResponse({"job": request.app.state.jobs.submit_removal(removal)}, 202)
            await asyncio.to_thread(removals.remove_without_job, removal, settings)
            return JSONResponse({"job": None})

    return [
        Route("/api/sources", list_sources, methods=["GET"]),
        Route("/api/sources/{dataset}/videos/{name}/removal", get_removal, methods=["GET"]),
        Route("/api/sources/{dataset}/videos/{name}/removal", remove_video, methods=["POST"]),
        Route("/api/sources/{dataset}/{kind}/{name}", delete_source, methods=["DELETE"]),
    ]


def _find_upload(request: Request, kind: str, settings: Settings) -> Path:
    dataset = request.path_params["dataset"]
    is_known = re.fullmatch(NAME, dataset) and kind in (VIDEOS, MASKS)
    for path in folders.list_entries(settings.sources / dataset / kind) if is_known else []:
        if path.name == request.path_params["name"]:
            return path
    raise HTTPException(404, "no such upload.")


async def _plan_removal(request: Request, settings: Settings) -> removals.UploadRemoval:
    """Return the requested removal. It is refused while a job needs what it would change."""
    dataset = request.path_params["dataset"]
    upload = await asyncio.to_thread(_find_upload, request, VIDEOS, settings)

    def check_is_free(is_exclusive: bool) -> None:
        locks = {requests.get_dataset_group(dataset): is_exclusive}
        if job := request.app.state.jobs.queue.find_conflict(locks):
            raise HTTPException(
                409,
                f"{upload.name}: cannot be removed while job {job['id']} ({job['kind']}) uses "
                f"{dataset}. Wait for it, or cancel it.",
            )

    check_is_free(is_exclusive=False)  # or the store could change while it is read
    removal = await asyncio.to_thread(removals.plan_removal, dataset, upload.name, settings)
    check_is_free(is_exclusive=removal.video is not None)
    return removal


def check_name(dataset: str, settings: Settings) -> None:
    """Raise UsageError if the store of uploads would be confused with another dataset."""
    is_official = dataset.lower() in card.load_cards(settings.data)
    if is_official or card.find_card(dataset, settings.data) or (settings.data / dataset).exists():
        raise UsageError(f"{dataset}: is the name of another dataset. Choose a new name.")


def add_file(file: Path, folder: Path) -> None:
    """Move an uploaded video into a dataset's `folder`, or the videos and masks of an archive.

    A mask replaces an earlier one. Raises DataError, before anything is moved, for an archive
    without either, and for another video under a name that is taken.
    """
    videos = [file]
    masks: list[Path] = []
    if file.suffix.lower() not in images.VIDEO_SUFFIXES:
        unpacked = file.with_name("unpacked")
        archive.extract_archive(file, unpacked, Reporter(quiet=True))
        files = _list_files(unpacked)
        videos = [path for path in files if path.suffix.lower() in images.VIDEO_SUFFIXES]
        masks = [path for path in files if path.suffix.lower() in images.IMAGE_SUFFIXES]
        if not videos and not masks:
            raise DataError(f"{file.name}: has neither videos nor masks.")
    by_stem = {path.stem: path for path in folders.list_entries(folder / VIDEOS)}
    for video in videos:
        if not filecmp.cmp(by_stem.setdefault(video.stem, video), video, shallow=False):
            raise DataError(
                f"{video.name}: {folder.name} has another video of this name. Rename one of them, "
                "or remove the other."
            )
    targets = {video: folder / VIDEOS / by_stem[video.stem].name for video in videos}
    if masks:
        outer = _find_outer_folder(masks, unpacked, by_stem)
        targets |= {mask: folder / MASKS / mask.relative_to(outer) for mask in masks}
    for source, target in targets.items():
        target.parent.mkdir(parents=True, exist_ok=True)
        os.replace(source, target)


def _find_outer_folder(masks: Sequence[Path], root: Path, video_names: Container[str]) -> Path:
    """Return the folder below `root` that has a folder of `masks` for each video."""
    common = Path(os.path.commonpath([mask.parent for mask in masks]))
    for folder in (common, *common.parents):
        if folder == root:
            break
        if folder.name in video_names:
            return folder.parent
    is_one_video = common != root and any(mask.parent == common for mask in masks)
    return common.parent if is_one_video else common


def _list_files(folder: Path) -> list[Path]:
    """Return the files below `folder` that are not hidden."""
    entries = folders.list_entries(folder)
    return [file for path in entries for file in (_list_files(path) if path.is_dir() else [path])]


def _describe_sources(folder: Path) -> dict[str, Any]:
    """Return the videos of a dataset, its masks by folder, and the arguments of `pack`."""
    videos = sorted(folders.list_entries(folder / VIDEOS), key=lambda v: images.natural_key(v.name))
    masks = {
        path.name: len(_list_files(path)) if path.is_dir() else 1
        for path in sorted(folders.list_entries(folder / MASKS))
    }
    source_dir = f"{record_files.SOURCES_FOLDER}/{folder.name}"
    arguments = {"name": f"{source_dir}/{VIDEOS}", "out": f"{folder.name}.zarr"}
    return {
        "name": folder.name,
        "videos": [{"name": v.name, "stem": v.stem, "bytes": v.stat().st_size} for v in videos],
        "masks": masks,
        "pack_arguments": arguments | ({"masks": f"{source_dir}/{MASKS}"} if masks else {}),
    }
