"""Safe unpacking of zip and tar archives: no links, no paths outside the folder, bounded size.

The filters of `tarfile` and `zipfile` limit neither the size nor the number of files.
"""

import os
import shutil
import stat
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from rich import filesize

from vsodpipe import record_files
from vsodpipe.errors import DataError, VsodpipeError, has_drive
from vsodpipe.io import derived
from vsodpipe.io.disk_space import measure_free_bytes
from vsodpipe.io.files import make_read_error, summarise_error
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.links import hand_over_folder
from vsodpipe.runtime.progress import Reporter

MAX_BYTES = 2**39
"""Unpacked size limit, 512 GiB: more than any dataset in this field."""
MAX_FILES = 5_000_000
UNPACKED_SUFFIX = "_FILES"
"""Limit of entries in an archive."""
MAX_RATIO = 100
"""Limit of unpacked to packed size; images and videos hardly compress."""
MAX_DEPTH = 32
"""Limit of nested folders."""

_Archive = zipfile.ZipFile | tarfile.TarFile
_MAX_METADATA_BYTES = 2**20
"""Bytes of a metadata header (long name, extended attributes), which tarfile reads in one piece."""
_METADATA_TYPES = {*b"LKNxgXS"}
"""Types of these headers."""
_scratch: ContextVar[Path | None] = ContextVar("scratch", default=None)
"""The temporary folder of `unpack_temporarily`, within its block."""


class _BoundedTarInfo(tarfile.TarInfo):
    """A header with bounded metadata; otherwise a small compressed file could fill the memory."""

    @classmethod
    def frombuf(cls, buf: bytes | bytearray, encoding: str, errors: str) -> Self:
        """Return the header in a block. Raises ReadError for more metadata than the limit."""
        header = super().frombuf(buf, encoding, errors)
        if header.type[0] in _METADATA_TYPES and header.size > _MAX_METADATA_BYTES:
            raise tarfile.ReadError(f"a header of {header.size} bytes")
        return header


@dataclass(frozen=True, slots=True)
class ArchiveMember:
    """A file in an archive: its path, with forward slashes, and its declared size in bytes."""

    name: str
    size: int
    entry: zipfile.ZipInfo | tarfile.TarInfo


def is_archive(path: Path) -> bool:
    """Return whether `path` is a zip or tar file, compressed or not."""
    try:
        return path.is_file() and (zipfile.is_zipfile(path) or _is_tar(path))
    except OSError as error:
        raise make_read_error(path, error) from error


def locate_unpacked(file: Path) -> Path:
    """Return the folder beside an archive into which commands without a data root unpack it."""
    return file.with_name(file.name + UNPACKED_SUFFIX)


def find_packed(folder: str) -> str | None:
    """Return the archive of a folder from `locate_unpacked`, which may be newer than the folder."""
    file = folder.removesuffix(UNPACKED_SUFFIX)
    return file if file != folder and is_archive(Path(file)) else None


def find_enclosing(path: str) -> str | None:
    """Return the archive of the folder from `locate_unpacked` in which `path` lies, if any."""
    file, suffix, _ = f"{path}{os.sep}".partition(f"{UNPACKED_SUFFIX}{os.sep}")
    return find_packed(file + UNPACKED_SUFFIX) if suffix else None


def has_changed(file: Path) -> bool:
    """Return whether an archive differs from its folder from `locate_unpacked`."""
    record_file = locate_unpacked(file) / record_files.UNPACKED_ARCHIVE
    with suppress(DataError, OSError):
        if file.stat().st_ctime_ns >= record_file.stat().st_mtime_ns:  # else nothing is read
            record = derived.read_record(record_file)
            return record is not None and [*record.inputs.values()] != compute_digests([file])
    return False


def _is_tar(path: Path) -> bool:
    try:
        tarfile.open(path, "r:*", tarinfo=_BoundedTarInfo).close()
    except OSError as error:
        if error.errno is not None:
            raise
        return False
    except Exception:  # corrupt files raise anything in the decompressors
        return False
    return True


def strip_suffixes(path: Path) -> str:
    """Return the file name without archive suffixes: `Easy-35` for `Easy-35.tar.gz`."""
    name = path.name
    for suffix in (".zip", ".tgz", ".tbz2", ".txz", ".gz", ".bz2", ".xz", ".tar"):
        if name.lower().endswith(suffix) and len(name) > len(suffix):
            name = name[: -len(suffix)]
    return name


def list_members(path: Path) -> list[ArchiveMember]:
    """Return the files in an archive, after checking their headers.

    Raises DataError for paths outside the archive, links, devices, duplicates, encrypted files and
    implausible sizes.
    """
    with _open_archive(path) as archive:
        return _check_members(path, archive)


@contextmanager
def unpack_temporarily() -> Iterator[None]:
    """Let `choose_target` lead to a folder that is deleted after the block, as for a dry run."""
    with tempfile.TemporaryDirectory(prefix="vsodpipe-", ignore_cleanup_errors=True) as folder:
        token = _scratch.set(Path(folder))
        try:
            yield
        finally:
            _scratch.reset(token)


def choose_target(usual: Path) -> Path:
    """Return where to unpack an archive: the `usual` folder, unless none is to be left behind."""
    scratch = _scratch.get()
    if scratch is None or (usual / record_files.UNPACKED_ARCHIVE).is_file():
        return usual
    return scratch.joinpath(*usual.resolve().parts[1:])


def extract_archive(path: Path, target: Path, reporter: Reporter, *, force: bool = False) -> None:
    """Unpack the archive `path` into the folder `target`, atomically.

    An earlier result from the same archive is kept unless `force`.
    """

    def digest_inputs() -> dict[str, str]:
        return {path.name: compute_digests([path])[0]}

    record = derived.Record("vsodpipe import", {}, digest_inputs())
    with derived.build_result(
        target / record_files.UNPACKED_ARCHIVE,
        record,
        digest_inputs,
        anew=force,
        say=reporter.say,
        keeps_edits=True,  # a mask that is painted in a dataset may be saved through its link
    ) as folder:
        if folder is None:
            return
        with _open_archive(path) as archive:
            files = _check_members(path, archive)
            total = sum(file.size for file in files)
            free = measure_free_bytes(folder)
            if free is not None and total > free:
                raise VsodpipeError(
                    f"{path}: needs {filesize.decimal(total)} unpacked, but only "
                    f"{filesize.decimal(free)} are free in {target.parent}. Free some space, or "
                    "use another data root."
                )
            with reporter.task(f"unpack {path.name}", len(files), "file") as counter:
                open_member: Any = getattr(archive, "extractfile", archive.open)  # of tar, of zip
                for file in files:
                    destination = folder / file.name
                    destination.parent.mkdir(parents=True, exist_ok=True)
                    with open_member(file.entry) as source, destination.open("xb") as copy:
                        shutil.copyfileobj(source, copy, 2**20)  # raises for a wrong size
                    counter.advance()
        hand_over_folder(target)


@contextmanager
def _open_archive(path: Path) -> Iterator[_Archive]:
    """Open a zip or tar file. Raises DataError if it turns out to be damaged during the block."""
    try:
        if zipfile.is_zipfile(path):
            with zipfile.ZipFile(path) as archive:
                yield archive
        else:
            with tarfile.open(path, "r:*", tarinfo=_BoundedTarInfo) as archive:
                yield archive
    except VsodpipeError, MemoryError:
        raise
    except Exception as error:  # corrupt files raise anything in the decompressors
        if getattr(error, "errno", None):  # the disk failed, not the archive
            raise
        raise DataError(
            f"{path}: damaged archive ({summarise_error(error)}). Download it again."
        ) from error


def _check_members(path: Path, archive: _Archive) -> list[ArchiveMember]:
    """Return the files in an archive; see `list_members`."""
    files: dict[str, ArchiveMember] = {}
    total = 0
    limit = min(MAX_BYTES, MAX_RATIO * path.stat().st_size + 2**20)
    # check while reading, to stop at a zip bomb early
    entries: Any = archive.infolist() if isinstance(archive, zipfile.ZipFile) else archive
    for number, entry in enumerate(entries):
        if isinstance(entry, zipfile.ZipInfo):
            name = entry.filename
            size = entry.file_size
            is_folder = entry.is_dir()
            is_regular = stat.S_IFMT(entry.external_attr >> 16) in (0, stat.S_IFREG, stat.S_IFDIR)
            if entry.flag_bits & 1:
                raise _make_refusal_error(path, name, "is encrypted")
        else:
            name = entry.name
            size = entry.size
            is_folder = entry.isdir()
            is_regular = (is_folder or entry.isreg()) and not entry.issparse()
        name = _normalise_member_name(path, name)
        if not is_regular:
            raise _make_refusal_error(path, name, "is a link or a device")

        if is_folder:
            continue
        if name in files or not name:
            raise _make_refusal_error(path, name, "appears twice")
        total += size
        if total > limit or number >= MAX_FILES:
            raise _make_refusal_error(path, name, "exceeds the size limit of an archive")
        files[name] = ArchiveMember(name, size, entry)
    return list(files.values())


def _normalise_member_name(path: Path, name: str) -> str:
    """Return the normalised path of a member. Raises DataError if it leads outside the archive."""
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if (
        name.startswith("/")
        or ".." in parts
        or any(c in name for c in "\\\0")
        or (parts and ":" in parts[0])  # a drive
        or any(map(has_drive, parts))
        or len(parts) > MAX_DEPTH
        or any(len(part.encode(errors="replace")) > 255 for part in parts)
    ):
        raise _make_refusal_error(path, name, "leads outside the archive or is not a valid path")
    return "/".join(parts)


def _make_refusal_error(path: Path, name: str, why: str) -> DataError:
    return DataError(
        f"{path}: not unpacked, because {name[:100]!r} {why}. If you trust the archive, unpack it "
        "yourself and pass the folder."
    )
