"""Choosing a store that matches the files of a dataset."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue, flow_hints
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io import derived
from vsodpipe.io.files import shorten_path
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest import current
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.pack import parts
from vsodpipe.pack.settings import PackSettings
from vsodpipe.pack.sources import originals
from vsodpipe.pack.sources.settings import has_computed_flow, parse_settings
from vsodpipe.resolve.store_inputs import has_vector_files
from vsodpipe.store import schema, view
from vsodpipe.store.reader import CACHE_BYTES, Store


def choose_store(
    source: Source, split: Split, cache: Path | None = None, cache_bytes: int = CACHE_BYTES
) -> Store:
    """Return the store that `vsodpipe pack` wrote beside a dataset, NAME.zarr or NAME.h5.

    A selection or split without a valid store of its own gets its frames in that of the whole.
    `cache` and `cache_bytes` are as in `Store`. Raises DataError if there is no valid store, if the
    files have changed since, or if both stores are valid but were packed with different options.
    """
    try:
        return _choose_own_store(source, split, cache, cache_bytes)
    except DataError:
        whole = parts.find_whole(source, split) if parts.is_part(source, split) else None
        if whole is not None:
            with suppress(DataError):  # the remedy for the part packs fewer frames
                return view.select_frames(_choose_own_store(*whole, cache, cache_bytes), split)
        raise


def _choose_own_store(source: Source, split: Split, cache: Path | None, cache_bytes: int) -> Store:
    own_name = parts.name_store(source, split)
    names = dict.fromkeys([own_name, split.dataset])  # earlier versions had one for parts, too
    urls = [f"{source.root}/{name}{suffix}" for name in names for suffix in (".zarr", ".h5")]
    existing = [url for url in urls if "://" not in url and Path(url).exists()]
    if not existing and "://" not in source.root:
        command = shell("vsodpipe", "pack", source.file)
        raise DataError(f"{urls[0]}: no such store. Run: {command}")
    stores = [Store(url, cache, cache_bytes) for url in existing or urls[:1]]
    faults = [find_fault(store, source, split) for store in stores]
    fitting = [store for store, fault in zip(stores, faults, strict=True) if fault is None]
    if not fitting:
        # a manifest may set how masks are read, which packing by name would detect anew
        is_own = own_name != split.dataset or "reading of masks" in str(faults[0])
        command = _format_pack_command(stores[0], source, source.file if is_own else split.dataset)
        raise DataError(f"{stores[0].url}: {faults[0]}. Run: {command}")
    if len({replace(read_options(store), container="zarr") for store in fitting}) > 1:
        raise DataError(
            f"{fitting[0].url} and {fitting[1].url} hold the same frames, packed with different "
            "options. Delete the one that you do not need."
        )
    return fitting[0]


def find_fault(store: Store, source: Source, split: Split) -> str | None:
    """Return how a store differs from the files, None if it fits or the files are not here."""
    names = {video.name: [frame.name for frame in video.frames] for video in split.videos}
    if (
        store.dataset != split.dataset
        or _has_other_flow_images(store, split)
        or store.videos != list(names)
        or any(store.frames(n) != frames for n, frames in enumerate(names.values()))
    ):
        return f"holds other frames or another flow than {source.file}"
    if any(set(video.cuts or ()) - set(store.cuts(n)) for n, video in enumerate(split.videos)):
        return f"lacks cuts that {source.file} has"
    if ("://" in source.root and source.store is None) or not current.has_local_files(
        source, split
    ):
        return None
    return originals.describe_changes(store, source, split)


def _has_other_flow_images(store: Store, split: Split) -> bool:
    """Return whether the flow images of a store, stored or rendered, are not those of `split`."""
    stored = store.attributes.get("flow") or {}
    if store.name_source("flow_picture") == "flow" and split.flow is not None:
        is_same_colour = stored.get("colour", "frame") == split.flow.get("colour", "frame")
        return not (is_same_colour and schema.is_same_flow(split.flow, stored))
    listed = (split.flow or {}).get("fingerprint")
    return "flow_picture" in store.arrays and stored.get("fingerprint") != listed


def check_against_dataset(store: Store) -> None:
    """Raise DataError if a store no longer matches the dataset beside it.

    Only frames that the store holds are compared: it may have been packed from a part. A store that
    came without its files, is the copy of another, or is at a URL, is not checked.
    """
    root = Path(store.url).parent
    if not originals.has_dataset_in(store, root):
        return
    try:
        videos = {video.name: video for video in catalogue.find(store.dataset, root).videos}
    except DataError:  # the frames were deleted once they were packed
        return
    record = originals.read_record(store)
    groups: dict[str, dict[str, Path]] = {}
    for number, name in enumerate(store.videos):
        if name in videos:
            by_name = {frame.name: frame for frame in videos[name].frames}
            frames = [by_name.get(frame) for frame in store.frames(number)]
            for position, frame in enumerate(frames):
                for kind, path in frame.files().items() if frame else ():
                    groups.setdefault(f"{name}/{kind}", {})[str(position)] = path
    packed = {name: files for name, files in groups.items() if name in record.inputs}
    current_contents = dict(zip(packed, compute_fingerprints(list(packed.values())), strict=True))
    packed_contents = {name: record.inputs[name] for name in packed}
    changed = derived.list_changed_keys(packed_contents, current_contents)
    if changed:
        remedy = originals.format_update(store, root)
        raise DataError(f"{store.url}: was packed before these changed: {few(changed)}. {remedy}")


def read_options(store: Store) -> PackSettings:
    """Return the options that a store was packed with."""
    return parse_settings(store.attributes, store.url)


def _format_pack_command(store: Store, source: Source, name: str | Path) -> str:
    """Return the command that packs a dataset or manifest again; the store keeps its settings."""
    container = ["--format", "hdf5"] if store.container == "hdf5" else []
    return shell(
        "vsodpipe", "pack", name, "--force", *container, *catalogue.data_option(source.root)
    )


def propose_vectors(source: Source, split: Split, record: Mapping[str, Any] | None = None) -> str:
    """Return a sentence on how image files get a store with flow vectors.

    That is the store of their whole dataset, which also serves its selections and splits. Vectors
    that are missing are computed as the flow `record` says, else like the flow in the data root.
    """
    source = source.of(split)
    root = Path(source.root)
    name = split.original_name
    if "://" in source.root or not (root / name).is_dir():
        return "For vectors, pack its videos with --engine, such as dis or raft_large."
    data = catalogue.data_option(root)
    options = []
    if (root / f"{name}.zarr").exists():
        options = ["--force"]
    elif (root / f"{name}.h5").exists():
        options = ["--format", "hdf5", "--force"]
    commands = [shell("vsodpipe", "pack", name, "--flow", "both", *options, *data)]
    if not has_vector_files(split, source.root):
        settings = (
            flow_hints.read_options(record) if record else flow_hints.propose_settings(name, root)
        )
        formats = flow_hints.format_settings(settings | {"format": "vectors"})
        commands.insert(0, shell("vsodpipe", "flow", name, *formats, *data))
    return f"For vectors, run: {' && '.join(commands)}"


def propose_backward_flow(source: Source, split: Split) -> str:
    """Return a sentence on how a dataset gets a store with backward flow."""
    source = source.of(split)
    name = split.original_name
    url = source.store[0] if source.store else f"{source.root}/{name}.zarr"
    path = Path(f"{name}.zarr" if "://" in url else url)
    root = path.parent
    words: list[object] = ["VIDEOS"]
    if catalogue.is_dataset(root / name):
        words = [name, *catalogue.data_option(root)]
    if "://" not in url and _is_decoded_with_flow(path):  # it keeps its engine and other settings
        words.append("--force")
    else:
        defaults = flow_hints.ENGINE_OPTIONS
        settings = {"engine": defaults["engine"], **flow_hints.propose_settings(name, root)}
        words += flow_hints.format_settings({k: v for k, v in settings.items() if k in defaults})
        if path.exists():
            path = root / f"{name}.both.zarr"
    command = shell("vsodpipe", "pack", *words, "--direction", "both", "--out", shorten_path(path))
    return f"Pack a store with it, and name that store: {command}"


def _is_decoded_with_flow(path: Path) -> bool:
    with suppress(DataError):
        return path.is_dir() and has_computed_flow(Store(str(path)).attributes)
    return False
