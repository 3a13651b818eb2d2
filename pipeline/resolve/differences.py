"""List how a store differs from a dataset, and from what a caller wants to read.

`find_store_differences` returns `Difference`s, such as "lacks some of the frames". The caller's
`StoreRequirements` says which kinds are acceptable, and `choice.py` picks a store accordingly. A
`Split` is one dataset of a manifest. A *part* is a subset of a dataset, such as a selection. No
source file is read here.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import NamedTuple

import numpy as np

from vsodpipe.errors import DataError, few
from vsodpipe.flows.records.record import has_fingerprint
from vsodpipe.io import derived
from vsodpipe.manifest.schema import Split
from vsodpipe.resolve.store_inputs import (
    FLOW_KIND,
    MASK_READING,
    get_input_kind,
    list_added_maps,
    list_removed_videos,
)
from vsodpipe.store import schema, view
from vsodpipe.store.reader import Store

MIN_FEATURE_SHARE = 0.5
"""Minimum fraction of a store's frames that a part must use if it needs cached features.

Features are computed for all frames of a store, so a smaller part gets a separate store.
"""


class Kind(Enum):
    """A way in which a store can differ, most serious first. The value is the message."""

    UNREADABLE = "{}"
    FEWER_FRAMES = "lacks some of the frames"
    CHANGED_FILES = "these files have changed since packing: {}"
    OTHER_READING = "was packed with another reading of masks"
    OTHER_MASKS = "has the masks of other frames"
    OTHER_VECTORS = "these flow vectors have changed since packing: {}"
    MORE_FRAMES = "holds other frames, too"
    DECODED = "was packed from decoded videos, not from the files"
    OTHER_FLOW = "holds another flow"
    OTHER_FILES = "these files were added or deleted since packing: {}"
    FEWER_CUTS = "lacks cuts that the manifest has"
    TWIN = "{} holds the same frames, packed with different options"
    LACKS = "has no {}"
    ONE_FILE = "is a single file, to which cached features cannot be added"
    OTHER_SIZE = "has another size than {}"
    RESIZED = "pack has resized its frames to {}"
    LOSSY = "its compression {} is lossy"
    LOSSY_SOURCE = "it is a copy of a lossy store"
    CONVERTED = "its {} is not a copy of the files"
    BINARY_MASKS = "an earlier version has packed its masks, without any grey levels"


OUTDATED = frozenset(
    {Kind.UNREADABLE, Kind.FEWER_FRAMES, Kind.CHANGED_FILES, Kind.OTHER_READING, Kind.OTHER_MASKS}
)
"""A store with one of these differences would give wrong samples to every caller."""
INEXACT = frozenset(
    {Kind.RESIZED, Kind.LOSSY, Kind.LOSSY_SOURCE, Kind.CONVERTED, Kind.BINARY_MASKS}
)
"""The differences which mean that stored pixels are not exactly the pixels of the files."""
_SHARED_INPUTS = {MASK_READING: Kind.OTHER_READING, FLOW_KIND: Kind.OTHER_FLOW}
"""Inputs that apply to the whole dataset, and the difference that a change of each means."""


class Difference(NamedTuple):
    """How a store differs. `names` are the files, arrays or values concerned."""

    kind: Kind
    names: tuple[str, ...] = ()

    def __str__(self) -> str:
        return self.kind.value.format(few(self.names))


@dataclass(frozen=True)
class StoreRequirements:
    """What a caller requires of a store."""

    arrays: Collection[str] = ()
    """The required arrays: `flow` (vectors), `flow_picture`, `flow_backward`, or keys of maps."""
    size: tuple[int, int] | None = None
    """The required (height, width) of frames; None for any."""
    accepts: frozenset[Kind] = INEXACT
    """The differences that do not matter. Even so, a store of the right size is preferred."""
    features: bool = False
    """Whether cached features will be added to the store."""
    is_required: bool = False
    """Whether the user has asked for a store, so that one at a URL is worth looking for."""
    prefers_exact: bool = False
    """Whether the caller is a training stage that wants the unchanged pixels of the files."""
    soft_masks: bool = False
    """Whether the grey levels of masks are read."""
    cache: Path | None = None
    """The folder with the stores of read-only data; by default the user's cache."""


class InputHashes(NamedTuple):
    """Hashes of a store's source files at packing time and now, by keys such as `bear/img`."""

    packed: Mapping[str, str]
    current: Mapping[str, str]


def find_store_differences(
    store: Store, split: Split, is_part: bool, inputs: InputHashes, need: StoreRequirements
) -> list[Difference]:
    """Return all differences of a store, including acceptable ones, the most serious first.

    Args:
        store: The store to judge.
        split: The dataset that the caller wants to read.
        is_part: Whether `split` is a subset, so that the store may hold further frames.
        inputs: The hashes of the source files, at packing time and now.
        need: The caller's requirements.
    """
    differences = [
        *_compare_frames(store, split, is_part, need),
        *compare_inputs(inputs),
        *compare_arrays(store, need),
    ]
    if is_decoded(store):
        differences.append(Difference(Kind.DECODED))
    if _has_other_flow_images(store, split):
        differences.append(Difference(Kind.OTHER_FLOW))
    return sorted(
        set(differences),
        key=lambda difference: (list(Kind).index(difference.kind), difference.names),
    )


def is_decoded(store: Store) -> bool:
    """Return whether a store was made by decoding videos, and not by copying listed files."""
    return "engine" in store.record.settings


def _compare_frames(
    store: Store, split: Split, is_part: bool, need: StoreRequirements
) -> Iterator[Difference]:
    """Yield differences in which frames the store has, which have masks, and where cuts are."""
    try:
        store_indices = view.locate_frames(store, split)
    except DataError:
        store_indices = None
    if store_indices is None or store.dataset not in (split.dataset, split.original_name):
        yield Difference(Kind.FEWER_FRAMES)
        return
    annotated = np.concatenate([video.list_present("gt") for video in split.videos])
    if not np.array_equal(store.has("gt")[store_indices], annotated):
        yield Difference(Kind.OTHER_MASKS)
    wastes_features = need.features and len(store_indices) < MIN_FEATURE_SHARE * len(store)
    allows_extra_frames = is_part and not wastes_features
    if not allows_extra_frames and not np.array_equal(store_indices, np.arange(len(store))):
        video_names = {video.name for video in split.videos}
        yield Difference(Kind.MORE_FRAMES, list_removed_videos(store, video_names))
    if view.lacks_cuts(store, split):
        yield Difference(Kind.FEWER_CUTS)


def compare_inputs(inputs: InputHashes) -> list[Difference]:
    """Compare the hashes from packing time with the current hashes, and group changes by kind."""
    packed, current = inputs
    names_by_kind: dict[Kind, list[str]] = {}
    for name in derived.list_changed_keys(packed, current):
        kind = Kind.OTHER_FILES
        if name in packed and name in current:
            kind = (
                Kind.OTHER_VECTORS if name.endswith(get_input_kind("flow")) else Kind.CHANGED_FILES
            )
        elif name.endswith("/gt"):  # added or deleted masks are as serious as changed masks
            kind = Kind.CHANGED_FILES
        names_by_kind.setdefault(_SHARED_INPUTS.get(name, kind), []).append(name)
    return [Difference(kind, tuple(names_by_kind[kind])) for kind in Kind if kind in names_by_kind]


def compare_arrays(store: Store, need: StoreRequirements) -> Iterator[Difference]:
    """Yield differences in a store's arrays: missing, converted, of another size, or inexact."""
    added_maps = list_added_maps(store.record)
    for name in need.arrays:
        if (array := store.maps.get(name)) is not None:
            # Files that may have colour, such as depth images, can be stored in grey. `pack` warns
            # in the one case where this loses anything: colours among grey images.
            is_made_grey = array.channels > array.role.channels and not need.prefers_exact
            if array.name in added_maps or is_made_grey:
                yield Difference(Kind.CONVERTED, (name,))
        elif store.name_source(name) not in store.arrays:  # neither stored nor derivable
            yield Difference(Kind.LACKS, (name,))
        elif name not in store.arrays:  # flow images that are rendered from stored vectors
            yield Difference(Kind.CONVERTED, ("flow",))
    if need.features and store.container != "zarr":
        yield Difference(Kind.ONE_FILE)
    if need.size is not None and any(group.size != need.size for group in store.groups):
        yield Difference(Kind.OTHER_SIZE, ("x".join(map(str, need.size)),))
    names = [store.maps[key].name if key in store.maps else key for key in ("img", *need.arrays)]
    for change in list_pixel_changes(store, names):
        if need.soft_masks or change.kind is not Kind.BINARY_MASKS:
            yield change


def list_pixel_changes(store: Store, names: Collection[str] | None = None) -> Iterator[Difference]:
    """Yield how packing has changed the pixels: by resizing, lossy compression or binary masks.

    `names` are the arrays whose compression matters; by default all.
    """
    if size := store.find_resized_size():
        yield Difference(Kind.RESIZED, ("x".join(map(str, size)),))
    if store.metadata["has_lossy_source"]:
        yield Difference(Kind.LOSSY_SOURCE)
    elif store.is_lossy(names):
        yield Difference(Kind.LOSSY, (store.metadata["compression"],))
    if store.may_lack_soft_masks:
        yield Difference(Kind.BINARY_MASKS)


def _has_other_flow_images(store: Store, split: Split) -> bool:
    """Return whether the flow images of a store, stored or rendered, are not those of `split`."""
    stored_flow = store.metadata.get("flow") or {}
    renders_from_vectors = store.name_source("flow_picture") == "flow"
    if renders_from_vectors and split.flow is not None:
        is_same_colour = stored_flow.get("colour", "frame") == split.flow.get("colour", "frame")
        return not (is_same_colour and schema.is_same_flow(split.flow, stored_flow))
    manifest_fingerprint = (split.flow or {}).get("fingerprint")
    return "flow_picture" in store.arrays and not has_fingerprint(stored_flow, manifest_fingerprint)
