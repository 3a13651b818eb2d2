"""`require_current`: the one check that keeps commands and loaders from reading outdated data."""

from collections.abc import Callable, Collection, Container, Iterable, Iterator
from pathlib import Path

from vsodpipe.errors import DataError
from vsodpipe.manifest import freshness
from vsodpipe.provenance import attribute_changes, changes
from vsodpipe.provenance.finding import Change
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store.reader import Store

Data = Dataset | Store | Path
Warn = Callable[[str], None]


def require_current(
    datasets: Iterable[Data],
    keys: Collection[str] | None,
    warn: Warn,
    *,
    allow_outdated: bool,
    unused: Container[tuple[str, str]] = (),
) -> None:
    """Warn if the sources of `datasets` have changed, and raise DataError for wrong files."""
    for data in datasets:
        for change in () if allow_outdated else _find_changes(data, warn):
            if change.contradicts_folder and isinstance(data, Store):
                raise DataError(str(change))
            warn(str(change))
        if isinstance(data, (Dataset, Store)) and keys and not allow_outdated:
            if others := set(keys) - {"img", "gt", "flow"}:
                attribute_changes.read_attributes(data, others, warn)
        if isinstance(data, Dataset) and data.is_available():
            freshness.check_listed_files(
                data.source, data.split, lambda key: keys is None or key in ("img", *keys), warn
            )


def require_current_attributes(datasets: Iterable[Dataset], names: Collection[str]) -> None:
    """Raise DataError if attributes are outdated, for a command that selects videos by them."""

    def refuse(reason: str) -> None:
        raise DataError(reason)

    for dataset in datasets:
        attribute_changes.read_attributes(dataset, names, refuse)


def _find_changes(data: Data, warn: Warn) -> Iterator[Change]:
    if isinstance(data, Dataset):
        yield from changes.find_changes(data.source, [data.name], warn)
    elif isinstance(data, Path):
        yield from filter(None, [changes.find_dataset_change(data, warn)])
    else:
        try:
            yield from filter(None, [changes.find_earliest_change(data, warn)])
        except DataError as error:
            yield changes.describe_failed_check(data.url, error)
