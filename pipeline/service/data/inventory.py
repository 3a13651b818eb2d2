"""The datasets, stores and manifests of a server, counted without opening images.

Folders are only listed again after their modification time changes, so an unchanged dataset costs
one stat per folder.
"""

import hashlib
import json
import math
import mmap
import os
import re
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Any
from urllib.parse import quote

from vsodpipe.datasets import card, catalogue, scanning, video_layouts
from vsodpipe.datasets.naming import flat, folders
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.resolve import names
from vsodpipe.runtime.stamps import Stamp, read_stamp
from vsodpipe.service.data import stores as store_contents
from vsodpipe.service.server.settings import Settings

FLAT_SECONDS = 10.0
"""Time for which the counts of a flat dataset are reused, as it has no folder for each video."""
CLOCK_TICK_NS = 2 * 10**9
"""The coarsest resolution of the times of files."""
_DATASET = re.compile(rb'(?<!\\)"(?:dataset|origin)":\s*("(?:[^"\\]|\\.){1,255}")')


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
    """A value read from a path, with the path's stamp and the monotonic time."""

    stamp: Stamp
    read_at: float
    value: Any


def build_url(start: str, *parts: str) -> str:
    """Return the URL of a file in one of the served folders."""
    return "/".join((f"/{start}", *(quote(part, safe="/") for part in parts)))


def find_flat_frames(folder: Path) -> Path | None:
    """Return the folder that all videos of a flat dataset share; None for other datasets.

    The names of still images can look like frames, as `ILSVRC2012_test_00000004` of DUTS does.
    """
    return (
        None if scanning.has_still_images(folder, folder.name) else flat.find_frame_folder(folder)
    )


def list_video_folders(folder: Path) -> list[VideoFolders]:
    """Return the folders of a dataset's videos. Raises DataError if there are none."""
    if scanning.has_still_images(folder, folder.name):
        return [VideoFolders("", folder / "RGB", folder / "GT", folder / "FLOW", "")]
    layout = video_layouts.detect_layout(folder)
    if layout is None:
        raise DataError(f"{folder.name}: no such dataset.")
    videos = []
    for name in video_layouts.list_video_names(folder, layout):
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
        self._started_scans = 0
        self._last_scan = 0
        """The number of the scan that has given `_last`."""
        self._last: list[dict[str, Any]] = []
        self._paths: dict[str, Path] = {}

    def list_datasets(self) -> list[dict[str, Any]]:
        """Return all datasets as JSON values, from a scan that has begun after this call."""
        earlier_scans = self._started_scans
        with self._lock:  # requests that wait here share the next scan
            if self._last_scan <= earlier_scans:
                self._started_scans += 1
                self._last = self._scan()
                self._last_scan = self._started_scans
            return self._last

    def locate_dataset(self, name: str) -> Path | None:
        """Return the folder or store of a dataset; cached, as the viewer asks for every image."""
        path = self._paths.get(name)
        if path is None or not path.exists():
            self._paths = names.locate_datasets(self._settings.data)
        return self._paths.get(name)

    def read_cached[T](
        self, path: Path, make: Callable[[Path], T], seconds: float = math.inf
    ) -> T | None:
        """Return `make(path)`, cached until `path` changes; None if it cannot be read.

        Results that depend on other files too are only reused for some `seconds`.
        """
        key = f"{make.__name__}:{path}"
        try:
            stamp = Stamp.from_status(path.stat())
            now = time.monotonic()
            entry = self._cache.get(key)
            if entry and entry.stamp == stamp and now - entry.read_at < seconds:
                cached: T = entry.value
                return cached
            value = make(path)
        except OSError, ValueError, KeyError, TypeError, AttributeError, VsodpipeError:
            return None
        # not cached while recent: a second change within one clock tick would be missed
        if time.time_ns() - stamp.mtime_ns > CLOCK_TICK_NS:
            self._cache[key] = _CacheEntry(stamp, now, value)
        return value

    def count_images(self, folder: Path | None) -> tuple[int, int]:
        """Return the number and total bytes of the images in a folder, if there is one."""
        return (folder and self.read_cached(folder, _measure_images)) or (0, 0)

    def _scan(self) -> list[dict[str, Any]]:
        root = self._settings.data
        stores = defaultdict[str, list[Any]](list)
        manifests = defaultdict[str, list[str]](list)
        for path in sorted(folders.list_entries(root), key=lambda path: len(path.name)):
            if path.suffix in (".zarr", ".h5") and (store := self._describe_store(path)):
                stores[store["dataset"]].append(store)
        for path in sorted(folders.list_entries(self._settings.manifests)):
            if path.suffix == ".json":
                for name in dict.fromkeys(self.read_cached(path, read_dataset_names) or ()):
                    manifests[name].append(build_url("manifests", path.name))
        rows = []
        paths = self._paths = names.locate_datasets(root)
        for name, path in paths.items():
            row = _create_empty_row(name)
            try:
                row["is_official"] = card.find_card(name, root) is not None
                is_store = names.is_store(path)
                row |= self._count_store(path) if is_store else self._count_folder(path)
            except VsodpipeError as error:
                row["problem"] = self._settings.hide_paths(str(error))
            if row["form"] == "folder":
                row["stores"] = stores[name]
            row["manifests"] = manifests[name]
            row["bytes"] += sum(store["bytes"] for store in row["stores"])
            rows.append(row)
        return sorted(rows, key=lambda row: images.natural_key(row["name"]))

    def _describe_store(self, path: Path) -> dict[str, Any] | None:
        about = self.read_cached(
            store_contents.locate_metadata(path), store_contents.describe_store
        )
        return about and {**about, "url": build_url("data", path.name)}

    def _count_store(self, path: Path) -> dict[str, Any]:
        """Return the row of a dataset that is only a store. Raises DataError if it is damaged."""
        store = self._describe_store(path)
        if store is None:
            store_contents.open_store(path)  # says what is wrong
            raise DataError(f"{path}: is being written.")
        flow = {key: store[key] for key in ("fingerprint", "engine", "videos")}
        return {
            **{key: store[key] for key in ("videos", "frames", "masks")},
            "form": "store",
            "flow": [{"form": "store", **flow}] if store["fingerprint"] else [],
            "stores": [store],
        }

    def _count_folder(self, folder: Path) -> dict[str, Any]:
        """Return the counts of a dataset of image files. Raises DataError if it is invalid."""
        if frame_folder := self.read_cached(folder, find_flat_frames, FLAT_SECONDS):
            counts = self.read_cached(frame_folder, _count_flat_dataset, FLAT_SECONDS)
            return counts or _count_flat_dataset(frame_folder)  # which says what is wrong
        videos = list_video_folders(folder)
        row = dict.fromkeys(("frames", "masks", "bytes"), 0)
        row["videos"] = sum(bool(video_folders.name) for video_folders in videos)
        flows = Counter[tuple[str, ...]]()
        for video_folders in videos:
            for key, where in (("frames", video_folders.img), ("masks", video_folders.gt)):
                count, size = self.count_images(where)
                row[key] += count
                row["bytes"] += size
            for form in self.read_cached(video_folders.flow.parent, _list_subfolders) or ():
                if f"{form}_".startswith(f"{video_folders.flow.name}_"):
                    where = video_folders.flow.with_name(form) / video_folders.inner
                    if identity := self.read_cached(where, _identify_flow):
                        flows[form, *identity] += 1
                        row["bytes"] += self.read_cached(where, sum_file_sizes) or 0
        return {**row, "flow": _list_flows(flows)}


def _count_flat_dataset(frame_folder: Path) -> dict[str, Any]:
    """Return the counts of a dataset whose videos share `frame_folder`. Raises DataError."""
    folder = frame_folder.parent
    videos = catalogue.find(folder.name, folder.parent).videos
    frames = [frame for video in videos for frame in video.frames]
    identities = ((v.flow_base.name, _identify_flow(v.flow_folder, v.name)) for v in videos)
    return {
        "videos": len(videos),
        "frames": len(frames),
        "masks": sum(frame.gt is not None for frame in frames),
        "bytes": sum_file_sizes(folder),
        "flow": _list_flows(
            Counter((form, *identity) for form, identity in identities if identity)
        ),
    }


def _list_flows(flows: Counter[tuple[str, ...]]) -> list[dict[str, Any]]:
    """Return a row for each kind of flow, from the videos by (form, fingerprint, engine)."""
    return [
        {"form": form, "fingerprint": fingerprint, "engine": engine, "videos": count}
        for (form, fingerprint, engine), count in sorted(flows.items())
    ]


def _create_empty_row(name: str) -> dict[str, Any]:
    empty: dict[str, Any] = {"videos": 0, "frames": 0, "masks": 0, "flow": [], "bytes": 0}
    return {"name": name, "form": "folder", **empty, "stores": [], "problem": None}


def _measure_images(folder: Path) -> tuple[int, int]:
    """Return the number and total bytes of the images in a folder."""
    files = folders.list_images(folder)
    return len(files), sum(file.stat().st_size for file in files if file.exists())


def stamp_files(*paths: Path) -> str | None:
    """Return a hash of the names and stamps of all files at or below `paths`.

    It is None while a file is so recent that another change could keep its time.
    """
    digest = hashlib.sha256()
    newest_ns = 0
    walks = (os.walk(path, followlinks=True) for path in paths)
    below = (os.path.join(top, name) for top, _, files in chain(*walks) for name in files)
    for file in chain(map(str, filter(Path.is_file, paths)), below):
        if stamp := read_stamp(file):  # else a broken link, which opening the dataset reports
            newest_ns = max(newest_ns, stamp.mtime_ns)
            digest.update(ascii((file, *stamp)).encode())
    return digest.hexdigest() if abs(time.time_ns() - newest_ns) > CLOCK_TICK_NS else None


def sum_file_sizes(path: Path) -> int:
    """Return the bytes of a file, or of all files below a folder."""
    return sum(file.stat().st_size for file in (path, *path.rglob("*")) if file.is_file())


def _list_subfolders(folder: Path) -> list[str]:
    return sorted(path.name for path in folders.list_entries(folder) if path.is_dir())


def _identify_flow(folder: Path, video: str = "") -> tuple[str, str] | None:
    """Return fingerprint and engine of a flow folder; for still images, those of the first one."""
    record = flow_record.read_metadata(folder, video)
    if (
        record is None
        and not video
        and (first := next(filter(Path.is_dir, folder.iterdir()), None))
    ):
        record = flow_record.read_metadata(first)
    return (str(record["fingerprint"]), store_contents.name_engine(record)) if record else None


def read_dataset_names(file: Path) -> list[str]:
    """Return the datasets in a manifest and those that they were cut from.

    They are found by regex, as parsing a large manifest takes seconds.
    """
    with open(file, "rb") as opened, mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return [str(json.loads(match)) for match in _DATASET.findall(data)]
