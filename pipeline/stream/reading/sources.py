"""Open the argument `source` of `VideoDataset` as one `Reader` per dataset (`open_readers`).

A source is a manifest, a store, a folder, the name of a dataset, or a list of these.
`open_with_keys` also checks that the datasets have the requested arrays, such as flow.
"""

import logging
import os
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.provenance import changes
from vsodpipe.resolve import names, stores
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import NameOrPath
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading import sample_keys, store_choice
from vsodpipe.stream.reading.file_reader import FileReader
from vsodpipe.stream.reading.readers import Reader
from vsodpipe.stream.reading.store_reader import StoreReader

log = logging.getLogger(__name__)


def open_readers(
    source: NameOrPath | Store | Sequence[Any], split: str | None = None
) -> list[Reader]:
    """Return a reader for each dataset of `source`.

    See `VideoDataset` for `source` and `split`. Raises UsageError if the split is missing, or not
    given although there are several, and DataError if the files of a store have changed.
    """
    if isinstance(source, (list, tuple)):
        if not source:
            raise UsageError("source: expected at least one dataset, got an empty list.")
        return [reader for part in source for reader in open_readers(part, split)]
    if not isinstance(source, (str, os.PathLike, Store)):
        raise UsageError(
            "source: expected a manifest, a store, a folder or the name of a dataset, got "
            f"{type(source).__name__}."
        )
    if split is not None and not isinstance(split, str):
        raise UsageError(f"split: expected a name, such as 'train', got {split!r}.")
    splits_and_readers = _open_splits(source)
    title = source.url if isinstance(source, Store) else source
    contents = ", ".join(
        f"{reader.dataset} (split {split_name})" for split_name, reader in splits_and_readers
    )
    if split is None and len({split_name for split_name, _ in splits_and_readers}) > 1:
        splits = [split_name for split_name, _ in splits_and_readers if split_name]
        example = "train" if "train" in splits else splits[0]
        raise UsageError(f"{title}: holds {contents}. Choose one, such as split={example!r}.")
    split_readers = [
        reader
        for split_name, reader in splits_and_readers
        if split in (None, split_name, reader.dataset)
    ]
    if not split_readers:
        raise UsageError(f"split={split!r}: {title} holds only {contents}.")
    return split_readers


def open_with_keys(
    source: NameOrPath | Store | Sequence[Any],
    split: str | None,
    keys: Sequence[str] | None,
    flow: str,
    with_backward: bool,
    zero_flow: bool = False,
) -> tuple[list[Reader], tuple[str, ...]]:
    """Open a source, and decide which keys (`img`, `flow`, `gt`, ...) its samples have.

    Args:
        source: As for `VideoDataset`.
        split: As for `VideoDataset`.
        keys: The requested keys; None for those that all datasets have.
        flow: The form of the flow, "picture" or "vectors".
        with_backward: Whether to add backward flow.
        zero_flow: Whether still images get a flow of 0.

    Returns:
        A reader for each dataset, and the keys to read.

    Raises:
        UsageError: For an invalid argument.
        DataError: If a dataset lacks a key, or its manifest is outdated.
    """
    readers = open_readers(source, split)
    if with_backward or sample_keys.may_read_vectors(keys, flow):
        # Only stores have flow vectors, so switch from image files to their store.
        for reader in readers:
            reader.check_current(with_flow=False)
        readers = [store_choice.choose_vectors(reader) for reader in readers]
    chosen_keys = sample_keys.choose_keys(readers, keys, flow, with_backward, zero_flow=zero_flow)
    for reader in readers:
        reader.check_current(with_flow="flow" in chosen_keys)
    return readers, chosen_keys


def _open_splits(source: NameOrPath | Store) -> list[tuple[str | None, Reader]]:
    """Return (split name, reader) for each dataset of a single source.

    Warns if source files have changed, and raises DataError if that makes a store wrong.
    """
    store = source if isinstance(source, Store) else names.find_store(source)
    if store is not None:
        change = None
        with suppress(DataError):  # a store is readable even if its list of sources is not
            change = changes.find_earliest_change(store, log.warning)
        if change is not None:
            if change.contradicts_folder:
                raise DataError(str(change))
            log.warning(str(change))
        return [(stores.find_split_name(store, catalogue.data_root(None)), StoreReader(store))]
    assert not isinstance(source, Store)
    manifest_source = names.open_source(source)
    changes.warn_of_changes(manifest_source, None, log.warning)
    readers = []
    for dataset in list_datasets(manifest_source):
        data = dataset.open_store() or FileReader(dataset)
        readers.append((dataset.split.split, wrap_store(data)))
    return readers


def wrap_store(data: Reader | Store) -> Reader:
    """Wrap a `Store` in a `StoreReader`; return a reader unchanged."""
    return StoreReader(data) if isinstance(data, Store) else data
