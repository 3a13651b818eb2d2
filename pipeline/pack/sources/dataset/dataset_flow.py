"""The flow files of a dataset: what they are, whether they serve a store, and what they lack."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cached_property
from typing import Any

from vsodpipe.datasets.catalogue import Dataset
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.compute.compute_video import find_video_cuts
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.flows.output.formats import FLOW_FORMATS
from vsodpipe.flows.records import record as flow_record
from vsodpipe.resolve.store_inputs import VECTOR_FORMATS
from vsodpipe.store.settings import Flow

IMAGE_FORMATS = tuple(name for name, form in FLOW_FORMATS.items() if form.is_flow_image)
NEEDED_FORMATS = {
    "picture": (IMAGE_FORMATS,),
    "raw": (VECTOR_FORMATS,),
    "both": (IMAGE_FORMATS, VECTOR_FORMATS),
}
"""For each value of `--flow` and each of its arrays, the file formats that can fill it."""
_RULES = ("gap", "tail", "colour")
"""Options of `vsodpipe flow` that `pack` does not have."""


class Misfit(StrEnum):
    """Why flow files cannot fill a store."""

    NO_VECTORS = "have no vectors"
    NO_IMAGES = "have no images of this engine"
    OTHER_ENGINE = "are of another engine, or of other options of it"
    UNPACKED = "were unpacked from a store"
    MIXED = "differ in their settings"


@dataclass(frozen=True)
class FlowFiles:
    """The flow of a dataset in one file format."""

    form: str
    records: list[dict[str, Any]]
    """The flow.json of each video that has one."""


@dataclass(frozen=True)
class Completion:
    """The flow that a dataset's files lack."""

    jobs: tuple[flow_job.JobOptions, ...]
    """They compute it, with the settings of the existing files."""
    videos: int
    """Videos without flow."""


class DatasetFlow:
    """Looks at the flow files of a `dataset`, and writes nothing."""

    def __init__(self, dataset: Dataset) -> None:
        self._videos = dataset.videos

    @cached_property
    def _record(self) -> dict[str, Any] | None:
        files = self._find_files((*IMAGE_FORMATS, *VECTOR_FORMATS))
        return files.records[0] if files else None

    @property
    def engine(self) -> Mapping[str, Any] | None:
        """The fingerprint of their engine; None without flow, and for that of another program."""
        engine = (self._record or {}).get("engine") or {}
        return None if engine.get("engine", "unknown") == "unknown" else engine

    @property
    def exists(self) -> bool:
        """Whether there is any flow, of whichever program."""
        return self._record is not None or any(video.has_flow_images for video in self._videos)

    @property
    def is_partial(self) -> bool:
        """Whether only some videos have flow images."""
        return len({video.has_flow_images for video in self._videos}) > 1

    def list_rules(self) -> dict[str, Any]:
        """Return their options that `pack` does not have, as far as they are not the defaults."""
        values = _read_rules(self._record or {})
        return {key: value for key, value in values.items() if value != getattr(FlowOptions, key)}

    def has_other_images(self, engine: Mapping[str, Any] | None) -> bool:
        """Return whether there are flow images of another `engine` than this fingerprint."""
        files = self._find_files(IMAGE_FORMATS)
        if files is None:
            return any(frame.flow for video in self._videos for frame in video.frames)
        return any(record.get("engine") != engine for record in files.records)

    def list_cut_videos(self) -> list[str]:
        """Return the videos in which `vsodpipe flow` has found cuts."""
        return [video.name for video in self._videos if flow_record.read_cuts(video)]

    def find_cut_videos(self) -> list[str]:
        """Return the videos that have cuts. Those that no record tells of are read for it."""
        names = []
        for video in self._videos:
            cuts = flow_record.read_cuts(video)
            if find_video_cuts(video) if cuts is None else cuts:
                names.append(video.name)
        return names

    def find_misfit(self, flow: Flow, engine: Mapping[str, Any]) -> Misfit | None:
        """Return why the files cannot give a store `flow` of this `engine`; None if they can."""
        for forms in reversed(NEEDED_FORMATS[flow]):
            files = self._find_files(forms)
            if files is None:
                return Misfit.NO_VECTORS if forms == VECTOR_FORMATS else Misfit.NO_IMAGES
            if not all(_is_same_engine(r.get("engine", {}), engine) for r in files.records):
                return Misfit.OTHER_ENGINE
            if any("store" in record for record in files.records):  # resized, and perhaps lossy
                return Misfit.UNPACKED
            if len({record["fingerprint"] for record in files.records}) > 1:
                return Misfit.MIXED
        return None

    def plan_completion(self, flow: Flow, options: flow_job.JobOptions) -> Completion:
        """Return the jobs of `vsodpipe flow` that give all videos the files for `flow`.

        Formats that hold the same flow share a job, so that the engine runs once.
        """
        jobs: dict[tuple[int, str], flow_job.JobOptions] = {}
        lacking = 0
        for forms in NEEDED_FORMATS[flow]:
            files = self._find_files(forms) or FlowFiles(forms[0], [])
            lacking = max(lacking, len(self._videos) - len(files.records))
            rules = _read_rules(files.records[0] if files.records else {})
            job = replace(options, formats=(files.form,), **rules)
            if shared := jobs.get((job.gap, job.tail)):
                job = replace(shared, formats=(*shared.formats, files.form))
            jobs[job.gap, job.tail] = job
        return Completion(tuple(jobs.values()), lacking)

    def _find_files(self, forms: Sequence[str]) -> FlowFiles | None:
        """Return the flow in the first of `forms` that any video has."""
        for name in forms:
            form = FLOW_FORMATS[name]
            places = ((video.flow_beside(form.folder), video.name) for video in self._videos)
            records = [r for place in places if (r := flow_record.read_metadata(*place))]
            if any(record.get("format") == form.words for record in records):
                return FlowFiles(name, records)
        return None


def _read_rules(record: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in flow_hints.read_options(record).items() if key in _RULES}


def _is_same_engine(recorded: Mapping[str, Any], engine: Mapping[str, Any]) -> bool:
    """Compare fingerprints. Weights that are not downloaded have only a prefix of their hash."""
    key = "weights_sha256"
    is_same_hash = str(recorded.get(key)).startswith(str(engine.get(key)))
    return is_same_hash and {**recorded, key: None} == {**engine, key: None}
