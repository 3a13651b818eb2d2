"""The runs of a server, with their scores, reports and saliency maps."""

import glob
import math
from contextlib import suppress
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_json
from vsodpipe.score import saved
from vsodpipe.score.protocols import METRICS
from vsodpipe.service.data.inventory import Inventory, build_url, sum_file_sizes
from vsodpipe.service.server.settings import Settings

RUN_RECORDS = (record_files.RUN, record_files.A2S_CHAIN)
"""Files that mark a folder as a run, of one network or a chain."""
FINAL_STEPS = "stage2-*"
"""The runs inside a chain whose networks are evaluated."""
SIZE_SECONDS = 300.0
"""Seconds for which the size of a folder is kept, unless its own entries change."""
SCORE_CHECK_SECONDS = 30.0
"""Seconds for which a comparison of a result with its files is kept."""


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


def describe_runs(inventory: Inventory, root: Path) -> list[dict[str, Any]]:
    """Return all runs, newest first."""
    rows = []
    for folder in list_result_folders(root):
        records = (inventory.read_cached(folder / name, _read_run_record) for name in RUN_RECORDS)
        if record := next(filter(None, records), None):
            reports = sorted(folder.glob("[!.]*.html"))
            if folder.parent != root:  # `vsodpipe run` writes one report for all its networks
                reports += sorted(folder.parent.glob("[!.]*.html"))
            row = {
                "checkpoints": sorted(p.stem for p in folders.list_entries(folder / "checkpoints")),
                "weights": [
                    build_url("runs", file.relative_to(root).as_posix())
                    for run in (folder, *sorted(folder.glob(FINAL_STEPS)))
                    for file in sorted(folders.list_entries(run / "checkpoints"))
                ],
                "bytes": sum(
                    inventory.read_cached(entry, sum_file_sizes, SIZE_SECONDS) or 0
                    for entry in folders.list_entries(folder)
                ),
                "maps": sorted(path.name for path in folders.list_entries(folder / "maps")),
                "scores": [
                    row
                    for run in (folder, *sorted(folder.glob(FINAL_STEPS)))
                    for row in _check_scores(inventory, run / record_files.SCORES)
                ],
                "reports": [
                    build_url("runs", file.relative_to(root).as_posix()) for file in reports
                ],
            }
            rows.append({"name": folder.relative_to(root).as_posix(), **record, **row})
    return sorted(rows, key=lambda row: -row["started"])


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
    }


def _check_scores(inventory: Inventory, file: Path) -> list[dict[str, Any]]:
    """Return the headline scores of a run, with a `fault` for those that are out of date."""
    rows = inventory.read_cached(file, _read_headline_scores) or []
    faults = inventory.read_cached(file, saved.find_outdated, SCORE_CHECK_SECONDS) if rows else {}
    if faults is None:
        return [{**row, "fault": "cannot be checked: maps or manifest are gone"} for row in rows]
    return [{**row, "fault": faults.get((row["method"], row["dataset"]))} for row in rows]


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
