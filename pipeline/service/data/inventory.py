"""The datasets, stores and manifests of a server, counted without opening images.

Folders are only listed again after their modification time changes, so an unchanged dataset costs
one stat per folder.
"""

import json
import math
import mmap
import re
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote

from vsodpipe.datasets import catalogue, folders
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.files import read_json
from vsodpipe.service.server.settings import Settings

T = TypeVar("T")

RESCAN_SECONDS = 2.0
"""Time for which an overview of the data root is reused."""
_DATASET = re.compile(rb'(?<!\\)"dataset":\s*("(?:[^"\\]|\\.){1,255}")')


@dataclass(frozen=True)
class VideoFolders:
    """The folders of a video; all still images of a dataset count as one video."""

    name: str
    img: Path
    gt: Path | None
    flow: Path
    """Other forms of flow are in folders beside this one."""
    inner: str
    """Subfolder of this video inside the flow folders."""


@dataclass(frozen=True)
class _CacheEntry:
    """A value read from a path, with the path's modification time and the monotonic time."""

    mtime_ns: int
    read_at: float
    value: Any


def build_url(start: str, *parts: str) -> str:
    """Return the URL of a file in one of the served folders."""
    return "/".join((f"/{start}", *(quote(part, safe="/") for part in parts)))


def list_video_folders(folder: Path) -> list[VideoFolders]:
    """Return the folders of a dataset's videos. Raises DataError if there are none."""
    if catalogue.is_of_pictures(folder, folder.name):
        return [VideoFolders("", folder / "RGB", folder / "GT", folder / "FLOW", "")]
    layout = catalogue.layout_of(folder)
    if layout is None:
        raise DataError(f"{folder.name}: no such dataset.")
    videos = []
    for name in catalogue.video_names(folder, layout):
        base, inner = layout.flow_place(folder, name)
        gt = layout.mask_folder(folder, name)
        videos.append(VideoFolders(name, folder / layout.img.format(video=name), gt, base, inner))
    return videos


class Inventory:
    """The datasets, stores and manifests of a server, cached."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._cache: dict[str, _CacheEntry] = {}
        self._lock = threading.Lock()
        self._scanned_at = -RESCAN_SECONDS
        self._last: list[dict[str, Any]] = []

    def list_datasets(self) -> list[dict[str, Any]]:
        """Return all datasets as JSON values, possibly from a moment ago."""
        # while one request updates the overview, others get the previous one
        if self._lock.acquire(blocking=not self._last):
            try:
                if time.monotonic() - self._scanned_at >= RESCAN_SECONDS:
                    self._last = self._scan()
                    self._scanned_at = time.monotonic()
            finally:
                self._lock.release()
        return self._last

    def read_cached(
        self, path: Path, make: Callable[[Path], T], seconds: float = math.inf
    ) -> T | None:
        """Return `make(path)`, cached until `path` changes; None if it cannot be read.

        Results that depend on other files too are only reused for some `seconds`.
        """
        key = f"{make.__name__}:{path}"
        try:
            mtime_ns = path.stat().st_mtime_ns
            now = time.monotonic()
            entry = self._cache.get(key)
            if entry and entry.mtime_ns == mtime_ns and now - entry.read_at < seconds:
                cached: T = entry.value
                return cached
            value = make(path)
        except (OSError, ValueError, KeyError, TypeError, AttributeError, VsodpipeError):
            return None
        # not cached while recent: a second change within one clock tick would be missed
        if time.time_ns() - mtime_ns > 2e9:
            self._cache[key] = _CacheEntry(mtime_ns, now, value)
        return value

    def count_images(self, folder: Path | None) -> tuple[int, int]:
        """Return the number and total bytes of the images in a folder, if there is one."""
        return (folder and self.read_cached(folder, _measure_images)) or (0, 0)

    def _scan(self) -> list[dict[str, Any]]:
        root = self._settings.data
        stores = defaultdict[str, list[Any]](list)
        manifests = defaultdict[str, list[str]](list)
        for path in folders.list_entries(root):
            if path.suffix in (".zarr", ".h5"):
                # the file of attributes is written last
                file = path if path.suffix == ".h5" else path / "zarr.json"
                if about := self.read_cached(file, _describe_store):
                    stores[about["dataset"]].append({**about, "url": build_url("data", path.name)})
        for path in sorted(folders.list_entries(self._settings.manifests)):
            if path.suffix == ".json":
                for name in self.read_cached(path, read_dataset_names) or ():
                    manifests[name].append(build_url("manifests", path.name))
        names = catalogue.present(root)
        rows = [self._describe_dataset(root / name) for name in names]
        # datasets of which only a store exists
        rows += [_create_empty_row(name) for name in stores if name not in names]
        for row in rows:
            row["stores"] = stores[row["name"]]
            row["manifests"] = manifests[row["name"]]
            row["bytes"] += sum(store["bytes"] for store in row["stores"])
        return sorted(rows, key=lambda row: images.natural_key(row["name"]))

    def _describe_dataset(self, folder: Path) -> dict[str, Any]:
        row = _create_empty_row(folder.name)
        try:
            videos = list_video_folders(folder)
        except VsodpipeError as error:
            return {**row, "problem": str(error)}
        row["videos"] = sum(bool(place.name) for place in videos)
        flows: dict[tuple[str, str], int] = {}
        for place in videos:
            for key, where in (("frames", place.img), ("masks", place.gt)):
                count, size = self.count_images(where)
                row[key] += count
                row["bytes"] += size
            for form in self.read_cached(place.flow.parent, _list_subfolders) or ():
                if f"{form}_".startswith(f"{place.flow.name}_"):
                    where = place.flow.with_name(form) / place.inner
                    if record := self.read_cached(where, _read_flow_fingerprint):
                        flows[form, record] = flows.get((form, record), 0) + 1
                        row["bytes"] += self.read_cached(where, _sum_file_sizes) or 0
        row["flow"] = [
            {"form": form, "fingerprint": record, "videos": count}
            for (form, record), count in sorted(flows.items())
        ]
        return row


def _create_empty_row(name: str) -> dict[str, Any]:
    empty: dict[str, Any] = {"videos": 0, "frames": 0, "masks": 0, "flow": [], "bytes": 0}
    return {"name": name, **empty, "problem": None}


def _measure_images(folder: Path) -> tuple[int, int]:
    """Return the number and total bytes of the images in a folder."""
    files = folders.list_images(folder)
    return len(files), sum(file.stat().st_size for file in files if file.exists())


def _sum_file_sizes(folder: Path) -> int:
    """Return the total bytes of all files below a folder."""
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


def _list_subfolders(folder: Path) -> list[str]:
    return sorted(path.name for path in folders.list_entries(folder) if path.is_dir())


def _read_flow_fingerprint(folder: Path) -> str | None:
    """Return the fingerprint of a flow folder; for still images, that of the first one."""
    record = flow_record.read_metadata(folder)
    if record is None and (first := next(filter(Path.is_dir, folder.iterdir()), None)):
        record = flow_record.read_metadata(first)
    return str(record["fingerprint"]) if record else None


def _describe_store(file: Path) -> dict[str, Any]:
    if file.suffix == ".h5":  # reading its attributes would need h5py
        return {"dataset": file.stem, "bytes": file.stat().st_size}
    about = read_json(file)["attributes"]
    groups = about["groups"]
    flow = about.get("flow") or {}
    size = sum(sum(sizes) for group in groups for sizes in group["bytes"].values())
    frames = sum(group["frames"] for group in groups)
    words = {"compression": about["compression"], "fingerprint": flow.get("fingerprint")}
    return {"dataset": about["dataset"], "bytes": size, "frames": frames, **words}


def read_dataset_names(file: Path) -> list[str]:
    """Return the datasets in a manifest, found by regex, as parsing a large one takes seconds."""
    with open(file, "rb") as opened, mmap.mmap(opened.fileno(), 0, prot=mmap.PROT_READ) as data:
        return [str(json.loads(match)) for match in _DATASET.findall(data)]
