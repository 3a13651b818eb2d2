"""Choose the flow that all networks of a comparison share."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from vsodpipe import flows
from vsodpipe.datasets.catalogue import DatasetFolder
from vsodpipe.datasets.engine_options import DEFAULT_ENGINE
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.flows import job as flow_job
from vsodpipe.flows.foreign import adoption
from vsodpipe.run.datasets import Splits, has_videos
from vsodpipe.run.options import RunOptions
from vsodpipe.runtime import devices, hints, own_code

CPU_ENGINE = "dis"
"""The engine on a CPU, where the default one takes hours for a benchmark."""


@dataclass(frozen=True)
class PlannedFlow:
    """The flow to compute."""

    jobs: tuple[flow_job.JobOptions, ...]
    """One for each dataset of videos, unless its flow is kept as it is."""
    reason: str = ""
    """Why this engine is used, if the user has not named it."""


def choose_flow(options: RunOptions, splits: Splits, root: Path) -> PlannedFlow:
    """Return the flow jobs for `splits` in the data root `root`.

    Without options of the engine, flow that is there stays, and the rest gets its settings.
    An option that only RAFT has selects it, also on a CPU.
    """
    datasets = [dataset for dataset in splits.folders if has_videos(dataset)]
    started = [dataset for dataset in datasets if _count_videos_with_flow(dataset)]
    settings: dict[str, Any] = {}
    reason = ""
    if not (options.engine_arguments or options.cuts):
        datasets = [dataset for dataset in datasets if lacks_flow(dataset)]
    if options.engine is None and started:
        settings = _read_settings(started[0], root)
        reason = f"as the flow that {started[0].name} has"
    elif options.engine is None and set(options.engine_settings) <= set(flows.options(CPU_ENGINE)):
        if devices.resolve_device(options.device) == "cpu":
            settings = {"engine": CPU_ENGINE}
            fast_raft = hints.propose_cpu_raft()
            reason = f"as {DEFAULT_ENGINE} takes hours on a CPU; for a fast RAFT: {fast_raft}"
    settings |= options.engine_arguments
    engine = own_code.make_spec_absolute(settings.setdefault("engine", DEFAULT_ENGINE))
    if datasets and "device" in flows.options(engine):
        settings["device"] = options.device
    jobs = (
        flow_job.JobOptions(
            names=[dataset.name],
            data=root,
            cluster=options.cluster,
            force=options.force,
            cuts=options.cuts,
            **settings,
        )
        for dataset in datasets
    )
    return PlannedFlow(tuple(jobs), reason)


def lacks_flow(dataset: DatasetFolder) -> bool:
    """Return whether some video has neither computed flow nor that of another program."""
    videos = [video for video in dataset.videos if not any(frame.flow for frame in video.frames)]
    return len(adoption.collect_files_by_video(videos)) < len(videos)


def _count_videos_with_flow(dataset: DatasetFolder) -> int:
    return sum(any(frame.flow for frame in video.frames) for video in dataset.videos)


def _read_settings(dataset: DatasetFolder, root: Path) -> dict[str, Any]:
    """Return the options of `vsodpipe flow` that reproduce the flow of `dataset`."""
    settings = flow_hints.propose_settings(dataset.name, root)
    if "format" in settings:
        settings["formats"] = (settings.pop("format"),)
    return settings
