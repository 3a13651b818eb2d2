"""Where the files go that an update takes out of a result but may not destroy, and its warnings.

    with FileKeeper(folder, reporter) as keeper:
        keeper.set_aside([folder / "00001.png"], Reason.EDITED)

The files keep their paths in `.set-aside/files-DATE_NAME` beside the result. `io.replacement`
decides which files these are. Only the warnings for masks have a command that restores them.
"""

import os
import shutil
import sys
import threading
from collections.abc import Sequence
from datetime import date
from enum import Enum
from functools import cached_property
from itertools import count
from pathlib import Path
from typing import Self

from vsodpipe import errors, record_files
from vsodpipe.errors import VsodpipeError, counted, few, shell, unwritable
from vsodpipe.io import sync
from vsodpipe.io.files import shorten_path
from vsodpipe.io.links import share_file
from vsodpipe.runtime.progress import Reporter

MAX_DATASET_DEPTH = 3
"""The levels by which a result folder, such as `VIDEO/FLOW`, may lie below its dataset."""


class Reason(Enum):
    """Why a file is set aside. The value describes such files in the warning."""

    PREVIOUS = "that are the previous versions of masks"
    EDITED = "that you may have edited or added"
    ONLY_COPY = "of maps whose source is gone"
    WITHOUT_FRAME = "of frames that the dataset no longer has"
    OLD_FRAME = "that you had painted for frames which are replaced now"
    OF_DELETED_VIDEO = "that have replaced the masks or maps of deleted videos"
    FLOW = "of flow that was computed for another selection of frames"


class FileKeeper:
    """Sets files of one result aside. At the end of its `with` block, it tells the user.

    If `result` is part of an imported dataset, the files go beside that dataset. Several threads
    may use one keeper.
    """

    def __init__(self, result: Path, reporter: Reporter | None = None) -> None:
        self._reporter = reporter
        self._result = Path(os.path.abspath(result))
        self._folders: dict[Reason, Path] = {}
        self._names: dict[Reason, list[str]] = {}
        self._staying_files: list[Path] = []
        self._replaced_videos: set[str] = set()
        self._can_copy_masks_back = True
        self._lock = threading.Lock()

    @cached_property
    def reporter(self) -> Reporter:
        """The given one, or else one that prints only warnings."""
        return self._reporter or Reporter(quiet=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._report()

    def set_aside(self, files: Sequence[Path], reason: Reason) -> None:
        """Give `files` a second name that outlasts the update. Raises VsodpipeError."""
        if not files:
            return
        try:
            with self._lock:
                self._copy_files(files, reason)
        except OSError as error:
            cause = unwritable(error.filename or record_files.SET_ASIDE, error)
            refusal = VsodpipeError(
                f"{shorten_path(files[0].parent)}: stays as it is, since "
                f"{counted(len(files), 'file')} ({few([file.name for file in files])}) may exist "
                f"nowhere else, and cannot be set aside: {cause} Or move these files away yourself."
            )
            refusal.exit_code = cause.exit_code
            raise refusal from error

    def keep_masks(self, files: Sequence[Path], reason: Reason) -> None:
        """Set masks aside, in one folder whatever the `reason`. Raises VsodpipeError."""
        self.set_aside(files, Reason.PREVIOUS)
        if files and reason in (Reason.WITHOUT_FRAME, Reason.OLD_FRAME):
            self._can_copy_masks_back = False

    def note_other_frames(self, video_dir: Path) -> None:
        """Remember a video whose earlier masks may not fit the frames that it has now."""
        self._replaced_videos.add(video_dir.name)

    def note_other_setting(self) -> None:
        """Remember that a setting changes the masks, so that copying them back is no remedy."""
        self._can_copy_masks_back = False

    def note_staying(self, files: Sequence[Path]) -> None:
        """Remember files of the user that stay in the result, in order to name them."""
        self._staying_files += files

    def _copy_files(self, files: Sequence[Path], reason: Reason) -> None:
        if not self._folders:
            self._result = _find_dataset(self._result)
        if reason not in self._folders:
            self._folders[reason] = create_aside_folder(self._result)
        copies = []
        for file in files:
            name = self._name_file(file)
            copy = self._folders[reason] / name
            if os.path.lexists(copy):
                continue
            copy_aside(file, copy)
            copies += [copy, copy.parent]
            self._names.setdefault(reason, []).append(name)
        sync.sync_paths(copies)

    def _name_file(self, file: Path) -> str:
        path = Path(os.path.abspath(file))
        return path.name if path == self._result else path.relative_to(self._result).as_posix()

    def _report(self) -> None:
        result = shorten_path(self._result)
        for reason, names in self._names.items():
            folder = shorten_path(self._folders[reason])
            if reason is Reason.PREVIOUS:
                event = f"{self._describe_masks(names)}. The previous versions are in {folder}."
                if command := self._propose_restoring(folder, names):
                    event += f" To restore them: {command}"
            else:
                advice = "Delete that if you do not need them."
                if reason is Reason.OF_DELETED_VIDEO:
                    command = format_restoring_copy(folder, result) or "copy them back."
                    advice = (
                        f"They may be those of other videos. If they are corrections: {command}"
                    )
                event = (
                    f"sets aside {counted(len(names), 'file')} {reason.value} ({few(names, 3)}) "
                    f"in {folder}. {advice}"
                )
            self.reporter.warn(f"{result}: {event}")
        if staying := [self._name_file(file) for file in self._staying_files if file.exists()]:
            self.reporter.say(
                f"note: {result} keeps {counted(len(staying), 'file')} that you have edited or "
                f"added: {few(staying, 3)}"
            )

    def _propose_restoring(self, folder: Path, names: Sequence[str]) -> str | None:
        """Return the command that brings back masks such as `cat/GT/00001.png`, if there is one."""
        frames = {(path.parts[0], path.stem) for path in map(Path, names) if len(path.parts) == 3}
        videos = {video for video, _ in frames}
        stems = {v: {file.stem for file in (self._result / v / "RGB").glob("*")} for v in videos}
        if videos & self._replaced_videos or any(stem not in stems[v] for v, stem in frames):
            return None
        if not self._can_copy_masks_back:
            return None
        return format_restoring_copy(folder, shorten_path(self._result))

    def _describe_masks(self, names: Sequence[str]) -> str:
        """Return `changes 2 masks (...) and drops 1 mask (...)`; object IDs count as their mask."""
        name_by_frame: dict[tuple[Path, str], str] = {}
        for path in map(Path, sorted(names)):
            name_by_frame.setdefault((path.parent.parent, path.stem), path.as_posix())
        names_by_verb: dict[str, list[str]] = {}
        for name in name_by_frame.values():
            verb = "changes" if (self._result / name).exists() else "drops"
            names_by_verb.setdefault(verb, []).append(name)
        return " and ".join(
            f"{verb} {counted(len(masks), 'mask')} ({few(masks, 3)})"
            for verb, masks in sorted(names_by_verb.items())
        )


def copy_aside(file: Path, copy: Path) -> None:
    """Give `file` the second name `copy`, which outlasts its replacement. Raises OSError."""
    sync.make_folders(copy.parent)
    if file.is_symlink() and file.is_file():  # the user may overwrite what it leads to
        shutil.copyfile(file, copy)
    elif file.is_symlink():
        copy.symlink_to(os.path.realpath(file))
    else:
        share_file(file, copy)


def _find_dataset(folder: Path) -> Path:
    """Return the imported dataset that `folder` is a part of, or else `folder` itself."""
    for parent in folder.parents[:MAX_DATASET_DEPTH]:
        if (parent / record_files.IMPORT).is_file():
            return parent
    return folder


def prepare_aside_root(folder: Path) -> None:
    """Create `.set-aside` in a folder, and let git ignore it. Raises OSError."""
    sync.make_folders(folder / record_files.SET_ASIDE)
    ignore_file = folder / record_files.SET_ASIDE / ".gitignore"
    if not ignore_file.exists():
        ignore_file.write_text("*\n")


def create_aside_folder(result: Path) -> Path:
    """Create a new folder for files of `result`, beside it. Raises OSError."""
    prepare_aside_root(result.parent)
    for number in count(1):
        folder = result.parent / name_aside(result.name, "files", str(number))
        try:
            folder.mkdir()
        except FileExistsError:
            continue
        sync.sync_path(folder.parent)
        return folder
    raise AssertionError("the numbers have no end")


def name_aside(result_name: str, kind: str, mark: str) -> str:
    """Return what is set aside today, relative to the folder in which its result lies.

    The name ends like that of the result, which says its split, as in `cars_val.zarr`.
    """
    return f"{record_files.SET_ASIDE}/{kind}-{date.today()}-{mark}_{result_name}"


def format_restoring_copy(aside: Path, folder: Path) -> str | None:
    """Return the shell command that copies the files below `aside` into `folder`.

    It deletes a file before it replaces it, and so writes through no link. Only GNU's `cp` can.
    """
    if sys.platform != "linux" or errors.IS_WINDOWS:
        return None
    return shell("cp", "-R", "--remove-destination", f"{aside}/.", folder)
