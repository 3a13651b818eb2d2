"""Choose the store from which a dataset is read, for loading, `train`, `test` and `trace`.

A dataset can have several stores:

- `NAME.zarr` or `NAME.h5` from `pack`. If both exist, they are *twins*.
- *Sized* stores that `train` packs for a stage: `NAME.352x352.zarr`, or the *exact* store
  `NAME.exact.zarr`, which has the unchanged pixels of the files.
  Those of read-only data are in a cache folder.

`choose_store` compares each store with the caller's `StoreRequirements` (arrays, size, tolerated
differences), and returns the first that fits. `derive_requirements` builds the `StoreRequirements`
of a training stage.
"""

import os
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple

from vsodpipe.errors import DataError
from vsodpipe.manifest import maps
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Data
from vsodpipe.resolve import snapshot, source_files, store_names
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.differences import (
    INEXACT,
    OUTDATED,
    Difference,
    Kind,
    StoreRequirements,
    compare_arrays,
    find_store_differences,
)
from vsodpipe.store.reader import Store

ACCEPTS_ANY_FLOW = frozenset(Kind) - OUTDATED - {Kind.LACKS}
"""What is acceptable to a caller that takes any flow, if frames and masks are right."""


class Candidate(NamedTuple):
    """A store that was considered, and its differences. `store` is None if it is unreadable."""

    url: str
    store: Store | None
    differences: list[Difference]

    @property
    def kinds(self) -> set[Kind]:
        """The kinds of its differences."""
        return {difference.kind for difference in self.differences}


class StoreChoice(NamedTuple):
    """The result of `choose_store`. `store` is None if none fits, and may have extra frames."""

    store: Store | None
    accepted: list[Difference]
    """The differences of the chosen store, all of which the caller accepts."""
    refused: list[Candidate]
    """If no store fits: the stores packed by the user, with their unacceptable differences."""


def choose_store(
    dataset: Dataset, need: StoreRequirements, open_url: Callable[[str], Store] = Store
) -> StoreChoice:
    """Open the best store that is up to date with a dataset and meets the caller's requirements.

    Raises DataError if the manifest itself refers to a store, and one of its videos has changed.
    """
    source, split = dataset.source, dataset.split
    is_part = dataset.is_part()
    manifest_store = snapshot.open_listed(source, split, open_url) if source.store else None
    # The copies of a store may have grown with it.
    allows_more = is_part or (manifest_store is not None and manifest_store.is_newer_than_manifest)

    def inspect(url: str) -> Candidate:
        try:
            store = open_url(url)
            inputs = source_files.read_inputs(store, dataset)
        except DataError as error:
            return Candidate(url, None, [Difference(Kind.UNREADABLE, (str(error),))])
        return Candidate(
            url, store, find_store_differences(store, split, allows_more, inputs, need)
        )

    def list_candidates() -> Iterator[Candidate]:
        if manifest_store is not None:
            # The manifest describes this very store, so only the arrays need a check.
            yield Candidate(
                manifest_store.url, manifest_store, list(compare_arrays(manifest_store, need))
            )
        if need.features or (need.size and "flow" in need.arrays):  # files cannot serve these
            derived = store_names.locate_derived(dataset.location, need.cache)
            stem = f"{derived}/{dataset.name_store()}"
            yield from map(inspect, store_names.list_sized_stores(stem, need.size))
        yield from map(inspect, _list_store_urls(dataset, is_part, need))

    # Acceptable stores that must wait: a later store may have the right size, or be their twin.
    fallbacks = []
    refused = []
    for candidate in list_candidates():
        faults = [
            difference
            for difference in candidate.differences
            if difference.kind not in need.accepts
        ]
        if faults:
            is_manifest_store = source.store is not None and candidate.url == source.store.url
            if is_manifest_store or not store_names.is_sized(candidate.url):
                refused.append(candidate._replace(differences=faults))
        elif Kind.OTHER_SIZE in candidate.kinds or (need.is_required and _has_twin(candidate.url)):
            fallbacks.append(candidate)
        else:
            return StoreChoice(candidate.store, candidate.differences, refused=[])
    if fallbacks:
        return _choose_fallback(fallbacks)
    return StoreChoice(None, accepted=[], refused=refused)


def needs_exact_store(data: Data) -> bool:
    """Return whether a stage resizes frames or masks in a way that packing does not."""
    has_soft_masks = data.labels and data.masks == "soft"
    return not data.features and (has_soft_masks or data.resize != "bilinear")


def derive_requirements(
    split: Split, data: Data, *, is_required: bool = False
) -> StoreRequirements:
    """Return what a training stage requires of a store.

    Args:
        split: The dataset.
        data: The stage's data settings from the recipe.
        is_required: Whether the user insists on a store. Then resized or lossy stores of any size
            are accepted.
    """
    inputs = {*data.inputs, *data.aux_inputs}
    arrays = sorted(inputs.intersection(maps.list_maps(split, split.stated_encoding)))
    may_have_flow = split.flow is not None or (data.flow == "vectors" and not split.is_still)
    if may_have_flow and (data.takes_flow or "flow" in data.aux_inputs):
        arrays.append("flow" if data.flow == "vectors" else "flow_picture")
    if data.takes_backward_flow:
        arrays.append("flow_backward")
    need = StoreRequirements(
        arrays,
        size=(data.size[0], data.size[1]),
        features=data.features,
        is_required=is_required,
        prefers_exact=needs_exact_store(data),
        soft_masks=data.labels and data.masks == "soft",
    )
    if is_required:
        return replace(need, accepts=INEXACT | {Kind.OTHER_SIZE})
    if need.prefers_exact:  # the native size, and no difference at all
        return replace(need, size=None, accepts=frozenset())
    return need


def _choose_fallback(candidates: list[Candidate]) -> StoreChoice:
    """Choose the first candidate, unless a twin with other settings makes the choice ambiguous."""
    first = candidates[0]
    twin_url = f"{first.url.removesuffix('.zarr')}.h5"
    for candidate in candidates:
        if candidate.url == twin_url and _read_settings(candidate) != _read_settings(first):
            ambiguity = Difference(Kind.TWIN, (twin_url,))
            return StoreChoice(None, accepted=[], refused=[first._replace(differences=[ambiguity])])
    return StoreChoice(first.store, first.differences, refused=[])


def _has_twin(url: str) -> bool:
    return all(os.path.exists(os.path.splitext(url)[0] + suffix) for suffix in (".zarr", ".h5"))


def _read_settings(candidate: Candidate) -> dict[str, object]:
    """Return the options that a store was packed with, except for its container (zarr or h5)."""
    assert candidate.store is not None
    return {**candidate.store.record.settings, "container": None}


def _list_store_urls(dataset: Dataset, is_part: bool, need: StoreRequirements) -> list[str]:
    """Return the paths or URLs of a dataset's stores, in order of preference.

    A training stage prefers sized stores. Other callers take sized stores last, and only for arrays
    that the files cannot provide.
    """
    source, split = dataset.source, dataset.split
    folder = store_names.locate_store_folder(source)
    is_remote = "://" in folder
    must_find_store = need.features or (need.is_required and source.store is None)
    if is_remote and not must_find_store:
        return []  # looking would cost network requests
    names = [split.dataset]
    if is_part:  # a subset can also be read from the store of the whole dataset
        names = [dataset.name_store(), split.dataset, split.original_name]
    is_stage = need.size is not None or need.prefers_exact
    if not is_stage and not need.is_required:
        names.reverse()  # the store of the whole dataset first
    suffixes = (".zarr",) if need.features or is_remote else (".zarr", ".h5")

    urls = []
    for name in dict.fromkeys(names):
        stem = f"{folder}/{name}"
        if not is_remote and need.accepts:  # inexact pixels will do
            urls += store_names.list_sized_stores(stem, need.size)
        elif not is_remote and need.prefers_exact:
            urls += store_names.list_sized_stores(stem, "exact")
        elif need.features and need.size:  # a remote folder is not listed, so try the usual name
            urls.append(store_names.format_sized_store_path(stem, need.size))
        if source.store is None:
            for suffix in suffixes:
                if is_remote or os.path.exists(stem + suffix):
                    urls.append(stem + suffix)
        # Both fields are set if the user insists on a store; an exact store fits, too.
        if not is_remote and need.prefers_exact and need.size:
            urls += store_names.list_sized_stores(stem, "exact")
    if not is_stage:
        urls.sort(key=store_names.is_sized)
    return urls
