"""Inspecting the flow files that `vsodpipe flow` or another program has written for a dataset.

The planner asks `DatasetFlow` whether `pack` can copy these files (`find_mismatch`), and which
files have to be computed first (`plan_completion`). The answers come from the `flow.json` of each
video.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cached_property
from typing import Any

from vsodpipe.datasets import given_flow
from vsodpipe.datasets.catalogue import DatasetFolder
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.compute.compute_video import find_video_cuts
from vsodpipe.flows.flow_options import FLOW_FORMATS, FlowOptions
from vsodpipe.flows.foreign import adoption, given_vectors
from vsodpipe.flows.records import cut_setting
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import read_cuts
from vsodpipe.io.precision import are_equivalent
from vsodpipe.resolve.store_inputs import VECTOR_FORMATS
from vsodpipe.store.settings import Flow

IMAGE_FORMATS = tuple(name for name, form in FLOW_FORMATS.items() if form.is_flow_image)
NEEDED_FORMATS = {
    "picture": (IMAGE_FORMATS,),
    "raw": (VECTOR_FORMATS,),
    "both": (IMAGE_FORMATS, VECTOR_FORMATS),
}
"""For each value of `--flow` and each of its arrays, the file formats that can fill it."""
_FLOW_ONLY_OPTIONS = ("gap", "tail", "colour")
"""Options of `vsodpipe flow` that `pack` does not have."""


class FlowMismatch(StrEnum):
    """Why flow files cannot fill a store."""

    NO_VECTORS = "have no vectors"
    NO_IMAGES = "have no images of this engine"
    OTHER_ENGINE = "are of another engine, or of other options of it"
    UNPACKED = "were unpacked from a store"
    MIXED = "differ in their settings"


@dataclass(frozen=True)
class FlowInFormat:
    """The flow of a dataset in one file format."""

    format_name: str
    """The name of the file format, a key of `FLOW_FORMATS`."""
    records: list[flow_record.FlowMetadata]
    """The flow.json of each video that has one."""


@dataclass(frozen=True)
class MissingFlow:
    """The flow that a dataset's files lack."""

    jobs: tuple[flow_job.JobOptions, ...]
    """The jobs of `vsodpipe flow` that compute the missing files like the existing ones."""
    video_count: int
    """The number of videos without flow."""


class DatasetFlow:
    """Looks at the flow files of a `dataset`, and writes nothing."""

    def __init__(self, dataset: DatasetFolder) -> None:
        self._videos = dataset.videos

    @cached_property
    def _first_record(self) -> flow_record.FlowMetadata | None:
        """The flow.json of the first video that has one, which stands for all; else None."""
        files = self._find_files((*IMAGE_FORMATS, *VECTOR_FORMATS))
        return files.records[0] if files else None

    @property
    def engine(self) -> Mapping[str, Any] | None:
        """The recorded engine and its settings; None if vsodpipe has computed no flow here."""
        engine = (self._first_record or {}).get("engine") or {}
        return None if engine.get("engine", "unknown") == "unknown" else engine

    @property
    def exists(self) -> bool:
        """Whether there is any flow, of whichever program."""
        return self._first_record is not None or any(
            video.has_flow_images for video in self._videos
        )

    @cached_property
    def further_given_keys(self) -> set[str]:
        """Which of `flow_backward` and `occlusion` another program gives with its vectors."""
        first = self._videos[:1]
        if first and (unpacked := given_vectors.find_unpacked_files(first[0])):
            return unpacked.keys() - {"flow"}
        files = [
            file for found in adoption.collect_files_by_video(first).values() for file in found
        ]
        if not files or not given_flow.detect_format(files[0]):
            return set()
        return {key for key in given_flow.KEYS[1:] if given_vectors.find_further_files(first, key)}

    @property
    def is_unpacked(self) -> bool:
        """Whether `unpack` has written the flow, which `flow` then cannot update."""
        return "store" in (self._first_record or {})

    @property
    def is_partial(self) -> bool:
        """Whether only some videos have flow images."""
        return len({video.has_flow_images for video in self._videos}) > 1

    def list_flow_only_options(self) -> dict[str, Any]:
        """Return the non-default options of the flow files that `pack` cannot reproduce."""
        values = _read_flow_only_options(self._first_record or {})
        return {key: value for key, value in values.items() if value != getattr(FlowOptions, key)}

    def has_other_images(self, engine: Mapping[str, Any] | None) -> bool:
        """Return whether there are flow images that the engine with this fingerprint did not make.

        Flow images without a flow.json count as those of another engine.
        """
        files = self._find_files(IMAGE_FORMATS)
        if files is None:
            return any(frame.flow for video in self._videos for frame in video.frames)
        return not all(are_equivalent(record.get("engine"), engine) for record in files.records)

    @property
    def has_no_cuts(self) -> bool:
        """Whether the flow was computed with `--cuts none`."""
        return cut_setting.read_cut_rule(self._videos) == "none"

    def list_recorded_cut_videos(self) -> list[str]:
        """Return the videos in which `vsodpipe flow` has found cuts."""
        return [video.name for video in self._videos if read_cuts(video).frames]

    def find_cut_videos(self) -> list[str]:
        """Return the videos with cuts. This reads the frames of videos without recorded cuts."""
        names = []
        for video in () if self.has_no_cuts else self._videos:
            cuts = read_cuts(video).frames
            has_cuts = bool(find_video_cuts(video) if cuts is None else cuts)
            if has_cuts:
                names.append(video.name)
        return names

    def find_mismatch(self, flow: Flow, engine: Mapping[str, Any]) -> FlowMismatch | None:
        """Return why the flow files cannot be copied into a store; None if they can.

        Args:
            flow: What the store needs: `picture` (flow images), `raw` (vectors) or `both`.
            engine: The fingerprint of the engine that the user has asked for.
        """
        for formats in reversed(NEEDED_FORMATS[flow]):
            files = self._find_files(formats)
            if files is None:
                return (
                    FlowMismatch.NO_VECTORS if formats == VECTOR_FORMATS else FlowMismatch.NO_IMAGES
                )
            if not all(_is_same_engine(r.get("engine", {}), engine) for r in files.records):
                return FlowMismatch.OTHER_ENGINE
            if any("store" in record for record in files.records):  # resized, and perhaps lossy
                return FlowMismatch.UNPACKED
            if len({record["fingerprint"] for record in files.records}) > 1:
                return FlowMismatch.MIXED
        return None

    def plan_completion(self, flow: Flow, options: flow_job.JobOptions) -> MissingFlow:
        """Return the jobs of `vsodpipe flow` that give all videos the files for `flow`.

        Formats that hold the same flow share a job, so that the engine runs once.
        """
        jobs: dict[tuple[int, str], flow_job.JobOptions] = {}  # by `--gap` and `--tail`
        videos_without_flow = 0
        for formats in NEEDED_FORMATS[flow]:
            files = self._find_files(formats) or FlowInFormat(formats[0], [])
            videos_without_flow = max(videos_without_flow, len(self._videos) - len(files.records))
            flow_only_options = _read_flow_only_options(files.records[0] if files.records else {})
            job = replace(options, formats=(files.format_name,), **flow_only_options)
            if same_flow_job := jobs.get((job.gap, job.tail)):
                job = replace(same_flow_job, formats=(*same_flow_job.formats, files.format_name))
            jobs[job.gap, job.tail] = job
        return MissingFlow(tuple(jobs.values()), videos_without_flow)

    def _find_files(self, formats: Sequence[str]) -> FlowInFormat | None:
        """Return the flow in the first of `formats` that any video has."""
        for name in formats:
            file_format = FLOW_FORMATS[name]
            records = []
            for video in self._videos:
                folder = video.flow_beside(file_format.folder_suffix)
                if record := flow_record.read_metadata(folder, video.name):
                    records.append(record)
            if any(record.get("format") == file_format.description for record in records):
                return FlowInFormat(name, records)
        return None


def _read_flow_only_options(record: Mapping[str, Any]) -> dict[str, Any]:
    return {
        key: value
        for key, value in flow_hints.read_options(record).items()
        if key in _FLOW_ONLY_OPTIONS
    }


def _is_same_engine(recorded: Mapping[str, Any], engine: Mapping[str, Any]) -> bool:
    """Compare fingerprints. Weights that are not downloaded have only a prefix of their hash."""
    key = "weights_sha256"
    is_same_hash = str(recorded.get(key)).startswith(str(engine.get(key)))
    return is_same_hash and are_equivalent({**recorded, key: None}, {**engine, key: None})
