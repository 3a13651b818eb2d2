"""Where the files go that an update takes out of a result but may not destroy, and its warnings.

    with FileKeeper(folder, reporter) as keeper:
        keeper.set_aside([folder / "00001.png"], Reason.EDITED)

The files keep their paths in `.set-aside/files-N_NAME` beside the result. `io.replacement` decides
which files these are. Each warning ends with the command that restores its files.
"""

import glob
import os
import shutil
import threading
from collections.abc import Iterable, Sequence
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
    FLOW = "of flow that was computed for another selection of frames"


_RESTORING = {
    Reason.WITHOUT_FRAME: "Once the dataset has their frames, this restores them",
    Reason.FLOW: "Once the dataset has their frames, this restores them",
    Reason.OLD_FRAME: "Only if the new frames show the same, this restores them",
}
"""The words before the restoring command, where that command has a condition."""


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
        self._mask_condition = Reason.PREVIOUS
        self._replaced_videos: set[str] = set()
        self._surplus_frames: list[tuple[Path, str]] = []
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
        if files and reason in _RESTORING and self._mask_condition is not Reason.OLD_FRAME:
            self._mask_condition = reason

    def note_other_frames(self, video_dir: Path) -> None:
        """Remember a video whose earlier masks may not fit the frames that it has now."""
        self._replaced_videos.add(video_dir.name)

    def note_surplus_frames(self, video_dir: Path, stems: Iterable[str]) -> None:
        """Remember frames that the restored, renumbered frames of a video would repeat."""
        self._surplus_frames += ((video_dir, stem) for stem in stems)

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
        is_file = self._result.is_file()
        for reason, names in self._names.items():
            folder = shorten_path(self._folders[reason])
            replaces = reason not in (Reason.ONLY_COPY, Reason.FLOW)
            command = format_restoring_copy(
                folder, result.parent if is_file else result, replaces=replaces
            )
            if reason is Reason.PREVIOUS:
                event = f"{self._describe_masks(names)}. The previous versions are in {folder}."
                reason = self._find_mask_condition(names)
            else:
                if reason is Reason.EDITED and (surplus := self._list_surplus_files()):
                    command += f" && {shell('del' if errors.IS_WINDOWS else 'rm', *surplus)}"
                event = (
                    f"sets aside {counted(len(names), 'file')} {reason.value} ({few(names, 3)}) "
                    f"in {folder}. Delete that if you do not need them."
                )
            purpose = _RESTORING.get(reason, "To restore them")
            self.reporter.warn(f"{result}: {event} {purpose}: {command}")
        if staying := [self._name_file(file) for file in self._staying_files if file.exists()]:
            self.reporter.say(
                f"note: {result} keeps {counted(len(staying), 'file')} that you have edited or "
                f"added: {few(staying, 3)}"
            )

    def _list_surplus_files(self) -> list[Path]:
        patterns = ((folder, f"*/{glob.escape(stem)}.*") for folder, stem in self._surplus_frames)
        return sorted(shorten_path(f) for folder, pattern in patterns for f in folder.glob(pattern))

    def _find_mask_condition(self, names: Sequence[str]) -> Reason:
        """Return what has to hold before masks such as `cat/GT/00001.png` are restored."""
        frames = {(path.parts[0], path.stem) for path in map(Path, names) if len(path.parts) == 3}
        if any(video in self._replaced_videos for video, _ in frames):
            return Reason.OLD_FRAME
        folders = (self._result / video / "RGB" for video in {video for video, _ in frames})
        stems = {f.parent.name: {file.stem for file in f.iterdir()} for f in folders if f.is_dir()}
        lacks_frame = any(stem not in stems.get(video, (stem,)) for video, stem in frames)
        is_unconditional = self._mask_condition is Reason.PREVIOUS
        return Reason.WITHOUT_FRAME if lacks_frame and is_unconditional else self._mask_condition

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


def create_aside_folder(result: Path) -> Path:
    """Create a new folder for files of `result`, beside it. Raises OSError."""
    sync.make_folders(result.parent / record_files.SET_ASIDE)
    for number in count(1):
        folder = result.parent / name_aside_folder(result.name, number)
        try:
            folder.mkdir()
        except FileExistsError:
            continue
        sync.sync_path(folder.parent)
        return folder
    raise AssertionError("the numbers have no end")


def name_aside_folder(result_name: str, number: int) -> str:
    """Return a folder for files of a result, relative to the folder in which that result lies."""
    return f"{record_files.SET_ASIDE}/files-{number}_{result_name}"


def format_restoring_copy(aside: Path, folder: Path, *, replaces: bool = False) -> str:
    """Return the shell command that gives `folder` the files below `aside` that it lacks.

    If it `replaces` the others too, it renames them first, and so writes through no link.
    """
    if errors.IS_WINDOWS:
        return shell("robocopy", aside, folder, "/E", "/XC", "/XN", "/XO")
    options = ("-R", "--backup=numbered") if replaces else ("-Rn",)
    return shell("cp", *options, f"{aside}/.", folder)
