"""`pack`, `import` and `flow` with `--server`: send the local inputs, and fetch the flow.

`run_with_inputs` lists the steps. The server keeps each file under its absolute path on this
machine, inside a folder of inputs, so the job is the same command with a prefix before its paths.
"""

import hashlib
import json
import os
import re
import shutil
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote, urlencode

from rich import filesize

from vsodpipe import errors, record_files
from vsodpipe.datasets import keeping
from vsodpipe.datasets.discovery import video_lists
from vsodpipe.datasets.importing.annotations import annotation_masks, yolo
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.naming.frame_names import parse_video_name
from vsodpipe.errors import DataError, UsageError, VsodpipeError, counted, few, shell
from vsodpipe.io import images, remote
from vsodpipe.io.files import shorten_path
from vsodpipe.io.remote import local_tokens
from vsodpipe.io.replacement import release_files
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.pack.planner.kept_segments import lacks_video_column
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.service import client
from vsodpipe.service.input_files import (
    TEMPORARY,
    ClientFiles,
    InputFile,
    JobInputs,
    is_data_file,
    is_inner_path,
)
from vsodpipe.service.server.settings import INPUTS
from vsodpipe.service.targets import name_target
from vsodpipe.service.used_datasets import Kind
from vsodpipe.service.used_files import find_used_files, match_paths

_VIDEO_OPTIONS = {"pack": ("name", "more"), "import": ("source",), "flow": ("names",)}
_LABEL_OPTIONS = ("masks", "map", "segments", "attributes")
_RESULT_OPTIONS = ("out", "preview")
"""Those of `flow`."""
_LOCAL_STARTS = ("./", "../", f".{os.sep}", f"..{os.sep}")
"""A name that begins so means a local path, also if the server has that name."""
_LABEL_SUFFIXES = (*annotation_masks.LABEL_SUFFIXES, yolo.SUFFIX)
_BATCH_FILES = 400
"""Files in one request, whose list has to stay below the size limit of the server."""
_BATCH_BYTES = 32 * 2**20
"""Bytes up to which small files are joined to one upload, in memory."""
MAX_FLOW_DEPTH = 8
"""The levels by which a file may lie below its flow folder, as a shard of vectors does."""

Files = dict[str, InputFile]
"""By their path in the folder of inputs."""


def run_with_inputs(
    server: client.Server, kind: str, arguments: dict[str, Any], reporter: Reporter
) -> Outcome:
    """Run a command on the server, with the files of this machine that it uses."""
    reporter = _SearchReporter(reporter.quiet)
    server.load_key()

    # 1. Decide which names mean local files.
    dataset = _name_dataset(kind, arguments)
    inputs = JobInputs()
    folder = _InputFolder(server, dataset, reporter)
    videos = _choose_local(arguments, _VIDEO_OPTIONS[kind], folder, kind != "import")
    labels = _choose_local(arguments, _LABEL_OPTIONS, folder, False)
    results = _list_paths(arguments, _RESULT_OPTIONS) if kind == "flow" else []
    if kind != "import":
        arguments, videos = _expand_lists(kind, arguments, videos, reporter)

    def locate_copies(arguments: dict[str, Any]) -> dict[str, Any]:
        arguments = _replace_paths(arguments, _VIDEO_OPTIONS[kind], videos, folder.locate)
        arguments = _replace_paths(arguments, _LABEL_OPTIONS, labels, folder.locate)
        return _replace_paths(arguments, _RESULT_OPTIONS, results, folder.locate)

    # 2. Find the files that a local run would use, and send them.
    used: dict[Path, Kind] = {}
    files: Files = {}
    is_local = bool(videos or labels or results)
    if is_local:
        server.check_is_running()
        request = {"kind": kind, "arguments": locate_copies(arguments)}
        server.ask("POST", "/api/jobs/check", reporter, request)
        table = arguments.get("segments", "")
        is_single = table in labels and lacks_video_column(table)
        if kind != "flow":
            inputs = folder.ask_for_inputs(request, is_single)
        for _ in range(2):
            with reporter.remember_lines():
                used = find_used_files(kind, arguments, videos, inputs, reporter)
            files = _describe_files(used)
            if kind == "flow":  # a folder for each state of the files, so none has outdated results
                state = _hash([arguments, [file.model_dump() for file in files.values()]])
                folder = _InputFolder(server, TEMPORARY + state, reporter)
            else:
                kept = [*inputs.list_label_sources(), *filter(os.path.isabs, inputs.sources)]
                folder.delete_missing([*videos, *labels, *kept, *folder.gone], files)
            folder.send_files(files, used)
            # Only with a moved recording at hand can the server tell which table it belongs to.
            if inputs.is_new or not inputs.segments:
                break
            earlier, inputs = inputs, folder.ask_for_inputs(request, is_single)
            if (inputs.segments, inputs.masks) == (earlier.segments, earlier.masks):
                break
            folder.list_earlier_files.cache_clear()
        arguments = _drop_unused_names(arguments, _VIDEO_OPTIONS[kind], videos, used)
        arguments = locate_copies(arguments)

    # 3. Run the job, and say where its results are.
    job = client.run_remote_job(
        server,
        kind,
        arguments,
        reporter,
        shows_next=not is_local and kind != "pack",
        is_new=inputs.is_new,
    )
    summary = folder.restore_paths(server.ask("GET", f"/api/jobs/{job}/output", reporter))
    if is_local and isinstance(summary, dict):
        summary["sent"] = _group_by_kind(used)
    if arguments.get("dry_run"):
        return Outcome(summary)
    if kind == "pack":
        return _describe_store(server, job, summary, reporter)
    if kind == "flow" and is_local:
        folder.fetch_results(files, [*videos, *results], bool(arguments.get("force")), results)
    if kind == "import" and is_local:
        return Outcome(summary, (), shell("vsodpipe", "flow", dataset, "--server", server.url))
    return Outcome(summary)


class _SearchReporter(Reporter):
    """Does not repeat the notes of the local search, which the job makes again."""

    def __init__(self, quiet: bool) -> None:
        super().__init__(quiet)
        self._lines: set[str] = set()
        self._is_searching = False

    @contextmanager
    def remember_lines(self) -> Iterator[None]:
        self._is_searching = True
        try:
            yield
        finally:
            self._is_searching = False

    def _is_new(self, text: str) -> bool:
        line = text.replace(os.path.join(os.getcwd(), ""), "")
        is_new = line not in self._lines
        if self._is_searching:
            self._lines.add(line)
        return is_new

    def say(self, text: str) -> None:
        if self._is_new(text):
            super().say(text)

    def warn(self, text: str) -> None:
        if self._is_new(text):
            super().warn(text)


class _InputFolder:
    """The files that this user and machine have sent for one dataset."""

    def __init__(self, server: client.Server, dataset: str, reporter: Reporter) -> None:
        self.server = server
        self.reporter = reporter
        self._name = f"{dataset}-{server.sender.id}"
        self._url = f"/api/inputs/{self._name}"
        self._prefix = f"{record_files.SOURCES_FOLDER}/{INPUTS}/{self._name}/"
        self.list_earlier_files = cache(self._list_files)
        self.gone: list[str] = []
        """The tables and masks that the dataset remembers, and this machine lacks."""

    def ask_for_names(self, names: Sequence[str], takes_datasets: bool) -> list[str]:
        """Return the `names` that mean data of the server."""
        asked = {"names": names, "meaning": "datasets" if takes_datasets else "paths"}
        self.server.check_is_running()
        url = f"/api/names?folder={self._name}"
        return list(self.server.ask("POST", url, self.reporter, asked)["names"])

    def _list_files(self) -> Files:
        rows = self.server.ask("GET", self._url, self.reporter)["files"]
        return {row["path"]: InputFile(**row) for row in rows}

    def ask_for_inputs(self, request: dict[str, Any], is_single: bool) -> JobInputs:
        """Return the labels of a job: the copies by their local paths, others by relative ones.

        `is_single` says whether the table of the command lacks the column `video`.
        """
        gone = list(map(self.locate, self.gone))
        facts = ClientFiles(folder=self._name, gone=gone, lacks_video_column=is_single)
        url = f"/api/jobs/inputs?{urlencode(facts.model_dump(), doseq=True)}"
        inputs = JobInputs(**self.server.ask("POST", url, self.reporter, request))

        def restore(path: str) -> str:
            return str(self.restore_paths(path)) if self._prefix in path else Path(path).name

        inputs.masks = inputs.masks and restore(inputs.masks)
        inputs.maps = [key + restore(path) for key, path in map(_split_map, inputs.maps)]
        inputs.segments = list(map(restore, inputs.segments))
        inputs.attributes = list(map(restore, inputs.attributes))
        inputs.stored_masks = list(map(restore, inputs.stored_masks))
        inputs.removed = list(map(restore, inputs.removed))
        inputs.sources = list(map(restore, inputs.sources))
        if inputs.segments:  # what is gone changes the choice among the tables
            paths = filter(os.path.isabs, [inputs.masks or "", *inputs.segments])
            if newly_gone := [p for p in paths if p not in self.gone and not match_paths(p)]:
                self.gone += newly_gone
                return self.ask_for_inputs(request, is_single)
        return inputs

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

    def delete_missing(self, names: Sequence[str], files: Files) -> None:
        """Delete the copies that the job would read although their originals are gone.

        A dataset that links to such a copy gets the file itself. A label file is also gone if it
        has changed, and no longer has labels of these videos.
        """
        bases = set(map(_locate_base, names))
        outside = {base.parent for base in bases}
        used = (file for file in map(_to_local_path, files) if file.parent not in outside)
        groups = set(map(_name_group, used))
        around = {parent for base in bases for parent in base.parents[:2]}
        copies = {_to_local_path(path): path for path in self.list_earlier_files()}
        unpacked = {file.parent for file in copies if file.name == record_files.UNPACKED_ARCHIVE}

        def is_gone(file: Path, path: str) -> bool:
            if not file.exists():
                return True
            is_unused_label = path not in files and file.suffix.lower() in _LABEL_SUFFIXES
            copy = self.list_earlier_files()[path]
            return is_unused_label and not copy.is_copy_of(InputFile.describe(path, file))

        gone = []
        for file, path in copies.items():
            is_read = _name_group(file) in groups or any(
                outer in bases or (outer.parent in around and _may_be_labels(outer))
                for outer in (file, *file.parents)
            )
            if is_read and unpacked.isdisjoint(file.parents) and is_gone(file, path):
                self.server.ask("DELETE", f"{self._url}/{quote(path)}", self.reporter)
                gone.append(str(shorten_path(file)))
        if gone:
            self.reporter.say(
                f"note: gone or without labels here, so the server drops its copy: {few(gone)}"
            )

    def send_files(self, files: Files, kinds: dict[Path, Kind]) -> None:
        """Upload those of `files` that the server lacks, after counting them by kind."""
        only_named = {path for path in files if kinds[_to_local_path(path)] is Kind.NAME}
        kept = only_named & self.list_earlier_files().keys()  # a copy stands for its name too
        wanted = [file for path, file in files.items() if path not in kept]
        missing = self._find_missing(wanted)
        if present := sum(file.bytes > 0 for file in files.values()) - len(missing):
            self.reporter.say(f"the server already has {counted(present, 'file')}")
        if not missing:
            return
        total = sum(file.bytes for file in missing)
        counts = Counter(kinds[_to_local_path(file.path)] for file in missing)
        counts[Kind.NAME] = len(only_named - kept)
        contents = ", ".join(counted(counts[kind], kind) for kind in Kind if counts[kind])
        self.reporter.say(
            f"sending {counted(len(missing), 'file')} ({filesize.decimal(total)}) to "
            f"{self.server.url}: {contents}"
        )
        with self.reporter.task("send", total, "byte") as counter:
            for batch in _split_into_batches(missing):
                inputs = {"folder": self._name, "files": [file.model_dump() for file in batch]}
                paths = [_to_local_path(file.path) for file in batch]
                about = {"name": "inputs", "inputs": inputs}
                self.server.upload_files(paths, about, counter, self.reporter)
        if lost := self._find_missing(wanted):  # also if someone has deleted the folder meanwhile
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

    def fetch_results(
        self, sent: Files, names: Sequence[str], force: bool, results: Sequence[str]
    ) -> None:
        """Repeat on this machine what the job has done to the `sent` files, beside `names`.

        A file among the named `results`, such as the preview, is replaced without `force`.
        """
        current = self._list_files()
        new = [f for p, f in current.items() if p not in sent or not f.is_copy_of(sent[p])]
        if not new:
            return
        # Records go last, as they say that a folder is complete.
        new.sort(key=lambda file: file.path.endswith(record_files.FLOW))
        targets = [_to_local_path(file.path) for file in new]
        named_results = set(map(_locate_base, results))
        places = {_locate_base(name).parent for name in names}
        for file, target in zip(new, targets, strict=True):
            if places.isdisjoint(target.parents):
                raise DataError(f"{target}: is not beside the videos. Name a folder with --out.")
            is_free = file.path in sent or target in named_results or not target.exists()
            if not (is_free or force):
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
            dropped = map(_to_local_path, sent.keys() - current.keys())
            obsolete = [file for file in dropped if not renewed.isdisjoint(file.parents)]
            _release_old_flow(targets, [*obsolete, *filter(Path.is_file, targets)], self.reporter)
            for path in obsolete:
                path.unlink(missing_ok=True)
            for number, target in enumerate(targets):
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.move(Path(drafts, str(number)), target)


def _release_old_flow(
    fetched: Sequence[Path], outgoing: Sequence[Path], reporter: Reporter
) -> None:
    """Set aside what the user has edited among the `outgoing` files, which are to be replaced."""
    by_folder = defaultdict(list)
    for file in outgoing:
        if not file.name.endswith(record_files.FLOW):
            for folder in file.parents[:MAX_FLOW_DEPTH]:
                by_folder[folder].append(file)
    for record_file in (file for file in fetched if file.name.endswith(record_files.FLOW)):
        folder = record_file.parent
        files = {file.relative_to(folder).as_posix(): file for file in by_folder[folder]}
        if video := record_file.name.removesuffix(record_files.FLOW).rstrip("."):  # a shared folder
            files = {name: f for name, f in files.items() if parse_video_name(f.stem) == video}
        with FileKeeper(folder, reporter) as keeper:
            release_files(files, keeping.describe_old_flow(record_file, files), keeper)


def _name_dataset(kind: str, arguments: dict[str, Any]) -> str:
    """Return the dataset that a command writes, as far as its arguments tell."""
    target = name_target(kind, arguments) if kind == "pack" else None
    name = Path(target).stem if target else arguments.get("name", kind)
    return re.sub(r"^[.-]|[^A-Za-z0-9_.-]|^$", "_", name)[:128]


def _split_value(option: str, value: str) -> tuple[str, str]:
    """Return the `NAME=` of a map or nothing, and the path."""
    start = value.find("=") + 1 if option == "map" else 0
    return value[:start], value[start:]


_split_map = partial(_split_value, "map")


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
    """Return the paths in `options` that exist here, unless they mean data of the server."""
    names = [name for name in _list_paths(arguments, options) if match_paths(name)]
    ambiguous = [name for name in names if not name.startswith(_LOCAL_STARTS)]
    if ambiguous:
        ambiguous = folder.ask_for_names(ambiguous, takes_datasets)
    for name in ambiguous:
        # The same command sends again, also once it has made a dataset of that name.
        start = f"{_to_sent_path(name)}/"
        if not any(f"{path}/".startswith(start) for path in folder.list_earlier_files()):
            names.remove(name)
            with suppress(ValueError):  # on another drive
                name = os.path.relpath(name)
            folder.reporter.warn(
                f"using {name} of the server, not that of this machine. For yours, write "
                f"{shell(f'./{name}')}"
            )
    for name in names if takes_datasets else ():
        if Path(name).suffix.lower() in (".json", *folders.STORE_SUFFIXES):
            raise UsageError(f"{name}: manifests and stores are not sent. Name the videos instead.")
    return names


def _expand_lists(
    kind: str, arguments: dict[str, Any], local: Sequence[str], reporter: Reporter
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

    first, *more = expand(_list_paths(arguments, _VIDEO_OPTIONS[kind]))
    if kind == "flow":
        expanded = arguments | {"names": [first, *more]}
    else:
        suffix = "h5" if arguments.get("format") == "hdf5" else "zarr"
        store = {"out": f"{_name_dataset('pack', arguments)}.{suffix}"}
        expanded = store | arguments | {"name": first} | ({"more": more} if more else {})
    return expanded, [name for name in expand(local) if "://" not in name]


def _locate_base(name: str) -> Path:
    """Return an absolute path without the part that has wildcards or placeholders."""
    path = Path(os.path.abspath(os.path.expanduser(name)))
    while re.search(r"[*?[{]", str(path)) and not os.path.exists(path):
        path = path.parent
    return path


def _name_group(file: Path) -> tuple[Path, bool]:
    """Return what the files that a job reads together share: their folder, and being media."""
    return file.parent, file.suffix.lower() in images.IMAGE_SUFFIXES | images.VIDEO_SUFFIXES


def _may_be_labels(path: Path) -> bool:
    is_export = path.suffix.lower() in annotation_masks.LABEL_SUFFIXES
    return is_export or folders.KIND_OF.get(path.stem.lower()) == "gt"


def _drop_unused_names(
    arguments: dict[str, Any], options: Sequence[str], local: Sequence[str], used: Iterable[Path]
) -> dict[str, Any]:
    """Return `arguments` without the `local` names that discovery has left out, as results."""
    paths = {outer for file in used for outer in (file, *file.parents)}
    unused = {name for name in local if paths.isdisjoint(match_paths(name))}
    names = [name for name in _list_paths(arguments, options) if name not in unused]
    if not unused or not names:
        return arguments
    others = {key: value for key, value in arguments.items() if key not in options}
    if len(options) == 1:
        return others | {options[0]: names}
    first, *more = names
    store = {} if more else {"out": name_target("pack", arguments)}  # one name gives another store
    return store | others | {"name": first} | ({"more": more} if more else {})


def _describe_files(used: dict[Path, Kind]) -> Files:
    """Return the entries of the `used` files. Raises DataError if a server cannot take one."""
    files = {}
    for file, kind in used.items():
        path = _to_sent_path(str(file))
        if not (is_inner_path(path) and is_data_file(path)):
            raise DataError(
                f"{shorten_path(file)}: a server takes no {kind} of this name. Rename it, with the "
                "usual extension."
            )
        entry = InputFile.describe(path, file)
        files[path] = entry.model_copy(update={"bytes": 0}) if kind is Kind.NAME else entry
    return files


def _group_by_kind(used: dict[Path, Kind]) -> dict[str, list[str]]:
    """Return the entry of `--json`: kind -> the files of which the server now has a copy."""
    groups: dict[str, list[str]] = {}
    for file, kind in used.items():
        groups.setdefault(kind.name.lower(), []).append(str(file))
    return groups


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
    if not (local_tokens.find_token(server.url) or remote.get_storage_options(server.url)):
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
