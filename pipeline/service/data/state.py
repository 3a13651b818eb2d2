"""HTTP routes that list datasets, videos, frames, runs, and what this machine can train."""

from collections.abc import Sequence
from contextlib import suppress
from importlib import resources
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Route

from vsodpipe import models, record_files
from vsodpipe.datasets import catalogue, scanning, video_layouts
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError
from vsodpipe.io.text import read_toml
from vsodpipe.provenance import changes
from vsodpipe.report.runs import read_curves
from vsodpipe.resolve import names
from vsodpipe.runtime.hints import has_gpu
from vsodpipe.service.data import selection, stores
from vsodpipe.service.data.inventory import (
    Inventory,
    build_url,
    find_flat_frames,
    list_video_folders,
)
from vsodpipe.service.data.manifests import describe_manifests
from vsodpipe.service.data.runs import describe_runs, find_maps, list_result_folders
from vsodpipe.service.server.settings import Settings
from vsodpipe.store.reader import Store

DEFAULT_NETWORK = "dbsnet"
"""The network that the page proposes."""
_KEYS = ("img", "gt", "flow")


def create_routes(settings: Settings) -> list[BaseRoute]:
    """Return the routes. Starlette runs these functions in threads, as they read the disk."""
    inventory = Inventory(settings)

    def list_datasets(request: Request) -> JSONResponse:
        """List datasets: videos, frames, masks, flow, manifests, stores and size."""
        return JSONResponse({"datasets": inventory.list_datasets()})

    def list_videos(request: Request) -> JSONResponse:
        """List the videos of a dataset, and the arguments of a `flow` job that fit the others.

        With `?changes=true`, `outdated` says which sources have changed since import and packing.
        """
        name, dataset = _open_dataset(inventory, request)
        if isinstance(dataset, Store):
            videos = stores.list_videos(dataset)
        else:
            videos = _list_folder_videos(dataset, inventory)
        arguments = flow_hints.propose_arguments(name, settings.data)
        answer = {"name": name, "videos": videos, "flow_arguments": arguments}
        if request.query_params.get("changes") == "true":
            answer["outdated"] = list(map(settings.hide_paths, _list_changes(dataset)))
        return JSONResponse(answer)

    def list_frames(request: Request) -> JSONResponse:
        """List the frames of a video: URLs of img, gt, flow, objects, and maps from runs."""
        name, dataset = _open_dataset(inventory, request)
        video = request.query_params.get("video", "")
        size = None
        if isinstance(dataset, Store):
            number = _find_video(dataset, video)
            rows = _describe_stored_frames(dataset, name, number)
            size = dataset.size(number)
        else:
            frames = _read_frames(dataset, video, inventory)
            rows = [_describe_frame(frame, settings.data) for frame in frames]
        maps = find_maps(settings, name, video, [str(row["name"]) for row in rows])
        return JSONResponse({"name": video, "size": size, "frames": rows, "maps": maps})

    def get_image(request: Request) -> Response:
        """Return img, gt or flow of a frame in a store, as an image file."""
        name, store = _open_dataset(inventory, request)
        if not isinstance(store, Store):
            raise HTTPException(404, f"{name}: is not a store; its images are below /data.")
        video = _find_video(store, request.query_params.get("video", ""))
        frame = request.query_params.get("frame", "")
        key = request.query_params.get("key", "img")
        is_frame = frame.isdecimal() and len(frame) < 10 and int(frame) < len(store.frames(video))
        if not is_frame or key not in stores.list_keys(store, video, int(frame)):
            raise HTTPException(404, f"{name}: no such image.")
        content, media_type = stores.render_frame(store, video, int(frame), key)
        # the URLs of `list_frames` change with the store
        headers = {"cache-control": "private, max-age=3600"} if "v" in request.query_params else {}
        return Response(content, headers=headers, media_type=media_type)

    def list_manifests(request: Request) -> JSONResponse:
        """List the manifests of a dataset, newest first: videos and expressions by split."""
        name = request.path_params["dataset"]
        return JSONResponse({"manifests": describe_manifests(inventory, settings.manifests, name)})

    def list_runs(request: Request) -> JSONResponse:
        """List runs: model, stages, checkpoints, scores and URLs of reports."""
        return JSONResponse({"runs": describe_runs(inventory, settings.runs)})

    def get_curves(request: Request) -> JSONResponse:
        """Return the loss and the validation metrics of each stage of a run, so far."""
        run = settings.runs / request.path_params["run"]
        if run not in list_result_folders(settings.runs):
            return JSONResponse({"stages": []})  # its job may not have started yet
        stages = inventory.read_cached(run / record_files.EVENTS, read_curves)
        return JSONResponse({"stages": stages or []})

    def describe_machine(request: Request) -> JSONResponse:
        """List the networks with their stages, and the engine and size that suit this machine."""
        engine = "raft_large" if has_gpu() or settings.cluster else "dis"
        networks = {name: list(_read_recipe(name)) for name in models.names()}
        defaults = {"engine": engine, "network": DEFAULT_NETWORK, "size": _read_training_size()}
        return JSONResponse({"has_gpu": has_gpu(), **defaults, "networks": networks})

    return [
        Route("/api/data", list_datasets, methods=["GET"]),
        Route("/api/data/{dataset}", list_videos, methods=["GET"]),
        Route("/api/data/{dataset}/frames", list_frames, methods=["GET"]),
        Route("/api/data/{dataset}/image", get_image, methods=["GET"]),
        Route("/api/data/{dataset}/manifests", list_manifests, methods=["GET"]),
        *selection.create_routes(settings, inventory),
        Route("/api/runs", list_runs, methods=["GET"]),
        Route("/api/curves/{run:path}", get_curves, methods=["GET"]),
        Route("/api/machine", describe_machine, methods=["GET"]),
    ]


def _read_recipe(network: str) -> dict[str, Any]:
    """Return the stages in a network's recipe file; none for a plug-in, which needs torch."""
    file = Path(str(resources.files("vsodpipe.models") / "networks" / f"{network}.toml"))
    return read_toml(file) if file.is_file() else {}


def _read_training_size() -> list[int]:
    """Return the (height, width) at which the default network trains on this machine."""
    stages = _read_recipe(DEFAULT_NETWORK)
    stage = stages["finetune" if has_gpu() else "cpu"]
    while "size" not in stage.get("data", {}):
        stage = stages[stage["like"]]
    return list(stage["data"]["size"])


def _list_changes(dataset: Store | Path) -> list[str]:
    """Return why a dataset, or the store that is prepared from it, is outdated."""
    found = []
    with suppress(DataError):  # the list of datasets reports damage
        if isinstance(dataset, Store):
            found.append(changes.find_store_change(dataset))
        elif (store := dataset.with_name(f"{dataset.name}.zarr")).is_dir():
            found.append(changes.find_earliest_change(Store(str(store))))
        else:
            found.append(changes.find_dataset_change(dataset))
    return [
        f"{Path(change.location).name}: {change.reason}" for change in found if change is not None
    ]


def _open_dataset(inventory: Inventory, request: Request) -> tuple[str, Store | Path]:
    """Return the name of the requested dataset, and its store or folder."""
    name = request.path_params["dataset"]
    path = inventory.locate_dataset(name)
    if path is None:
        raise HTTPException(404, f"{name}: no such dataset.")
    return name, stores.open_store(path) if names.is_store(path) else path


def _find_video(store: Store, video: str) -> int:
    if video not in store.videos:
        raise HTTPException(404, f"{store.dataset}: no video {video}.")
    return store.videos.index(video)


def _describe_stored_frames(store: Store, dataset: str, video: int) -> list[dict[str, str | None]]:
    """Return the name of each frame of a video, and the URLs of `get_image`."""
    url = build_url("api/data", dataset, "image")
    rows = []
    for frame, name in enumerate(store.frames(video)):
        query = urlencode(
            {"video": store.videos[video], "frame": frame, "v": store.fingerprint[:16]}
        )
        keys = stores.list_keys(store, video, frame)
        urls = dict.fromkeys(_KEYS) | {key: f"{url}?{query}&key={key}" for key in keys}
        rows.append({"name": name, **urls})
    return rows


def _list_folder_videos(folder: Path, inventory: Inventory) -> list[dict[str, Any]]:
    """Return the name of each video, and its numbers of frames and masks."""
    if find_flat_frames(folder):
        counts = [
            (video.name, len(video.frames), sum(frame.gt is not None for frame in video.frames))
            for video in catalogue.find(folder.name, folder.parent).videos
        ]
    else:
        counts = [
            (video.name, inventory.count_images(video.img)[0], inventory.count_images(video.gt)[0])
            for video in list_video_folders(folder)
        ]
    return [{"name": name, "frames": frames, "masks": masks} for name, frames, masks in counts]


def _read_frames(folder: Path, name: str, inventory: Inventory) -> Sequence[catalogue.FrameFiles]:
    """Return the frames of the video `name`; all still images count as one video without a name."""
    # listing thousands of videos takes a second, and the viewer asks for one after the other
    layout, known = inventory.read_cached(folder, _list_video_names) or (None, ())
    if layout is not None and name in known:
        return scanning.scan_video(folder, layout, name).frames
    if scanning.has_still_images(folder, folder.name):
        if not name:
            return [still.frames[0] for still in scanning.scan_still_images(folder)]
    elif layout := video_layouts.detect_layout(folder):
        if name in video_layouts.list_video_names(folder, layout):
            return scanning.scan_video(folder, layout, name).frames
    else:
        for video in catalogue.find(folder.name, folder.parent).videos:
            if video.name == name:
                return video.frames
    raise HTTPException(404, f"{folder.name}: no video {name}.")


def _list_video_names(folder: Path) -> tuple[video_layouts.VideoLayout | None, set[str]]:
    layout = (
        None
        if scanning.has_still_images(folder, folder.name)
        else video_layouts.detect_layout(folder)
    )
    return layout, set(video_layouts.list_video_names(folder, layout) if layout else ())


def _describe_frame(frame: catalogue.FrameFiles, root: Path) -> dict[str, str | None]:
    """Return the name of a frame, and the URLs of its image, ground truth, flow and any objects."""
    row: dict[str, str | None] = {"name": frame.name}
    files = {key: getattr(frame, key) for key in _KEYS}
    if "object_ids" in frame.maps:  # whose palette has a colour for each object
        files["objects"] = frame.maps["object_ids"]
    for key, file in files.items():
        row[key] = build_url("data", file.relative_to(root).as_posix()) if file else None
    return row
