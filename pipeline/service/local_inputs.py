"""`pack`, `import` and `flow` with `--server`: send the local inputs, and fetch the flow.

`run_with_inputs` lists the steps. The server keeps each file under its absolute path on this
machine, inside a folder of inputs, so the job is the same command with a prefix before its paths.
"""

import glob
import hashlib
import json
import os
import re
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

from vsodpipe import errors, record_files
from vsodpipe.datasets.discovery import patterns, video_lists
from vsodpipe.datasets.discovery.nearby_masks import NearbyMasks
from vsodpipe.datasets.importing.annotations import annotation_masks, label_files, yolo
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, VsodpipeError, counted, few, shell
from vsodpipe.io import images, remote
from vsodpipe.io.files import shorten_path
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service import client
from vsodpipe.service.input_files import (
    TEMPORARY,
    InputFile,
    is_data_file,
    is_inner_path,
    is_store_name,
)
from vsodpipe.service.server.settings import INPUTS

_VIDEO_OPTIONS = {"pack": ("name", "more"), "import": ("source",), "flow": ("names",)}
_LABEL_OPTIONS = ("masks", "map", "segments")
_RESULT_OPTIONS = ("out", "preview")
"""Those of `flow`."""
_BATCH_FILES = 400
"""Files in one request, whose list has to stay below the size limit of the server."""
_BATCH_BYTES = 32 * 2**20
"""Bytes up to which small files are joined to one upload, in memory."""

Files = dict[str, InputFile]
"""By their path in the folder of inputs."""


def run_with_inputs(
    server: client.Server, kind: str, arguments: dict[str, Any], reporter: Reporter
) -> Outcome:
    """Run a command on the server, with the files of this machine that it names."""
    # 1. Decide which names mean local files.
    dataset = _name_dataset(kind, arguments)
    folder = _InputFolder(server, dataset, reporter)
    videos = _choose_local(arguments, _VIDEO_OPTIONS[kind], folder, kind != "import")
    labels = _choose_local(arguments, _LABEL_OPTIONS, folder, False)
    results = _list_paths(arguments, _RESULT_OPTIONS) if kind == "flow" else []
    if videos and kind != "flow":
        _check_dataset_is_meant(dataset, kind == "import" or "out" in arguments, folder)
        labels += folder.list_kept_labels(arguments)
    if kind == "pack":
        arguments, videos = _expand_lists(arguments, videos, reporter)

    # 2. Send them, with the masks or the earlier flow that a local run would find.
    files: Files = {}
    named = [path for name in (*videos, *labels, *results) for path in _match_paths(name)]
    is_local = bool(videos or labels or results)
    if is_local:
        server.check_is_running()
        nearby = _list_nearby(videos, kind, arguments)
        files = _describe_files([*named, *nearby], reporter)
        if kind == "flow":  # a folder for each state of the files, so none has outdated results
            state = _hash([arguments, [file.model_dump() for file in files.values()]])
            folder = _InputFolder(server, TEMPORARY + state, reporter)
        arguments = _replace_paths(arguments, _VIDEO_OPTIONS[kind], videos, folder.locate)
        arguments = _replace_paths(arguments, _LABEL_OPTIONS, labels, folder.locate)
        arguments = _replace_paths(arguments, _RESULT_OPTIONS, results, folder.locate)
        server.ask("POST", "/api/jobs/check", reporter, {"kind": kind, "arguments": arguments})
        if kind != "flow":
            folder.delete_missing([*videos, *labels], nearby)
        folder.send_files(files)

    # 3. Run the job, and say where its results are.
    job = client.run_remote_job(
        server, kind, arguments, reporter, shows_next=not is_local and kind != "pack"
    )
    summary = folder.restore_paths(server.ask("GET", f"/api/jobs/{job}/output", reporter))
    if arguments.get("dry_run"):
        return Outcome(summary)
    if kind == "pack":
        return _describe_store(server, job, summary, reporter)
    if kind == "flow" and is_local:
        folder.fetch_results(files, [*videos, *results], bool(arguments.get("force")))
    if kind == "import" and is_local:
        return Outcome(summary, (), shell("vsodpipe", "flow", dataset, "--server", server.url))
    return Outcome(summary)


class _InputFolder:
    """The files that this user and machine have sent for one dataset."""

    def __init__(self, server: client.Server, dataset: str, reporter: Reporter) -> None:
        self.server = server
        self.reporter = reporter
        self._name = f"{dataset}-{_hash([socket.gethostname(), os.path.expanduser('~')])}"
        self._url = f"/api/inputs/{self._name}"
        self._prefix = f"{record_files.SOURCES_FOLDER}/{INPUTS}/{self._name}/"
        self.list_earlier_files = cache(self._list_files)

    def _list_files(self) -> Files:
        rows = self.server.ask("GET", self._url, self.reporter)["files"]
        return {row["path"]: InputFile(**row) for row in rows}

    def list_kept_labels(self, arguments: dict[str, Any]) -> list[str]:
        """Return the local masks, maps and table of earlier jobs, which an update reads again."""
        url = f"/api/jobs?naming={self._name}&limit=500"
        jobs = self.server.ask("GET", url, self.reporter)["jobs"]
        earlier = [job["arguments"] for job in reversed(jobs) if job["state"] == "done"]
        latest: dict[str, str] = {}
        for given in (*(each for each in earlier if not each.get("dry_run")), arguments):
            latest |= {key: given[key] for key in ("masks", "segments") if key in given}
            latest |= dict(_split_value("map", value) for value in given.get("map", ()))
        sent = [path for path in latest.values() if path.startswith(self._prefix)]
        return [name for name in self.restore_paths(sent) if _match_paths(name)]

    def locate(self, name: str) -> str:
        """Return a local path, glob or pattern as a job has to name it."""
        return self._prefix + _to_sent_path(name)

    def restore_paths(self, value: Any) -> Any:
        """Return the result of a job with local paths in place of those of the copies."""
        if isinstance(value, dict):
            return {key: self.restore_paths(item) for key, item in value.items()}
        if isinstance(value, list):
            return list(map(self.restore_paths, value))
        if isinstance(value, str) and self._prefix in value:
            return str(_to_local_path(value.partition(self._prefix)[2]))
        return value

    def delete_missing(self, names: Sequence[str], nearby: Sequence[Path]) -> None:
        """Delete the copies that the job would read although their originals are gone.

        Others stay: an import links to its frames, which the user need not keep.
        """
        bases = set(map(_locate_base, names))
        searched = {*bases, *nearby}
        around = {parent for base in bases for parent in base.parents[:2]}
        copies = {_to_local_path(path): path for path in self.list_earlier_files()}
        unpacked = {file.parent for file in copies if file.name == record_files.UNPACKED_ARCHIVE}
        gone = []
        for file, path in copies.items():
            is_read = any(
                outer in searched or (outer.parent in around and _may_be_labels(outer))
                for outer in (file, *file.parents)
            )
            if is_read and unpacked.isdisjoint(file.parents) and not file.exists():
                self.server.ask("DELETE", f"{self._url}/{quote(path)}", self.reporter)
                gone.append(str(shorten_path(file)))
        if gone:
            self.reporter.say(
                f"note: gone from this machine, so deleted on the server: {few(gone)}"
            )

    def send_files(self, files: Files) -> None:
        """Upload those of `files` that the server lacks."""
        missing = self._find_missing(list(files.values()))
        if present := len(files) - len(missing):
            self.reporter.say(f"the server already has {counted(present, 'file')}")
        if not missing:
            return
        total = sum(file.bytes for file in missing)
        names = [str(shorten_path(_to_local_path(file.path))) for file in missing]
        self.reporter.say(
            f"sending {counted(len(missing), 'file')} ({total / 1e6:.1f} MB) to "
            f"{self.server.url}: {few(names)}"
        )
        with self.reporter.task("send", total, "byte") as counter:
            for batch in _split_into_batches(missing):
                inputs = {"folder": self._name, "files": [file.model_dump() for file in batch]}
                paths = [_to_local_path(file.path) for file in batch]
                about = {"name": "inputs", "inputs": inputs}
                self.server.upload_files(paths, about, counter, self.reporter)
        if lost := self._find_missing(missing):
            raise VsodpipeError(
                f"{_to_local_path(lost[0].path)}: has not arrived. Run the same command again."
            )

    def _find_missing(self, files: Sequence[InputFile]) -> list[InputFile]:
        missing: set[str] = set()
        for start in range(0, len(files), _BATCH_FILES):
            wanted = {"files": [file.model_dump() for file in files[start : start + _BATCH_FILES]]}
            answer = self.server.ask("POST", self._url, self.reporter, wanted)
            missing.update(row["path"] for row in answer["files"])
        return [file for file in files if file.path in missing]

    def fetch_results(self, sent: Files, names: Sequence[str], force: bool) -> None:
        """Repeat on this machine what the job has done to the `sent` files, beside `names`."""
        current = self._list_files()
        new = [f for p, f in current.items() if p not in sent or not f.is_copy_of(sent[p])]
        if not new:
            return
        # Records go last, as they say that a folder is complete.
        new.sort(key=lambda file: file.path.endswith(record_files.FLOW))
        targets = [_to_local_path(file.path) for file in new]
        places = {_locate_base(name).parent for name in names}
        for file, target in zip(new, targets, strict=True):
            if places.isdisjoint(target.parents):
                raise DataError(f"{target}: is not beside the videos. Name a folder with --out.")
            if target.exists() and file.path not in sent and not force:
                raise UsageError(f"{target}: already exists. Use --out, or --force to replace it.")

        staging = next(parent for parent in targets[-1].parents[1:] if parent.is_dir())
        with (
            tempfile.TemporaryDirectory(
                prefix=".", dir=staging if os.access(staging, os.W_OK) else None
            ) as drafts,
            self.reporter.task("fetch", len(new), "file") as counter,
        ):
            for number, file in enumerate(new):
                draft = Path(drafts, str(number))
                url = f"{self._url}/{quote(file.path)}"
                self.server.retry(self.reporter, partial(self.server.download, url, draft))
                os.utime(draft, ns=(file.modified, file.modified))  # so it is never sent back
                counter.advance()
            renewed = {path.parent for path in targets if path.name.endswith(record_files.FLOW)}
            for replaced in map(_to_local_path, sent.keys() - current.keys()):
                if not renewed.isdisjoint(replaced.parents):
                    replaced.unlink(missing_ok=True)
            for number, target in enumerate(targets):
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.move(Path(drafts, str(number)), target)


def _name_dataset(kind: str, arguments: dict[str, Any]) -> str:
    """Return the dataset that a command writes, as far as its arguments tell."""
    if kind != "pack":
        name = arguments.get("name", kind)
    else:
        name = _locate_base(arguments.get("out", arguments["name"])).stem
    return re.sub(r"^[.-]|[^A-Za-z0-9_.-]|^$", "_", name)[:128]


def _split_value(option: str, value: str) -> tuple[str, str]:
    """Return the `NAME=` of a map or nothing, and the path."""
    start = value.find("=") + 1 if option == "map" else 0
    return value[:start], value[start:]


def _list_paths(arguments: dict[str, Any], options: Sequence[str]) -> list[str]:
    paths = []
    for option in options:
        given = arguments.get(option, [])
        values = given if isinstance(given, list) else [given]
        paths += [_split_value(option, value)[1] for value in values]
    return paths


def _replace_paths(
    arguments: dict[str, Any],
    options: Sequence[str],
    paths: Sequence[str],
    locate: Callable[[str], str],
) -> dict[str, Any]:
    def replace(option: str, value: Any) -> Any:
        if isinstance(value, list):
            return [replace(option, item) for item in value]
        key, path = _split_value(option, value)
        return key + locate(path) if path in paths else value

    return {k: replace(k, value) if k in options else value for k, value in arguments.items()}


def _choose_local(
    arguments: dict[str, Any], options: Sequence[str], folder: _InputFolder, takes_datasets: bool
) -> list[str]:
    """Return the paths in `options` that exist here, and not on the server."""
    names = [name for name in _list_paths(arguments, options) if _match_paths(name)]
    if not names:
        return []
    asked = {"names": names, "meaning": "datasets" if takes_datasets else "paths"}
    folder.server.check_is_running()
    for name in folder.server.ask("POST", "/api/names", folder.reporter, asked)["names"]:
        # The same command sends again, also once it has made a dataset of that name.
        start = f"{_to_sent_path(name)}/"
        if not any(f"{path}/".startswith(start) for path in folder.list_earlier_files()):
            names.remove(name)
            own = (
                "" if os.path.isabs(name) else f"; for yours, write {shell(os.path.abspath(name))}"
            )
            folder.reporter.say(f"note: using {name} of the server, not that of this machine{own}")
    for name in names if takes_datasets else ():
        if Path(name).suffix.lower() in (".json", *folders.STORE_SUFFIXES):
            raise UsageError(f"{name}: manifests and stores are not sent. Name the videos instead.")
    return names


def _expand_lists(
    arguments: dict[str, Any], local: Sequence[str], reporter: Reporter
) -> tuple[dict[str, Any], list[str]]:
    """Replace local lists with their videos, as a server reads no list. Also return `local` so."""
    has_segments = "segments" in arguments
    lists = {
        name: [
            *dict.fromkeys(video_lists.read_videos(name, reporter, lambda _: None, has_segments))
        ]
        for name in local
        if video_lists.is_video_list(name)
    }
    if not lists:
        return arguments, list(local)

    def expand(names: Sequence[str]) -> list[str]:
        return [video for name in names for video in lists.get(name, [name])]

    first, *more = expand(_list_paths(arguments, _VIDEO_OPTIONS["pack"]))
    suffix = "h5" if arguments.get("format") == "hdf5" else "zarr"
    store = {"out": f"{_name_dataset('pack', arguments)}.{suffix}"}
    expanded = store | arguments | {"name": first} | ({"more": more} if more else {})
    return expanded, [name for name in expand(local) if "://" not in name]


def _check_dataset_is_meant(dataset: str, is_named: bool, folder: _InputFolder) -> None:
    """Say if videos join a dataset of others. Raises UsageError if the user has not named that."""
    asked = {"names": [dataset], "meaning": "datasets"}
    exists = folder.server.ask("POST", "/api/names", folder.reporter, asked)["names"]
    if not exists or folder.list_earlier_files():
        return
    if not is_named:
        raise UsageError(
            f"the server has another dataset {dataset}. Name a new store with --out NAME.zarr, or "
            f"add to that one with --out {dataset}.zarr"
        )
    folder.reporter.say(f"note: adding to the dataset {dataset}, which the server already has")


def _match_paths(name: str) -> list[Path]:
    """Return the files and folders of this machine that a path, glob or pattern stands for."""
    if "://" in name:
        return []
    if patterns.is_pattern(name):
        return list(map(Path, patterns.PathPattern(name).files))
    matches = [name] if os.path.exists(name) else sorted(glob.glob(name, recursive=True))
    return [Path(os.path.abspath(match)) for match in matches]


def _locate_base(name: str) -> Path:
    """Return an absolute path without the part that has wildcards or placeholders."""
    path = Path(os.path.abspath(os.path.expanduser(name)))
    while re.search(r"[*?[{]", str(path)) and not os.path.exists(path):
        path = path.parent
    return path


def _list_nearby(names: Sequence[str], kind: str, arguments: dict[str, Any]) -> list[Path]:
    """Return what a command reads around the named videos: their flow and masks."""
    list_entries = cache(folders.list_entries)
    list_exports = cache(lambda folder: list(filter(_is_export, list_entries(folder))))
    masks = NearbyMasks()
    found: set[Path] = set()
    for name in names:
        is_pattern = patterns.is_pattern(name)
        paths = {*_match_paths(name)}
        if is_pattern or any(path.suffix.lower() in images.IMAGE_SUFFIXES for path in paths):
            paths |= {path.parent for path in paths} | {_locate_base(name)}
        for parent in {path.parent for path in paths} if kind != "import" else ():
            for entry in list_entries(parent):
                owner, is_flow, _ = entry.name.rpartition("FLOW")
                if is_flow and (not owner or parent / owner.removesuffix("_") in paths):
                    found.add(entry)
        if kind == "flow":  # that of an archive lies among its unpacked files
            found.update(filter(Path.is_dir, (Path(f"{path}_FILES") for path in paths)))
        if kind == "flow" or "masks" in arguments or is_pattern:
            continue
        for path in paths:
            has_frames = bool(folders.list_images(path))
            # A folder without frames is a collection, whose videos lie one level down.
            video = path / "video" if path.is_dir() and not has_frames else path
            for source in masks.list_sources(video, is_file=not has_frames):
                is_shared = source in (video, video.parent)
                found.update(list_exports(source) if is_shared else [source])
            found.update(filter(None, [masks.find_sibling(path)]))
    return sorted(found)


def _is_export(file: Path) -> bool:
    """Return whether a file has labels. Other JSON files beside a video may be private."""
    if file.suffix == yolo.SUFFIX:
        return bool(yolo.read_rows(file))
    if file.suffix.lower() not in annotation_masks.LABEL_SUFFIXES or not file.is_file():
        return False
    try:
        return any(label_files.read_export(file, LabelReview(())))
    except DataError as error:
        raise DataError(f"{error} If it has no labels, name the masks with --masks.") from error


def _may_be_labels(path: Path) -> bool:
    is_export = path.suffix.lower() in annotation_masks.LABEL_SUFFIXES
    return is_export or folders.KIND_OF.get(path.stem.lower()) == "gt"


def _describe_files(paths: Sequence[Path], reporter: Reporter) -> Files:
    """Return the files at and below `paths` that a server takes, and name the others."""
    files = {}
    left_out = []
    found = [file for path in paths for file in _walk_files(path)]
    label_folders = sorted({file.parent for file in found if file.suffix == yolo.SUFFIX})
    found += filter(None, map(yolo.find_class_file, label_folders))
    for file in dict.fromkeys(found):
        path = _to_sent_path(str(file))
        if is_inner_path(path) and is_data_file(path) and file.is_file():
            files[path] = InputFile.describe(path, file)
        else:
            left_out.append(str(shorten_path(file)))
    if left_out:
        reporter.warn(f"not sent, as they are no videos, images, labels or flow: {few(left_out)}")
    return files


def _walk_files(path: Path, outer: tuple[Path, ...] = ()) -> Iterator[Path]:
    """Yield the visible files at `path`, also behind links unless these lead in a circle."""
    if not path.is_dir() or is_store_name(path.name):
        yield path
    elif (real := path.resolve()) not in outer:
        yield from path.glob(record_files.UNPACKED_ARCHIVE)
        for entry in sorted(folders.list_entries(path)):
            yield from _walk_files(entry, (*outer, real))


def _split_into_batches(files: Sequence[InputFile]) -> Iterator[list[InputFile]]:
    batch: list[InputFile] = []
    size = 0
    for file in files:
        if batch and (size + file.bytes > _BATCH_BYTES or len(batch) == _BATCH_FILES):
            yield batch
            batch = []
            size = 0
        batch.append(file)
        size += file.bytes
    yield batch


def _describe_store(
    server: client.Server, job: int, summary: dict[str, Any], reporter: Reporter
) -> Outcome:
    """Return the result of `pack` with the URLs of its store and manifest."""
    results = server.ask("GET", f"/api/jobs/{job}/results", reporter)
    urls = {key: server.url + results[key] for key in ("store", "manifest") if results.get(key)}
    lines = [f"{key}: {url}" for key, url in urls.items()]
    if server.header and not remote.get_storage_options(server.url):
        lines.insert(0, f"To read these URLs with your token, set VSODPIPE_SERVER={server.url}")
    return Outcome(summary | {f"{key}_url": url for key, url in urls.items()}, tuple(lines))


def _to_sent_path(name: str) -> str:
    """Return `home/ann/a.mp4` for /home/ann/a.mp4. On Windows, the drive is the first folder."""
    path = Path(os.path.abspath(os.path.expanduser(name)))
    drive = [quote(path.drive, safe="")] if path.drive else []
    return "/".join([*drive, *path.parts[1:]])


def _to_local_path(path: str) -> Path:
    drive, _, rest = path.partition("/")
    return Path(f"{unquote(drive)}/{rest}" if errors.IS_WINDOWS else f"/{path}")


def _hash(value: Any) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]
