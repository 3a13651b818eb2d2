"""HTTP routes for selecting by looking: statistics, what `--where` keeps, and masks over frames.

The server measures nothing itself. It reads the results that `vsodpipe stats` has kept, and holds
the tables of the latest datasets in memory, so that an expression is evaluated while it is typed.
"""

import base64
import threading
from collections.abc import Callable
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path
from typing import Annotated, Any

import cv2
import numpy as np
from fastapi import APIRouter, Query
from numpy.typing import NDArray
from starlette.exceptions import HTTPException
from starlette.responses import Response

from vsodpipe.datasets import card
from vsodpipe.errors import VsodpipeError
from vsodpipe.io import images
from vsodpipe.manifest import preview
from vsodpipe.manifest.schema import Video
from vsodpipe.resolve import names
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.data.inventory import Inventory, stamp_files
from vsodpipe.service.data.stores import JPEG_QUALITY, locate_metadata, open_store
from vsodpipe.service.server import schemas
from vsodpipe.service.server.settings import Settings
from vsodpipe.stats import findings, summary, where
from vsodpipe.stats.distributions import BinnedValues
from vsodpipe.stats.results import VideoResults
from vsodpipe.stats.table import FrameTable, assemble_table
from vsodpipe.stats.video_attributes import VideoAttributes

OPEN_DATASETS = 3
"""Datasets whose tables stay in memory; one of 10,000 videos takes a few hundred MB."""
CLOSEUP_HEIGHT = 1080
"""Height in pixels for which masks are outlined, thinly enough to leave their border visible."""
THUMBNAIL_SIDE = 160
"""Longer side of a thumbnail in pixels: twice what the page shows, for dense screens."""


@dataclass(frozen=True)
class _Statistics:
    """The table of a dataset, and what is derived from it for every request."""

    version: str
    """Changes with the content of the dataset."""
    table: FrameTable
    histograms: dict[str, BinnedValues]
    summary: dict[str, Any]


class _Snapshot:
    """The videos of a dataset at one time, and their statistics once they are measured."""

    def __init__(self, name: str, stamp: str | None, datasets: list[Dataset]) -> None:
        self.name = name
        self.stamp = stamp
        self.statistics: _Statistics | None = None
        self._datasets = datasets
        named_datasets = [dataset for dataset in datasets if dataset.name == name]
        self._videos = {v.name: (dataset, v) for dataset in named_datasets for v in dataset.videos}
        self._loading = threading.Lock()

    def find_video(self, video: str) -> tuple[Dataset, Video]:
        """Return a video with its dataset."""
        if video not in self._videos:
            raise HTTPException(404, f"{self.name}: no such video.")
        return self._videos[video]

    def find_frame(self, video: str, frame: str) -> tuple[Dataset, Video, int]:
        """Return the dataset, video and position of a frame; a still image has no video."""
        if (video or frame) in self._videos:
            dataset, entry = self._videos[video or frame]
            frames = [each.name for each in entry.frames]
            if frame in frames:
                return dataset, entry, frames.index(frame)
        raise HTTPException(404, f"{self.name}: no such frame.")

    def load_statistics(self) -> _Statistics | None:
        """Return the statistics; None if some videos are not measured."""
        with self._loading:
            if self.statistics is None and not (results := VideoResults(self._datasets)).missing:
                table = assemble_table(results, results.complete(Reporter(quiet=True)))
                operands = summary.list_operands(table)
                histograms = {
                    operand: BinnedValues.of(values) for operand, values in operands.items()
                }
                value = summary.summarise_table(table, findings.list_findings(table))
                version = results.compute_fingerprint()
                self.statistics = _Statistics(version, table, histograms, value)
            return self.statistics


def create_router(settings: Settings, inventory: Inventory) -> APIRouter:
    """Return the routes. FastAPI runs these functions in threads, as they read the disk."""
    router = APIRouter()
    datasets = _OpenDatasets(settings, inventory)

    @router.get("/api/data/{dataset}/statistics", response_model=schemas.Statistics)
    def get_statistics(dataset: str) -> dict[str, Any]:
        """Return what `stats --json` prints, and its `version`, null until `stats` has run."""
        statistics = datasets.open_dataset(dataset).load_statistics()
        if statistics is None:
            return {"version": None}
        return {**statistics.summary, "version": statistics.version}

    @router.get("/api/data/{dataset}/selection", response_model=schemas.Selection)
    def get_selection(
        dataset: str, text: Annotated[str, Query(alias="where")] = "", version: str | None = None
    ) -> dict[str, Any]:
        """Return the frames that `manifest --where` would keep of the statistics in `version`."""

        @cache
        def open_attributes() -> VideoAttributes:
            videos = datasets.get_statistics(dataset, version).table.videos
            return VideoAttributes([*dict.fromkeys(d for d, _ in videos)])

        expression = where.Expression("", ())
        if text.strip():
            expression = where.parse_expression(text, open_attributes)
        return _describe_selection(datasets.get_statistics(dataset, version), expression)

    @router.get("/api/data/{dataset}/overlay", **schemas.declare_content("image/jpeg"))
    def get_overlay(dataset: str, video: str = "", frame: str = "") -> Response:
        """Return a frame, given by its name, with its mask as training reads it laid over it."""
        content = datasets.render_image(
            dataset, lambda opened: _render_overlay(opened, video, frame)
        )
        return Response(content, media_type="image/jpeg", headers={"cache-control": "no-cache"})

    @router.get("/api/data/{dataset}/thumbnail", **schemas.declare_content("image/jpeg"))
    def get_thumbnail(dataset: str, video: str = "", v: str = "") -> Response:
        """Return a small image of a video: its first frame with a mask, else its first."""
        content = datasets.render_image(dataset, lambda opened: _render_thumbnail(opened, video))
        # the page adds the version of the statistics, which changes with the dataset
        caching = "private, max-age=3600" if v else "no-cache"
        return Response(content, media_type="image/jpeg", headers={"cache-control": caching})

    return router


class _OpenDatasets:
    """The datasets that were opened last; thread-safe."""

    def __init__(self, settings: Settings, inventory: Inventory) -> None:
        self._settings = settings
        self._inventory = inventory
        self._datasets: dict[str, _Snapshot] = {}
        self._opening = threading.Lock()
        """Requests for one dataset wait for the same work."""

    def get_latest(self, name: str) -> _Snapshot:
        """Return a dataset as it was opened last."""
        return self._datasets.get(name) or self.open_dataset(name)

    def render_image(self, name: str, render: Callable[[_Snapshot], bytes]) -> bytes:
        """Return an image of a dataset, whose files are only checked again if that fails."""
        try:
            return render(self.get_latest(name))
        except VsodpipeError, HTTPException:  # it may have changed since it was opened
            return render(self.open_dataset(name))

    def open_dataset(self, name: str) -> _Snapshot:
        """Return a dataset as it is now. It is only read again if one of its files has changed."""
        path = self._inventory.locate_dataset(name)
        if path is None:
            raise HTTPException(404, f"{name}: no such dataset.")
        with self._opening:
            metadata_file = locate_metadata(path) if names.is_store(path) else path
            stamp = stamp_files(metadata_file, self._settings.data / card.PRIVATE_FOLDER)
            dataset = self._datasets.get(name)
            if dataset is None or stamp is None or dataset.stamp != stamp:
                datasets = list_datasets(names.open_source(name, data=self._settings.data))
                dataset = _Snapshot(name, stamp, datasets)
            others = [(key, entry) for key, entry in self._datasets.items() if key != name]
            self._datasets = dict([*others, (name, dataset)][-OPEN_DATASETS:])
            return dataset

    def get_statistics(self, name: str, version: str | None) -> _Statistics:
        """Return the statistics that a page shows; without a `version`, the current ones."""
        statistics = self.get_latest(name).statistics
        if statistics is None or statistics.version != version:
            statistics = self.open_dataset(name).load_statistics()
        if statistics is None:
            raise HTTPException(409, f"{name}: not all videos are measured. Run a stats job.")
        if version not in (None, statistics.version):
            raise HTTPException(409, f"{name}: has changed. Reload the page.")
        return statistics


def _describe_selection(statistics: _Statistics, expression: where.Expression) -> dict[str, Any]:
    """Return the frames that stay, in total, by video and in the histograms, and each term."""
    table = statistics.table
    is_kept = np.ones(len(table), bool)
    terms = []
    results = where.evaluate_terms(expression, table)
    for (text, condition), result in zip(expression.terms, results, strict=True):
        is_kept &= result.rows
        limits = where.find_range(condition, result.thresholds)
        terms.append(
            {
                "text": where.enclose_term(text, condition),
                "range": None if limits is None else asdict(limits),
                "removed": int(np.count_nonzero(~result.rows)),
                "undefined": int(np.count_nonzero(result.undefined & ~result.rows)),
            }
        )
    kept = np.add.reduceat(is_kept, table.offsets[:-1], dtype=np.int64)
    return {
        "videos": int(np.count_nonzero(kept)),
        "frames": int(kept.sum()),
        "terms": terms,
        "kept": kept.tolist(),
        "bits": base64.b64encode(np.packbits(is_kept).tobytes()).decode(),
        "counts": {
            operand: histogram.count(kept > 0 if operand.startswith("video.") else is_kept)
            for operand, histogram in statistics.histograms.items()
        },
    }


def _render_overlay(snapshot: _Snapshot, video_name: str, frame_name: str) -> bytes:
    image = _draw_frame(*snapshot.find_frame(video_name, frame_name), CLOSEUP_HEIGHT)
    return images.encode_jpeg(image, JPEG_QUALITY)


def _draw_frame(
    dataset: Dataset, video: Video, position: int, shown_height: int
) -> NDArray[np.uint8]:
    """Return a frame, with its mask laid over it if it has one."""
    frame = video.frames[position]
    image = dataset.read_image(frame, size=video.size)
    if frame.gt is None:
        return image
    return preview.overlay_mask(image, dataset.read_mask(frame, size=video.size), shown_height)


def _render_thumbnail(snapshot: _Snapshot, video_name: str) -> bytes:
    dataset, video = snapshot.find_video(video_name)
    position = int(np.argmax(video.list_present("gt")))
    image = _draw_frame(dataset, video, position, preview.CELL_HEIGHT)
    size = video.size
    if dataset.is_stored:  # which may have stretched the frame
        store = open_store(Path(dataset.location))
        if video.name not in store.videos:
            raise HTTPException(404, f"{snapshot.name}: no such video.")
        size = store.size(store.videos.index(video.name))
    height, width = (max(1, round(side * THUMBNAIL_SIDE / max(size))) for side in size)
    small = cv2.resize(image, (width, height), interpolation=cv2.INTER_AREA)
    return images.encode_jpeg(np.asarray(small, np.uint8), JPEG_QUALITY)
