"""Open the argument `source` of `VideoDataset` as one `Reader` per dataset (`open_readers`).

A source is a manifest, a store, a folder, the name of a dataset, or a list of these.
`provide_keys` then checks that the datasets have the requested arrays, such as flow, and
`check_current` that these are not outdated.

A dataset of image files may be read from a store that was packed from these files. `choose_fastest`
switches only if every sample stays the same, bit for bit. Flow vectors exist only in stores, so
`choose_vectors`, `find_vectors` and `open_both_directions` accept any store with the right frames.
"""

import logging
import os
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import shorten_location
from vsodpipe.models.recipe import Data
from vsodpipe.provenance import readings, remedies
from vsodpipe.provenance.outdated import require_current
from vsodpipe.resolve import names, stores
from vsodpipe.resolve.choice import (
    ACCEPTS_ANY_FLOW,
    Candidate,
    StoreChoice,
    choose_store,
    derive_requirements,
)
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.differences import INEXACT, OUTDATED, Kind, StoreRequirements
from vsodpipe.resolve.names import NameOrPath
from vsodpipe.resolve.store_inputs import describe_mixed_flow
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.stream import arguments
from vsodpipe.stream.reading.readers import FileReader, Reader
from vsodpipe.stream.reading.store_reader import StoreReader

log = logging.getLogger(__name__)


def open_readers(
    source: NameOrPath | Store | Sequence[Any], split: str | None = None
) -> dict[Reader, Dataset | Store]:
    """Return a reader for each dataset of `source`, with the data as the user has named it.

    See `VideoDataset` for `source` and `split`. Raises UsageError if the split is missing, or not
    given although there are several.
    """
    if isinstance(source, (list, tuple)):
        if not source:
            raise UsageError("source: expected at least one dataset, got an empty list.")
        return dict(pair for part in source for pair in open_readers(part, split).items())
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
        f"{reader.dataset} (split {split_name})" for split_name, reader, _ in splits_and_readers
    )
    if split is None and len({split_name for split_name, *_ in splits_and_readers}) > 1:
        splits = [split_name for split_name, *_ in splits_and_readers if split_name]
        example = "train" if "train" in splits else splits[0]
        raise UsageError(f"{title}: holds {contents}. Choose one, such as split={example!r}.")
    split_readers = {
        reader: data
        for split_name, reader, data in splits_and_readers
        if split in (None, split_name, reader.dataset)
    }
    if not split_readers:
        raise UsageError(f"split={split!r}: {title} holds only {contents}.")
    return split_readers


def provide_keys(
    readers: list[Reader],
    keys: Sequence[str] | None,
    flow: str,
    with_backward: bool,
    zero_flow: bool = False,
) -> tuple[list[Reader], tuple[str, ...]]:
    """Decide which arrays (`img`, `flow`, `gt`, ...) samples have, and where they are read.

    Args:
        readers: The result of `open_readers`.
        keys: The requested keys; None for those that all datasets have.
        flow: The form of the flow, "picture" or "vectors".
        with_backward: Whether to add backward flow.
        zero_flow: Whether still images get a flow of 0.

    Returns:
        A reader for each dataset, and the keys to read.

    Raises:
        UsageError: For an invalid argument.
        DataError: If a dataset lacks a key.
    """
    if with_backward or arguments.may_read_vectors(keys, flow):
        # Only stores have flow vectors, so switch from image files to their store.
        readers = [choose_vectors(reader) for reader in readers]
        for store in (reader.store for reader in readers if isinstance(reader, StoreReader)):
            if warning := describe_mixed_flow(store.metadata):
                _warn_once(warning)
    chosen_keys = arguments.choose_keys(readers, keys, flow, with_backward, zero_flow=zero_flow)
    return readers, chosen_keys


def check_current(
    named: Mapping[Reader, Dataset | Store],
    readers: Iterable[Reader],
    keys: Collection[str],
    held_out: Container[tuple[str, str]],
    allow_outdated: bool,
) -> None:
    """Raise DataError if `keys` are outdated in the `named` data, or in the stores of `readers`."""
    stores = [r.store for r in readers if r not in named and isinstance(r, StoreReader)]
    datasets = [*named.values(), *stores]
    require_current(datasets, keys, log.warning, allow_outdated=allow_outdated, unused=held_out)
    for dataset in named.values():
        if isinstance(dataset, Dataset) and "gt" in keys and not allow_outdated:
            readings.require_recorded_reading(dataset)


def _open_splits(source: NameOrPath | Store) -> list[tuple[str | None, Reader, Dataset | Store]]:
    """Return the name of the split, the reader and the data of each dataset of a single source."""
    store = source if isinstance(source, Store) else names.find_store(source)
    if store is not None:
        split = stores.find_split_name(store, catalogue.data_root(None))
        return [(split, StoreReader(store), store)]
    assert not isinstance(source, Store)
    return [
        (dataset.split.split, wrap_store(dataset.open_store() or FileReader(dataset)), dataset)
        for dataset in list_datasets(names.open_source(source, say=_warn_once))
    ]


def wrap_store(data: Reader | Store) -> Reader:
    """Wrap a `Store` in a `StoreReader`; return a reader unchanged."""
    return StoreReader(data) if isinstance(data, Store) else data


def choose_fastest(reader: Reader, keys: Collection[str]) -> Reader:
    """Return a reader of a store that gives exactly the samples of the files, if there is one.

    `keys` are the arrays that will be read, such as `img` and `flow`. Without such a store, returns
    `reader` itself, and warns once if a store exists but differs.
    """
    if not isinstance(reader, FileReader):
        return reader
    dataset = reader.origin
    arrays = [key for key in keys if key in reader.maps]
    if "flow" in keys:
        arrays.append("flow_picture")
    need = StoreRequirements(arrays, accepts=frozenset())  # accept no difference from the files
    choice = choose_store(dataset, need)
    if choice.store is not None:
        rows = view.locate_frames(choice.store, dataset.split)
        return StoreReader(view.StoreView(choice.store, dataset.split, rows))
    if choice.refused:
        _warn_once(_explain_unused_store(choice.refused[0], dataset))
    return reader


def _explain_unused_store(candidate: Candidate, dataset: Dataset) -> str:
    """Return why the files are read instead of a store, and how to use the store."""
    if candidate.store is None or candidate.kinds & OUTDATED:
        reason = remedies.explain_refusal(candidate, dataset)
        return f"{dataset.name}: reading the image files, not its store. {reason}"
    name = shorten_location(candidate.url)
    remedy = f"write the manifest again, with {name} in place of {candidate.store.dataset}."
    if dataset.split.frames == len(candidate.store) and dataset.split.weight is None:
        remedy = f"name it: VideoDataset({name!r})"
    pixel_changes = [change for change in candidate.differences if change.kind in INEXACT]
    difference = (pixel_changes or candidate.differences)[0]
    return (
        f"{dataset.name}: reading the image files. {name} loads faster, but its samples are "
        f"not exactly the same: {difference}. To read it, {remedy}"
    )


def choose_vectors(reader: Reader) -> Reader:
    """Return a reader of a store with the dataset's flow vectors; else `reader` itself."""
    if not isinstance(reader, FileReader):
        return reader
    choice = _open_with_flow(reader.origin, "flow")
    if (store := choice.store) is None:
        return reader
    pixel_changes = [change for change in choice.accepted if change.kind in INEXACT]
    if pixel_changes:
        name = shorten_location(store.url)
        _warn_once(
            f"{reader.dataset}: frames and flow vectors come from {name}; {pixel_changes[0]}."
        )
    return StoreReader(view.select_frames(store, reader.split))


def find_vectors(dataset: Dataset, data: Data) -> Store | None:
    """Find the store from which validation and `vsodpipe test` read flow vectors.

    `data` has the recipe's data settings, so that the flow is of the kind used in training. Returns
    None unless a store has vectors for all frames. Raises DataError if a store is unreadable, or if
    the network takes backward flow and there is none.
    """
    if data.takes_backward_flow:
        return open_both_directions(dataset)
    whole = Dataset.from_name(dataset.source, dataset.name)
    need = derive_requirements(whole.split, replace(data, aux_inputs=(), features=False))
    # any size will do, so a store that the manifest lists needs no copy
    size = None if dataset.is_stored else need.size
    need = replace(need, size=size, accepts=INEXACT | {Kind.OTHER_SIZE})
    store, _, refused = choose_store(whole, need)
    for candidate in refused:
        if candidate.store is None:  # unreadable
            raise DataError(str(candidate.differences[0]))
    if store and "flow" in store.arrays and store.has("flow").all():
        return store
    return None


def open_both_directions(dataset: Dataset, open_url: Callable[[str], Store] = Store) -> Store:
    """Return the store with the backward flow of a dataset. Raises DataError if there is none."""
    store, accepted, _ = _open_with_flow(dataset, "flow_backward", open_url)
    if store is None:
        raise DataError(remedies.explain_missing_backward_flow(dataset))
    if changes := [change for change in accepted if change.kind is Kind.OTHER_VECTORS]:
        raise DataError(remedies.explain_refusal(Candidate(store.url, store, changes), dataset))
    return store


def _open_with_flow(
    dataset: Dataset, array: str, open_url: Callable[[str], Store] = Store
) -> StoreChoice:
    """Search for a store that has `array`, which is "flow" or "flow_backward".

    The result's `store` is None if no store has the array. Raises DataError if a store is refused
    for another reason, such as being damaged or outdated.
    """
    choice = choose_store(dataset, StoreRequirements([array], accepts=ACCEPTS_ANY_FLOW), open_url)
    for candidate in choice.refused:
        if Kind.LACKS not in candidate.kinds:
            raise DataError(remedies.explain_refusal(candidate, dataset))
    return choice


@cache
def _warn_once(message: str) -> None:
    log.warning(message)
