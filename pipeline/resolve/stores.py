"""Use a store as a dataset, without the files that it was packed from.

`open_stores` finds such stores in the data root, and `open_named_store` opens a store by its path.
`describe_store` builds a manifest from a store.
"""

import hashlib
import logging
import os
import re
from collections.abc import Collection, Iterator
from itertools import pairwise
from pathlib import Path

import numpy as np

from vsodpipe.arrays import FILE_KINDS, get_array, is_map_kind
from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.text import make_name_key
from vsodpipe.io.validation import valid
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Manifest, Split, Video
from vsodpipe.manifest.source import Source, name_store_root
from vsodpipe.resolve import store_names
from vsodpipe.store.reader import Store
from vsodpipe.store.spare_metadata import DamagedMetadataError
from vsodpipe.store.stored_frames import StoredFrames
from vsodpipe.store.updates import UnfinishedUpdateError

log = logging.getLogger(__name__)

_STAGE_STORE = re.compile(r".+\.\d+x\d+(\.decoded|\.\d+)?")
"""The name of a store that a training has packed for the size of its stage."""


def is_stage_store(url: str) -> bool:
    """Return whether a store has the name that a training gives to its resized copy."""
    return bool(_STAGE_STORE.fullmatch(Path(url).stem))


def open_stores(root: Path, only: Collection[str] = ()) -> dict[str, Store]:
    """Open the stores that count as datasets of the data root.

    Unreadable stores are left out. So are stores that are only a faster copy of another dataset: of
    a folder in the data root, for a training stage, or for a selection.

    Args:
        root: The data root.
        only: Names of the datasets or groups to open; by default all. If given, a damaged store
            raises an error instead of a warning.

    Returns:
        The stores by file name without suffix.
    """
    cards = card.load_cards(root)
    requested_names = {make_name_key(name.rstrip("/")) for name in only}
    stores: dict[str, Store] = {}
    for name, path in _list_candidates(root):
        name_and_group = map(make_name_key, (name, catalogue.get_group_and_split(cards, name)[0]))
        if name in stores or (requested_names and requested_names.isdisjoint(name_and_group)):
            continue
        try:
            if (store := _open_unless_copy(name, path)) is not None:
                stores[name] = store
        except (UnfinishedUpdateError, DamagedMetadataError) as error:
            if requested_names:
                raise
            log.warning("left out: %s", error)
    return {name: stores[name] for name in sorted(stores, key=images.natural_key)}


def _list_candidates(root: Path) -> Iterator[tuple[str, Path]]:
    """Yield (name without suffix, path) for each entry of `root` that has a store's suffix."""
    entries = folders.list_entries(root)
    for suffix in folders.STORE_SUFFIXES:
        for path in entries:
            if path.name.endswith(suffix) and path.name != suffix:
                yield path.name.removesuffix(suffix), path


def _open_unless_copy(name: str, path: Path) -> Store | None:
    """Open a store of the data root under `name`; None if it is unreadable or only a copy."""
    if _STAGE_STORE.fullmatch(name) or catalogue.is_dataset(path.with_name(name)):
        return None
    try:
        store = Store(str(path))
    except UnfinishedUpdateError, DamagedMetadataError:
        raise
    except DataError:  # commands that name its path report this
        return None
    is_derived = inheritance.METADATA_KEY in store.metadata or store_names.is_sized(store.url)
    if is_derived and name.startswith(f"{store.dataset}."):
        return None
    if catalogue.is_dataset(path.with_name(store.dataset)):
        return None
    store.dataset = name
    return store


def open_named_store(url: str, root: Path) -> Store:
    """Open the store at a path or URL.

    The file name replaces the recorded dataset name in two cases: the store is a dataset of the
    data root `root`, or the file name states another split, such as `cars_val.zarr`.
    """
    if "://" not in url:
        for name, path in _list_candidates(root):
            is_same = os.path.abspath(path) == os.path.abspath(url)
            if is_same and (store := _open_unless_copy(name, path)) is not None:
                return store
    store = Store(url)
    path_without_query, _, _ = store.url.partition("?")
    file_name = re.split(r"[/\\]", path_without_query)[-1]
    name, _, _ = file_name.partition(".")
    _, named_split = catalogue.get_group_and_split(card.load_cards(root), name)
    recorded_split = find_split_name(store, root) or "train"
    if named_split not in (None, recorded_split):
        store.dataset = name
    return store


def find_split_name(store: Store, root: Path) -> str | None:
    """Return the split of a store, such as train, or None if it has none.

    A split in the dataset's name (`cars_val`) wins over the split recorded by `pack`. A renamed
    store loses a recorded "train", but keeps "val" or "test", so that evaluation data never becomes
    training data by accident.
    """
    named_split = catalogue.get_group_and_split(card.load_cards(root), store.dataset)[1]
    packed_as = store.metadata.get("split")
    is_renamed = store.dataset != store.metadata["dataset"]
    if named_split:
        return named_split
    if not isinstance(packed_as, str) or (is_renamed and packed_as == "train"):
        return None
    return packed_as


def describe_store(store: Store, data: Path | None = None) -> Source:
    """Return a manifest of all videos of `store`, with the provenance of its flow.

    Its `root` is the store. `data` is the data root, whose cards name the splits.
    """
    location = store.url if "://" in store.url else os.path.realpath(store.url)
    packed_as = store.metadata["dataset"]
    part = inheritance.read_part(store.metadata, store.url)
    origin = part.origin or packed_as
    with valid(f"{store.url}: corrupt store", "Pack it again."):
        split = Split(
            dataset=store.dataset,
            split=find_split_name(store, catalogue.data_root(data)),
            origin=origin if origin != store.dataset else None,
            arrays=store.arrays,
            flow=store.metadata["flow"] if store.holds("flow") else None,
            masks=str(WHITE_ON_BLACK) if "gt" in store.arrays else None,
            selections=part.selections,
            videos=tuple(describe_videos(store)),
        )
        manifest = Manifest(
            name=store.dataset, root=location, store=store.fingerprint, datasets=(split,)
        )
    root = name_store_root(location, store.fingerprint)
    return Source(manifest, store.url, root, is_built=True)


def describe_videos(store: Store, only: Collection[str] | None = None) -> Iterator[Video]:
    """Yield the videos of a store as its manifest lists them, with fingerprints of their pixels.

    `only` are the arrays to describe; by default all.
    """
    # Flow vectors and flow images have the same kind. If a store has both, the images win.
    array_by_kind = {get_array(name).kind: name for name in only or store.arrays}
    arrays = {
        kind: name
        for kind, name in array_by_kind.items()
        if kind in FILE_KINDS or is_map_kind(kind)
    }
    checksums = {kind: store.checksums(array) for kind, array in arrays.items()}
    part = inheritance.read_part(store.metadata, store.url)
    presence = {kind: store.has(array) for kind, array in arrays.items()}
    # Reduce `presence`, a flag per frame, to a flag per video. `offsets` are the video boundaries.
    starts = store.offsets[:-1]
    video_has_kind = {
        kind: np.logical_or.reduceat(presence[kind], starts).tolist() for kind in arrays
    }
    fingerprints = store.fingerprint_videos(range(len(store.videos)), only)
    sizes, first_rows = store.locate_videos()
    for video_index, (start, stop) in enumerate(pairwise(store.offsets.tolist())):
        video = store.videos[video_index]
        video_presence = {
            kind: presence[kind][start:stop] for kind in arrays if video_has_kind[kind][video_index]
        }
        frames = StoredFrames(video, store.slice_names(video_index), video_presence)
        # Skip validation, as the store has checked its names. Only a colon can still make a path
        # invalid, so the frames of such a video are created, and thus validated, at once.
        yield Video.model_construct(
            name=make_name_key(video),
            size=sizes[video_index],
            contents={
                kind: hashlib.sha256(checksums[kind][start:stop].tobytes()).hexdigest()[:16]
                for kind in video_presence
            },
            cuts=tuple(store.cuts(video_index)) if store.metadata["has_cuts"] else None,
            ends=part.ends.get(video),
            inner_ends=part.inner_ends.get(video),
            **part.find_extent(video, frames.list_names).as_fields(),
            fingerprint=fingerprints[video_index],
            row=first_rows[video_index],
            frames=tuple(frames) if ":" in video else frames,
        )
