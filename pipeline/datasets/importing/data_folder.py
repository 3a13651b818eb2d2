"""Write the folder of an imported dataset.

    DATASET/VIDEO/RGB/     links to the frames
    DATASET/VIDEO/GT/      masks, white on black; maps, such as depth, have further folders

Importers call `import_video` for each video. Three context managers guard that: `lock_data_root`
the whole command, `mark_unfinished` a dataset, and `drop_leftovers` a video. A `rule` says how
source masks are read (`mask_rules`), and `target` is the folder of one video.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from vsodpipe import arrays, record_files
from vsodpipe.datasets import array_files, given_flow
from vsodpipe.datasets.importing import mask_rules
from vsodpipe.datasets.importing.import_record import list_videos_with_flow
from vsodpipe.datasets.importing.import_types import ImportFrame
from vsodpipe.datasets.importing.mask_writer import import_masks, is_file_or_link_to
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import UsageError, counted
from vsodpipe.io.files import (
    link_or_copy,
    read_bytes,
    remove_atomically,
    replace_atomically,
    write_bytes,
)
from vsodpipe.io.fingerprints import compute_digests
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
    rule: mask_rules.Rule,
    target: Path,
    frames: Sequence[ImportFrame],
    force: bool,
    say: Callable[[str], None],
) -> bool:
    """Write the folders of a video: `target`/GT and those of its maps if it has any, then RGB.

    Complete folders made from the same files are kept unless `force`. Raises DataError for a mask
    that is damaged or has another size than its frame. Returns whether object masks overlap.
    """
    has_overlap = import_masks(rule, target, frames, force, say)
    import_maps(target, frames, force)
    # frames last: without RGB, the folder does not count as a video
    _link_files(arrays.TABLE["img"], target, index_images_by_name(frames), force)
    return has_overlap


def index_images_by_name(frames: Sequence[ImportFrame]) -> dict[str, Path]:
    """Return the images of `frames` by their file names in the dataset."""
    return {frame.stem + frame.img.suffix: frame.img for frame in frames}


@contextmanager
def drop_leftovers(target: Path, say: Callable[[str], None]) -> Iterator[None]:
    """Delete stale files of the video in `target`, after the block has rewritten the video.

    Broken links to masks and maps are stale. If the video has lost frames, so are the masks and
    maps of these frames, and all computed flow.
    """
    old_frames = _list_frame_names(target)
    yield
    if not old_frames:
        return
    lost_frames = old_frames - _list_frame_names(target)
    for folder in folders.list_entries(target):
        if lost_frames and (folder / record_files.FLOW).is_file():
            if folder.name == "FLOW":  # keep the record of how the deleted flow was computed
                record = read_bytes(folder / record_files.FLOW)
                write_bytes(target.parent / record_files.DELETED_FLOW, record)
            remove_atomically(folder)
            say(f"{folder}: deleted, because the video has lost frames.")
        elif folders.guess_kind(folder) not in (None, "img", "flow"):
            files = folders.list_images(folder)
            stale_files = [file for file in files if file.stem in lost_frames or not file.exists()]
            if stale_files:
                for path in [folder] if stale_files == files else stale_files:
                    remove_atomically(path)
                count = counted(len(stale_files), "file")
                say(f"{folder}: deleted {count} whose frame or source is gone.")


def _list_frame_names(target: Path) -> set[str]:
    return {file.stem for file in folders.list_images(target / "RGB")}


def import_maps(target: Path, frames: Sequence[ImportFrame], force: bool) -> None:
    """Link the maps of `frames` into a folder of `target` for each kind. Other maps are kept."""
    files_of: dict[str, dict[str, Path]] = {}
    for frame in frames:
        for kind, file in frame.maps.items():
            files_of.setdefault(kind, {})[f"{frame.stem}{file.suffix}"] = file
    if force:  # given flow that is not named again is dropped, so that an engine can follow it
        for key in given_flow.FOLDER_SUFFIXES.keys() - files_of.keys():
            folder = target / f"FLOW{given_flow.FOLDER_SUFFIXES[key]}"
            is_given = "flow" in files_of or target.name in list_videos_with_flow(target.parent)
            if is_given and all(file.is_symlink() for file in folders.list_entries(folder)):
                remove_atomically(folder)
    for kind, files in files_of.items():
        if kind in given_flow.KEYS:
            _link_flow(target / f"FLOW{given_flow.FOLDER_SUFFIXES[kind]}", files, force)
            continue
        array = arrays.get_file_array(kind)
        _link_files(array, target, files, force)
        # Delete an earlier import of the same map in another role, as `edge.mask`.
        for existing_kind, folder in folders.list_map_folders(target):
            if existing_kind != kind and arrays.get_file_array(existing_kind).key == array.key:
                remove_atomically(folder)


def _link_flow(folder: Path, files: Mapping[str, Path], force: bool) -> None:
    """Fill a folder with links to given flow, which is then read like any other program's."""
    if (folder / record_files.FLOW).is_file() and not force:
        raise UsageError(f"{folder}: has the flow of an engine. To replace it, add --force.")
    if force or not has_exact_files(folder, files):
        with replace_atomically(folder) as draft:
            draft.mkdir()
            for name, file in files.items():
                link_or_copy(file, draft / name, relative=True)


def _link_files(array: arrays.Array, target: Path, files: Mapping[str, Path], force: bool) -> None:
    """Fill an array's folder with links, given new name -> file.

    NumPy files and float depth are converted.
    """
    if force or not has_exact_files(target / array.folder, files):
        with replace_atomically(target / array.folder) as draft:
            draft.mkdir()
            for name, file in files.items():
                is_numpy = file.suffix.lower() == array_files.NUMPY_SUFFIX
                if not (is_numpy or array_files.needs_scaling(array, file)):
                    link_or_copy(file, draft / name, relative=True)
                    continue
                suffix, data = array_files.encode_array(array, array_files.read_array(array, file))
                (draft / name).with_suffix(suffix).write_bytes(data)


def has_exact_files(folder: Path, files: Mapping[str, Path]) -> bool:
    """Return whether `folder` holds exactly `files`, each as a link or a copy."""
    if not folder.is_dir() or {path.name for path in folder.iterdir()} != files.keys():
        return False
    source_by_file = {folder / name: source for name, source in files.items()}
    copies = {file: source for file, source in source_by_file.items() if not file.is_symlink()}
    are_present = all(is_file_or_link_to(file, source) for file, source in source_by_file.items())
    return are_present and compute_digests([*copies]) == compute_digests([*copies.values()])
