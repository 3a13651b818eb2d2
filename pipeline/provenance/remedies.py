"""The commands that give a dataset the store that it needs."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.errors import DataError, shell, use_slashes
from vsodpipe.io.files import shorten_location, shorten_path
from vsodpipe.manifest import inheritance
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.provenance.pack_options import PackOptions
from vsodpipe.provenance.records.store_record import has_computed_flow, read_attributes
from vsodpipe.resolve import store_names
from vsodpipe.resolve.choice import Candidate, Choice
from vsodpipe.resolve.differences import Difference, Kind, is_decoded
from vsodpipe.resolve.store_inputs import has_vector_files, list_removed_videos
from vsodpipe.store import filesystem, schema
from vsodpipe.store.reader import Store


def _make_options(name: object, root: str | Path, **options: Any) -> PackOptions:
    data = shorten_path(Path(root)) if catalogue.data_option(root) else None
    return PackOptions(use_slashes(str(name)), data=data, **options)


def format_update(
    store: Store,
    differences: Sequence[Difference],
    name: object,
    root: str | Path,
    usual: str,
    masks: str | None = None,
) -> str:
    """Return the command that rids a store of `differences`; it keeps its settings.

    `name` is what it is packed from, in the data `root`. `usual` is its name without `--out`.
    """
    kinds = {difference.kind for difference in differences}
    is_usual = Path(store.url).with_suffix("").resolve() == Path(root, usual).resolve()
    options = _make_options(
        name,
        root,
        container="hdf5" if store.container == "hdf5" else "zarr",
        out=None if is_usual or "://" in store.url else shorten_location(store.url),
        masks=masks,
        remove=[name for own in differences if own.kind is Kind.MORE_FRAMES for name in own.names],
        force=Kind.OTHER_FILES in kinds and not is_decoded(store),  # it may lose an array
    )
    return options.format_command()


def explain_refusal(refused: Candidate, source: Source, split: Split) -> str:
    """Return why a store does not serve a dataset, and what mends that."""
    source = source.of(split)
    first = refused.differences[0]
    store = refused.store
    if store is None:
        return str(first)
    stem = Path(store.url).stem
    is_of_folder = stem == split.original_name and catalogue.is_dataset(Path(source.root, stem))
    has_own_content = is_decoded(store) and (
        first.kind in (Kind.DECODED, Kind.OTHER_MASKS) or inheritance.ATTRIBUTE in store.attributes
    )
    if first.kind is Kind.TWIN:
        remedy = "Delete the one that you do not need."
    elif first == Difference(Kind.LACKS, ("flow",)):
        remedy = propose_vectors(source, split)
    elif has_own_content and first.kind is not Kind.CHANGED_FILES:
        remedy = f"To read it, name it in place of {split.dataset}."
    # a manifest may set how masks are read, which packing by name would detect anew
    elif is_of_folder and Kind.OTHER_READING not in refused.kinds:
        # whatever `split` has of it, the store gets the whole folder
        bad: dict[str, str] = {}
        videos = catalogue.find(stem, Path(source.root), faults=bad).videos
        gone = list_removed_videos(store, {*bad, *(video.name for video in videos)})
        others = (own for own in refused.differences if own.kind is not Kind.MORE_FRAMES)
        differences = [*others, Difference(Kind.MORE_FRAMES, gone)]
        remedy = f"Run: {format_update(store, differences, stem, source.root, stem)}"
    else:
        remedy = f"Run: {format_update(store, refused.differences, source.file, source.root, stem)}"
    return f"{shorten_location(store.url)}: {first}. {remedy}"


def require_store(choice: Choice, source: Source, split: Split) -> Store:
    """Return the chosen store of a dataset. Raises DataError with a remedy if there is none."""
    if choice.store is not None:
        return choice.store
    if choice.refused:
        raise DataError(explain_refusal(choice.refused[0], source, split))
    url = shorten_location(f"{store_names.locate_stem(source.of(split), split)}.zarr")
    command = PackOptions(use_slashes(str(source.file))).format_command()
    raise DataError(f"{url}: no such store. Run: {command}")


def propose_vectors(source: Source, split: Split, record: Mapping[str, Any] | None = None) -> str:
    """Return a sentence on how image files get a store with flow vectors.

    That is the store of their whole dataset, which also serves its selections and splits. Vectors
    that are missing are computed as the flow `record` says, else like the flow in the data root.
    """
    source = source.of(split)
    root = Path(source.root)
    name = split.original_name
    if "://" in source.root or not (root / name).is_dir():
        remedy = "For vectors, pack its videos with --engine, such as dis or raft_large."
        if source.store:
            arguments = schema.WITH_VECTORS if split.flow else schema.WITH_FLOW
            return filesystem.open_store(*source.store).choose_remedy(remedy, arguments)
        return remedy
    options = _make_options(name, root, flow="both")
    if (root / f"{name}.zarr").exists():
        options = replace(options, force=True)
    elif (root / f"{name}.h5").exists():
        options = replace(options, container="hdf5", force=True)
    commands = [options.format_command()]
    if not has_vector_files(split, source.root):
        settings = (
            flow_hints.read_options(record) if record else flow_hints.propose_settings(name, root)
        )
        formats = flow_hints.format_settings(settings | {"format": "vectors"})
        commands.insert(0, shell("vsodpipe", "flow", name, *formats, *catalogue.data_option(root)))
    return f"For vectors, run: {' && '.join(commands)}"


def explain_missing_backward_flow(source: Source, split: Split) -> str:
    """Return that a dataset has no backward flow, and how it gets a store with that."""
    source = source.of(split)
    if source.store and (store := filesystem.open_store(*source.store)).is_from_arrays:
        remedy = store.choose_remedy("", schema.WITH_BACKWARD_FLOW)
        return f"{split.dataset}: has no backward flow. {remedy}"
    name = split.original_name
    url = source.store[0] if source.store else f"{source.root}/{name}.zarr"
    path = Path(f"{name}.zarr" if "://" in url else url)
    root = path.parent
    has_folder = catalogue.is_dataset(root / name)
    options = _make_options(name, root) if has_folder else PackOptions("VIDEOS")
    attributes = read_attributes(url) if "://" not in url and path.is_dir() else None
    if attributes and has_computed_flow(attributes):  # it keeps its engine and other settings
        options = replace(options, force=True)
    else:
        defaults = flow_hints.ENGINE_OPTIONS
        settings = {"engine": defaults["engine"], **flow_hints.propose_settings(name, root)}
        options = replace(options, **{k: v for k, v in settings.items() if k in defaults})
        if path.exists():
            path = root / f"{name}.both.zarr"
    command = options.format_command(direction="both", out=shorten_path(path))
    remedy = f"Pack a store with it, and name that store: {command}"
    return f"{split.dataset}: has no backward flow. {remedy}"
