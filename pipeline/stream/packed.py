"""Reading a dataset of image files from the store that `vsodpipe pack` wrote beside them.

A store takes the place of the files unasked only if every sample stays the same, bit for bit.
Flow vectors are only in stores, so for them any store of these frames serves.
"""

import logging
from collections.abc import Collection
from functools import cache
from pathlib import Path

from vsodpipe.arrays import is_sparse_key
from vsodpipe.datasets import catalogue, folders
from vsodpipe.errors import DataError, shell
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.pack import fit, for_stage
from vsodpipe.pack.settings import format_size
from vsodpipe.pack.sources import added_maps
from vsodpipe.resolve import names
from vsodpipe.store import view
from vsodpipe.store.reader import CACHE_BYTES, Store
from vsodpipe.stream.readers import FileReader, Reader, require_backward_flow
from vsodpipe.stream.store_reader import StoreReader

log = logging.getLogger(__name__)

_EXACT_COMPRESSIONS = ("raw", "lossless")


def choose_fastest(reader: Reader, keys: Collection[str]) -> Reader:
    """Return the store of `reader` if it gives the same `keys`; else `reader`, with a hint."""
    if not isinstance(reader, FileReader) or (path := locate_store(reader)) is None:
        return reader
    try:
        store, dataset = _open_store(path, reader)
        frames = _select_frames(store, reader)
    except DataError as error:
        _say_once(f"{reader.dataset}: reading the image files, not its store. {error}")
        return reader
    if difference := _find_difference(store, dataset, keys):
        _say_once(
            f"{reader.dataset}: reading the image files. {_name_store(store)} loads faster, but "
            f"its samples are not exactly the same: {difference}. To read it, "
            f"{_explain_use(store, reader)}"
        )
        return reader
    return StoreReader(frames)


def choose_vectors(reader: Reader) -> Reader:
    """Return the store of `reader` if that has flow vectors; else `reader`.

    Raises DataError if that store is damaged or outdated.
    """
    if not isinstance(reader, FileReader) or (path := locate_store(reader)) is None:
        return reader
    store, _ = _open_store(path, reader)
    if "flow" not in store.arrays:
        return reader
    frames = _select_frames(store, reader)
    if change := _describe_pixel_change(store):
        name = _name_store(store)
        _say_once(f"{reader.dataset}: frames and flow vectors come from {name}; {change}.")
    is_whole = len(frames) == len(store) and frames.dataset == store.dataset
    return StoreReader(store if is_whole else frames)


def open_both_directions(
    source: Source, split: Split, cache: Path | None = None, cache_bytes: int = CACHE_BYTES
) -> Store:
    """Return the store with the backward flow of a dataset: its root, or the one beside its files.

    `cache` and `cache_bytes` are as in `Store`. Raises DataError if there is none.
    """
    root = for_stage.open_root_store(source.of(split), cache, cache_bytes)
    reader = choose_vectors(FileReader(source, split)) if root is None else StoreReader(root)
    require_backward_flow(reader)
    assert isinstance(reader, StoreReader)
    return reader.store


@cache
def _say_once(message: str) -> None:
    log.warning(message)


def locate_store(reader: FileReader) -> Path | None:
    """Return the store beside the folder of a local dataset, if there is one."""
    folder = Path(reader.source.root, reader.split.original_name)
    if "://" in reader.source.root or not catalogue.is_dataset(folder):
        return None
    paths = (folder.with_name(folder.name + suffix) for suffix in folders.STORE_SUFFIXES)
    return next((path for path in paths if path.exists()), None)


def _name_store(store: Store) -> str:
    return str(shorten_path(Path(store.url)))


def _open_store(path: Path, reader: FileReader) -> tuple[Store, Source]:
    """Return a store, and the whole dataset of which `reader` reads some or all frames.

    Raises DataError unless the store was packed from the files of `reader` as they are now.
    """
    split = reader.split
    store = Store(str(path))
    dataset = names.open_source(split.original_name, data=Path(reader.source.root))
    whole = dataset.split(split.original_name)
    files = {(frame.img, frame.gt) for video in whole.videos for frame in video.frames}
    is_part = all((f.img, f.gt) in files for video in split.videos for f in video.frames)
    is_read_alike = split.masks in (None, whole.masks) and split.flow in (None, whole.flow)
    if store.dataset != whole.dataset or not (is_part and is_read_alike):
        raise DataError(
            f"{_name_store(store)}: has other frames, masks or flow than {reader.source.file}. "
            "Pack those with vsodpipe pack --out STORE, and name that store."
        )
    fit.check_against_dataset(store)
    return store, dataset


def _select_frames(store: Store, reader: FileReader) -> Store:
    """Return the part of `store` in `reader`. Raises DataError if it lacks a frame or mask."""
    split = reader.split
    command = shell(
        "vsodpipe", "pack", split.original_name, *catalogue.data_option(reader.source.root)
    )
    outdated = DataError(f"{_name_store(store)}: lacks some of the frames or masks. Run: {command}")
    try:
        frames = view.StoreView(store, split, view.locate_frames(store, split))
    except DataError:
        raise outdated from None
    if any(frames.annotated(v) != reader.annotated(v) for v in range(len(split.videos))):
        raise outdated
    return frames


def _find_difference(store: Store, dataset: Source, keys: Collection[str]) -> str:
    """Return how the samples of `store` differ from those of the files; empty if they do not."""
    if change := _describe_pixel_change(store):
        return change
    if "flow" in keys and "flow_picture" not in store.arrays:
        return "it has no copy of the flow images"
    for key in keys:
        array = store.maps.get(key)
        if array is None and is_sparse_key(key):
            return f"it has no {key}"
        if array is not None and array.channels > array.role.channels:
            return f"its {key} images have one channel"
        if array is not None and array.name in added_maps.read_stored_maps(store.attributes):
            return f"its {key} is that of pack --map"
    if fit.find_fault(store, dataset, dataset.split(store.dataset)) is not None:
        return "its flow or its masks are not those of the files"
    return ""


def _describe_pixel_change(store: Store) -> str:
    """Return what packing has done to the frames; empty if they are as in their files."""
    for video in range(len(store.videos)):
        stored = store.stored_size(int(store.offsets[video]))
        if stored != store.size(video):
            return f"pack has resized its frames to {format_size(stored)}"
    compression = store.attributes["compression"]
    return "" if compression in _EXACT_COMPRESSIONS else f"its compression {compression} is lossy"


def _explain_use(store: Store, reader: FileReader) -> str:
    """Return how to read the frames of `reader` from `store`."""
    if reader.split.frames == len(store) and reader.split.weight is None:
        return f"name it: VideoDataset({_name_store(store)!r})"
    return f"write the manifest again, with {_name_store(store)} in place of {store.dataset}."
