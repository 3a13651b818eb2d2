"""The datasets, manifests and stores of a project, each with the results that it is made from.

    user's files -> imported dataset with its flow -> manifest -> store -> manifest -> copy

A `Result` knows its `inputs`, how it differs from them, and the commands that update it.
`find_updates` puts these commands in order, which `trace` prints and `update` runs.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import import_commands, manifest_commands
from vsodpipe.datasets.importing.data_folder import is_finished
from vsodpipe.datasets.importing.dataset_plan import plan_dataset
from vsodpipe.errors import VsodpipeError, counted, few, shell, use_slashes
from vsodpipe.io.files import shorten_location
from vsodpipe.io.remote import is_web_url
from vsodpipe.manifest import freshness, inheritance
from vsodpipe.manifest.source import read_outline
from vsodpipe.provenance import copy_changes, manifest_changes, stale_flow, store_origin
from vsodpipe.provenance.change import Change, Usage
from vsodpipe.provenance.store_plan import plan_store
from vsodpipe.resolve import compact
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.differences import is_decoded
from vsodpipe.resolve.names import open_source
from vsodpipe.store.reader import Store
from vsodpipe.store.updates import UnfinishedUpdateError
from vsodpipe.store.view import StoreView
from vsodpipe.updates.confirmation import describe_gone
from vsodpipe.updates.plan import UpdatePlan
from vsodpipe.updates.remedy import drop_remedy


class Result:
    """A dataset, manifest or store. Its properties raise DataError for damaged records.

    This class itself stands for data at a URL, which is not compared with anything.
    """

    kind = "frames"
    """What `trace` calls it."""

    def __init__(self, path: str | Path, graph: ResultGraph) -> None:
        self.location = shorten_location(str(path))
        """The path or URL, as messages show it."""
        self.graph = graph

    @property
    def inputs(self) -> Sequence[Result]:
        """The results that it is made from."""
        return ()

    @property
    def plan(self) -> UpdatePlan:
        """What an update would do with the user's files."""
        return UpdatePlan()

    @property
    def changes(self) -> Sequence[Change]:
        """How it differs from its sources in ways that no reader would notice."""
        return ()

    @property
    def faults(self) -> Sequence[Change]:
        """The further reasons for an update, which those who read the files find themselves."""
        return ()

    @property
    def commands(self) -> Sequence[str]:
        """The commands that make it again from its inputs; empty if they are not recorded."""
        return ()

    def trace_usage(self, usage: Usage) -> Usage:
        """Return the data of the inputs from which the data of `usage` follows."""
        return usage

    def describe(self) -> str:
        """Return what it holds, and which of its videos have no source any more."""
        details: list[str] = []
        with suppress(VsodpipeError):  # its `changes` or `faults` say why
            details += self._list_contents()
            if self.plan.absent and self.plan.is_empty:
                details.append(f"without the sources of {few(self.plan.absent)}")
            if self.plan.gone and self.plan.is_empty:
                details.append(describe_gone(list(map(shorten_location, self.plan.gone))))
        return ", ".join(details)

    def _list_contents(self) -> list[str]:
        return []


class FolderResult(Result):
    """The folder of a dataset, with its flow."""

    kind = "dataset"

    def __init__(self, folder: Path, graph: ResultGraph) -> None:
        super().__init__(folder, graph)
        self.folder = folder

    @cached_property
    def plan(self) -> UpdatePlan:
        return plan_dataset(self.folder)

    @cached_property
    def changes(self) -> Sequence[Change]:
        if (update := import_commands.explain_update(self.folder, self.plan)) is None:
            return ()
        reason, commands, lost = update
        if commands and (self.plan.added or self.plan.list_outdated(keys=())):  # new frames
            commands += stale_flow.list_flow_commands(self.folder)
        return [Change(reason, commands, self.plan, lost)]

    @cached_property
    def faults(self) -> Sequence[Change]:
        if self.folder.is_dir() and not is_finished(self.folder):
            return [Change("its import did not finish", self.commands)]
        is_readable = not self.changes and catalogue.is_dataset(self.folder)
        return stale_flow.find_flow_faults(self.folder) if is_readable else ()

    @cached_property
    def commands(self) -> Sequence[str]:
        imports = import_commands.list_commands(self.folder)
        return [*imports, *stale_flow.list_flow_commands(self.folder)]

    def _list_contents(self) -> list[str]:
        return [counted(len(catalogue.find(self.folder.name, self.folder.parent).videos), "video")]


class ManifestResult(Result):
    """One dataset of a manifest file."""

    kind = "manifest"

    def __init__(self, dataset: Dataset, graph: ResultGraph) -> None:
        self.source = dataset.source
        super().__init__(self.source.file, graph)
        self.dataset = dataset

    @cached_property
    def inputs(self) -> Sequence[Result]:
        return [self.graph.open_frames(self.dataset)]

    @cached_property
    def changes(self) -> Sequence[Change]:
        return list(manifest_changes.find_changes(self.dataset))

    @cached_property
    def faults(self) -> Sequence[Change]:
        return manifest_changes.find_faults(self.dataset)

    @cached_property
    def commands(self) -> Sequence[str]:
        manifest = self.source.manifest
        if manifest.store and not manifest.made_by and isinstance(self.inputs[0], StoreResult):
            store = self.inputs[0].store
            if is_decoded(store) and manifest.name == store.dataset:  # `pack` has written it
                return self.inputs[0].commands
        return manifest_changes.list_commands(self.dataset)

    def trace_usage(self, usage: Usage) -> Usage:
        if keys := manifest_changes.list_selecting_keys(self.dataset):
            return usage.add_keys(keys)._replace(videos=None)  # others may be selected now
        return usage

    def _list_contents(self) -> list[str]:
        return [f"{self.dataset.name} with {counted(len(self.dataset.videos), 'video')}"]


class UnreadableManifest(Result):
    """A manifest file that cannot be opened, usually because its store has been updated."""

    kind = "manifest"

    def __init__(self, file: Path, error: VsodpipeError, graph: ResultGraph) -> None:
        super().__init__(file, graph)
        self.file = file
        self._error = error

    @cached_property
    def inputs(self) -> Sequence[Result]:
        with suppress(VsodpipeError):  # which is its `changes`
            outline = read_outline(self.file)
            stores = (compact.locate_store(outline, split, self.file) for split in outline.datasets)
            return [self.graph.open_store(url) for url, _ in filter(None, stores)]
        return ()

    @cached_property
    def changes(self) -> Sequence[Change]:
        return [Change(drop_remedy(str(self._error)), self.commands)]

    @cached_property
    def commands(self) -> Sequence[str]:
        return manifest_commands.list_commands(self.file)


class StoreResult(Result):
    """A store, packed from the user's videos or from another result."""

    kind = "store"

    def __init__(self, url: str, graph: ResultGraph, store: Store | None = None) -> None:
        super().__init__(url, graph)
        self.url = url
        self._opened = store

    @cached_property
    def store(self) -> Store:
        return self._opened or Store(self.url)

    @cached_property
    def _origin(self) -> Dataset | Path | None:
        return store_origin.open_origin(self.store)

    @cached_property
    def inputs(self) -> Sequence[Result]:
        path = store_origin.locate_origin(self.store)
        if path and path.suffix == ".json" and not isinstance(self._origin, Dataset):
            manifests = self.graph.open_manifest(path)
            if unreadable := [m for m in manifests if isinstance(m, UnreadableManifest)]:
                return unreadable
        if self._origin is not None:
            return [self.graph.open(self._origin)]
        return list(map(self.graph.open, store_origin.list_imported_sources(self.store)))

    @cached_property
    def plan(self) -> UpdatePlan:
        return plan_store(self.store)

    @cached_property
    def changes(self) -> Sequence[Change]:
        changes: list[Change] = []
        if isinstance(self._origin, Path):
            changes += copy_changes.compare_with_folder(self.store, self._origin, self.commands)
        elif self._origin is not None:
            changes += copy_changes.compare_with_dataset(self.store, self._origin, self.commands)
        if not self.plan.is_empty:
            changes.append(
                Change(
                    import_commands.describe_plan(self.plan), [_format_pack(self.url)], self.plan
                )
            )
        return changes

    @cached_property
    def commands(self) -> Sequence[str]:
        lacks_manifest = isinstance(self._origin, Path) and not store_origin.is_whole(self.store)
        return () if lacks_manifest else [_format_pack(self.url)]

    def trace_usage(self, usage: Usage) -> Usage:
        recordings = inheritance.read_part(self.store.metadata, self.url).recordings
        videos = frozenset(self.store.videos) if usage.videos is None else usage.videos
        return usage._replace(videos=videos.union(recordings.get(v, v) for v in videos))

    def _list_contents(self) -> list[str]:
        return [self.store.dataset, counted(len(self.store.videos), "video")]


def _format_pack(url: str) -> str:
    return shell("vsodpipe", "pack", use_slashes(shorten_location(url)))


class ResultGraph:
    """Opens each result once, so that what several others are made from is compared once."""

    def __init__(self) -> None:
        self._results: dict[tuple[str, ...], Result] = {}

    def open(self, data: Dataset | Store | Path) -> Result:
        """Return the result that has a dataset: its manifest file, else its store or folder."""
        if isinstance(data, Path):
            return self._remember(lambda: FolderResult(data, self), data)
        if isinstance(data, Store):
            return self.open_store(data.url, data.whole if isinstance(data, StoreView) else data)
        file = data.source.local_file
        if file is None or file.suffix != ".json":
            return self.open_frames(data)
        return self._remember(lambda: ManifestResult(data, self), file, data.name)

    def open_manifest(self, file: Path) -> list[Result]:
        """Return a result for each dataset of a manifest, or else an `UnreadableManifest`."""
        try:
            return list(map(self.open, list_datasets(open_source(file))))
        except VsodpipeError as error:
            return [self._remember(partial(UnreadableManifest, file, error, self), file)]

    def open_frames(self, dataset: Dataset) -> Result:
        """Return the store or the folder that has the frames of a dataset."""
        if dataset.is_stored:
            return self.open_store(dataset.location)
        if dataset.is_remote:
            return Result(dataset.location, self)
        return self.open(freshness.locate_dataset(dataset.source, dataset.split))

    def open_store(self, url: str, store: Store | None = None) -> Result:
        """Return the result of the store at `url`, which the caller may have opened already."""
        if is_web_url(url):  # its paths are those of the server
            return Result(url, self)
        return self._remember(lambda: StoreResult(url, self, store), url)

    def _remember(self, create: Callable[[], Result], path: str | Path, *names: str) -> Result:
        key = (os.path.realpath(path), *names)
        if key not in self._results:
            self._results[key] = create()
        return self._results[key]


def find_updates(results: Iterable[Result]) -> dict[Result, Change]:
    """Return why and how each outdated result has to be updated, inputs first.

    A result is also outdated if one of its inputs is. So is one whose records cannot be read.
    """
    updates: dict[Result, Change] = {}
    for result in sort_inputs_first(results):
        try:
            if changes := [*result.changes, *result.faults] or _follow_inputs(result, updates):
                reasons = dict.fromkeys(change.reason for change in changes)
                lost = [video for change in changes for video in change.lost]
                updates[result] = Change("; ".join(reasons), join_commands(changes), lost=lost)
        except UnfinishedUpdateError as error:
            updates[result] = Change("an update was interrupted", [_format_pack(error.url)])
        except VsodpipeError as error:
            updates[result] = Change(drop_remedy(str(error)), ())
    return updates


def join_commands(changes: Iterable[Change]) -> list[str]:
    return list(dict.fromkeys(command for change in changes for command in change.commands))


def sort_inputs_first(results: Iterable[Result]) -> list[Result]:
    """Return `results` and all that they are made from, each after its inputs."""
    visited = set()

    def visit(result: Result) -> Iterator[Result]:
        if result not in visited:
            visited.add(result)
            with suppress(VsodpipeError):  # its `changes` raise that too
                for source in result.inputs:
                    yield from visit(source)
            yield result

    return [visited_result for result in results for visited_result in visit(result)]


def _follow_inputs(result: Result, updates: Mapping[Result, Change]) -> list[Change]:
    """Return a change if `result` fits its inputs only until these are updated."""
    outdated = (source for source in result.inputs if source in updates)
    locations = list(dict.fromkeys(s.location for s in outdated if updates[s].commands))
    return [Change(f"it is made from {few(locations)}", result.commands)] if locations else []
