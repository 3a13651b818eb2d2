"""URLs for data sets, videos and runs: what the server has, counted without opening images.

Folders are only listed again after their modification time changes, so an unchanged data set costs
one stat per folder.
"""

import glob
import json
import math
import mmap
import re
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import BaseRoute, Route

from vsodpipe.datasets import catalogue, flow_hints, folders
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import read_json
from vsodpipe.score import saved
from vsodpipe.score.protocols import METRICS
from vsodpipe.service.server.settings import Settings

T = TypeVar("T")

RUN_RECORDS = ("run.json", "chain.json")
"""Files that mark a folder as a run, of one network or a chain."""
CHECKED = 30.0
"""Seconds for which a comparison of a result with its files is kept."""

SECONDS = 2.0
"""Time for which an overview of the data root is reused."""
_DATASET = re.compile(rb'(?<!\\)"dataset":\s*("(?:[^"\\]|\\.){1,255}")')


@dataclass(frozen=True)
class ShelfFolder:
    """The folders of a video; all still images of a data set count as one video."""

    name: str
    img: Path
    gt: Path | None
    flow: Path
    """Other forms of flow are in folders beside this one."""
    inner: str
    """Subfolder of this video inside the flow folders."""


def url(start: str, *parts: str) -> str:
    """Return the URL of a file in one of the served folders."""
    return "/".join((f"/{start}", *(quote(part, safe="/") for part in parts)))


def places(folder: Path) -> list[ShelfFolder]:
    """Return the folders of a data set's videos. Raises DataError if there are none."""
    if catalogue.is_of_pictures(folder, folder.name):
        return [ShelfFolder("", folder / "RGB", folder / "GT", folder / "FLOW", "")]
    layout = catalogue.layout_of(folder)
    if layout is None:
        raise DataError(f"{folder.name}: no such data set.")
    videos = []
    for name in catalogue.video_names(folder, layout):
        base, inner = layout.flow_place(folder, name)
        gt = layout.mask_folder(folder, name)
        videos.append(ShelfFolder(name, folder / layout.img.format(video=name), gt, base, inner))
    return videos


class Shelf:
    """The data sets, stores and manifests of a server, cached."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._seen: dict[str, tuple[int, float, Any]] = {}
        self._lock = threading.Lock()
        self._looked, self._last = -SECONDS, list[dict[str, Any]]()

    def datasets(self) -> list[dict[str, Any]]:
        """Return all data sets as JSON values, possibly from a moment ago."""
        # while one request updates the overview, others get the previous one
        if self._lock.acquire(blocking=not self._last):
            try:
                if time.monotonic() - self._looked >= SECONDS:
                    self._last = self._look()
                    self._looked = time.monotonic()
            finally:
                self._lock.release()
        return self._last

    def cached(self, path: Path, make: Callable[[Path], T], seconds: float = math.inf) -> T | None:
        """Return `make(path)`, cached until `path` changes; None if it cannot be read.

        Results that depend on other files too are only reused for some `seconds`.
        """
        key = f"{make.__name__}:{path}"
        try:
            changed, now = path.stat().st_mtime_ns, time.monotonic()
            if (entry := self._seen.get(key)) and entry[0] == changed and now - entry[1] < seconds:
                cached: T = entry[2]
                return cached
            value = make(path)
        except (OSError, ValueError, KeyError, TypeError, AttributeError, VsodpipeError):
            return None
        # not cached while recent: a second change within one clock tick would be missed
        if time.time_ns() - changed > 2e9:
            self._seen[key] = changed, now, value
        return value

    def count(self, folder: Path | None) -> tuple[int, int]:
        """Return the number and total bytes of the images in a folder, if there is one."""
        return (folder and self.cached(folder, _pictures)) or (0, 0)

    def _look(self) -> list[dict[str, Any]]:
        root = self._settings.data
        stores, manifests = defaultdict[str, list[Any]](list), defaultdict[str, list[str]](list)
        for path in folders.entries(root):
            if path.suffix in (".zarr", ".h5"):
                # the file of attributes is written last
                file = path if path.suffix == ".h5" else path / "zarr.json"
                if about := self.cached(file, _about_store):
                    stores[about["dataset"]].append({**about, "url": url("data", path.name)})
        for path in sorted(folders.entries(self._settings.manifests)):
            if path.suffix == ".json":
                for name in self.cached(path, datasets_in) or ():
                    manifests[name].append(url("manifests", path.name))
        names = catalogue.present(root)
        rows = [self._dataset(root / name) for name in names]
        # data sets of which only a store exists
        rows += [_row(name) for name in stores if name not in names]
        for row in rows:
            row["stores"], row["manifests"] = stores[row["name"]], manifests[row["name"]]
            row["bytes"] += sum(store["bytes"] for store in row["stores"])
        return sorted(rows, key=lambda row: images.natural_key(row["name"]))

    def _dataset(self, folder: Path) -> dict[str, Any]:
        row = _row(folder.name)
        try:
            videos = places(folder)
        except VsodpipeError as error:
            return {**row, "problem": str(error)}
        row["videos"] = sum(bool(place.name) for place in videos)
        flows: dict[tuple[str, str], int] = {}
        for place in videos:
            for key, where in (("frames", place.img), ("masks", place.gt)):
                count, size = self.count(where)
                row[key] += count
                row["bytes"] += size
            for form in self.cached(place.flow.parent, _folders) or ():
                if f"{form}_".startswith(f"{place.flow.name}_"):
                    where = place.flow.with_name(form) / place.inner
                    if record := self.cached(where, _fingerprint):
                        flows[form, record] = flows.get((form, record), 0) + 1
                        row["bytes"] += self.cached(where, _below) or 0
        row["flow"] = [
            {"form": form, "fingerprint": record, "videos": count}
            for (form, record), count in sorted(flows.items())
        ]
        return row


def _row(name: str) -> dict[str, Any]:
    empty: dict[str, Any] = {"videos": 0, "frames": 0, "masks": 0, "flow": [], "bytes": 0}
    return {"name": name, **empty, "problem": None}


def _pictures(folder: Path) -> tuple[int, int]:
    """Return the number and total bytes of the images in a folder."""
    files = folders.pictures(folder)
    return len(files), sum(file.stat().st_size for file in files if file.exists())


def _below(folder: Path) -> int:
    """Return the total bytes of all files below a folder."""
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


def _folders(folder: Path) -> list[str]:
    return sorted(path.name for path in folders.entries(folder) if path.is_dir())


def _fingerprint(folder: Path) -> str | None:
    """Return the fingerprint of a flow folder; for still images, that of the first one."""
    record = flow_record.read(folder)
    if record is None and (first := next(filter(Path.is_dir, folder.iterdir()), None)):
        record = flow_record.read(first)
    return str(record["fingerprint"]) if record else None


def _about_store(file: Path) -> dict[str, Any]:
    if file.suffix == ".h5":  # reading its attributes would need h5py
        return {"dataset": file.stem, "bytes": file.stat().st_size}
    about = read_json(file)["attributes"]
    groups, flow = about["groups"], about.get("flow") or {}
    size = sum(sum(sizes) for group in groups for sizes in group["bytes"].values())
    frames = sum(group["frames"] for group in groups)
    words = {"compression": about["compression"], "fingerprint": flow.get("fingerprint")}
    return {"dataset": about["dataset"], "bytes": size, "frames": frames, **words}


def datasets_in(file: Path) -> list[str]:
    """Return the data sets in a manifest, found by regex, as parsing a large one takes seconds."""
    with open(file, "rb") as opened, mmap.mmap(opened.fileno(), 0, prot=mmap.PROT_READ) as data:
        return [str(json.loads(match)) for match in _DATASET.findall(data)]


def routes(settings: Settings) -> list[BaseRoute]:
    """Return the routes. Starlette runs these functions in threads, as they read the disk."""
    shelf = Shelf(settings)

    def data(request: Request) -> JSONResponse:
        """List data sets: videos, frames, masks, flow, manifests, stores and size."""
        return JSONResponse({"datasets": shelf.datasets()})

    def dataset(request: Request) -> JSONResponse:
        """List the videos of a data set, and the arguments of a `flow` job that fit the others."""
        folder = _folder(settings, request)
        videos = [
            {"name": v.name, "frames": shelf.count(v.img)[0], "masks": shelf.count(v.gt)[0]}
            for v in places(folder)
        ]
        arguments = flow_hints.propose_arguments(folder.name, settings.data)
        return JSONResponse({"name": folder.name, "videos": videos, "flow_arguments": arguments})

    def video(request: Request) -> JSONResponse:
        """List the frames of a video: URLs of img, gt, flow, and of the maps from runs."""
        folder, chosen = _folder(settings, request), request.query_params.get("video", "")
        if chosen not in {place.name for place in places(folder)}:
            raise HTTPException(404, f"{folder.name}: no video {chosen}.")
        frames = _frames(folder, chosen)
        rows = [
            {
                "name": frame.name,
                **{
                    key: url("data", file.relative_to(settings.data).as_posix()) if file else None
                    for key in ("img", "gt", "flow")
                    for file in [getattr(frame, key)]
                },
            }
            for frame in frames
        ]
        maps = _maps(settings, folder.name, chosen, [frame.name for frame in frames])
        return JSONResponse({"name": chosen, "frames": rows, "maps": maps})

    def runs(request: Request) -> JSONResponse:
        """List runs: model, stages, checkpoints, scores and URLs of reports."""
        return JSONResponse({"runs": _runs(shelf, settings.runs)})

    return [
        Route("/api/data", data, methods=["GET"]),
        Route("/api/data/{dataset}", dataset, methods=["GET"]),
        Route("/api/data/{dataset}/frames", video, methods=["GET"]),
        Route("/api/runs", runs, methods=["GET"]),
    ]


def _folder(settings: Settings, request: Request) -> Path:
    name = request.path_params["dataset"]
    with suppress(DataError):
        plain = name and not name.startswith(".") and "/" not in name and "\0" not in name
        if plain and folders.is_folder(settings.data / name):
            return settings.data / name
    raise HTTPException(404, f"{name}: no such data set.")


def _frames(folder: Path, video: str) -> Sequence[catalogue.FrameFiles]:
    if not video:  # all still images
        return [picture.frames[0] for picture in catalogue.pictures_of(folder)]
    layout = catalogue.layout_of(folder)
    assert layout is not None  # it has a video
    return catalogue.read_video(folder, layout, video).frames


def _maps(settings: Settings, dataset: str, video: str, names: list[str]) -> list[dict[str, Any]]:
    """Return the maps of a video from each run and prediction that has any, frame by frame."""
    rows = []
    for run in folders.entries(settings.runs):
        maps = run / "maps" / dataset
        for folder in (maps / video, *sorted(maps.glob(f"{glob.escape(video)}_maps*"))):
            pictures_by_name = {path.stem: path.name for path in folders.pictures(folder)}
            if pictures_by_name:
                start = folder.relative_to(settings.runs).as_posix()
                files = [
                    url("runs", start, pictures_by_name[name]) if name in pictures_by_name else None
                    for name in names
                ]
                rows.append({"run": run.name, "files": files})
    return rows


def _runs(shelf: Shelf, root: Path) -> list[dict[str, Any]]:
    """Return all runs, newest first."""
    rows = []
    for folder in folders.entries(root):
        records = (shelf.cached(folder / name, _started) for name in RUN_RECORDS)
        if record := next(filter(None, records), None):
            reports = sorted(file.name for file in folder.glob("[!.]*.html"))
            row = {
                "checkpoints": sorted(p.stem for p in folders.entries(folder / "checkpoints")),
                "maps": sorted(path.name for path in folders.entries(folder / "maps")),
                "scores": _checked_scores(shelf, folder / saved.NAME),
                "reports": [url("runs", folder.name, name) for name in reports],
            }
            rows.append({"name": folder.name, **record, **row})
    return sorted(rows, key=lambda row: -row["started"])


def _started(file: Path) -> dict[str, Any]:
    note = read_json(file)
    stages = [str(stage) for stage in note.get("stages") or []]
    model = note.get("model") or note.get("name") or file.stem
    return {"model": str(model), "stages": stages, "started": file.stat().st_mtime}


def _checked_scores(shelf: Shelf, file: Path) -> list[dict[str, Any]]:
    """Return the headline scores of a run, each with what no longer fits it as `fault`."""
    rows = shelf.cached(file, _scores) or []
    faults = shelf.cached(file, saved.faults, CHECKED) if rows else {}
    if faults is None:
        return [{**row, "fault": "cannot be checked: maps or manifest are gone"} for row in rows]
    return [{**row, "fault": faults.get((row["method"], row["dataset"]))} for row in rows]


def _scores(file: Path) -> list[dict[str, Any]]:
    """Return the main scores in a run's scores.json, one row per data set."""
    rows = []
    for method, result in read_json(file)["methods"].items():
        for dataset, about in result["datasets"].items():
            total = about["total"]
            headline = {
                METRICS[key].heading: total[key]
                for key in about["protocol"]["headline"]
                if isinstance(total.get(key), (int, float)) and math.isfinite(total[key])
            }
            rows.append({"method": str(method), "dataset": str(dataset), "scores": headline})
    return rows
