"""HTTP routes for selecting by looking: statistics, what `--where` keeps, and masks over frames.

The server measures nothing itself. It reads the results that `vsodpipe stats` has kept, and holds
the tables of the latest datasets in memory, so that an expression is evaluated while it is typed.
"""

import base64
import threading
from dataclasses import asdict, dataclass
from typing import Any

import numpy as np
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Route

from vsodpipe.errors import VsodpipeError
from vsodpipe.io import images
from vsodpipe.manifest import preview
from vsodpipe.manifest.schema import Video
from vsodpipe.resolve import names
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service.data.inventory import Inventory
from vsodpipe.service.data.stores import JPEG_QUALITY
from vsodpipe.service.server.settings import Settings
from vsodpipe.stats import findings, summary, where
from vsodpipe.stats.distributions import Histogram
from vsodpipe.stats.readers import DatasetReader, open_readers
from vsodpipe.stats.results import VideoResults
from vsodpipe.stats.table import FrameTable, assemble_table

OPEN_DATASETS = 3
"""Datasets whose tables stay in memory; one of 10,000 videos takes a few hundred MB."""


@dataclass(frozen=True)
class _Statistics:
    """The table of a dataset, and what is derived from it for every request."""

    version: str
    """Changes with the content of the dataset."""
    table: FrameTable
    histograms: dict[str, Histogram]
    summary: dict[str, Any]


def create_routes(settings: Settings, inventory: Inventory) -> list[BaseRoute]:
    """Return the routes. Starlette runs these functions in threads, as they read the disk."""
    datasets = _OpenDatasets(settings, inventory)

    def get_statistics(request: Request) -> JSONResponse:
        """Return what `stats --json` prints, and its `version`, null until `stats` has run."""
        statistics = datasets.load_statistics(request.path_params["dataset"])
        if statistics is None:
            return JSONResponse({"version": None})
        return JSONResponse({**statistics.summary, "version": statistics.version})

    def get_selection(request: Request) -> JSONResponse:
        """Return the frames that `manifest --where` would keep of the statistics in `version`."""
        name = request.path_params["dataset"]
        text = request.query_params.get("where", "")
        expression = where.parse_expression(text) if text.strip() else where.Expression("", ())
        statistics = datasets.get_statistics(name, request.query_params.get("version"))
        return JSONResponse(_describe_selection(statistics, expression))

    def get_overlay(request: Request) -> Response:
        """Return a frame, given by its name, with its mask as training reads it laid over it."""
        name = request.path_params["dataset"]
        place = (request.query_params.get("video", ""), request.query_params.get("frame", ""))
        try:
            content = _render_overlay(*datasets.find_frame(name, *place))
        except (VsodpipeError, HTTPException):  # it may have changed since it was opened
            datasets.open_readers(name)
            content = _render_overlay(*datasets.find_frame(name, *place))
        return Response(content, media_type="image/jpeg", headers={"cache-control": "no-cache"})

    return [
        Route("/api/data/{dataset}/statistics", get_statistics, methods=["GET"]),
        Route("/api/data/{dataset}/selection", get_selection, methods=["GET"]),
        Route("/api/data/{dataset}/overlay", get_overlay, methods=["GET"]),
    ]


class _OpenDatasets:
    """The videos and the statistics of the datasets that were opened last; thread-safe."""

    def __init__(self, settings: Settings, inventory: Inventory) -> None:
        self._settings = settings
        self._inventory = inventory
        self._videos: dict[str, dict[str, tuple[DatasetReader, Video]]] = {}
        self._statistics: dict[str, _Statistics] = {}
        self._loading = threading.Lock()
        """Two pages that ask for one table wait for the same work."""

    def open_readers(self, name: str) -> list[DatasetReader]:
        """Open a dataset as it is now, as the commands would."""
        if self._inventory.locate_dataset(name) is None:
            raise HTTPException(404, f"{name}: no such dataset.")
        readers = open_readers(names.open_source(name, data=self._settings.data))
        own = [reader for reader in readers if reader.split.dataset == name]
        videos = {video.name: (reader, video) for reader in own for video in reader.split.videos}
        self._videos = _add_latest(self._videos, name, videos)
        return readers

    def find_frame(self, name: str, video: str, frame: str) -> tuple[DatasetReader, Video, int]:
        """Return the reader of a frame, its video, and its position; a still image has no video."""
        reader, entry = self._videos.get(name, {}).get(video or frame, (None, None))
        frames = [] if entry is None else [each.name for each in entry.frames]
        if reader is None or entry is None or frame not in frames:
            raise HTTPException(404, f"{name}: no such frame.")
        return reader, entry, frames.index(frame)

    def load_statistics(self, name: str) -> _Statistics | None:
        """Return the statistics of a dataset as it is now; None if some videos are not measured."""
        with self._loading:
            results = VideoResults(self.open_readers(name))
            if results.missing:
                return None
            version = results.compute_fingerprint()
            statistics = self._statistics.get(name)
            if statistics is None or statistics.version != version:
                table = assemble_table(results, results.complete(Reporter(quiet=True)))
                operands = summary.list_operands(table)
                histograms = {operand: Histogram.of(values) for operand, values in operands.items()}
                value = summary.summarise_table(table, findings.list_findings(table))
                statistics = _Statistics(version, table, histograms, value)
            self._statistics = _add_latest(self._statistics, name, statistics)
            return statistics

    def get_statistics(self, name: str, version: str | None) -> _Statistics:
        """Return the statistics that a page shows; without a `version`, the current ones."""
        statistics = self._statistics.get(name)
        if statistics is None or statistics.version != version:
            statistics = self.load_statistics(name)
        if statistics is None:
            raise HTTPException(409, f"{name}: not all videos are measured. Run a stats job.")
        if version not in (None, statistics.version):
            raise HTTPException(409, f"{name}: has changed. Load its statistics again.")
        return statistics


def _add_latest(entries: dict[str, Any], name: str, value: Any) -> dict[str, Any]:
    """Return a new dict, as other threads read the old one, that ends with `name`."""
    others = [(key, entry) for key, entry in entries.items() if key != name]
    return dict([*others, (name, value)][-OPEN_DATASETS:])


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


def _render_overlay(reader: DatasetReader, video: Video, frame: int) -> bytes:
    image = reader.read_image(video, frame)
    mask = reader.read_mask(video, frame)
    shown = image if mask is None else preview.overlay_mask(image, mask)
    return images.encode_jpeg(shown, JPEG_QUALITY)
