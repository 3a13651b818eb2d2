"""Reading a dataset of image files from a store beside them.

A store takes the place of the files unasked only if every sample stays the same, bit for bit.
Flow vectors are only in stores, so for them any store of these frames serves.
"""

import logging
from collections.abc import Callable, Collection
from dataclasses import replace
from functools import cache

from vsodpipe.errors import DataError
from vsodpipe.io.files import shorten_location
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.provenance import remedies
from vsodpipe.resolve.choice import WITH_OWN_FLOW, Candidate, Choice, describe_need, open_dataset
from vsodpipe.resolve.differences import INEXACT, OUTDATED, Kind, Need
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading.readers import FileReader, Reader
from vsodpipe.stream.reading.store_reader import StoreReader

log = logging.getLogger(__name__)


def choose_fastest(reader: Reader, keys: Collection[str]) -> Reader:
    """Return the store of `reader` if it gives the same `keys`; else `reader`, with a hint."""
    if not isinstance(reader, FileReader):
        return reader
    source, split = reader.describe_source()
    arrays = [key for key in keys if key in reader.maps] + ["flow_picture"] * ("flow" in keys)
    choice = open_dataset(source, split, Need(arrays, accepts=frozenset()))
    if choice.store is not None:
        rows = view.locate_frames(choice.store, split)
        return StoreReader(view.StoreView(choice.store, split, rows))
    for refused in choice.refused[:1]:
        if refused.store is None or refused.kinds & OUTDATED:
            reason = remedies.explain_refusal(refused, source, split)
            _say_once(f"{reader.dataset}: reading the image files, not its store. {reason}")
            continue
        name = shorten_location(refused.url)
        use = f"write the manifest again, with {name} in place of {refused.store.dataset}."
        if split.frames == len(refused.store) and split.weight is None:
            use = f"name it: VideoDataset({name!r})"
        difference = min(refused.differences, key=lambda own: own.kind not in INEXACT)
        _say_once(
            f"{reader.dataset}: reading the image files. {name} loads faster, but its samples are "
            f"not exactly the same: {difference}. To read it, {use}"
        )
    return reader


def choose_vectors(reader: Reader) -> Reader:
    """Return a store of `reader` that has flow vectors; else `reader`. See `_open_with_flow`."""
    if not isinstance(reader, FileReader):
        return reader
    choice = _open_with_flow(*reader.describe_source(), "flow")
    if (store := choice.store) is None:
        return reader
    for change in [own for own in choice.accepted if own.kind in INEXACT][:1]:
        name = shorten_location(store.url)
        _say_once(f"{reader.dataset}: frames and flow vectors come from {name}; {change}.")
    return StoreReader(view.select_frames(store, reader.split))


def find_vectors(source: Source, split: Split, data: Data) -> Store | None:
    """Return the store with the vectors that validation and `test` read as training does, if any.

    Raises DataError if the network takes backward flow, and there is none.
    """
    source = source.of(split)
    if data.takes_backward_flow:
        return open_both_directions(source, split)
    whole = source.split(split.dataset)
    need = describe_need(whole, replace(data, aux_inputs=(), features=False))
    # any size will do, so a store that the manifest lists needs no copy
    size = None if source.store else need.size
    need = replace(need, size=size, accepts=INEXACT | {Kind.OTHER_SIZE})
    store, _, refused = open_dataset(source, whole, need)
    for damaged in (candidate for candidate in refused if candidate.store is None):
        raise DataError(str(damaged.differences[0]))
    return store if store and "flow" in store.arrays and store.has("flow").all() else None


def open_both_directions(
    source: Source, split: Split, open_url: Callable[[str], Store] = Store
) -> Store:
    """Return the store with the backward flow of a dataset. Raises DataError if there is none."""
    store = _open_with_flow(source, split, "flow_backward", open_url).store
    if store is None:
        raise DataError(remedies.explain_missing_backward_flow(source, split))
    return store


def _open_with_flow(
    source: Source, split: Split, array: str, open_url: Callable[[str], Store] = Store
) -> Choice:
    """Choose a store with a kind of flow. Raises DataError if that one is damaged or outdated."""
    choice = open_dataset(source, split, Need([array], accepts=WITH_OWN_FLOW), open_url)
    for refused in choice.refused:
        if Kind.LACKS not in refused.kinds:
            raise DataError(remedies.explain_refusal(refused, source, split))
    changes = [own for own in choice.accepted if own.kind is Kind.OTHER_VECTORS]
    if choice.store is not None and changes:
        outdated = Candidate(choice.store.url, choice.store, changes)
        _say_once(remedies.explain_refusal(outdated, source, split))
    return choice


@cache
def _say_once(message: str) -> None:
    log.warning(message)
