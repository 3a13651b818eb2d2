"""`vsodpipe trace` without an argument: list what a project has, and what is outdated.

`trace_project` checks each part of the project (dataset, manifest, store or run) after the parts
that it is made from. An `_add_*` function adds one line to the `Status`. If the part is outdated,
the line has a *fault*, which is the reason in words, and the commands that update the part are
collected.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from rich import filesize

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import VsodpipeError, counted, few, shell
from vsodpipe.flows.flow_options import FLOW_FORMATS, get_display_name
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowMetadata
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest import freshness, schema
from vsodpipe.manifest.source import read_outline
from vsodpipe.pack.maintenance import ledger
from vsodpipe.provenance import (
    attribute_changes,
    changes,
    dataset_changes,
    origin_changes,
    stale_flow,
)
from vsodpipe.report.trace import Step
from vsodpipe.report.training_data import inspect_run_data
from vsodpipe.resolve import compact, source_files, store_names
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.differences import Difference, Kind, is_decoded
from vsodpipe.resolve.names import open_source
from vsodpipe.score import saved
from vsodpipe.score.run_inputs import read_run_record
from vsodpipe.store.reader import Store
from vsodpipe.store.updates import refuse_unfinished

RUNS = Path("runs")
_ANY_READING = MaskReading(masks_as="white")
"""Opens a folder for its flow, also if its masks are ambiguous."""


@dataclass
class Status:
    """The parts of a project, and the commands that bring them up to date, in order."""

    steps: list[Step] = field(default_factory=list)
    """One line of output for each part."""
    commands: list[str] = field(default_factory=list)
    outdated: set[str] = field(default_factory=set)
    """Real paths of the parts that `commands` will change."""
    removed: dict[str, Sequence[str]] = field(default_factory=dict)
    """Real path of a dataset -> the videos that `commands` will remove from the dataset."""

    def add(
        self, kind: str, path: Path, summary: str, fault: str | None, commands: Sequence[str] = ()
    ) -> None:
        """Add the line of one part of the project.

        Args:
            kind: "dataset", "manifest", "store", "run" or "set aside".
            path: The file or folder of the part.
            summary: A short description, such as "30 videos".
            fault: Why the part is outdated; None if it is up to date.
            commands: Shell commands that update the part. Ignored without a fault.
        """
        self.steps.append(Step(kind, str(shorten_path(path)), summary, fault))
        if fault is not None and commands:
            self.commands += (command for command in commands if command not in self.commands)
            self.outdated.add(os.path.realpath(path))

    def describe_dependence(self, sources: Iterable[Path | str]) -> str | None:
        """Return the fault "it is made from X" if one of `sources` is outdated; else None."""
        names = [
            str(shorten_path(Path(s))) for s in sources if os.path.realpath(s) in self.outdated
        ]
        return f"it is made from {few(list(dict.fromkeys(names)))}" if names else None


def trace_project() -> Status:
    """Return the status of the project in the working directory."""
    root = catalogue.data_root(None)
    status = Status()

    def add_part(kind: str, path: Path, check: Callable[[Status, Path], None]) -> None:
        try:
            check(status, path)
        except VsodpipeError as error:  # a broken part must not hide the other parts
            status.add(kind, path, "", str(error))

    stores_by_manifest = {file: _list_manifest_stores(file) for file in _list_manifests()}
    file_manifests = [file for file in stores_by_manifest if not stores_by_manifest[file]]
    # The preferred order: manifests of files, stores, then the remaining manifests.
    data_paths = [*file_manifests, *_list_all_stores(root, stores_by_manifest), *stores_by_manifest]

    for name in catalogue.list_datasets(root):
        add_part("dataset", root / name, _add_dataset)
    for path in _sort_by_sources(data_paths, stores_by_manifest):
        if path in stores_by_manifest:
            add_part("manifest", path, _add_manifest)
        else:
            add_part("store", path, _add_store)
    for run in sorted(file.parent for file in RUNS.glob(f"*/{record_files.RUN}")):
        add_part("run", run, _add_run)
    parents = [root, manifest_commands.MANIFESTS, Path(), *(path.parent for path in data_paths)]
    for folder in dict.fromkeys(
        shorten_path(parent / record_files.SET_ASIDE) for parent in parents
    ):
        _add_earlier_versions(status, folder)
    return status


def _add_earlier_versions(status: Status, folder: Path) -> None:
    """Add what updates have set aside in a folder, if anything, with its size."""
    if entries := folders.list_entries(folder):
        size = sum(file.lstat().st_size for file in folder.rglob("*") if not file.is_dir())
        summary = f"{counted(len(entries), 'earlier version')}, {filesize.decimal(size)}"
        status.add("set aside", folder, summary, None)


def _list_all_stores(root: Path, stores_by_manifest: Mapping[Path, list[Path]]) -> list[Path]:
    """Return the stores in the data root and the stores of the manifests, without duplicates."""
    entries = sorted(folders.list_entries(root))
    paths = [path for path in entries if path.suffix in folders.STORE_SUFFIXES]
    for store_paths in stores_by_manifest.values():
        paths += store_paths
    return list({os.path.realpath(path): path for path in paths}.values())


def _sort_by_sources(
    paths: Iterable[Path], stores_by_manifest: Mapping[Path, list[Path]]
) -> list[Path]:
    """Sort manifests and stores topologically, sources first, and drop duplicates."""
    by_real_path = {os.path.realpath(path): path for path in paths}
    visited = set()

    def visit(real_path: str) -> Iterator[Path]:
        if real_path in by_real_path and real_path not in visited:
            visited.add(real_path)
            path = by_real_path[real_path]
            for source in (
                stores_by_manifest[path] if path in stores_by_manifest else _list_origin(path)
            ):
                yield from visit(os.path.realpath(source))
            yield path

    return [path for real_path in by_real_path for path in visit(real_path)]


def _list_origin(store: Path) -> list[Path]:
    """Return the path that a store was packed from, as a list; empty if it is unknown."""
    with suppress(VsodpipeError):  # `_add_store` reports the error
        if path := origin_changes.locate_origin(Store(str(store))):
            return [path]
    return []


def _list_manifests() -> Iterator[Path]:
    files = sorted(manifest_commands.MANIFESTS.glob("*.json"))
    return (file for file in files if not file.name.endswith(".schema.json"))


def _list_manifest_stores(file: Path) -> list[Path]:
    """Return the local stores of a manifest."""
    with suppress(VsodpipeError):  # `_add_manifest` reports the error
        manifest = read_outline(file)
        references = (compact.locate_store(manifest, split, file) for split in manifest.datasets)
        return [Path(url) for url, _ in filter(None, references) if "://" not in url]
    return []


def _add_dataset(status: Status, folder: Path) -> None:
    """Add a dataset folder. It is outdated if its originals have changed, or its flow is stale."""
    if change := changes.find_dataset_change(folder):
        # Links to frames may be broken, so find the flow without listing the frames.
        locations = [(file.parent, "") for file in folder.glob(f"*/*/{record_files.FLOW}")]
        flows = _read_flow_records(dict.fromkeys(FLOW_FORMATS, locations))
        flow_commands = [
            _format_flow_command(folder, name, records[0]) for name, records in flows.items()
        ]
        commands = [*change.commands, *flow_commands] if change.commands else []
        status.removed[os.path.realpath(folder)] = change.removed
        status.add("dataset", folder, "", change.reason, commands)
        return

    videos = catalogue.find(folder.name, folder.parent).videos
    locations_by_format = {}
    for name, flow_format in FLOW_FORMATS.items():
        locations_by_format[name] = [
            (video.flow_beside(flow_format.folder_suffix), video.name) for video in videos
        ]
    flows = _read_flow_records(locations_by_format) or _read_flow_records(
        dict.fromkeys(FLOW_FORMATS, [(video.backward_folder, "") for video in videos])
    )
    fault = None
    if any(len(records) < len(videos) for records in flows.values()):
        fault = "some of its videos have no flow"
    elif flows and not _has_current_flow(folder):
        fault = "its flow was made from other frames"
    commands = [_format_flow_command(folder, name, records[0]) for name, records in flows.items()]
    status.add("dataset", folder, counted(len(videos), "video"), fault, commands)


def _read_flow_records(
    locations: Mapping[str, Sequence[tuple[Path, str]]],
) -> dict[str, list[FlowMetadata]]:
    """Read the flow.json files of a dataset.

    Args:
        locations: Flow format -> (folder, video name) pairs in which to look.

    Returns:
        Flow format -> the metadata of each video that has flow in that format.
    """
    flows: dict[str, list[FlowMetadata]] = {}
    for name, candidates in locations.items():
        for flow_dir, video in candidates:
            record = flow_record.read_metadata(flow_dir, video)
            if record is None or flow_record.is_given(record):  # no engine can compute it
                continue
            if record.get("format") == FLOW_FORMATS[name].description:
                flows.setdefault(name, []).append(record)
    return flows


def _has_current_flow(folder: Path) -> bool:
    """Return whether a dataset's flow was computed from its present frames; False on errors."""
    with suppress(VsodpipeError):
        source = open_source(folder.name, data=folder.parent, reading=_ANY_READING)
        (dataset,) = list_datasets(source)
        return not (
            freshness.find_flow_fault(dataset.split, dataset.root)
            or stale_flow.find_stale_flow(dataset)
        )
    return False


def _format_flow_command(folder: Path, format_name: str, record: FlowMetadata) -> str:
    """Return the command that recomputes a dataset's flow with the options in `record`."""
    options = flow_hints.read_options(record)
    non_defaults = {
        key: value for key, value in options.items() if value != flow_hints.OPTIONS.get(key)
    }
    words = flow_hints.format_settings(non_defaults | {"format": get_display_name(format_name)})
    return shell("vsodpipe", "flow", folder.name, *words, *catalogue.data_option(folder.parent))


def _add_store(status: Status, path: Path) -> None:
    """Add a store. It is outdated if the data that it was packed from has changed, or will change.

    Stores that `train` has packed never get a fault, because `train` renews them itself.
    """
    with refuse_unfinished():
        store = Store(str(path))
    summary = f"{store.dataset}, {counted(len(store.videos), 'video')}"
    fault = None
    commands: list[str] = []
    change = changes.find_store_change(store) or attribute_changes.find_outdated_attributes(store)
    if change is not None:
        fault, commands = change.reason, change.commands
    # A store that matches its dataset or manifest now is still outdated if that is about to change.
    if status.outdated and (folder_comparison := dataset_changes.compare_with_folder(store)):
        dataset_dir = folder_comparison.folder
        fault = fault or status.describe_dependence([dataset_dir])
        removed = set(status.removed.get(os.path.realpath(dataset_dir), ())) & set(store.videos)
        differences = [Difference(Kind.MORE_FRAMES, tuple(sorted(removed)))] if removed else []
        if differences or not commands:
            commands = dataset_changes.propose_update(store, differences, dataset_dir.parent)
    if status.outdated and (origin_comparison := origin_changes.compare_with_origin(store)):
        fault = fault or status.describe_dependence([origin_comparison.source.file])
        commands = commands or origin_comparison.update_commands
    if ledger.is_made_by_train(store.url) or (store_names.is_sized(store.url) and not commands):
        summary += (
            ", older than its data; train packs what it needs" if fault else ", packed by train"
        )
        fault = None
    elif fault and not commands and not (change and change.has_remedy):
        fault += ". Pack it again as you did before"
    status.add("store", path, summary, fault, commands)


def _add_manifest(status: Status, file: Path) -> None:
    """Add a manifest. It is outdated if its lists, files or stores have changed, or will change."""
    manifest = read_outline(file)
    summary = ", ".join(split.dataset for split in manifest.datasets)
    sources: list[Path] = _list_manifest_stores(file)
    flow_commands: list[str] = []
    try:
        source = open_source(file)
        selections = filter(None, map(changes.find_outdated_selection, list_datasets(source)))
        if change := changes.find_changed_list(source) or next(selections, None):
            status.add("manifest", file, summary, change.reason, change.commands)
            return
        local_datasets = [dataset for dataset in list_datasets(source) if not dataset.is_remote]
        for dataset in local_datasets:
            if dataset.open_store() is None:
                sources.append(Path(dataset.root, dataset.split.original_name))
        available = [dataset for dataset in local_datasets if dataset.is_available()]
        fault = str(freshness.find_fault(source, [d.name for d in available]) or "") or None
        if fault and any(freshness.find_flow_fault(d.split, d.root, source) for d in available):
            # `_add_dataset` proposes new flow for folders. For txt lists, that is done here.
            for frame_list in source_files.open_lists(source):
                flow_commands += origin_changes.propose_flow(Path(frame_list.file))
    except VsodpipeError as error:
        fault = str(error)
    if not fault and sources and next(compact.describe_grown_stores(manifest, file), None):
        fault = "it is still valid, but its store was updated, and has videos that it lacks"
    fault = fault or status.describe_dependence(sources)
    rewrite = _propose_rewrite(status, file, manifest, sources)
    status.add("manifest", file, summary, fault, [*flow_commands, *rewrite])


def _propose_rewrite(
    status: Status, file: Path, manifest: schema.Outline, sources: Sequence[Path]
) -> list[str]:
    """Return the commands that write a manifest again; none if its `sources` are unknown."""
    if manifest.made_by or manifest.converted_by:  # the manifest has recorded its commands
        return manifest_commands.list_commands(file)
    if manifest.store is not None and sources:
        store = Store(str(sources[0]))
        is_written_by_pack = is_decoded(store) and manifest.name == store.dataset
        if is_written_by_pack and os.path.realpath(store.url) in status.outdated:
            return []  # packing writes it again
        name = () if file.stem == manifest.name else ("--name", file.stem)
        return [shell("vsodpipe", "manifest", shorten_path(sources[0]), *name)]
    root = catalogue.data_root(None)
    are_in_root = all(path.resolve().parent == root.resolve() for path in sources)
    can_rebuild = sources and are_in_root and all(map(Path.exists, sources))
    return [shell("vsodpipe", "manifest", manifest.name)] if can_rebuild else []


def _add_run(status: Status, run: Path) -> None:
    """Add a run. Changed data is mentioned but is no fault, since a run is a finished result."""
    summary = [str(read_run_record(run).get("model"))]
    if inspect_run_data(run).fault:
        summary.append("trained on older data")
    if (file := run / record_files.SCORES).is_file() and not _has_current_scores(file):
        summary.append(f"evaluated on older data; see {shell('vsodpipe', 'trace', run)}")
    status.add("run", run, ", ".join(summary), None)


def _has_current_scores(file: Path) -> bool:
    with suppress(VsodpipeError):
        return not saved.find_outdated(file)
    return False
