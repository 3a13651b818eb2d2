"""The status of a project: its datasets, manifests, stores and runs, and what is outdated."""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import VsodpipeError, counted, few, shell
from vsodpipe.flows.flow_options import name_format
from vsodpipe.flows.output.formats import FLOW_FORMATS
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest import current, schema
from vsodpipe.pack.maintenance import ledger
from vsodpipe.provenance import changes, dataset_changes, origin_changes
from vsodpipe.report.runs import compare_run_data, read_run_record
from vsodpipe.report.trace import Step
from vsodpipe.resolve import compact, source_files, store_names, stores
from vsodpipe.resolve.differences import Difference, Kind, is_decoded
from vsodpipe.resolve.names import open_source
from vsodpipe.score import saved
from vsodpipe.store.reader import Store

RUNS = Path("runs")


@dataclass
class Status:
    """The parts of a project, and the commands that bring them up to date, in order."""

    steps: list[Step] = field(default_factory=list)
    commands: list[str] = field(default_factory=list)
    outdated: set[str] = field(default_factory=set)
    """The real paths of the parts that these commands change."""
    removed: dict[str, Sequence[str]] = field(default_factory=dict)
    """The real path of a dataset -> the videos that these commands take out of it."""

    def add(
        self, what: str, path: Path, about: str, fault: str | None, commands: Sequence[str] = ()
    ) -> None:
        """Add a part; its `commands` count only if it has a `fault`."""
        self.steps.append(Step(what, str(shorten_path(path)), about, fault))
        if fault is not None and commands:
            self.commands += (command for command in commands if command not in self.commands)
            self.outdated.add(os.path.realpath(path))

    def describe_dependence(self, sources: Iterable[Path | str]) -> str | None:
        """Return the fault of a part whose `sources` are about to change, if any."""
        names = [
            str(shorten_path(Path(s))) for s in sources if os.path.realpath(s) in self.outdated
        ]
        return f"it is made from {few(list(dict.fromkeys(names)))}" if names else None


def trace_project() -> Status:
    """Return the status of the project in the working directory."""
    root = catalogue.data_root(None)
    manifests = {file: _list_stores(file) for file in _list_manifests()}
    in_root = (p for p in sorted(folders.list_entries(root)) if p.suffix in folders.STORE_SUFFIXES)
    listed = (path for paths in manifests.values() for path in paths)
    all_stores = {os.path.realpath(path): path for path in (*in_root, *listed)}
    data = [*(file for file in manifests if not manifests[file]), *all_stores.values(), *manifests]
    parts = (
        ("dataset", _add_dataset, [root / name for name in catalogue.present(root)]),
        *(
            ("manifest", _add_manifest, [path])
            if path in manifests
            else ("store", _add_store, [path])
            for path in _sort_by_sources(data, manifests)
        ),
        ("run", _add_run, sorted(file.parent for file in RUNS.glob("*/run.json"))),
    )
    status = Status()
    for what, add_part, paths in parts:
        for path in paths:
            try:
                add_part(status, path)
            except VsodpipeError as error:
                status.add(what, path, "", str(error))
    return status


def _sort_by_sources(paths: Iterable[Path], manifests: Mapping[Path, list[Path]]) -> list[Path]:
    """Return manifests and stores once each, after those among them that they are made from."""
    by_place = {os.path.realpath(path): path for path in paths}
    visited = set()

    def visit(place: str) -> Iterator[Path]:
        if place in by_place and place not in visited:
            visited.add(place)
            path = by_place[place]
            for source in manifests[path] if path in manifests else _list_origin(path):
                yield from visit(os.path.realpath(source))
            yield path

    return [path for place in by_place for path in visit(place)]


def _list_origin(store: Path) -> list[Path]:
    with suppress(VsodpipeError):  # its own line says what is wrong
        if path := origin_changes.locate_origin(Store(str(store))):
            return [path]
    return []


def _list_manifests() -> Iterator[Path]:
    files = sorted(manifest_commands.MANIFESTS.glob("*.json"))
    return (file for file in files if not file.name.endswith(".schema.json"))


def _list_stores(file: Path) -> list[Path]:
    """Return the local stores of a manifest."""
    with suppress(VsodpipeError):  # its own line says what is wrong
        outline = schema.read_outline(file)
        places = (compact.locate_store(outline, split, file) for split in outline.datasets)
        return [Path(place[0]) for place in places if place and "://" not in place[0]]
    return []


def _add_dataset(status: Status, folder: Path) -> None:
    if change := changes.compare_dataset(folder):
        # its links may be broken, so its flow is found without listing its frames
        places = [(file.parent, "") for file in folder.glob(f"*/*/{folders.FLOW_RECORD}")]
        flows = _read_flow_records(dict.fromkeys(FLOW_FORMATS, places))
        commands = [
            *change.commands,
            *(_format_flow(folder, n, own[0]) for n, own in flows.items()),
        ]
        status.removed[os.path.realpath(folder)] = change.removed
        return status.add("dataset", folder, "", change.reason, commands if change.commands else ())
    videos = catalogue.find(folder.name, folder.parent).videos
    flows = _read_flow_records(
        {
            name: [(video.flow_beside(form.folder), video.name) for video in videos]
            for name, form in FLOW_FORMATS.items()
        }
    )
    fault = None
    if any(len(records) < len(videos) for records in flows.values()):
        fault = "some of its videos have no flow"
    elif flows and not _has_current_flow(folder):
        fault = "its flow was made from other frames"
    commands = [_format_flow(folder, name, records[0]) for name, records in flows.items()]
    status.add("dataset", folder, counted(len(videos), "video"), fault, commands)


def _read_flow_records(
    places: Mapping[str, Sequence[tuple[Path, str]]],
) -> dict[str, list[dict[str, object]]]:
    """Return the records of flow by format, given the folders and videos where each may be."""
    flows: dict[str, list[dict[str, object]]] = {}
    for name, own in places.items():
        for record in (flow_record.read_metadata(*place) for place in own):
            if record and record.get("format") == FLOW_FORMATS[name].words:
                flows.setdefault(name, []).append(record)
    return flows


def _has_current_flow(folder: Path) -> bool:
    with suppress(VsodpipeError):
        source = open_source(folder.name, data=folder.parent)
        (split,) = source.manifest.datasets
        return not (
            current.find_flow_fault(split, source.root) or changes.find_stale_flow(source, split)
        )
    return False


def _format_flow(folder: Path, name: str, record: dict[str, object]) -> str:
    options = flow_hints.read_options(record)
    changed = {key: value for key, value in options.items() if value != flow_hints.OPTIONS.get(key)}
    words = flow_hints.format_settings(changed | {"format": name_format(name)})
    return shell("vsodpipe", "flow", folder.name, *words, *catalogue.data_option(folder.parent))


def _add_store(status: Status, path: Path) -> None:
    store = Store(str(path))
    about = f"{store.dataset}, {counted(len(store.videos), 'video')}"
    fault = None
    commands: list[str] = []
    if change := changes.compare_store(store):
        fault, commands = change.reason, change.commands
    if status.outdated and (found := dataset_changes.compare_with_folder(store)):
        fault = fault or status.describe_dependence([found.folder])
        removed = set(status.removed.get(os.path.realpath(found.folder), ())) & set(store.videos)
        differences = [Difference(Kind.MORE_FRAMES, tuple(sorted(removed)))] if removed else []
        if differences or not commands:
            commands = dataset_changes.propose_update(store, differences, found.folder.parent)
    if status.outdated and (packed := origin_changes.compare_with_origin(store)):
        fault = fault or status.describe_dependence([packed.source.file])
        commands = commands or packed.update
    if ledger.is_made_by_train(store.url) or (store_names.is_sized(store.url) and not commands):
        about += (
            ", older than its data; train packs what it needs" if fault else ", packed by train"
        )
        fault = None
    elif fault and not commands:
        fault += ". Pack it again as you did before"
    status.add("store", path, about, fault, commands)


def _add_manifest(status: Status, file: Path) -> None:
    outline = schema.read_outline(file)
    about = ", ".join(split.dataset for split in outline.datasets)
    sources: list[Path] = _list_stores(file)
    flow: list[str] = []
    try:
        source = open_source(file)
        if change := changes.find_changed_list(source):
            return status.add("manifest", file, about, change.reason, change.commands)
        local = [s for s in source.manifest.datasets if "://" not in source.of(s).location]
        for split in local:
            if stores.open_store(source, split) is None:
                sources.append(Path(source.of(split).root, split.original_name))
        with_files = [split for split in local if current.has_local_files(source, split)]
        fault = current.describe_outdated(source, [split.dataset for split in with_files])
        if fault and any(current.find_flow_fault(s, source.of(s).root, source) for s in with_files):
            # the flow of a list has no line of its own, unlike that of a dataset folder
            for listed in source_files.open_lists(source):
                flow += origin_changes.propose_flow(Path(listed.file))
    except VsodpipeError as error:
        fault = str(error)
    fault = fault or status.describe_dependence(sources)
    rewrite = _propose_rewrite(status, file, outline, sources)
    status.add("manifest", file, about, fault, [*flow, *rewrite])


def _propose_rewrite(
    status: Status, file: Path, outline: schema.Outline, sources: Sequence[Path]
) -> list[str]:
    """Return the commands that write a manifest again; none if its `sources` are unknown."""
    if outline.made_by or outline.converted_by:
        return manifest_commands.list_commands(file)
    if outline.store is not None and sources:
        store = Store(str(sources[0]))
        is_of_pack = is_decoded(store) and outline.name == store.dataset
        if is_of_pack and os.path.realpath(store.url) in status.outdated:
            return []  # packing writes it again
        name = () if file.stem == outline.name else ("--name", file.stem)
        return [shell("vsodpipe", "manifest", shorten_path(sources[0]), *name)]
    root = catalogue.data_root(None)
    is_of_root = all(path.resolve().parent == root.resolve() for path in sources)
    exist = sources and is_of_root and all(map(Path.exists, sources))
    return [shell("vsodpipe", "manifest", outline.name)] if exist else []


def _add_run(status: Status, run: Path) -> None:
    """Add a run. It is a result, so older data is only named."""
    about = [str(read_run_record(run).get("model"))]
    if compare_run_data(run).fault:
        about.append("trained on older data")
    if (file := run / saved.NAME).is_file() and not _has_current_scores(file):
        about.append(f"evaluated on older data; see {shell('vsodpipe', 'trace', run)}")
    status.add("run", run, ", ".join(about), None)


def _has_current_scores(file: Path) -> bool:
    with suppress(VsodpipeError):
        return not saved.find_outdated(file)
    return False
