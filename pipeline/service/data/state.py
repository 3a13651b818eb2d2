"""HTTP routes that list datasets, videos, frames and runs."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import BaseRoute, Route

from vsodpipe.datasets import catalogue, flow_hints, folders
from vsodpipe.errors import DataError
from vsodpipe.service.data.inventory import Inventory, build_url, list_video_folders
from vsodpipe.service.data.runs import describe_runs, find_maps
from vsodpipe.service.server.settings import Settings


def create_routes(settings: Settings) -> list[BaseRoute]:
    """Return the routes. Starlette runs these functions in threads, as they read the disk."""
    inventory = Inventory(settings)

    def list_datasets(request: Request) -> JSONResponse:
        """List datasets: videos, frames, masks, flow, manifests, stores and size."""
        return JSONResponse({"datasets": inventory.list_datasets()})

    def list_videos(request: Request) -> JSONResponse:
        """List the videos of a dataset, and the arguments of a `flow` job that fit the others."""
        folder = _get_dataset_folder(settings, request)
        videos = [
            {
                "name": v.name,
                "frames": inventory.count_images(v.img)[0],
                "masks": inventory.count_images(v.gt)[0],
            }
            for v in list_video_folders(folder)
        ]
        arguments = flow_hints.propose_arguments(folder.name, settings.data)
        return JSONResponse({"name": folder.name, "videos": videos, "flow_arguments": arguments})

    def list_frames(request: Request) -> JSONResponse:
        """List the frames of a video: URLs of img, gt, flow, and of the maps from runs."""
        folder = _get_dataset_folder(settings, request)
        chosen = request.query_params.get("video", "")
        if chosen not in {place.name for place in list_video_folders(folder)}:
            raise HTTPException(404, f"{folder.name}: no video {chosen}.")
        frames = _read_frames(folder, chosen)
        rows = [_describe_frame(frame, settings.data) for frame in frames]
        maps = find_maps(settings, folder.name, chosen, [frame.name for frame in frames])
        return JSONResponse({"name": chosen, "frames": rows, "maps": maps})

    def list_runs(request: Request) -> JSONResponse:
        """List runs: model, stages, checkpoints, scores and URLs of reports."""
        return JSONResponse({"runs": describe_runs(inventory, settings.runs)})

    return [
        Route("/api/data", list_datasets, methods=["GET"]),
        Route("/api/data/{dataset}", list_videos, methods=["GET"]),
        Route("/api/data/{dataset}/frames", list_frames, methods=["GET"]),
        Route("/api/runs", list_runs, methods=["GET"]),
    ]


def _get_dataset_folder(settings: Settings, request: Request) -> Path:
    name = request.path_params["dataset"]
    with suppress(DataError):
        is_plain = name and not name.startswith(".") and "/" not in name and "\0" not in name
        if is_plain and folders.is_folder(settings.data / name):
            return settings.data / name
    raise HTTPException(404, f"{name}: no such dataset.")


def _read_frames(folder: Path, video: str) -> Sequence[catalogue.FrameFiles]:
    if not video:  # all still images
        return [still.frames[0] for still in catalogue.pictures_of(folder)]
    layout = catalogue.layout_of(folder)
    assert layout is not None  # it has a video
    return catalogue.read_video(folder, layout, video).frames


def _describe_frame(frame: catalogue.FrameFiles, root: Path) -> dict[str, str | None]:
    """Return the name of a frame, and the URLs of its image, ground truth and flow."""
    row: dict[str, str | None] = {"name": frame.name}
    for key, file in (("img", frame.img), ("gt", frame.gt), ("flow", frame.flow)):
        row[key] = build_url("data", file.relative_to(root).as_posix()) if file else None
    return row
