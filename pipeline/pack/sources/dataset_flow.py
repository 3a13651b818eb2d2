"""`vsodpipe pack DATASET --engine E`: whether its flow files serve, and what they lack."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.errors import DataError
from vsodpipe.flows import job as flow_job
from vsodpipe.flows import record as flow_record
from vsodpipe.flows.formats import FLOW_FORMATS
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.settings import Flow
from vsodpipe.pack.sources.files import VECTOR_FORMATS
from vsodpipe.runtime.progress import Reporter

IMAGE_FORMATS = tuple(name for name, form in FLOW_FORMATS.items() if form.is_flow_image)
NEEDED_FORMATS = {
    "picture": (IMAGE_FORMATS,),
    "raw": (VECTOR_FORMATS,),
    "both": (IMAGE_FORMATS, VECTOR_FORMATS),
}
"""For each value of `--flow` and each of its arrays, the file formats that can fill it."""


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


def plan_completion(options: PackOptions, flow: Flow, reporter: Reporter) -> Completion | None:
    """Return what the flow files of a dataset lack; None if the engine has to compute all flow.

    The files serve if they are of the engine of `options`, and hold what `flow` stores. Says why
    if there are files that do not serve.
    """
    try:
        videos = catalogue.find(options.name, catalogue.data_root(options.data)).videos
    except DataError:  # listing the videos for the engine reports it
        return None
    found = [_find_files(videos, forms) for forms in NEEDED_FORMATS[flow]]
    needed = [files for files in found if files is not None]
    if len(needed) < len(found):
        if not needed and not any(frame.flow for video in videos for frame in video.frames):
            return None
        lacking = "vectors" if flow != "picture" and found[-1] is None else "images of this engine"
        reason = f"have no {lacking}"
    else:
        engine, _ = options.create_engine(Reporter(quiet=True))
        reason = next(filter(None, (_find_misfit(f, engine.fingerprint) for f in needed)), "")
    if reason:
        reporter.say(
            f"note: the flow files of {options.name} {reason}, so the flow of all videos is "
            "computed"
        )
        return None
    return Completion(
        _plan_jobs(options, needed),
        len(videos) - min(len(files.records) for files in needed),
    )


def has_other_flow(options: PackOptions, engine: Mapping[str, Any] | None) -> bool:
    """Return whether a dataset has flow files of another `engine` than this fingerprint."""
    try:
        videos = catalogue.find(options.name, catalogue.data_root(options.data)).videos
    except DataError:  # listing the videos reports it
        return False
    files = _find_files(videos, IMAGE_FORMATS)
    if files is None:
        return any(frame.flow for video in videos for frame in video.frames)
    return any(record.get("engine") != engine for record in files.records)


def _find_files(videos: Sequence[VideoFiles], forms: Sequence[str]) -> FlowFiles | None:
    """Return the flow in the first of `forms` that any video has."""
    for name in forms:
        form = FLOW_FORMATS[name]
        found = (flow_record.read_metadata(v.flow_beside(form.folder), v.name) for v in videos)
        records = [record for record in found if record is not None]
        if any(record.get("format") == form.words for record in records):
            return FlowFiles(name, records)
    return None


def _find_misfit(files: FlowFiles, engine: dict[str, object]) -> str:
    """Return why `engine` cannot complete `files`; empty if it can."""
    if any(record.get("engine") != engine for record in files.records):
        return "are of another engine, or of other options of it"
    if len({record["fingerprint"] for record in files.records}) > 1:
        return "differ in their settings"
    return ""


def _plan_jobs(
    options: PackOptions, needed: Sequence[FlowFiles]
) -> tuple[flow_job.JobOptions, ...]:
    """Return the jobs of `vsodpipe flow` that give other videos the same kinds of files.

    Formats that hold the same flow share a job, so that the engine runs once.
    """
    jobs: dict[tuple[int, str], flow_job.JobOptions] = {}
    for files in needed:
        record = files.records[0]
        settings = {key: record[key] for key in ("gap", "tail", "colour") if key in record}
        job = replace(options.flow_options(), data=options.data, formats=(files.form,), **settings)
        if shared := jobs.get((job.gap, job.tail)):
            job = replace(shared, formats=(*shared.formats, files.form))
        jobs[job.gap, job.tail] = job
    return tuple(jobs.values())
