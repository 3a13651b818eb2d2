"""`require_current`: the one check that keeps commands and loaders from reading outdated data.

It finishes however large the data is. Only local sources are compared, and a source that is absent
is no change, so a store loads without its sources or a network. A comparison that fails is a stop.
"""

from collections.abc import Callable, Collection, Container, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from vsodpipe.arrays import find_array
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest import freshness
from vsodpipe.provenance import stale_flow
from vsodpipe.provenance.change import Change, Usage
from vsodpipe.provenance.results import Result, ResultGraph
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.store.reader import Store

Data = Dataset | Store | Path
"""A dataset of a manifest, a whole store, or the folder of a dataset."""
Warn = Callable[[str], None]

_SOURCE_KEYS = {"masks": "gt", "objects": "gt", "engine": "flow"}
"""The origin of an array -> the key of the files that it follows from."""


def require_current(
    datasets: Iterable[Data],
    keys: Collection[str] | None,
    warn: Warn,
    *,
    allow_outdated: bool,
    unused: Container[tuple[str, str]] = (),
) -> None:
    """Raise DataError, with the command `update`, if data in use has changed at its source.

    Args:
        datasets: The data that is about to be read.
        keys: The arrays and attributes that are read besides the frames; None for all.
        warn: Is told of videos that were added.
        allow_outdated: Whether the stored state is meant. Sources are then not compared, but a
            manifest still has to match the files that it lists.
        unused: (dataset, video) of the videos that are not read.
    """
    graph = ResultGraph()
    offer = f"To use it as it is, add {spell_options(allow_outdated=True)}. "
    for data in datasets:
        usage = Usage(_trace_keys(keys), _list_videos(data, unused))
        if not allow_outdated:
            _check_sources(data, usage, graph, warn, offer)
        if isinstance(data, Dataset) and data.is_available():
            freshness.check_listed_files(data.source, data.split, usage.reads, warn)


def require_current_attributes(datasets: Iterable[Dataset], names: Collection[str]) -> None:
    """Raise DataError if attributes are outdated, for a command that selects videos by them."""
    graph = ResultGraph()
    for dataset in datasets:
        _check_sources(dataset, Usage(frozenset(names)), graph, warn=lambda _: None)


def _check_sources(
    data: Data, usage: Usage, graph: ResultGraph, warn: Warn, offer: str = ""
) -> None:
    """Raise for the first change that outdates `usage`, and else warn of added videos."""
    result = graph.open(data)
    changes = list(_walk_changes(result, usage, offer, visited=()))
    if isinstance(data, Dataset) and (deletion := stale_flow.find_deleted_frames(data)):
        changes.append((graph.open_frames(data), deletion, usage))
    for changed, change, changed_usage in changes:
        if change.outdates(changed_usage):
            remedy = change.format_remedy(result.location)
            raise DataError(f"{changed.location}: {change.reason}. {offer}{remedy}")
    for changed, change, _ in changes:
        if change.has_new_videos:
            warn(f"{changed.location}: {change.reason}. {change.format_remedy(result.location)}")


def _walk_changes(
    result: Result, usage: Usage, offer: str, visited: tuple[Result, ...]
) -> Iterator[tuple[Result, Change, Usage]]:
    """Yield the changes from the user's files up to `result`, each with what is read there."""
    if result in visited:  # two stores may be copies of each other
        return
    with _stop_at_failure(result, offer):
        inputs, input_usage = result.inputs, result.trace_usage(usage)
    for source in inputs:
        yield from _walk_changes(source, input_usage, offer, (*visited, result))
    with _stop_at_failure(result, offer):
        changes = result.changes
    for change in changes:
        yield result, change, usage


@contextmanager
def _stop_at_failure(result: Result, offer: str) -> Iterator[None]:
    try:
        yield
    except (DataError, UsageError) as error:
        raise DataError(
            f"{result.location}: cannot be compared with its sources: {error} {offer}".rstrip()
        ) from error


def _trace_keys(keys: Collection[str] | None) -> frozenset[str] | None:
    """Return `keys` with those that they follow from, as `gt` for `object_ids`."""
    if keys is None:
        return None
    origins = (array.origin for array in map(find_array, keys) if array)
    return frozenset({"img", *keys, *(_SOURCE_KEYS[o] for o in origins if o in _SOURCE_KEYS)})


def _list_videos(data: Data, unused: Container[tuple[str, str]]) -> frozenset[str] | None:
    if isinstance(data, Path):
        return None
    if isinstance(data, Store):
        return frozenset(name for name in data.videos if (data.dataset, name) not in unused)
    return frozenset(v.name for v in data.videos if (data.name, v.name) not in unused)
