"""The runs of a server, with their state, scores, reports and saliency maps."""

import glob
import math
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.io.files import read_json, resolve_recorded_path
from vsodpipe.models.provenance import RunRecord, find_run_checkpoint, read_run_json
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.stamps import read_stamp
from vsodpipe.score import saved
from vsodpipe.score.metrics.table import METRICS
from vsodpipe.service.data.inventory import Inventory, build_url, sum_file_sizes
from vsodpipe.service.jobs.job_record import JobRecord, get_default_folder
from vsodpipe.service.jobs.kinds import Rule, confine_value
from vsodpipe.service.page_wording import reword_message
from vsodpipe.service.server.settings import Settings
from vsodpipe.train import own_videos

RUN_RECORDS = (record_files.RUN, record_files.A2S_CHAIN)
"""Files that mark a folder as a run, of one network or a chain."""
FINAL_STEPS = "stage2-*"
"""The runs inside a chain whose networks are evaluated."""
JOB_KINDS = {"run": 0, "train": 0, "test": 1, "eval": 2, "report": 3}
"""The jobs that work on a run, each with its place in their order. Those at 0 train."""
DEFAULT_NETWORK = "dbsnet"
"""The network that `run` trains, and that the page proposes."""
SIZE_SECONDS = 300.0
"""Seconds for which the size of a folder is kept, unless its own entries change."""
SCORE_CHECK_SECONDS = 30.0
"""Seconds for which a comparison of a result with its files is kept."""
_CONTINUED_OPTIONS = ("model", "manifest", "device", "workers")
"""The arguments of a training that its run does not replace when it is resumed."""


def find_maps(
    settings: Settings, dataset: str, video: str, names: list[str]
) -> list[dict[str, Any]]:
    """Return the URLs of a video's saliency maps, by frame, for each run or prediction."""
    rows = []
    for run in list_result_folders(settings.runs):
        # also the parts into which --hold-out splits it
        places = [run / "maps" / f"{dataset}{part}" for part in ("", "_train", "_val")]
        predictions = sorted(places[0].glob(f"{glob.escape(video)}_maps*"))
        for folder in (*(maps / video for maps in places), *predictions):
            files_by_name = {path.stem: path.name for path in folders.list_images(folder)}
            if files_by_name:
                start = folder.relative_to(settings.runs).as_posix()
                files = [
                    build_url("runs", start, files_by_name[name]) if name in files_by_name else None
                    for name in names
                ]
                rows.append({"run": run.relative_to(settings.runs).as_posix(), "files": files})
    return rows


def describe_runs(
    inventory: Inventory, settings: Settings, jobs: Sequence[JobRecord]
) -> list[dict[str, Any]]:
    """Return all runs, newest first. `jobs` are of the `JOB_KINDS`, the newest first too.

    A training that has no folder yet counts too, and so does the latest one on a manifest if it has
    stopped before its first step.
    """
    jobs_by_run = _group_by_run(jobs, settings)
    rows = []
    for folder in list_result_folders(settings.runs):
        records = (inventory.read_cached(folder / name, _read_run_record) for name in RUN_RECORDS)
        if record := next(filter(None, records), None):
            own_jobs = jobs_by_run.pop(folder, [])
            rows.append(_describe_run(inventory, settings, folder, record, own_jobs))

    trainings = (job for job in reversed(jobs) if job["kind"] == "train")
    latest_on_manifest = {Path(job["arguments"]["manifest"]).name: job for job in trainings}
    for folder, (job, *_) in jobs_by_run.items():
        is_stopped = job in latest_on_manifest.values() and job["state"] != "done"
        if job["kind"] == "train" and (job["ended"] is None or is_stopped):
            record = {
                "model": job["arguments"]["model"],
                "stages": [],
                "manifest": Path(job["arguments"]["manifest"]).name,
                "started": job["created"],
                "is_validated": None,
            }
            rows.append(_describe_run(inventory, settings, folder, record, [job]))
    return sorted(rows, key=lambda row: -row["started"])


def _group_by_run(jobs: Iterable[JobRecord], settings: Settings) -> dict[Path, list[JobRecord]]:
    """Return the latest job of each kind for each run, without those that a later step outdates."""
    jobs_by_run: dict[Path, list[JobRecord]] = defaultdict(list)
    for job in jobs:
        for folder in _locate_runs(job, settings):
            later = jobs_by_run[folder]
            if not later or JOB_KINDS[job["kind"]] < JOB_KINDS[later[0]["kind"]]:
                later.insert(0, job)
    return jobs_by_run


def _locate_runs(job: JobRecord, settings: Settings) -> list[Path]:
    """Return the folders that a job trains, or the single one that it works on."""
    arguments = job["arguments"]
    options = ("resume", "run", "checkpoint", "folders", "places")
    named = next((arguments[option] for option in options if option in arguments), None)
    with suppress(VsodpipeError):
        if job["kind"] == "run" and not arguments.get("dry_run"):
            out = confine_value(arguments.get("out", arguments["name"].lower()), Rule.RUN, settings)
            return [Path(out, network) for network in arguments.get("network", [DEFAULT_NETWORK])]
        if named is None:
            return [get_default_folder(job, settings)] if job["kind"] == "train" else []
        first, *others = [named] if isinstance(named, str) else named
        folder = Path(confine_value(first, Rule.RUN, settings))
        return [] if others else [folder.parent if folder.name == "maps" else folder]
    return []


def _describe_run(
    inventory: Inventory,
    settings: Settings,
    folder: Path,
    record: dict[str, Any],
    jobs: list[JobRecord],
) -> dict[str, Any]:
    def link(file: Path) -> str:
        return build_url("runs", file.relative_to(settings.runs).as_posix())

    name = folder.relative_to(settings.runs).as_posix()
    training = next((job for job in jobs if job["kind"] == "train"), None)
    state = "finished" if _is_finished(folder, record["stages"]) else "unfinished"
    open_kinds = {job["kind"] for job in jobs if job["ended"] is None}
    if "train" in open_kinds or ("run" in open_kinds and state == "unfinished"):
        state = "training"
    obstacle = _find_obstacle(folder, settings) if state == "unfinished" else None
    can_continue = state == "unfinished" and not obstacle
    parts = (folder, *sorted(folder.glob(FINAL_STEPS)))
    scores = [row for part in parts for row in _check_scores(inventory, settings, part, state)]
    reports = sorted(folder.glob("[!.]*.html"))
    if folder.parent != settings.runs:  # `vsodpipe run` writes these for all its networks
        reports += [*sorted(folder.parent.glob("[!.]*.html")), *folder.parent.glob("table.md")]
    is_pending = any(job["kind"] == "report" and job["state"] != "done" for job in jobs)
    is_outdated = is_pending or any(row["is_outdated"] for row in scores)
    evaluated = max(_read_time(part / record_files.SCORES) for part in parts)
    outdated = [file for file in reports if is_outdated or _read_time(file) < evaluated]
    return {
        "name": name,
        **record,
        "state": state,
        "jobs": [job | {"summary": None} for job in jobs],
        "continue_arguments": (
            _propose_continuing(folder, name, record, training) if can_continue else None
        ),
        "obstacle": obstacle,
        "checkpoints": sorted(path.stem for path in folders.list_entries(folder / "checkpoints")),
        "weights": [link(file) for part in parts for file in _find_weights(part)],
        "bytes": sum(
            inventory.read_cached(entry, sum_file_sizes, SIZE_SECONDS) or 0
            for entry in folders.list_entries(folder)
        ),
        "maps": sorted(path.name for path in folders.list_entries(folder / "maps")),
        "scores": scores,
        "reports": list(map(link, reports)),
        "outdated_reports": list(map(link, outdated)),
        "is_report_outdated": is_outdated or any(file in outdated for file in reports[:1]),
    }


def _read_time(file: Path) -> int:
    """Return when a file has last changed; 0 if there is none."""
    stamp = read_stamp(file)
    return stamp.mtime_ns if stamp else 0


def _read_data_times(settings: Settings) -> list[int]:
    """Return the times of all manifests and stores, on which the checks of runs depend."""
    files = (*settings.manifests.glob("*.json"), *settings.data.glob("*.zarr/zarr.json"))
    return list(map(_read_time, files))


def _find_weights(run: Path) -> list[Path]:
    """Return the checkpoint that `test` and `predict` use, if there is one."""
    with suppress(VsodpipeError):
        return list(filter(None, [find_run_checkpoint(run)]))
    return []


def _find_obstacle(run: Path, settings: Settings) -> str | None:
    """Return how the data of an unfinished run has changed, if that keeps it from continuing."""
    cause = _compare_data(run, (_read_time(run / record_files.RUN), *_read_data_times(settings)))
    return reword_message(settings.hide_paths(cause)).partition(". ")[0] if cause else None


@lru_cache(maxsize=1024)
def _compare_data(run: Path, _times: tuple[int, ...]) -> str:
    record = None
    with suppress(VsodpipeError):
        record = read_run_json(run)
    if not isinstance(record, dict) or not record.get("listed"):  # then only `train` can tell
        return ""
    try:
        source = open_source(resolve_recorded_path(record["manifest"], run / record_files.RUN))
        source = own_videos.restore_videos(run, record, source)
        for dataset in list_datasets(source):
            if dataset.is_stored and not dataset.is_remote:
                dataset.open_store()
        return own_videos.describe_other_videos(record, source)
    except VsodpipeError as error:
        return str(error).removeprefix(f"{run}: ")


def list_runs_on_videos(settings: Settings, dataset: str, videos: Collection[str]) -> list[str]:
    """Return the runs that could continue, and have one of these videos of a store."""
    return [
        name
        for name, record in _read_continuable(settings)
        if any(
            split.original_name == dataset and any(video.name in videos for video in split.videos)
            for split in own_videos.read_listed(record)
        )
    ]


def list_runs_on_manifest(settings: Settings, manifest: str) -> list[str]:
    """Return the runs that could continue on the manifest with this file name."""
    records = _read_continuable(settings)
    return [name for name, record in records if Path(record.get("manifest", "")).name == manifest]


def _read_continuable(settings: Settings) -> Iterator[tuple[str, RunRecord]]:
    for run in list_result_folders(settings.runs):
        with suppress(VsodpipeError):  # it is no run
            record = read_run_json(run)
            is_finished = _is_finished(run, record.get("stages", ()))
            if not is_finished and not _find_obstacle(run, settings):
                yield run.relative_to(settings.runs).as_posix(), record


def _is_finished(run: Path, stages: Sequence[str]) -> bool:
    """Return whether a run has the file that its training writes last."""
    if (run / record_files.A2S_CHAIN).is_file():
        return (run / record_files.SCORES).is_file()
    return bool(stages) and (run / "checkpoints" / f"{stages[-1]}.pt").is_file()


def _propose_continuing(
    run: Path, name: str, record: dict[str, Any], training: JobRecord | None
) -> dict[str, Any] | None:
    """Return the arguments of a `train` job that continues a run; None if they are unknown."""
    arguments = training["arguments"] if training else record
    if not any((run / file).is_file() for file in RUN_RECORDS):  # so it starts anew
        return arguments if "resume" in arguments else arguments | {"run": f"runs/{name}"}
    kept = {key: arguments[key] for key in _CONTINUED_OPTIONS if key in arguments}
    return kept | {"resume": f"runs/{name}"} if kept["manifest"] else None


def list_result_folders(root: Path) -> list[Path]:
    """Return the folders that may be runs or hold saliency maps: NAME and NAME/NETWORK.

    `vsodpipe run` writes the nested ones. Folders inside a run, such as the steps of a chain, are
    part of that run.
    """
    results = []
    for folder in folders.list_entries(root):
        results.append(folder)
        with suppress(OSError, DataError):  # such as lost+found, which must not hide the others
            if not any((folder / name).is_file() for name in RUN_RECORDS):
                results += sorted(filter(Path.is_dir, folders.list_entries(folder)))
    return results


def _read_run_record(file: Path) -> dict[str, Any]:
    note = read_json(file)
    stages = [str(stage) for stage in note.get("stages") or []]
    model = note.get("model") or note.get("name") or file.stem
    return {
        "model": str(model),
        "stages": stages,
        "manifest": Path(str(note["manifest"])).name if note.get("manifest") else None,
        "started": file.stat().st_mtime,
        "is_validated": any(dict(note.get("validated_on") or {}).values()),
    }


def _check_scores(
    inventory: Inventory, settings: Settings, run: Path, state: str
) -> list[dict[str, Any]]:
    """Return the headline scores of a run. Outdated rows have a `fault` in place of scores."""
    file = run / record_files.SCORES
    rows = inventory.read_cached(file, _read_headline_scores)
    if not rows:
        return []
    if state == "training":
        return [_withhold_scores(row, "The training goes on.") for row in rows]
    try:
        files = (file, *folders.list_entries(run / "checkpoints"))
        times = (*map(_read_time, files), *_read_data_times(settings))
        faults = _find_outdated(file, times, time.monotonic() // SCORE_CHECK_SECONDS)
    except OSError, ValueError, KeyError, TypeError, AttributeError, VsodpipeError:
        fault = "cannot be checked: maps or manifest are gone"
        return [{**row, "fault": fault, "is_outdated": False} for row in rows]
    checked = []
    for row in rows:
        if fault := faults.get((row["method"], row["dataset"]), ""):
            cause = fault.partition(": ")[0].capitalize()
            checked.append(_withhold_scores(row, f"{cause}. Evaluate the run again."))
        else:
            checked.append({**row, "fault": None, "is_outdated": False})
    return checked


@lru_cache(maxsize=1024)
def _find_outdated(
    file: Path, _times: tuple[int, ...], _moment: float
) -> dict[tuple[str, str], str]:
    return saved.find_outdated(file)


def _withhold_scores(row: dict[str, Any], reason: str) -> dict[str, Any]:
    return {**row, "scores": {}, "notes": [], "fault": reason, "is_outdated": True}


def _read_headline_scores(file: Path) -> list[dict[str, Any]]:
    """Return the main scores in a run's scores.json, one row per dataset."""
    rows = []
    for method, result in saved.read_result(file)["methods"].items():
        for dataset, about in result["datasets"].items():
            total = about["total"]
            headline = {
                METRICS[key].heading: total[key]
                for key in about["protocol"]["headline"]
                if isinstance(total.get(key), (int, float)) and math.isfinite(total[key])
            }
            names = {"method": str(method), "dataset": str(dataset)}
            rows.append({**names, "scores": headline, "notes": about.get("notes", [])})
    return rows
