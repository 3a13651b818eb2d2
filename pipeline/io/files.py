"""Reading files and URLs, and atomic writing.

What is written here survives a power failure: its data is synced, then renamed, then its folder.

Libraries for atomic writing cover neither folders nor drafts that a later run continues.
"""

import errno
import json
import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from vsodpipe import record_files
from vsodpipe.errors import DataError, is_in_use, shell, unwritable, use_slashes
from vsodpipe.io import remote, sync
from vsodpipe.runtime import environment, locks

MAX_JSON_BYTES = 2**26
"""Size limit of JSON files in bytes; manifests have their own."""
_SMALL_FILE_BYTES = 2**22
"""Bytes of a URL that are read before its size is compared with the limit."""
BUSY_SECONDS = 5.0
"""Longest wait for another program to close a file that Windows cannot replace while it is open."""
_PRIVILEGE_NOT_HELD = 1314
"""The error of Windows for a symbolic link without Developer Mode."""
_NO_LINK_ERRNOS = (errno.EPERM, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP)
"""The errors of a file system without symbolic links."""


class BusyError(Exception):
    """Another process holds the lock of a path. The message names both."""


def read_bytes(path: str | Path, limit: int | None = None) -> bytes:
    """Return the content of a path or URL, of up to `limit` bytes; a larger file is not read.

    Raises DataError, and RemoteError if the server of a URL fails or refuses.
    """
    if isinstance(path, str) and "://" in path:
        data = remote.read_file(path) if limit is None else _read_url(path, limit)
    else:
        try:
            with open(path, "rb") as file:
                size = os.fstat(file.fileno()).st_size
                _check_limit(path, size, limit)
                # read(n) allocates n bytes, so ask for little more than the size; devices have 0
                data = file.read(-1 if limit is None else (size or limit) + 1)
        except (OSError, ValueError) as error:
            raise make_read_error(path, error) from error
    _check_limit(path, len(data), limit)
    return data


def _read_url(url: str, limit: int) -> bytes:
    """Return up to `limit` + 1 bytes. Only for a large file, a further request asks the size."""
    data = remote.read_file(url, min(limit, _SMALL_FILE_BYTES) + 1)
    if not _SMALL_FILE_BYTES < len(data) <= limit:
        return data
    _check_limit(url, remote.read_status(url).size or 0, limit)
    return remote.read_file(url, limit + 1)


def _check_limit(path: str | Path, size: int, limit: int | None) -> None:
    if limit is not None and size > limit:
        raise DataError(f"{path}: larger than the limit of {limit} bytes. Split it.")


def read_json(path: str | Path, remedy: str = "Restore the file and run again.") -> Any:
    """Return the content of a JSON file or URL. Raises DataError, with `remedy`, if invalid."""
    try:
        return json.loads(read_bytes(path, limit=MAX_JSON_BYTES))
    except (ValueError, RecursionError) as error:
        raise DataError(f"{path}: not a JSON file ({summarise_error(error)}). {remedy}") from error


def write_bytes(path: Path, *parts: bytes | memoryview) -> None:
    """Write `parts` one after another, atomically: `path` appears complete or not at all.

    If several processes write the same file, the last one wins. Raises the errors of
    `replace_atomically`.
    """
    with use_partial_path(path) as partial:
        while True:
            partial.touch()
            # FileNotFoundError: another process has just renamed the partial file
            with suppress(FileNotFoundError), locks.hold_lock(partial):
                with partial.open("wb") as file:
                    file.writelines(parts)
                move_into_place(partial, path)
                return


@contextmanager
def replace_atomically(path: Path) -> Iterator[Path]:
    """Yield a temporary path beside `path`; what is written there replaces `path` on success.

    Both may be files or folders. Raises DataError if nothing can be written, and VsodpipeError if
    the disk is full.
    """
    with use_partial_path(path) as partial:
        remove(partial)
        yield partial
        move_into_place(partial, path)


def move_into_place(partial: Path, path: Path) -> None:
    """Replace `path` with `partial`, a finished file or folder."""
    sync.sync_tree(partial)
    if partial.is_dir():  # a rename cannot replace a folder that is not empty
        remove_atomically(path)
    replace_file(partial, path)


def replace_file(source: Path, target: Path) -> None:
    """Rename `source`, whose content is on the disk, to `target`, and sync the folder of that.

    On Windows, it waits while a reader or a virus scanner is in the way. Raises OSError.
    """
    deadline = time.monotonic() + BUSY_SECONDS
    while True:
        try:
            os.replace(source, target)
            break
        except PermissionError as error:
            if not is_in_use(error) or time.monotonic() > deadline:
                raise
        time.sleep(0.02)
    sync.sync_path(target.parent)


@contextmanager
def use_partial_path(path: Path, resume: bool = False) -> Iterator[Path]:
    """Yield the temporary name beside `path`, and delete it after an error.

    With `resume`, only a DataError deletes it; after others, the next run may continue.
    """
    partial = get_partial_path(path)
    try:
        sync.make_folders(path.parent)
        yield partial
    except BaseException as error:
        if not resume or isinstance(error, DataError):
            # after two Ctrl-C, threads may still write; the next run finds the leftovers
            with suppress(OSError):
                remove(partial)
        if isinstance(error, OSError):
            raise unwritable(path, error) from error
        raise


def get_partial_path(path: Path) -> Path:
    """Return the temporary name of `path`, a fixed one, so that the next run finds leftovers."""
    return path.with_name(f".{path.name}.partial")


def _get_lock_path(path: Path) -> Path:
    """Return the lock file of a `path` that is being made; it stays put when that is renamed."""
    return path.with_name(f".{path.name}{record_files.LOCK}")


def is_being_made(path: Path) -> bool:
    """Return whether a process is making `path` under `lock_path`, or was killed there."""
    return get_partial_path(path).exists() or _get_lock_path(path).exists()


@contextmanager
def lock_path(
    path: Path, say: Callable[[str], None] = lambda _: None, *, wait: bool = True
) -> Iterator[None]:
    """Lock the name `path`, which need not exist, and may be replaced during the block.

    Other processes that lock it wait, and report for whom with `say`. Without `wait`, they raise
    BusyError.
    """
    lock_file = _get_lock_path(path)

    def report_wait(_: str) -> None:
        holder = f"{locks.describe_holder(lock_file)}, which is making {path}"
        if not wait:
            raise BusyError(holder)
        say(f"waiting for {holder}")

    with ExitStack() as stack:
        try:
            sync.make_folders(path.parent)
            stack.enter_context(locks.hold_lock(lock_file, report_wait))
        except OSError as error:
            raise unwritable(path, error) from error
        yield


@contextmanager
def lock_partial_folder(path: Path, say: Callable[[str], None]) -> Iterator[Path]:
    """Lock `path` as `lock_path` does, create its temporary name as a folder, and yield that.

    The folder may be renamed or deleted during the block.
    """
    partial = get_partial_path(path)
    with lock_path(path, say):
        try:
            sync.make_folders(partial)
        except OSError as error:
            raise unwritable(path, error) from error
        yield partial


def is_read_only(path: Path) -> bool:
    """Return whether the nearest existing folder at or above `path` forbids writing."""
    path = path.absolute()
    folder = next(filter(os.path.isdir, (path, *path.parents)), path)
    return not os.access(folder, os.W_OK)


def shorten_path(path: Path) -> Path:
    """Return `path` relative to the working directory if it is inside, else as an absolute one."""
    absolute = Path(os.path.abspath(path))
    return absolute.relative_to(Path.cwd()) if absolute.is_relative_to(Path.cwd()) else absolute


def shorten_location(location: str) -> str:
    """Return a path as a user would type it; a URL as it is."""
    return location if "://" in location else str(shorten_path(Path(location)))


def make_relative(path: str | Path, folder: str | Path) -> str:
    """Return `path` relative to `folder`, with slashes; absolute if it is on another drive."""
    try:
        return use_slashes(os.path.relpath(path, folder))
    except ValueError:
        return use_slashes(os.path.abspath(path))


def resolve_recorded_path(name: str, file: Path) -> Path:
    """Return the path `name` that `file` has recorded, from a parent of `file` or else from here.

    The working directory comes last, since it may be another project with the same names.
    """
    candidates = (folder / name for folder in Path(os.path.abspath(file)).parents)
    found = next((path for path in candidates if path.exists()), None)
    if found is None or (os.path.exists(name) and found.samefile(name)):
        return Path(name)
    return found


def is_free(folder: Path) -> bool:
    """Return whether `folder` is missing or holds nothing but leftovers of a killed run."""
    if not folder.is_dir():
        return not os.path.lexists(folder)
    return all(map(is_leftover, os.listdir(folder)))


def is_leftover(name: str) -> bool:
    """Return whether a file of this `name` is temporary, and so may be left by a killed run."""
    return name.startswith(".") and name.endswith((".partial", ".old", record_files.LOCK))


def remove_atomically(path: Path) -> None:
    """Delete a file, link or folder; a folder disappears in one step.

    The next call, or the next write to `path`, removes leftovers of a killed process.
    """
    aside = path.with_name(f".{path.name}.old")
    remove(aside)
    with suppress(FileNotFoundError):
        replace_file(path, aside)
    remove(aside)


def remove(path: Path) -> None:
    """Delete a file, link or folder, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def locate_project(result: Path) -> Path | None:
    """Return the project folder of a result, given its absolute path.

    That is the nearest folder above it that has `manifests`, or in which the user works. From a
    subfolder, one works in the folder that has the result or its `datasets`. The home folder and
    those above it are no projects.
    """
    working, home = Path.cwd().resolve(), Path(os.path.expanduser("~")).resolve()
    for folder in (result, *result.parents):
        if home.is_relative_to(folder):
            break
        holds_result = folder == result.parent or result.is_relative_to(folder / "datasets")
        is_in_use = folder == working or (holds_result and working.is_relative_to(folder))
        if folder.name != "datasets" and (is_in_use or os.path.isdir(folder / "manifests")):
            return folder
    return None


def name_in_project(path: str | Path, folder: str | Path) -> str:
    """Return `path` relative to `folder` if both lie in one project, else as an absolute one."""
    real, start = Path(os.path.realpath(path)), Path(os.path.realpath(folder))
    project = locate_project(start)
    is_inside = project is not None and real.is_relative_to(project)
    return os.path.relpath(real, start) if is_inside else os.path.abspath(path)


def link_or_copy(source: Path, target: Path, *, relative: bool = False) -> None:
    """Link `target` to the file `source`; copy it if the file system has no links.

    A `relative` link inside the project follows when that is copied or moved.
    """
    real = os.path.realpath(source)
    name = name_in_project(real, target.parent) if relative else real
    for make_link, linked_path in ((os.symlink, name), (os.link, real)):
        try:
            make_link(linked_path, target)
            return
        except FileExistsError:  # by another command; copying would write through its link
            raise
        except OSError:  # the file system does not support this kind of link
            continue
    shutil.copyfile(source, target)


def link_folder(source: Path, target: Path) -> None:
    """Make `target` a symbolic link to `source`. Raises DataError if the system allows none."""
    try:
        target.symlink_to(source, target_is_directory=source.is_dir())
    except OSError as error:
        if error.errno in _NO_LINK_ERRNOS:
            raise DataError(
                f"{target}: its file system has no symbolic links. Choose a folder on another disk."
            ) from error
        if getattr(error, "winerror", None) != _PRIVILEGE_NOT_HELD:
            raise
        raise DataError(
            f"{source}: Windows allows no symbolic link to it. Turn on Developer Mode in the "
            "settings of Windows, and run again."
        ) from error


def read_link(link: str | Path) -> str:
    """Return the target of a symbolic link as it was given, without the prefix of Windows."""
    return os.readlink(link).replace("\\\\?\\UNC\\", "\\\\", 1).removeprefix("\\\\?\\")


def make_read_error(path: str | Path, error: Exception) -> DataError:
    """Return the error for a `path` that could not be read because of `error`."""
    if isinstance(error, FileNotFoundError) and os.path.islink(path):  # the user sees a file there
        remedy = _propose_for_broken_link(Path(path))
        return DataError(f"{path}: links to {read_link(path)}, which is gone. {remedy}", path=path)
    reason = summarise_error(error)
    remedy = "Change its permissions" if isinstance(error, PermissionError) else "Check the path"
    return DataError(f"{path}: cannot be read: {reason}. {remedy}.", path=path)


def summarise_error(error: Exception) -> str:
    """Return the message of `error` on one line; for an OSError, without errno and file name."""
    reason = str(getattr(error, "strerror", None) or error)
    return " ".join(reason.split()).rstrip(".") or type(error).__name__


def _propose_for_broken_link(link: Path) -> str:
    """Return what ends the error. Videos that have lost all frames have to leave their dataset."""
    dataset = link.parent.parent.parent
    record_file = dataset / record_files.IMPORT
    if not record_file.is_file():
        return "Restore that file, or delete the link."
    frame_dirs = sorted(dataset.glob("*/RGB"))
    lost = []
    for folder in frame_dirs:
        files = list(folder.glob("[!.]*"))
        if not any(map(Path.exists, list(filter(Path.is_symlink, files)) or files)):
            lost.append(folder.parent.name)
    is_own = False
    with suppress(DataError, AttributeError):
        is_own = read_json(record_file).get("card") is None
    if not is_own or link.parts[-3] not in lost or len(lost) == len(frame_dirs):
        return "Restore it, or import the data again."
    words = [word for video in lost for word in ("--remove", video)]
    default_root = Path(environment.DATA.read() or "datasets").expanduser()
    if dataset.parent.resolve() != default_root.resolve():
        words += ["--data", str(shorten_path(dataset.parent))]
    command = shell("vsodpipe", "import", "--own", dataset.name, *words)
    return f"If you have moved the frames, import them again. If they are deleted, run: {command}"
