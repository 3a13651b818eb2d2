"""Write the folder of an imported dataset.

    DATASET/VIDEO/RGB/     links to the frames
    DATASET/VIDEO/GT/      masks, white on black; maps, such as depth, have further folders

Importers call `import_video` for each video. Three context managers guard that: `lock_data_root`
the whole command, `mark_unfinished` a dataset, and `leftovers.drop_leftovers` a video. A `rule`
says how source masks are read (`mask_rules`), and `target` is the folder of one video.
"""

import shutil
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from vsodpipe import arrays, record_files
from vsodpipe.datasets import array_files, given_flow
from vsodpipe.datasets.importing import leftovers, mask_rules
from vsodpipe.datasets.importing.import_types import ImportFrame
from vsodpipe.datasets.importing.label_folders import (
    MAP_INPUT,
    LabelFolders,
    is_file_or_link_to,
)
from vsodpipe.datasets.importing.mask_writer import import_masks, remove_masks
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError
from vsodpipe.io import derived, replacement
from vsodpipe.io.files import link_or_copy, remove, remove_atomically, use_partial_path
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints
from vsodpipe.runtime import locks
from vsodpipe.runtime.progress import Reporter


@contextmanager
def lock_data_root(root: Path, reporter: Reporter) -> Iterator[None]:
    """Lock the data root against other imports during the block; creates it if necessary."""
    is_new = not root.exists()
    root.mkdir(parents=True, exist_ok=True)
    try:
        with locks.hold_lock(root, reporter.say):
            yield
    except BaseException:
        with suppress(OSError):
            if is_new:
                root.rmdir()
        raise


def is_finished(folder: Path) -> bool:
    """Return whether the dataset in `folder` exists, and no import of it was interrupted."""
    return folder.is_dir() and not (folder / record_files.UNFINISHED_IMPORT).exists()


@contextmanager
def mark_unfinished(folder: Path, force: bool) -> Iterator[None]:
    """Mark the dataset in `folder` as unfinished while the `with` block runs.

    After an error, the mark stays unless the dataset has the same entries as before. With `force`,
    existing videos may have been overwritten, so the mark of such a dataset always stays.
    """
    marker = folder / record_files.UNFINISHED_IMPORT
    names_before = {path.name for path in folders.list_entries(folder)}
    was_marked = marker.exists()
    folder.mkdir(parents=True, exist_ok=True)
    marker.touch()
    try:
        yield
    except BaseException:
        for path in folder.iterdir():
            with suppress(OSError):  # only empty folders can go
                path.rmdir()
        names_after = {path.name for path in folders.list_entries(folder)}
        if names_after == names_before and not was_marked and not (force and names_before):
            marker.unlink()
            with suppress(OSError):
                folder.rmdir()
        raise
    marker.unlink()


def import_video(
    rule: mask_rules.Rule, target: Path, frames: Sequence[ImportFrame], labels: LabelFolders
) -> bool:
    """Write the folders of a video: `target`/GT and those of its maps if it has any, then RGB.

    Complete folders made from the same files are kept, except under `--force`. Raises DataError for
    a mask that is damaged or has another size than its frame. Returns whether object masks overlap.
    """
    has_overlap = import_masks(rule, target, frames, labels)
    import_maps(target, frames, labels)
    # frames last: without RGB, the folder does not count as a video
    _link_frames(target / "RGB", index_images_by_name(frames), labels)
    return has_overlap


def index_images_by_name(frames: Sequence[ImportFrame]) -> dict[str, Path]:
    """Return the images of `frames` by their file names in the dataset."""
    return {frame.stem + frame.img.suffix: frame.img for frame in frames}


def import_maps(target: Path, frames: Sequence[ImportFrame], labels: LabelFolders) -> None:
    """Copy the maps of `frames` into a folder of `target` for each kind. Other maps are kept."""
    files_of: dict[str, dict[str, Path]] = {}
    for frame in frames:
        for kind, file in frame.maps.items():
            files_of.setdefault(kind, {})[f"{frame.stem}{file.suffix}"] = file
    for kind, files in files_of.items():
        if kind in given_flow.KEYS:
            _link_flow(target / f"FLOW{given_flow.FOLDER_SUFFIXES[kind]}", files, labels)
            continue
        array = arrays.get_file_array(kind)
        _write_map(target / array.folder, files, labels, array)
        # Delete an earlier import of the same map in another role, as `edge.mask`.
        for existing_kind, folder in folders.list_map_folders(target):
            if existing_kind != kind and arrays.get_file_array(existing_kind).key == array.key:
                labels.drop_folder(folder)


def drop_labels(target: Path, keys: Collection[str], labels: LabelFolders) -> None:
    """Take the masks (`gt`) and the maps with these `keys` out of a video. Computed flow stays."""
    if "gt" in keys:
        remove_masks(target, labels)
    for key in given_flow.FOLDER_SUFFIXES.keys() & keys:
        folder = target / f"FLOW{given_flow.FOLDER_SUFFIXES[key]}"
        if not (folder / record_files.FLOW).is_file():
            labels.drop_folder(folder)
    for kind, folder in folders.list_map_folders(target) if keys else ():
        if (array := arrays.get_file_array(kind)).key in keys and array.origin == "files":
            labels.drop_folder(folder)


def _link_flow(folder: Path, files: Mapping[str, Path], labels: LabelFolders) -> None:
    """Fill a folder with links to given flow, which is then read like any other program's."""
    if (folder / record_files.FLOW).is_file():
        if not labels.force:
            raise UsageError(f"{folder}: has the flow of an engine. To replace it, add --force.")
        leftovers.release_folder(folder, labels.keeper)
        remove_atomically(folder)
    _write_map(folder, files, labels)


def _write_map(
    folder: Path, files: Mapping[str, Path], labels: LabelFolders, array: arrays.Array | None = None
) -> None:
    """Fill the folder of a map, given new name -> file.

    The files of an `array` are copied or converted. Those of flow, which is large, are linked.
    """

    def fingerprint_inputs() -> dict[str, str]:
        fingerprints = compute_fingerprints({"0": file} for file in files.values())
        return {MAP_INPUT: folder.name, **dict(zip(files, fingerprints, strict=True))}

    def is_whole(_: derived.Record) -> bool:
        converted = {file.stem for file in folders.list_images(folder) if not file.is_symlink()}
        return all(
            Path(name).stem in converted
            or (array is None and is_file_or_link_to(folder / name, source))
            for name, source in files.items()
        )

    record = derived.Record("vsodpipe import", {}, fingerprint_inputs())
    with labels.build_folder(folder, record, fingerprint_inputs, is_whole, is_quiet=True) as draft:
        if draft is None:
            return
        for name, file in files.items():
            is_numpy = file.suffix.lower() == array_files.NUMPY_SUFFIX
            if array is None:
                link_or_copy(file, draft / name, relative=True)
            elif is_numpy or array_files.needs_scaling(array, file):
                suffix, data = array_files.encode_array(array, array_files.read_array(array, file))
                (draft / name).with_suffix(suffix).write_bytes(data)
            else:
                shutil.copyfile(file, draft / name)


def _link_frames(folder: Path, files: Mapping[str, Path], labels: LabelFolders) -> None:
    """Fill the folder of the frames with links, given new name -> image."""
    replacement.recover_folder(folder)
    if has_exact_files(folder, files) and not labels.force:
        return
    with use_partial_path(folder) as draft:
        remove(draft)
        draft.mkdir()
        for name, file in files.items():
            link_or_copy(file, draft / name, relative=True)
        describe_old = partial(leftovers.describe_frames, folder)
        replacement.replace_folder(
            draft, folder, record_files.DECODED_FRAMES, describe_old, labels.keeper
        )


def has_exact_files(folder: Path, files: Mapping[str, Path]) -> bool:
    """Return whether the images in `folder` are exactly `files`, each as a link or a copy."""
    if not folder.is_dir() or {path.name for path in folders.list_images(folder)} != files.keys():
        return False
    source_by_file = {folder / name: source for name, source in files.items()}
    copies = {file: source for file, source in source_by_file.items() if not file.is_symlink()}
    are_present = all(is_file_or_link_to(file, source) for file, source in source_by_file.items())
    return are_present and compute_digests([*copies]) == compute_digests([*copies.values()])
