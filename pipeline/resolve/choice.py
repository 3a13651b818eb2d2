"""The one choice of the store that serves a dataset, for loading, training, `test` and `trace`."""

import os
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple

from vsodpipe.errors import DataError
from vsodpipe.manifest import maps
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.resolve import source_files, store_names, stores
from vsodpipe.resolve.differences import (
    INEXACT,
    OUTDATED,
    Difference,
    Kind,
    Need,
    compare,
    compare_arrays,
)
from vsodpipe.store.reader import Store

WITH_OWN_FLOW = frozenset(Kind) - OUTDATED - {Kind.LACKS}
"""What a caller accepts that takes the flow of any store with the right frames and masks."""


class Candidate(NamedTuple):
    """A store, unless it cannot be opened, and how it differs from what is needed."""

    url: str
    store: Store | None
    differences: list[Difference]

    @property
    def kinds(self) -> set[Kind]:
        """The kinds of its differences."""
        return {difference.kind for difference in self.differences}


class Choice(NamedTuple):
    """The store that serves a dataset, if any. It may hold more; see `view.select_frames`."""

    store: Store | None
    accepted: list[Difference]
    refused: list[Candidate]
    """If none serves: the user's stores, with the differences that rule them out."""


def needs_exact_store(data: Data) -> bool:
    """Return whether a stage resizes frames or masks in a way that packing does not."""
    has_soft_masks = data.labels and data.masks == "soft"
    return not data.features and (has_soft_masks or data.resize != "bilinear")


def describe_need(split: Split, data: Data, *, is_required: bool = False) -> Need:
    """Return what a stage reads of a dataset. If a store `is_required`, any size will do."""
    inputs = {*data.inputs, *data.aux_inputs}
    arrays = sorted(inputs.intersection(maps.list_maps(split, split.stated_encoding)))
    may_have_flow = split.flow is not None or (data.flow == "vectors" and not split.is_still)
    if may_have_flow and (data.takes_flow or "flow" in data.aux_inputs):
        arrays.append("flow" if data.flow == "vectors" else "flow_picture")
    if data.takes_backward_flow:
        arrays.append("flow_backward")
    need = Need(
        arrays,
        size=(data.size[0], data.size[1]),
        features=data.features,
        is_required=is_required,
        prefers_exact=needs_exact_store(data),
        soft_masks=data.labels and data.masks == "soft",
    )
    if is_required:
        return replace(need, accepts=INEXACT | {Kind.OTHER_SIZE})
    return replace(need, size=None, accepts=frozenset()) if need.prefers_exact else need


def open_dataset(
    source: Source, split: Split, need: Need, open_url: Callable[[str], Store] = Store
) -> Choice:
    """Return the first store that has the frames of `split` as they are now, and all of `need`.

    Raises DataError if the store that the manifest lists has changed.
    """
    source = source.of(split)
    is_part = store_names.is_part(source, split)

    def inspect(url: str) -> Candidate:
        try:
            store = open_url(url)
            inputs = source_files.read_inputs(store, source, split)
        except DataError as error:
            return Candidate(url, None, [Difference(Kind.UNREADABLE, (str(error),))])
        return Candidate(url, store, compare(store, split, is_part, inputs, need))

    def list_candidates() -> Iterator[Candidate]:
        if source.store is not None:  # it is the dataset, so it can only lack what is needed
            root = stores.open_unchanged(*source.store, source.local_file, open_url)
            yield Candidate(root.url, root, list(compare_arrays(root, need)))
        yield from map(inspect, _list_places(source, split, is_part, need))

    serving = []
    refused = []
    for candidate in list_candidates():
        if faults := [own for own in candidate.differences if own.kind not in need.accepts]:
            is_root = source.store is not None and candidate.url == source.store[0]
            if is_root or not store_names.is_sized(candidate.url):
                refused.append(candidate._replace(differences=faults))
        elif Kind.OTHER_SIZE in candidate.kinds or (need.is_required and _has_twin(candidate.url)):
            serving.append(candidate)
        else:
            return Choice(candidate.store, candidate.differences, [])
    if not serving:
        return Choice(None, [], refused)
    first = serving[0]
    for twin in (own for own in serving if own.url == f"{first.url.removesuffix('.zarr')}.h5"):
        if _read_settings(twin) != _read_settings(first):
            doubt = Difference(Kind.TWIN, (twin.url,))
            return Choice(None, [], [first._replace(differences=[doubt])])
    return Choice(first.store, first.differences, [])


def _has_twin(url: str) -> bool:
    return all(os.path.exists(os.path.splitext(url)[0] + suffix) for suffix in (".zarr", ".h5"))


def _read_settings(candidate: Candidate) -> dict[str, object]:
    assert candidate.store is not None
    return {**candidate.store.attributes["packed_from"]["settings"], "container": None}


def _list_places(source: Source, split: Split, is_part: bool, need: Need) -> list[str]:
    """Return where stores of a dataset are, in order of preference.

    A stage takes those that `train` has packed first. Other callers take them last, and only for
    what files cannot give.
    """
    folder = store_names.locate_stores(source)
    is_remote = "://" in folder
    if is_remote and not (need.features or (need.is_required and source.store is None)):
        return []  # looking would cost requests
    part = [store_names.name_store(source, split), split.dataset, split.original_name]
    names = part if is_part else [split.dataset]
    suffixes = (".zarr",) if need.features or is_remote else (".zarr", ".h5")
    places = []
    is_stage = need.size is not None or need.prefers_exact
    for name in dict.fromkeys(names if is_stage or need.is_required else reversed(names)):
        if not is_remote and need.accepts:
            places += store_names.list_sized_stores(f"{folder}/{name}", need.size)
        elif not is_remote and need.prefers_exact:
            places += store_names.list_sized_stores(f"{folder}/{name}", "exact")
        elif need.features and need.size:
            places.append(store_names.name_sized_store(f"{folder}/{name}", need.size))
        urls = (f"{folder}/{name}{suffix}" for suffix in suffixes if source.store is None)
        places += (url for url in urls if is_remote or os.path.exists(url))
        if not is_remote and need.prefers_exact and need.size:  # the user asks for any store
            places += store_names.list_sized_stores(f"{folder}/{name}", "exact")
    if not is_stage:
        places.sort(key=store_names.is_sized)
    return places
