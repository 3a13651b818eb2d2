"""Turn what a user names into a manifest. Every command that takes a dataset asks here.

    DAVIS_train, davis, clips     a dataset of the data root, folder or store, or a group of them
    split                         manifests/split.json
    ~/data/cars, ~/DPA            a folder: nested, flat, or in the layout of published code
    s3://bucket/clips.zarr        a store, at a path or URL
    davis.json, train.txt         a manifest or a list

A name in the data root comes before a folder of that name; `./NAME` is always the folder.
"""

import glob
import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.importing import repair
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, UsageError, shell
from vsodpipe.io import images
from vsodpipe.io.text import LIST_SUFFIXES, make_name_key
from vsodpipe.manifest import build, inheritance, mask_reading, subset
from vsodpipe.manifest import txt as manifest_txt
from vsodpipe.manifest.layouts import read as layouts_read
from vsodpipe.manifest.schema import MANIFEST_SUFFIXES, Source
from vsodpipe.resolve import stores
from vsodpipe.resolve.compact import load_manifest
from vsodpipe.runtime import hints
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.containers import detect_container
from vsodpipe.store.reader import Store

MANIFESTS = manifest_commands.MANIFESTS
"""The default folder of manifests, in which a name is looked up last."""

Place = str | os.PathLike[str]


def open_source(
    name: Place | Sequence[Place],
    reporter: Reporter | None = None,
    *,
    data: Path | None = None,
    start: Path | None = None,
    masks_as: str | None = None,
) -> Source:
    """Return the manifest that `name` is, or build one for the data that it names.

    Args:
        name: See the module. Several names are joined.
        reporter: Receives progress and notes; by default nothing is printed.
        data: The data root; by default the configured one.
        start: The folder that relative paths in a txt list start from.
        masks_as: Overrides how masks are read, as `--masks-as`.

    Raises DataError or UsageError for anything else, such as video files.
    """
    reporter = reporter or Reporter(quiet=True)
    root = catalogue.data_root(data)
    if not isinstance(name, (str, os.PathLike)):
        parts = [open_source(n, reporter, data=data, start=start, masks_as=masks_as) for n in name]
        return parts[0] if len(parts) == 1 else subset.join_sources(parts, "joined")
    place = os.fspath(name)
    path = Path(place)
    if is_in_data_root(place, root):
        if catalogue.has_videos(path) and not _is_same_folder(path, root / place):
            reporter.say(f"note: using {place} of {root}; for the folder here, write ./{place}")
        (source,) = open_groups([place], root, reporter, masks_as).values()
        return replace(source, file=_name_for_commands(source, place, root))
    if is_store(place):
        store = stores.open_named_store(place, root)
        if store.dataset != store.attributes["dataset"]:
            packed_as = store.attributes["dataset"]
            reporter.say(
                f"note: {place} was packed as {packed_as}; its name makes it {store.dataset}"
            )
        return _describe_store(store, root, masks_as)
    if "://" in place:
        return mask_reading.override_encoding(load_manifest(place), masks_as)
    _refuse_video_files(place, root)
    if place and path.is_dir():
        manifest = layouts_read.read_layout(path, None, reporter, root, masks_as)
        return Source(manifest, path, manifest.root, is_built=True)
    if path.suffix.lower() in LIST_SUFFIXES:
        manifest = manifest_txt.read_txt_manifest(path, start, root, masks_as, reporter)
        return _mark_selection(Source(manifest, path, manifest.root), path)
    if catalogue.is_bare(place) and not path.is_file() and path.suffix.lower() != ".json":
        path = MANIFESTS / f"{place}.json"
        if not os.path.isfile(path):
            raise catalogue.make_not_found_error(place, root, list_datasets(root))
    check_manifest_exists(str(path), data)
    return mask_reading.override_encoding(load_manifest(path), masks_as)


def find_selection(file: Path) -> Path | None:
    """Return the manifest of the selection that the list `file` was written for, if any."""
    stems = (file.name[:end] for end, sign in enumerate(file.stem) if sign == ".")
    siblings = (file.with_name(f"{stem}.json") for stem in stems)
    return next((s for s in siblings if "made_by" in manifest_commands.read_head(s)), None)


def _mark_selection(source: Source, file: Path) -> Source:
    """Return the list `file` with the marks of the selection that it was written for, if any."""
    sibling = find_selection(file)
    if sibling is None or len(source.names()) > 1:
        return source
    (listed,) = source.manifest.datasets
    selection = load_manifest(sibling).manifest
    lists = build.row_files(selection, file.parent)
    for split in (split for split in selection.datasets if lists.get(split.dataset) == file):
        if [len(v.frames) for v in split.videos] == [len(v.frames) for v in listed.videos]:
            marked = inheritance.copy_marks(split, listed)
            return replace(
                source, manifest=source.manifest.model_copy(update={"datasets": (marked,)})
            )
    return source


def check_manifest_exists(place: str, data: Path | None = None) -> None:
    """Raise DataError, with the command that writes it, if `place` is a missing JSON file."""
    file = Path(place)
    if "://" in place or file.suffix.lower() != ".json" or os.path.lexists(file):
        return
    root = catalogue.data_root(data)
    if is_in_data_root(place, root):  # a dataset may have such a name
        return
    name = file.stem
    if is_in_data_root(name, root):
        options = (*manifest_commands.list_out_option(file.parent), *catalogue.data_option(root))
        remedy = f"Run: {shell('vsodpipe', 'manifest', name, *options)}"
    elif name in card.load_cards(root):
        remedy = f"The {catalogue.make_not_found_error(name, root, list_datasets(root))}"
    else:
        remedy = "Check the path, or write it with vsodpipe manifest."
    raise DataError(f"{file}: no such file. {remedy}")


def locate_store(name: str, data: Path | None = None) -> str:
    """Return the path or URL of the store `name`, which may be a name in the data root."""
    if "://" in name or not catalogue.is_bare(name) or is_store(name) and os.path.exists(name):
        return name
    root = catalogue.data_root(data)
    paths = (root / f"{name.rstrip('/')}{suffix}" for suffix in ("", *folders.STORE_SUFFIXES))
    return next((str(path) for path in paths if path.exists() and is_store(path)), name)


def list_datasets(root: Path) -> dict[str, Path]:
    """Return the folder or store of each dataset of the data root `root`, in natural order."""
    paths = {name: root / name for name in catalogue.present(root)}
    paths |= {name: Path(store.url) for name, store in stores.open_stores(root).items()}
    return {name: paths[name] for name in sorted(paths, key=images.natural_key)}


def is_in_data_root(name: str, root: Path) -> bool:
    """Return whether `name` is a dataset of the data root `root`, or a group of its datasets."""
    if not name or not catalogue.is_bare(name) or name.lower().endswith(MANIFEST_SUFFIXES):
        return False
    name = name.rstrip("/")
    if catalogue.is_dataset(catalogue.in_root(name, root)):
        return True
    cards = card.load_cards(root)
    groups = {make_name_key(catalogue.group_in(cards, d)[0]) for d in catalogue.present(root)}
    return make_name_key(name) in groups or bool(stores.open_stores(root, [name]))


def is_store(place: Place) -> bool:
    """Return whether a path or URL is meant as a store: it has the content or the name of one."""
    url = os.fspath(place)
    if "://" in url and url.partition("?")[0].endswith(MANIFEST_SUFFIXES):  # needs no request
        return False
    return detect_container(url) is not None


def find_store(name: Place, data: Path | None = None) -> Store | None:
    """Open the store that `name` stands for; None if it is anything but a single store.

    Unlike `open_source`, this does not list every frame, and so suits stores of any size.
    """
    place = os.fspath(name)
    root = catalogue.data_root(data)
    if is_in_data_root(place, root):
        is_folder = catalogue.is_dataset(root / place)
        return None if is_folder else stores.open_stores(root, [place]).get(place.rstrip("/"))
    return stores.open_named_store(place, root) if is_store(place) else None


def abbreviate(name: str) -> str:
    """Return a word to name results by: clips for `Clips` and for `datasets/clips.zarr`."""
    if catalogue.is_bare(name) and not os.path.isfile(name) and not is_store(name):
        return name.rstrip("/").lower()
    place = name.partition("?")[0] if "://" in name else os.path.abspath(name)
    return Path(place).name.partition(".")[0].lower()


def open_groups(
    names: Sequence[str], root: Path, reporter: Reporter, masks_as: str | None = None
) -> dict[str, Source]:
    """Return a manifest for each group of the named datasets, such as davis; by default for all.

    `names` are datasets or groups of the data root `root`. Raises UsageError for other names.
    """
    in_root = stores.open_stores(root, names)
    return {
        group: _open_group(group, datasets, in_root, root, reporter, masks_as)
        for group, datasets in build.select_datasets(names, root, reporter, in_root).items()
    }


def _open_group(
    group: str,
    datasets: Sequence[str],
    in_root: Mapping[str, Store],
    root: Path,
    reporter: Reporter,
    masks_as: str | None,
) -> Source:
    parts = []
    for name in datasets:
        if name in in_root:
            parts.append(_describe_store(in_root[name], root, masks_as))
            continue
        try:
            manifest = build.describe_folders(group, [name], root, reporter, masks_as)
        except DataError as error:
            if (changed := repair.plan_repair(root / name)) is None:
                raise
            # such as a link to a mask that was deleted
            remedy = f". Run: {' && '.join(changed.commands)}" if changed.commands else ""
            raise DataError(f"{root / name}: {changed.reason}{remedy}") from error
        parts.append(Source(manifest, root / name, manifest.root))
    source = subset.join_sources(parts, group)
    # relative, so that its hash is the same after the project has moved
    return replace(source, manifest=build.relocate(source, root), file=f"data root {root}")


def _describe_store(store: Store, root: Path, masks_as: str | None) -> Source:
    if masks_as is not None:
        raise UsageError(
            f"--masks-as: the masks in {store.url} were made binary when it was packed. Remove the "
            "option, or pack it again with it."
        )
    return stores.describe_store(store, root)


def _name_for_commands(source: Source, name: str, root: Path) -> Path | str:
    """Return what another command has to be given for the same data, also without --data."""
    paths = list_datasets(root) if catalogue.data_option(root) else {}
    return paths.get(source.names()[0], name) if len(source.names()) == 1 else name


def _is_same_folder(path: Path, other: Path) -> bool:
    return os.path.realpath(path) == os.path.realpath(other)


def _refuse_video_files(place: str, root: Path) -> None:
    """Raise UsageError if `place` is a video file, a glob or a folder of them: they need a pack."""
    path = Path(place)
    is_glob = glob.has_magic(place) and not os.path.exists(place)
    if is_glob:
        files = [Path(match) for match in glob.glob(place, recursive=True)]
    elif place and path.is_dir():
        files = [] if catalogue.is_dataset(path) else folders.list_entries(path)
    else:
        files = [path]
    if not any(file.suffix.lower() in images.VIDEO_SUFFIXES and file.is_file() for file in files):
        return
    name = (files[0].parent if is_glob else path).resolve().stem
    store = root / f"{name}.zarr"
    engine = hints.suggest_options("flow") or ("--engine", "raft_large")
    command = shell("vsodpipe", "pack", place, *engine, "--out", store)
    raise UsageError(
        f"{place}: video files are not a dataset yet. Pack them, with --masks FOLDER if you have "
        f"masks, and then name the store: {command}"
    )
