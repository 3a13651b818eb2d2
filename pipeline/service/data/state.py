"""HTTP routes that list datasets, videos, frames, and what this machine can train."""

from collections.abc import Sequence
from contextlib import suppress
from importlib import resources
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import urlencode

from fastapi import APIRouter, Query
from starlette.exceptions import HTTPException
from starlette.responses import Response

from vsodpipe import flows, models
from vsodpipe.datasets import catalogue, scanning, video_layouts
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError
from vsodpipe.io.text import read_toml
from vsodpipe.provenance.results import ResultGraph, sort_inputs_first
from vsodpipe.resolve import names
from vsodpipe.runtime.hints import has_gpu
from vsodpipe.service.data import run_routes, selection, stores
from vsodpipe.service.data.inventory import (
    Inventory,
    build_url,
    find_flat_frames,
    list_video_folders,
)
from vsodpipe.service.data.manifests import describe_manifests
from vsodpipe.service.data.runs import DEFAULT_NETWORK, find_maps
from vsodpipe.service.page_wording import reword_message
from vsodpipe.service.server import schemas
from vsodpipe.service.server.settings import Settings
from vsodpipe.store.reader import Store

_KEYS = ("img", "gt", "flow")


def create_router(settings: Settings) -> APIRouter:
    """Return the routes. FastAPI runs these functions in threads, as they read the disk."""
    router = APIRouter()
    inventory = Inventory(settings)

    @router.get("/api/data", response_model=schemas.DatasetList)
    def list_datasets() -> dict[str, Any]:
        """List datasets: videos, frames, masks, flow, manifests, stores and size."""
        return {"datasets": inventory.list_datasets()}

    @router.get(
        "/api/data/{dataset}", response_model=schemas.VideoList, response_model_exclude_unset=True
    )
    def list_videos(
        dataset: str, wants_changes: Annotated[bool, Query(alias="changes")] = False
    ) -> dict[str, Any]:
        """List the videos of a dataset, and the arguments of a `flow` job that fit the others.

        With `?changes=true`, `outdated` says which sources have changed since import and packing.
        """
        opened = _open_dataset(inventory, dataset)
        if isinstance(opened, Store):
            videos = stores.list_videos(opened)
        else:
            videos = _list_folder_videos(opened, inventory)
        arguments = flow_hints.propose_arguments(dataset, settings.data)
        answer = {"name": dataset, "videos": videos, "flow_arguments": arguments}
        if wants_changes:
            reasons = map(settings.hide_paths, _list_changes(opened))
            answer["outdated"] = list(map(reword_message, reasons))
        return answer

    @router.get(
        "/api/data/{dataset}/frames",
        response_model=schemas.FrameList,
        response_model_exclude_unset=True,
    )
    def list_frames(dataset: str, video: str = "") -> dict[str, Any]:
        """List the frames of a video: URLs of img, gt, flow, objects, and maps from runs."""
        opened = _open_dataset(inventory, dataset)
        size = None
        if isinstance(opened, Store):
            number = _find_video(opened, video)
            rows = _describe_stored_frames(opened, dataset, number)
            size = opened.size(number)
        else:
            frames = _read_frames(opened, video, inventory)
            rows = [_describe_frame(frame, settings.data) for frame in frames]
        maps = find_maps(settings, dataset, video, [str(row["name"]) for row in rows])
        return {"name": video, "size": size, "frames": rows, "maps": maps}

    @router.get("/api/data/{dataset}/image", **schemas.declare_content("image/jpeg", "image/png"))
    def get_image(
        dataset: str, frame: int, video: str = "", key: str = "img", v: str = ""
    ) -> Response:
        """Return img, gt or flow of a frame in a store, as an image file."""
        store = _open_dataset(inventory, dataset)
        if not isinstance(store, Store):
            raise HTTPException(404, f"{dataset}: is not a store; its images are below /data.")
        number = _find_video(store, video)
        is_frame = 0 <= frame < len(store.frames(number))
        if not is_frame or key not in stores.list_keys(store, number, frame):
            raise HTTPException(404, f"{dataset}: no such image.")
        content, media_type = stores.render_frame(store, number, frame, key)
        # the URLs of `list_frames` change with the store
        headers = {"cache-control": "private, max-age=3600"} if v else {}
        return Response(content, headers=headers, media_type=media_type)

    @router.get("/api/data/{dataset}/manifests", response_model=schemas.ManifestList)
    def list_manifests(dataset: str) -> dict[str, Any]:
        """List the manifests of a dataset, newest first: videos and expressions by split."""
        return {"manifests": describe_manifests(inventory, settings.manifests, dataset)}

    @router.get("/api/machine", response_model=schemas.Machine)
    def describe_machine() -> dict[str, Any]:
        """List networks and flow engines, and the engine and size that suit this machine."""
        engine = "raft_large" if has_gpu() or settings.cluster else "dis"
        networks = {name: list(_read_recipe(name)) for name in models.names()}
        defaults = {"engine": engine, "network": DEFAULT_NETWORK, "size": _read_training_size()}
        engines = flows.describe_engines()
        return {"has_gpu": has_gpu(), **defaults, "networks": networks, "engines": engines}

    router.include_router(selection.create_router(settings, inventory))
    router.include_router(run_routes.create_router(settings, inventory))
    return router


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
    with suppress(DataError):  # the list of datasets reports damage
        if (
            isinstance(dataset, Path)
            and (store := dataset.with_name(f"{dataset.name}.zarr")).is_dir()
        ):
            dataset = Store(str(store))
        for result in sort_inputs_first([ResultGraph().open(dataset)]):
            if result.changes:
                return [f"{Path(result.location).name}: {c.reason}" for c in result.changes]
    return []


def _open_dataset(inventory: Inventory, name: str) -> Store | Path:
    """Return the store or folder of a dataset."""
    path = inventory.locate_dataset(name)
    if path is None:
        raise HTTPException(404, f"{name}: no such dataset.")
    return stores.open_store(path) if names.is_store(path) else path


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


def _read_frames(folder: Path, name: str, inventory: Inventory) -> Sequence[FrameFiles]:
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


def _describe_frame(frame: FrameFiles, root: Path) -> dict[str, str | None]:
    """Return the name of a frame, and the URLs of its image, ground truth, flow and any objects."""
    row: dict[str, str | None] = {"name": frame.name}
    files = {key: getattr(frame, key) for key in _KEYS}
    if "object_ids" in frame.maps:  # whose palette has a colour for each object
        files["objects"] = frame.maps["object_ids"]
    for key, file in files.items():
        row[key] = build_url("data", file.relative_to(root).as_posix()) if file else None
    return row
