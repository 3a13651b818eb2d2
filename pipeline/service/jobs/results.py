"""What jobs have written: its URLs, the paths in a report, and deleting a prediction."""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io.files import read_json, remove, write_bytes
from vsodpipe.service.data.inventory import build_url
from vsodpipe.service.jobs import requests
from vsodpipe.service.jobs.job_record import JobRecord, get_default_folder
from vsodpipe.service.server.settings import PREDICTED, Settings

FORMS = {
    "tint": (r".*\.tint\.vsod\.mp4", "Tinted video (MP4)"),
    "webm": (r".*\.cutout\.vsod\.webm", "Cut-out video (WebM)"),
    "prores": (r".*\.cutout\.vsod\.mov", "Cut-out video (ProRes)"),
    "matte": (r".*\.matte\.vsod\.mp4", "Mask video (MP4)"),
    "overlay": (r".*\.vsod\.mp4", "Side by side (MP4)"),
    "cutout": (r".*_cutout", "Cut-out frames (PNG, zip)"),
    "boxes": (r".*\.boxes\.json", "Boxes (COCO JSON)"),
    "maps": (r".*_maps(-.*)?", "Masks (PNG, zip)"),
}
"""Word of `predict --write` -> pattern of its file name, and its label; the first match counts."""
_REPORT_TEXTS = re.compile(
    r'<title>.*?</title>|<script type="application/json" id="data">.*?</script>'
)
"""The parts of a report that name files."""


def list_videos(job: JobRecord, settings: Settings) -> list[dict[str, Any]]:
    """Return the videos of a prediction, each with name, URL, form and label of its files."""
    videos = []
    for row in _get_video_rows(job):
        files = [_describe_file(path, settings.runs) for path in _find_files(row, settings.runs)]
        videos.append({"video": row["video"], "files": files})
    return videos


def locate_packed(output: Path, settings: Settings) -> dict[str, str]:
    """Return the URLs of `store` and `manifest`, from the file with the output of `pack`."""
    summary = read_json(output)
    urls = {}
    if (store := Path(summary.get("path") or "")).is_relative_to(settings.data) and store.exists():
        urls["store"] = build_url("data", store.relative_to(settings.data).as_posix())
    if summary.get("manifest"):
        urls["manifest"] = build_url("manifests", Path(summary["manifest"]).name)
    return urls


def hide_report_paths(job: JobRecord, settings: Settings) -> None:
    """Let the report of a `report` or `run` job name files as requests do, such as `runs/a`."""
    if job["kind"] not in ("report", "run"):
        return
    out = Path(requests.complete_values(job, settings)["out"])
    report = out / "report.html" if job["kind"] == "run" else out
    if report.is_file():
        page = report.read_text(encoding="utf-8")
        page = _REPORT_TEXTS.sub(lambda text: settings.hide_paths(text[0]), page)
        write_bytes(report, page.encode())


def delete_files(job: JobRecord, settings: Settings, is_repeated: bool) -> None:
    """Delete what a prediction has written below the folder of runs, and its upload.

    In a folder that the user chose with `out`, other files stay. So does the video if it
    `is_repeated` by another prediction. Raises OSError.
    """
    for row in _get_video_rows(job):
        for path in _find_files(row, settings.runs):
            if Path(os.path.realpath(path.parent)).is_relative_to(os.path.realpath(settings.runs)):
                remove(path)
    remove(get_default_folder(job, settings))
    if upload_id := find_upload(job):
        if _read_upload_job(settings.state / "uploads" / upload_id) == job["id"]:
            remove(settings.state / "uploads" / upload_id)
        if not is_repeated:
            remove(settings.predicted / upload_id)


def find_upload(job: JobRecord) -> str | None:
    """Return the id of the upload whose video a prediction reads, if any."""
    folder = Path(job["arguments"]["names"][0]).parent
    is_upload = folder.parent.name in (PREDICTED, "uploads")
    return folder.name if is_upload and re.fullmatch("[0-9a-f]{32}", folder.name) else None


def _read_upload_job(folder: Path) -> Any:
    """Return the latest job of an upload, None if it is gone."""
    try:
        return read_json(folder / record_files.UPLOAD)["job"]
    except DataError, OSError:
        return None


def _get_video_rows(job: JobRecord) -> list[dict[str, Any]]:
    return job["summary"]["videos"] if job["kind"] == "predict" and job["summary"] else []


def _find_files(row: dict[str, Any], runs: Path) -> Iterator[Path]:
    """Yield the existing files and folders below `runs` that were written for a video."""
    names = (*row.get("maps", {}).values(), row.get("overlay"), *row.get("files", ()))
    for path in map(Path, dict.fromkeys(filter(None, names))):
        if path.is_relative_to(runs) and path.exists():
            yield path


def _describe_file(path: Path, runs: Path) -> dict[str, str]:
    forms = (form for form, (pattern, _) in FORMS.items() if re.fullmatch(pattern, path.name))
    form = next(forms, "")
    about = {"form": form, "label": FORMS[form][1] if form else path.name}
    inside = path.relative_to(runs).as_posix()
    if path.is_dir():
        return {
            "name": f"{path.name}.zip",
            "url": f"{build_url('api/folders', inside)}.zip",
            **about,
        }
    return {"name": path.name, "url": build_url("runs", inside), **about}
