"""Compare how a dataset's masks are read with the manifests and stores of the same files.

A folder does not know its `MaskReading`: only what is made from the folder records one. So
`require_recorded_reading` stops a command that would read the folder without these options.
"""

import mmap
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.hints import manifest_commands
from vsodpipe.datasets.masks.mask_options import MaskReading
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io.files import shorten_path
from vsodpipe.manifest import schema
from vsodpipe.manifest.source import read_outline, resolve_root
from vsodpipe.provenance.records.store_record import read_metadata
from vsodpipe.resolve import store_names
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import read_mask_reading
from vsodpipe.store import pack_record


def require_recorded_reading(dataset: Dataset, updated: str | Path = "") -> None:
    """Raise DataError if masks are read without the options that a manifest or store has for them.

    A manifest that the user has named is its own record, and so is an `updated` result that exists.
    """
    names = str(dataset.source.file).split(" and ")  # as `join_sources` writes them
    if not dataset.has_local_files or any(name.endswith(".json") for name in names):
        return
    if mask := next((f.gt for video in dataset.videos for f in video.frames if f.gt), None):
        check_mask_file(Path(dataset.locate_file(mask)), dataset.split.chosen_reading, updated)


def check_mask_file(mask: Path, reading: MaskReading, updated: str | Path) -> None:
    """Do the same for the dataset that has the file `mask`, and is read with `reading`."""
    if reading.reading_arguments or os.path.exists(updated):
        return
    mask_folder = mask.parent.resolve()
    for path, name, other in (*_list_manifests(mask_folder), *_list_stores(mask_folder)):
        if not other.reads_like(reading):
            raise DataError(
                f"{name}: its masks are read {other.describe()} in {shorten_path(path)}, but the "
                f"folder records no options. Name {shorten_path(path)} instead, or give the "
                "options for its masks."
            )


def read_chosen_manifests(folder: Path) -> Iterator[tuple[Path, schema.Outline]]:
    """Yield the readable manifests of files in `folder` that have options for masks."""
    for file in sorted(folder.glob("*.json")):
        head = manifest_commands.read_head(file)
        if head and "store" not in head:
            with suppress(DataError, OSError):
                if _may_have_reading(file):
                    yield file, read_outline(file)


def _may_have_reading(file: Path) -> bool:
    """Return False if a manifest surely has none. This takes a hundredth of the time to parse."""
    with open(file, "rb") as stream, mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return any(data.find(text) >= 0 for text in (b'"reading"', b" classes="))


def _list_manifests(mask_folder: Path) -> Iterator[tuple[Path, str, MaskReading]]:
    """Yield file, dataset and reading of such manifests that list masks in `mask_folder`."""
    for file, manifest in read_chosen_manifests(manifest_commands.MANIFESTS):
        for split in manifest.datasets:
            root = resolve_root(split.root or manifest.root, file)
            if split.store or not mask_folder.is_relative_to(root):
                continue
            prefix = f"{mask_folder.relative_to(root).as_posix()}/"
            videos = (video for video in split.videos if isinstance(video, schema.Video))
            if any(str(frame.gt).startswith(prefix) for v in videos for frame in v.frames):
                yield file, split.original_name, split.chosen_reading


def _list_stores(mask_folder: Path) -> Iterator[tuple[Path, str, MaskReading]]:
    """Yield the same for the stores that users have packed beside the dataset, or here."""
    if any((folder / record_files.UNPACKED_STORE).is_file() for folder in mask_folder.parents):
        return  # these masks are the result of a store's reading, and not its source
    paths = [p for p in folders.list_entries(Path()) if p.suffix in folders.STORE_SUFFIXES]
    paths += (
        Path(f"{p}{suffix}") for p in mask_folder.parents for suffix in folders.STORE_SUFFIXES
    )
    for path in paths:
        if not os.path.exists(path) or store_names.is_sized(str(path)):
            continue
        with suppress(DataError, KeyError, TypeError):  # the commands that read it report damage
            metadata = read_metadata(str(path)) or {}
            has_own_masks = pack_record.read_record(metadata).has_files("gt")
            if has_own_masks and metadata["dataset"] in mask_folder.parts:
                yield path, metadata["dataset"], read_mask_reading(metadata)


def explain_other_reading(dataset: Dataset) -> str | None:
    """Return a reason if the manifest that a selection is made from reads masks differently now."""
    split, file = dataset.split, dataset.source.local_file
    arguments = dataset.source.manifest.arguments
    if file is None or arguments is None or not (dataset.has_local_files and split.masks):
        return None
    given = arguments.reading
    for input_file in arguments.list_input_manifests():
        if os.path.realpath(input_file) == os.path.realpath(file):
            continue
        if not input_file.is_file() or not _may_have_reading(input_file):
            continue
        for listed in read_outline(input_file).datasets:
            reading = listed.chosen_reading
            is_origin = listed.original_name == split.original_name and reading.reading
            if is_origin and not given.complete_from(reading).reads_like(split.chosen_reading):
                return f"{input_file} now reads the masks of {listed.dataset} {reading.describe()}"
    return None
