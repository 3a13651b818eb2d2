"""Take out of an imported video what no longer fits its frames, and delete whole videos.

All that the user has made there is set aside first. `target` is the folder of the video.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import keeping
from vsodpipe.datasets.importing.label_folders import LabelFolders, describe_labels, has_masks
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError, counted
from vsodpipe.io import derived, replacement
from vsodpipe.io.files import read_bytes, remove, remove_atomically, write_bytes
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.inventory import FileInventory, index_files
from vsodpipe.io.replacement import OldResult
from vsodpipe.io.set_aside import FileKeeper, Reason

_RECORDS = (record_files.FLOW, record_files.CONVERTED_MASKS, record_files.DECODED_FRAMES)

ListFiles = Callable[[], Sequence[Path]]


@contextmanager
def drop_leftovers(target: Path, list_sources: ListFiles, labels: LabelFolders) -> Iterator[None]:
    """Delete stale files of the video in `target`, after the block has rewritten the video.

    Broken links to masks and maps are stale, and so are the masks, maps and computed flow of frames
    that the video has lost. `list_sources` gives its video file or all its images.
    """
    old_frames = _list_frame_names(target)
    yield
    if not (old_frames or labels.is_resumed):
        return
    for half_deleted in target.glob(".*.old") if labels.is_resumed else ():
        remove(half_deleted)
    frames = _list_frame_names(target)
    lost_frames = old_frames - frames

    def is_stale(file: Path) -> bool:
        is_lost = file.stem not in frames if labels.is_resumed else file.stem in lost_frames
        return is_lost or not file.exists()

    for folder in folders.list_entries(target):
        if (folder / record_files.FLOW).is_file():
            if old_frames != frames or labels.is_resumed:
                _drop_flow(folder, bool(lost_frames), list_sources, labels)
        elif _has_labels(folder):
            _drop_labels(folder, is_stale, labels)


def _has_labels(folder: Path) -> bool:
    return folders.guess_kind(folder) not in (None, "img", "flow")


def _list_frame_names(target: Path) -> set[str]:
    return {file.stem for file in folders.list_images(target / "RGB")}


def _drop_labels(folder: Path, is_stale: Callable[[Path], bool], labels: LabelFolders) -> None:
    stale_files = list(filter(is_stale, folders.list_images(folder)))
    if not stale_files:
        return
    labels.release_files(folder, stale_files, Reason.WITHOUT_FRAME)
    other_files = {*index_files(folder, record_files.CONVERTED_MASKS).values()} - {*stale_files}
    for path in stale_files if other_files else [folder]:
        remove_atomically(path)
    count = counted(len(stale_files), "file")
    labels.keeper.reporter.say(f"{folder}: deleted {count} whose frame or source is gone.")


def _drop_flow(
    folder: Path, has_lost_frames: bool, list_sources: ListFiles, labels: LabelFolders
) -> None:
    """Take computed flow out of a video if the import has changed which frames follow each other.

    If all its frames are still in the source, the flow is set aside, except under `--force`.
    """
    record_file = folder / record_files.FLOW
    digests: Mapping[str, str] = {}
    with suppress(DataError):
        if record := derived.read_record(record_file):
            digests = record.inputs
    names = folders.index_frames(folder.parent / "RGB")
    is_extended = f"/{'/'.join(digests)}/" in f"/{'/'.join(names)}/"
    is_reselected = not is_extended and not digests.keys().isdisjoint(names)
    may_be_kept = digests and not is_extended and not labels.force
    if may_be_kept and set(digests.values()) <= set(compute_digests(list_sources())):
        labels.keeper.set_aside([*index_files(folder).values()], Reason.FLOW)
    elif has_lost_frames or (is_reselected and labels.force):
        release_folder(folder, labels.keeper)
        cause = "has lost frames" if has_lost_frames else "has other frames now"
        labels.keeper.reporter.say(f"{folder}: deleted, because the video {cause}.")
    else:  # `flow` computes it again
        return
    if folder.name == "FLOW":  # keep the record of how the deleted flow was computed
        write_bytes(folder.parent.parent / record_files.DELETED_FLOW, read_bytes(record_file))
    remove_atomically(folder)


def are_frames_renumbered(folder: Path, new_files: Mapping[str, Path]) -> bool:
    """Return whether an image in `folder` is one of the `new_files` under another stem."""
    old_files = {file.stem: file for file in folders.list_images(folder) if file.exists()}
    if not old_files:
        return False
    new_digests = dict(zip(new_files, compute_digests(new_files.values()), strict=True))
    contents = set(new_digests.values())
    pairs = zip(old_files, compute_digests(old_files.values()), strict=True)
    return any(digest in contents and digest != new_digests.get(stem) for stem, digest in pairs)


def drop_painted_labels(target: Path, keeper: FileKeeper) -> None:
    """Set aside the masks and maps that the user has painted for frames that are being replaced."""
    keeper.note_other_frames(target)
    frames = _list_frame_names(target)
    for folder in filter(_has_labels, folders.list_entries(target)):
        files = {file.name: file for file in folders.list_images(folder) if file.stem in frames}
        old = describe_labels(folder)
        files = {name: file for name, file in files.items() if not old.is_doubtful(name)}
        painted = [*replacement.sort_out_files(files, {}, old, keeper).values()]
        replace(old, has_masks=has_masks(folder)).set_aside(painted, Reason.OLD_FRAME, keeper)
        for file in painted:
            remove_atomically(file)


def delete_video(target: Path, keeper: FileKeeper) -> None:
    """Delete a video that the user has given up, with all that vsodpipe has written for it."""
    for path in sorted(target.iterdir()):
        if path.is_dir() and not path.is_symlink():
            release_folder(path, keeper, is_given_up=True)
        elif path.is_file() and not path.is_symlink():
            keeper.set_aside([path], Reason.WITHOUT_FRAME)
    remove_atomically(target)


def release_folder(folder: Path, keeper: FileKeeper, *, is_given_up: bool = False) -> None:
    """Set aside the user's files in a folder of a video, so that this folder can be deleted.

    If the video `is_given_up`, files in doubt go with it.
    """
    files = {name: file for name, file in index_files(folder).items() if name not in _RECORDS}
    if (folder / record_files.FLOW).is_file():
        old = keeping.describe_old_flow(folder / record_files.FLOW, files)
    elif folder.name == "RGB":
        old = describe_frames(folder)
    else:
        old = describe_labels(folder)
    if is_given_up:
        files = {name: file for name, file in files.items() if not old.is_doubtful(name)}
    reason = Reason.WITHOUT_FRAME if is_given_up else Reason.EDITED
    replacement.release_files(files, old, keeper, reason)


def describe_frames(folder: Path) -> OldResult:
    """Return what is known of the files in a folder of frames that is about to be replaced."""
    record_file = folder / record_files.DECODED_FRAMES
    if record_file.is_file():
        old = derived.describe_old_result(record_file, [".jpg"])
        # The times may have been added later, and must not stay for other frames.
        return replace(
            old, is_doubtful=lambda name: name == record_files.INHERITED or old.is_doubtful(name)
        )
    # Links lose nothing, and `outgoing.release_replaced` has dealt with the other images.
    images = {file.name: file for file in folders.list_images(folder)}
    copies = {name: file for name, file in images.items() if not file.is_symlink()}
    digests = dict(zip(copies, compute_digests(copies.values()), strict=True))
    return OldResult(inventory=FileInventory.take(images, digests))
