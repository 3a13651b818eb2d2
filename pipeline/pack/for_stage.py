"""The store that a training stage needs: its options, where it lies, and whether one fits.

`train` packs `NAME.HEIGHTxWIDTH.zarr` in the data root, which leaves `NAME.zarr` to the user.
`pack --for` takes `NAME.zarr`, unless that holds something else. A selection or a split reads these
too, if they fit. Else it gets `NAME.MANIFEST.HEIGHTxWIDTH.zarr`.
"""

import os
from pathlib import Path

from vsodpipe.datasets.masks import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.errors import DataError
from vsodpipe.manifest import maps
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.pack import destination, fit, journal, parts
from vsodpipe.pack.settings import PackSettings
from vsodpipe.pack.sources.settings import parse_settings
from vsodpipe.store import filesystem
from vsodpipe.store.reader import CACHE_BYTES, Store

MIN_FEATURE_SHARE = 0.5
"""Share of the frames from which a part reads the store of its whole dataset although it needs
cached features, which are computed for all frames of a store."""


def choose_options(data: Data) -> PackSettings:
    """Return the size and the kind of flow with which a stage's data is packed."""
    return PackSettings(size=data.size, flow="raw" if data.needs_vectors else "picture")


def select_training_splits(splits: tuple[Split, ...]) -> tuple[Split, ...]:
    """Return the training data among the datasets of a manifest; all, if there is none."""
    return tuple(split for split in splits if split.split in ("train", None)) or splits


def locate_stores(source: Source) -> str:
    """Return the folder or URL of the stores of a manifest: its root, or where its store lies."""
    return source.root if source.store is None else os.path.dirname(source.store[0])


def open_root_store(
    source: Source, cache: Path | None = None, cache_bytes: int = CACHE_BYTES
) -> Store | None:
    """Open the store that is the root of a manifest, if any. Raises DataError if it has changed."""
    if source.store is None:
        return None
    url, fingerprint = source.store
    store = Store(url, cache, cache_bytes)
    filesystem.check_fingerprint(store, fingerprint)
    return store


def name_sized_store(source: Source, split: Split, data: Data) -> str:
    """Return the place of the store that `train` packs for a stage."""
    return _add_size(f"{locate_stores(source)}/{parts.name_store(source, split)}", data)


def _add_size(stem: str, data: Data) -> str:
    return f"{stem}.{data.size[0]}x{data.size[1]}.zarr"


def name_decoded_store(usual: str, data: Data) -> str:
    """Return the place of a stage's store of decoded videos if the `usual` one is taken."""
    return f"{usual.removesuffix('.zarr')}.{data.size[0]}x{data.size[1]}.decoded.zarr"


def choose_target(source: Source, split: Split, data: Data, options: PackSettings) -> str:
    """Return where to pack a dataset for a stage, without replacing a store for another purpose."""
    usual = f"{source.root}/{split.dataset}.zarr"
    sized = name_sized_store(source, split, data)
    if "://" in usual or parts.is_part(source, split):  # the usual name is for the whole
        return sized
    if not Path(usual).exists():
        return sized if Path(sized).exists() else usual
    try:
        store = Store(usual)
        is_same_kind = fit.read_options(store) == options
    except DataError:  # `pack` says what is wrong with it, or repairs it
        return usual
    # an earlier state of this dataset, not a larger one of which the manifest lists a part
    has_no_others = set(store.videos) <= {video.name for video in split.videos}
    return usual if is_same_kind and has_no_others else sized


def has_other_settings(target: str, options: PackSettings) -> bool:
    """Return whether a stage has to replace a store of its own that `choose_target` names."""
    try:
        stored = parse_settings(destination.read_attributes(target) or {}, target)
    except DataError:  # there is none, or `pack` says what is wrong with it
        return False
    return type(stored) is type(options) and stored != options


def find_store(
    source: Source,
    split: Split,
    data: Data,
    cache: Path | None = None,
    cache_bytes: int = CACHE_BYTES,
) -> Store | None:
    """Return a store that is up to date and has what a stage reads, at its size; else None.

    For a part of a dataset, that may be the store of the whole. `cache` and `cache_bytes` are as in
    `Store`. Raises DataError if none fits, and a local one is damaged.
    """
    store = _find_own_store(source, split, data, cache, cache_bytes)
    if store is not None or not parts.is_part(source, split):
        return store
    whole = parts.find_whole(source, split)
    if whole is None or (data.features and split.frames < MIN_FEATURE_SHARE * whole[1].frames):
        return None
    return _find_own_store(*whole, data, cache, cache_bytes)


def _find_own_store(
    source: Source, split: Split, data: Data, cache: Path | None, cache_bytes: int
) -> Store | None:
    # earlier versions named the store of a part like that of the whole
    names = dict.fromkeys([parts.name_store(source, split), split.dataset])
    urls = [_add_size(f"{locate_stores(source)}/{name}", data) for name in names]
    root = open_root_store(source, cache, cache_bytes)
    if root is not None:
        if _has_inputs(root, split, data):
            return root
    else:
        urls += (f"{source.root}/{name}.zarr" for name in names)
        if not data.features:
            urls += (f"{source.root}/{name}.h5" for name in names)
    damage = None
    for url in urls:
        if "://" not in url and not Path(url).exists():
            continue
        if url == urls[0] and Path(url, journal.DAMAGED).exists():  # packing it repairs it
            continue
        try:
            store = Store(url, cache, cache_bytes)
        except DataError as error:
            if "://" not in url:  # else there is none
                damage = damage or error
            continue
        if _has_inputs(store, split, data) and fit.find_fault(store, source, split) is None:
            return store
    if damage is not None:
        raise damage
    return None


def _has_inputs(store: Store, split: Split, data: Data) -> bool:
    if any(group.size != data.size for group in store.groups):
        return False
    if data.takes_backward_flow and "flow_backward" not in store.arrays:
        return False
    listed = maps.list_maps(
        split, MaskEncoding.parse(split.masks) if split.masks else WHITE_ON_BLACK
    )
    if not all(map(store.holds, listed.keys() & {*data.inputs, *data.aux_inputs})):
        return False  # older stores lack object IDs and ignored pixels
    may_have_flow = split.flow is not None or (data.flow == "vectors" and not split.is_still)
    needs_flow = may_have_flow and (data.takes_flow or "flow" in data.aux_inputs)
    array = store.name_source("flow" if data.flow == "vectors" else "flow_picture")
    return not needs_flow or array in store.arrays


def describe_unstorable(data: Data) -> str:
    """Return why a store cannot give a stage the samples of its recipe; empty if it can."""
    if data.labels and data.masks == "soft":
        return "the recipe has data.masks=soft, and a store has binary masks"
    if data.resize != "bilinear":
        return f"the recipe has data.resize={data.resize}, which is not how a store is resized"
    return ""
