"""Choosing a store that matches the files of a dataset."""

from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, few, shell
from vsodpipe.io import derived
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.manifest import current
from vsodpipe.manifest.schema import KINDS, Source, Split
from vsodpipe.pack.settings import FLOW_WORDS, PackSettings, format_size, parse_settings
from vsodpipe.pack.sources.files import FileSource, list_inputs
from vsodpipe.store import bounded_flow, schema
from vsodpipe.store.reader import CACHE_BYTES, Store


def choose_store(
    source: Source, split: Split, cache: Path | None = None, cache_bytes: int = CACHE_BYTES
) -> Store:
    """Return the store that `vsodpipe pack` wrote beside a dataset, NAME.zarr or NAME.h5.

    `cache` and `cache_bytes` are as in `Store`. Raises DataError if there is no valid store, if the
    files have changed since, or if both stores are valid but were packed with different options.
    """
    urls = [f"{source.root}/{split.dataset}{suffix}" for suffix in (".zarr", ".h5")]
    existing = [url for url in urls if "://" not in url and Path(url).exists()]
    stores = [Store(url, cache, cache_bytes) for url in existing or urls[:1]]
    faults = [find_fault(store, source, split) for store in stores]
    fitting = [store for store, fault in zip(stores, faults, strict=True) if fault is None]
    if not fitting:
        # a manifest may set how masks are read, which packing by name would detect anew
        name = str(source.file) if "reading of masks" in str(faults[0]) else split.dataset
        command = _format_pack_command(stores[0], source.root, name)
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
    if ("://" in source.root and source.store is None) or not current.has_local_files(
        source, split
    ):
        return None
    record = _read_record(store)
    options = read_options(store)
    if options.source == "videos":
        return f"was packed from decoded videos, not from the files of {source.file}"
    deleted: tuple[str, ...] = ()
    try:
        videos = FileSource(split, source.root, options).videos
    except DataError:  # raw flow is large, and often deleted after packing
        if options.flow == "picture":
            raise
        videos = FileSource(split, source.root, replace(options, flow="picture")).videos
        deleted = ("/flow", "/flow (u, v)")
    changed = derived.list_changed_keys(record.inputs, list_inputs(videos))
    changed = [name for name in changed if not name.endswith(deleted)]
    return f"these files have changed since packing: {few(changed)}" if changed else None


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
    came without its files, or is at a URL, is not checked.
    """
    root = Path(store.url).parent
    if "://" in store.url or not (root / store.dataset).is_dir():
        return
    try:
        videos = {video.name: video for video in catalogue.find(store.dataset, root).videos}
    except DataError:  # the frames were deleted once they were packed
        return
    record = _read_record(store)
    groups: dict[str, dict[str, Path]] = {}
    for number, name in enumerate(store.videos):
        if name in videos:
            by_name = {frame.name: frame for frame in videos[name].frames}
            frames = [by_name.get(frame) for frame in store.frames(number)]
            for key in KINDS:
                paths = {str(n): getattr(frame, key, None) for n, frame in enumerate(frames)}
                groups[f"{name}/{key}"] = {n: path for n, path in paths.items() if path}
    packed = {name: files for name, files in groups.items() if files and name in record.inputs}
    current_contents = dict(zip(packed, compute_fingerprints(list(packed.values())), strict=True))
    packed_contents = {name: record.inputs[name] for name in packed}
    changed = derived.list_changed_keys(packed_contents, current_contents)
    if changed:
        remedy = f"Run: {_format_pack_command(store, str(root), store.dataset)}"
        if "engine" in record.settings:  # only the user knows all options of that command
            remedy = "Run the vsodpipe pack command that made it again."
        raise DataError(f"{store.url}: was packed before these changed: {few(changed)}. {remedy}")


def read_options(store: Store) -> PackSettings:
    """Return the options that a store was packed with."""
    return parse_settings(store.attributes, store.url)


def _read_record(store: Store) -> derived.Record:
    remedy = f"Run: {shell('vsodpipe', 'pack', store.dataset, '--force')}"
    return derived.parse_record(store.attributes.get("packed_from"), store.url, remedy)


def _format_pack_command(store: Store, root: str, name: str) -> str:
    """Return the command that packs a dataset or manifest again with the same options."""
    options = read_options(store)
    defaults = PackSettings()
    words = ["vsodpipe", "pack", name, "--force"]
    if options.size != defaults.size:
        words += ["--size", format_size(options.size)]
    for option, key in (("--compression", "compression"), ("--format", "container")):
        if getattr(options, key) != getattr(defaults, key):
            words += [option, getattr(options, key)]
    if options.flow != defaults.flow or options.compression == "video":
        words += ["--flow", FLOW_WORDS[options.flow]]
    if options.has_vectors and options.flow_error not in (None, bounded_flow.DEFAULT_ERROR):
        words += ["--flow-error", str(options.flow_error)]
    return shell(*words, *catalogue.data_option(root))
