"""Write the folder of an imported dataset.

    DATASET/VIDEO/RGB/     links to the frames
    DATASET/VIDEO/GT/      masks, white on black; maps, such as depth, have further folders

Importers call `import_video` for each video. Three context managers guard that: `lock_data_root`
the whole command, `mark_unfinished` a dataset, and `drop_leftovers` a video. A `rule` says how
source masks are read (`mask_rules`), and `target` is the folder of one video.
"""

import functools
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np

from vsodpipe import arrays, record_files
from vsodpipe.datasets import array_files
from vsodpipe.datasets.importing import mask_rules
from vsodpipe.datasets.masks import cut_outs, objects
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import counted
from vsodpipe.io import derived, images
from vsodpipe.io.files import (
    link_or_copy,
    read_bytes,
    remove_atomically,
    replace_atomically,
    write_bytes,
)
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints
from vsodpipe.runtime import locks
from vsodpipe.runtime.background import run_behind
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True, kw_only=True)
class ImportSettings:
    """How to import a dataset. The fields up to `remove` apply only with `--own`."""

    masks: Path | None = None
    """A folder, archive, video, array, export of a labelling tool, or a pattern."""
    unlabelled: str | None = None
    """`empty` gives empty masks to the frames without one, in videos that have any; or `skip`."""
    classes: Sequence[str] = ()
    """Classes of these masks that are foreground (default: all)."""
    maps: Sequence[str] = ()
    """Further maps of the frames, each as `KEY[:ROLE]=FOLDER`."""
    damaged: bool = False
    """Accept video files with corrupt frames."""
    remove: Sequence[str] = ()
    """Videos to take out of the dataset; `*` stands for any text."""
    stride: int | None = None
    """Import only frames whose numbers are this far apart (default: as the card says)."""
    masks_as: str | None = None
    """What counts as foreground, a value of `mask_survey.CHOICES` (default: detected)."""
    force: bool = False
    """Replace what was imported before."""


DEFAULT_SETTINGS = ImportSettings()


@dataclass(frozen=True, slots=True)
class ImportFrame:
    """A frame or still image to import."""

    img: Path
    masks: tuple[Path, ...] = ()
    """One mask, or one for each object; in FBMS, the mask and the index of its regions."""
    maps: Mapping[str, Path] = field(default_factory=dict)
    """Further files by kind, such as depth."""
    name: str = ""
    """The frame's name in the dataset; by default the stem of `img`."""
    object_ids: tuple[int, ...] = ()
    """The ID of the object in each of the `masks`, if a pattern gives it."""
    is_empty: bool = False
    """Whether to write an empty mask for this frame, which has no `masks`."""

    @property
    def stem(self) -> str:
        """The name of its files in the dataset, without their suffix."""
        return self.name or self.img.stem

    def describe_size_mismatch(self) -> str | None:
        """Describe a mask that differs in size from the frame; None if there is none."""
        masks = [mask for mask in self.masks if mask.suffix != ".dat"]  # FBMS's index
        height, width = images.image_size(self.img) if masks else (0, 0)
        for mask in masks:
            mask_height, mask_width = images.image_size(mask)
            if (mask_height, mask_width) != (height, width):
                return (
                    f"{mask}: mask of {mask_width}x{mask_height} for a frame of "
                    f"{width}x{height} ({self.img})"
                )
        return None


@dataclass(frozen=True)
class ImportedDataset:
    """An imported dataset."""

    dataset: str
    folder: Path
    videos: int
    """0 for still images."""
    frames: int
    notes: tuple[str, ...]
    """Differences from the card, and what was assumed."""
    written: tuple[str, ...] = field(default=(), compare=False)
    """The videos of this import."""
    added: tuple[str, ...] = field(default=(), compare=False)
    """The `written` videos that the dataset did not have before."""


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
    _link_files(arrays.TABLE["img"], target, name_images(frames), force)
    return has_overlap


def name_images(frames: Sequence[ImportFrame]) -> dict[str, Path]:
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
    for kind, files in files_of.items():
        array = arrays.get_file_array(kind)
        _link_files(array, target, files, force)
        # Delete an earlier import of the same map in another role, as `edge.mask`.
        for existing_kind, folder in folders.list_map_folders(target):
            if existing_kind != kind and arrays.get_file_array(existing_kind).key == array.key:
                remove_atomically(folder)


def _link_files(array: arrays.Array, target: Path, files: Mapping[str, Path], force: bool) -> None:
    """Fill an array's folder with links, given new name -> file. NumPy files are converted."""
    if force or not has_exact_files(target / array.folder, files):
        with replace_atomically(target / array.folder) as draft:
            draft.mkdir()
            for name, file in files.items():
                if file.suffix.lower() != array_files.NUMPY_SUFFIX:
                    link_or_copy(file, draft / name, relative=True)
                    continue
                suffix, data = array_files.encode_array(array, array_files.read_array(array, file))
                (draft / name).with_suffix(suffix).write_bytes(data)


def import_masks(
    rule: mask_rules.Rule,
    target: Path,
    frames: Sequence[ImportFrame],
    force: bool,
    say: Callable[[str], None],
) -> bool:
    """Write or link the masks of `frames` as `target`/GT, unless that folder is up to date.

    If no frame has a mask, an existing folder is kept unless `force`. Masks that have changed since
    the last import are reported to `say`. Masks that tell objects apart also give folders of object
    IDs and void pixels.

    Returns:
        Whether the mask files of different objects overlap.
    """
    gt = target / "GT"
    masked_frames = {
        f"{frame.stem}.png": frame for frame in frames if frame.masks or frame.is_empty
    }
    if not masked_frames:
        if force:
            _remove_objects(target)
            remove_atomically(gt)
        return False

    def fingerprint_inputs() -> dict[str, str]:
        """Return the rule, and a hash of the source files of each mask."""
        files = ({str(n): file for n, file in enumerate(f.masks)} for f in masked_frames.values())
        encoding = f"{rule}, compared with the frames" if cut_outs.is_lossy(rule) else str(rule)
        # the key is stored in records
        return {
            "their reading": encoding,
            **dict(zip(masked_frames, compute_fingerprints(files), strict=True)),
        }

    def is_whole(_: derived.Record) -> bool:
        """Return whether GT has exactly the expected masks, with links to the right files."""
        complete = {path.name for path in folders.list_images(gt)} == masked_frames.keys()
        sources = {
            gt / name: frame.masks[0] for name, frame in masked_frames.items() if frame.masks
        }
        return complete and all(map(_is_present, sources, sources.values()))

    has_overlap = _import_objects(rule, target, masked_frames, fingerprint_inputs, force)
    record = derived.Record("vsodpipe import", {}, fingerprint_inputs())
    with derived.build_result(
        gt / record_files.CONVERTED_MASKS,
        record,
        fingerprint_inputs,
        anew=force,
        is_whole=is_whole,
        say=say,
    ) as draft:
        if draft is None:  # up to date; otherwise `draft` is the temporary folder to fill
            return has_overlap

        def write_mask(name: str, frame: ImportFrame) -> None:
            if frame.is_empty:
                blank = np.zeros(images.image_size(frame.img), np.uint8)
                (draft / name).write_bytes(images.encode_png(blank))
            elif mask_rules.can_link(rule, frame.masks):
                link_or_copy(frame.masks[0], draft / name, relative=True)
            else:
                mask = mask_rules.read_for_frame(rule, frame.masks, frame.img)
                (draft / name).write_bytes(images.encode_png(mask))

        _convert_frames(write_mask, masked_frames)
    return has_overlap


def _convert_frames(
    convert: Callable[[str, ImportFrame], None], frames: Mapping[str, ImportFrame]
) -> None:
    """Call `convert` with each of the `frames` and its name, in threads."""
    height, width = images.image_size(next(iter(frames.values())).img)
    threads = choose_threads(THREAD_BYTES_PER_PIXEL * height * width)
    with run_behind(threads, 2 * threads) as run:
        for name, frame in frames.items():
            run(functools.partial(convert, name, frame))


def _import_objects(
    rule: mask_rules.Rule,
    target: Path,
    masked_frames: Mapping[str, ImportFrame],
    fingerprint_masks: Callable[[], dict[str, str]],
    force: bool,
) -> bool:
    """Write the folders of object IDs and void pixels, if the masks tell objects apart.

    `masked_frames` has the frames by the file name of their mask. Returns whether the files of
    different objects overlap.
    """
    frames = [frame for frame in masked_frames.values() if frame.masks]
    # If each object has its own files, their IDs come from a pattern or else from their names.
    id_by_file = {file: n for f in frames for file, n in zip(f.masks, f.object_ids, strict=False)}
    if not id_by_file and rule != "fbms":
        id_by_file = objects.number_files(frame.masks for frame in frames)
    id_array, void_array = (arrays.TABLE[name] for name in objects.Objects._fields)
    has_id_map = any(id_array.kind in frame.maps for frame in frames)
    if has_id_map or not (id_by_file or mask_rules.tells_objects_apart(rule, frames[0].masks[0])):
        _remove_objects(target)
        return False

    def fingerprint_inputs() -> dict[str, str]:
        files = [mask_rules.locate_object_ids(frame.masks[0]) for frame in frames]
        (ids,) = compute_fingerprints([{str(n): f for n, f in enumerate(files) if f.exists()}])
        return fingerprint_masks() | {"IDs": f"{ids} {list(id_by_file.values())}"}

    def is_whole(record: derived.Record) -> bool:
        id_count = len(folders.list_images(target / id_array.folder))
        void_count = len(folders.list_images(target / void_array.folder))
        if id_by_file and "overlaps" not in record.made:  # painted by an older rule
            return False
        return id_count == len(masked_frames) and void_count >= record.made.get("void", 0)

    record = derived.Record("vsodpipe import", {}, fingerprint_inputs())
    record_file = target / id_array.folder / record_files.CONVERTED_MASKS
    with derived.build_result(
        record_file, record, fingerprint_inputs, anew=force, is_whole=is_whole
    ) as draft:
        if draft is None:  # up to date
            return False
        void_files = {}
        overlapping_frames = []

        def write_objects(name: str, frame: ImportFrame) -> None:
            if id_by_file or frame.is_empty:
                regions = mask_rules.read_object_files(rule, frame.masks, frame.img)
                numbered_regions = zip(
                    map(id_by_file.__getitem__, frame.masks), regions, strict=True
                )
                object_ids = objects.paint_objects(numbered_regions, images.image_size(frame.img))
                if objects.have_overlap(regions):
                    overlapping_frames.append(name)
            else:
                object_ids, ignore = mask_rules.read_objects(rule, frame.masks)
                if ignore.any():
                    _, void_png = array_files.encode_array(void_array, ignore)
                    void_files[name] = void_png
            _, id_png = array_files.encode_array(id_array, object_ids)
            (draft / name).write_bytes(id_png)

        _convert_frames(write_objects, masked_frames)
        record.made.update(void=len(void_files), overlaps=len(overlapping_frames))
        _replace_void_folder(target / void_array.folder, void_files, record)
    return bool(overlapping_frames)


def _replace_void_folder(folder: Path, files: Mapping[str, bytes], record: derived.Record) -> None:
    """Replace the images of void pixels, unless the user has imported that folder as a map."""
    _remove_converted(folder)
    if not files or folder.exists():
        return
    with replace_atomically(folder) as draft:
        draft.mkdir()
        for name, data in files.items():
            (draft / name).write_bytes(data)
        (draft / record_files.CONVERTED_MASKS).write_bytes(record.dump())


def _remove_objects(target: Path) -> None:
    """Delete the object IDs and void pixels that a video has from earlier masks."""
    for name in objects.Objects._fields:
        _remove_converted(target / arrays.TABLE[name].folder)


def _remove_converted(folder: Path) -> None:
    """Delete a folder if an import has derived it from masks."""
    if (folder / record_files.CONVERTED_MASKS).is_file():
        remove_atomically(folder)


def has_exact_files(folder: Path, files: Mapping[str, Path]) -> bool:
    """Return whether `folder` holds exactly `files`, each as a link or a copy."""
    if not folder.is_dir() or {path.name for path in folder.iterdir()} != files.keys():
        return False
    source_by_file = {folder / name: source for name, source in files.items()}
    copies = {file: source for file, source in source_by_file.items() if not file.is_symlink()}
    are_present = all(_is_present(file, source) for file, source in source_by_file.items())
    return are_present and compute_digests([*copies]) == compute_digests([*copies.values()])


def _is_present(file: Path, source: Path) -> bool:
    """Return whether `file` exists and, if it is a link, points to `source`."""
    if file.is_symlink():
        return os.path.realpath(file) == os.path.realpath(source)
    return file.is_file()
