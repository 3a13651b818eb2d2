"""The one place that replaces a result folder. It destroys nothing that the user has made.

`replace_folder` compares each file of the old folder with the new one:

    written by the old result, and unchanged   it goes, unless it is a map without another copy
    added by the user                          it stays
    edited by the user                         it stays if the update has nothing new for it
    either, and the update writes that file    it is set aside first

Masks are simpler: whoever wrote one, it is set aside if the update changes or drops it.
Results of earlier releases have no inventory, so their files are set aside in doubt.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from vsodpipe import record_files
from vsodpipe.errors import DataError
from vsodpipe.io import images, sync
from vsodpipe.io.files import read_link, remove, remove_atomically, replace_file
from vsodpipe.io.inventory import FileInventory, digest_files, index_files
from vsodpipe.io.links import is_own_copy, share_file
from vsodpipe.io.set_aside import FileKeeper, Reason, create_aside_folder

Files = Mapping[str, Path]
"""By their path relative to the result folder."""


@dataclass(frozen=True, kw_only=True)
class OldResult:
    """What is known about the files of a result that is about to be replaced."""

    inventory: FileInventory = field(default_factory=FileInventory)
    is_doubtful: Callable[[str], bool] = lambda _: False
    """Returns whether a file that the inventory lacks may be part of the result all the same."""
    is_only_copy: Callable[[str], bool] = lambda _: False
    """Returns whether a file of the inventory cannot be made again."""
    keeps_edit: Callable[[Path], bool] = lambda _: False
    """Returns whether an edited file may stay in place of the file as it was written."""
    has_masks: bool = False
    """Whether the files are masks or object IDs, whose previous versions are always kept."""

    def set_aside(self, files: Sequence[Path], reason: Reason, keeper: FileKeeper) -> None:
        if self.has_masks:
            keeper.keep_masks(files, reason)
        else:
            keeper.set_aside(files, reason)


def is_undamaged(file: Path) -> bool:
    """Return whether a changed file can be an edit: it has content, and if an image, it decodes."""
    with suppress(DataError, OSError):
        if images.is_image_file(file):
            images.read_image(file)
        return file.stat().st_size > 0
    return False


def sort_out_files(
    old_files: Files,
    new_files: Files,
    old: OldResult,
    keeper: FileKeeper,
    reason: Reason = Reason.EDITED,
) -> Files:
    """Set aside those of `old_files` that may neither go nor stay. Return those that stay."""
    regular_files = {name: file for name, file in old_files.items() if not file.is_symlink()}
    digests = digest_files(regular_files)
    successors = {_identify_file(name): name for name in new_files}
    new_folders = {str(folder) for name in new_files for folder in PurePosixPath(name).parents}
    staying = {}
    outgoing = []
    only_copies = []
    for name, file in old_files.items():
        successor = name if name in new_files else successors.get(_identify_file(name))
        is_link = name not in regular_files
        if is_link and not file.exists():
            continue
        is_own_link = is_link and old.inventory.has_link(name, file)
        if is_own_link or old.inventory.has_content(name, digests.get(name)):
            if is_link and not is_own_copy(file):
                continue  # the user has the original
            if old.has_masks:
                if not (successor and _is_same_file(file, _digest_file(new_files[successor]))):
                    outgoing.append(file)
            elif successor is None and old.is_only_copy(name):
                only_copies.append(file)
        elif successor is None:
            is_in_the_way = name in new_folders or any(
                str(folder) in new_files for folder in PurePosixPath(name).parents
            )
            if is_in_the_way or old.is_doubtful(name):
                outgoing.append(file)
            else:
                staying[name] = file
        elif not _is_same_file(file, new_digest := _digest_file(new_files[successor])):
            if old.inventory.has_content(name, new_digest) and old.keeps_edit(file):
                staying[name] = file
            elif file.stat().st_size:
                outgoing.append(file)
    old.set_aside(outgoing, reason, keeper)
    keeper.set_aside(only_copies, Reason.ONLY_COPY)
    return staying


def _identify_file(name: str) -> tuple[str, bool]:
    """Return what two files share if a folder can have only one of them, as `0.png` and `0.jpg`."""
    stem, suffix = os.path.splitext(name)
    is_image = suffix.lower() in images.IMAGE_SUFFIXES
    return stem if is_image else name, is_image


def _digest_file(file: Path) -> str | None:
    return digest_files({"": file}).get("")


def _is_same_file(file: Path, digest: str | None) -> bool:
    return digest is not None and _digest_file(file) == digest


def release_files(
    files: Files, old: OldResult, keeper: FileKeeper, reason: Reason = Reason.EDITED
) -> None:
    """Make it safe to delete `files`, which get no successors and cannot stay."""
    old.set_aside([*sort_out_files(files, {}, old, keeper, reason).values()], reason, keeper)


def clear_folder(folder: Path, record_name: str, old: OldResult, keeper: FileKeeper) -> None:
    """Delete a result, and its folder too unless files of the user stay there."""
    files = index_files(folder, record_name)
    staying = sort_out_files(files, {}, old, keeper)
    if not staying:
        remove_atomically(folder)
        return
    # The record goes last, or the other files would count as the user's after a kill.
    for name in (*(files.keys() - staying.keys()), record_name):
        remove(folder / name)
    keeper.note_staying([*staying.values()])


def replace_folder(
    draft: Path,
    folder: Path,
    record_name: str,
    describe_old: Callable[[], OldResult],
    keeper: FileKeeper,
    remove_old: Callable[[Path], None] = remove_atomically,
) -> list[str]:
    """Rename the finished `draft` to `folder`, which keeps the user's files. Raises OSError.

    Returns the files that the old result had written, and that were missing until now.

    Args:
        draft: The new result, on the file system of `folder`.
        folder: The old result, which need not exist. The caller holds its lock.
        record_name: The name of the record in both folders.
        describe_old: Called if there is an old result, once that is in its place.
        keeper: Takes the files that are set aside.
        remove_old: Takes an old folder out of the way, if it has nothing that stays.
    """
    parked = _locate_parked(folder)
    recover_folder(folder)
    staying: Files = {}
    returning = []
    if folder.is_dir():
        old_files = index_files(folder, record_name)
        new_files = index_files(draft)
        old = describe_old()
        staying = sort_out_files(old_files, new_files, old, keeper)
        added = digest_files({n: file for n, file in new_files.items() if n not in old_files})
        returning = [name for name in added if old.inventory.has_content(name, added[name])]
    for name, file in staying.items():
        remove(draft / name)  # writing would change the file that a link leads to
        (draft / name).parent.mkdir(parents=True, exist_ok=True)
        if file.is_symlink():
            os.symlink(read_link(file), draft / name)
        else:
            share_file(file, draft / name)
    sync.sync_tree(draft)
    if not staying:
        remove_old(folder)
        replace_file(draft, folder)
        return returning
    # The next run deletes the draft of a killed one, so the old folder has to outlast that draft.
    sync.make_folders(parked.parent)
    _move_folder(folder, parked)
    replace_file(draft, folder)
    _remove_parked(parked)
    keeper.note_staying([*staying.values()])
    return returning


def recover_folder(folder: Path) -> None:
    """Undo or finish a `replace_folder` that was killed between its renames."""
    parked = _locate_parked(folder)
    if not os.path.lexists(parked):
        return
    if os.path.lexists(folder):  # perhaps not the new result, but a folder that the user has made
        _move_folder(parked, create_aside_folder(folder) / folder.name)
    else:
        _move_folder(parked, folder)
        _remove_parked(parked)


def _locate_parked(folder: Path) -> Path:
    return folder.parent / record_files.SET_ASIDE / f"replaced_{folder.name}"


def _move_folder(source: Path, target: Path) -> None:
    replace_file(source, target)
    sync.sync_path(source.parent)


def _remove_parked(parked: Path) -> None:
    remove_atomically(parked)
    with suppress(OSError):
        parked.parent.rmdir()
