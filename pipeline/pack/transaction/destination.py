"""The folder that a job writes to, and how a second job is kept out of it.

`hold_destination` locks a local path. An existing zarr store, and any store at a URL, is updated in
place. A new local store and an HDF5 file are written into a hidden *draft* folder beside their
path, and appear with one rename.

A bucket has no locks. So `claim_store` also writes a random token into the store, and the last job
to do so owns it. Before every change, a job checks that the token is still its own. An upload may
still be under way when the claim is lost. So an upload never overwrites a file: the old file is
deleted by a separate request, after another check of the token.
"""

import os
import secrets
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError, UsageError, VsodpipeError, unwritable
from vsodpipe.io import remote
from vsodpipe.io.files import (
    get_partial_path,
    is_being_made,
    is_leftover,
    lock_partial_folder,
    remove,
    replace_file,
)
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.transaction.journal import (
    NOTES,
    OWNER,
    PackJournal,
    is_journal_file,
    select_notes,
)
from vsodpipe.provenance.records.store_record import read_metadata
from vsodpipe.runtime import locks
from vsodpipe.store import hdf5_format
from vsodpipe.store.settings import Container
from vsodpipe.store.zarr_format import METADATA_FILE


@dataclass(frozen=True)
class Destination:
    """The store that a job writes, while the job holds its lock."""

    name: str
    """The path or URL of the store as the user wrote it, for messages."""
    url: str
    """Where workers find the store, until the job ends."""
    output: OutputFolder
    """Where shards and journal are written."""
    is_hdf5: bool = False
    """Whether `url` is an HDF5 file, which is assembled from the shards in `output`."""

    def read_metadata(self, files: Collection[str]) -> dict[str, Any]:
        """Return the metadata of the existing store; empty if there is no finished store yet.

        `files` is the result of `PackJournal.list_files`. Raises DataError if the path holds
        something other than a store.
        """
        if self._is_free(files):
            return {}
        metadata = read_metadata(self.url)
        if metadata is None:
            raise _make_occupied_error(self.name)
        return metadata

    def _is_free(self, files: Collection[str]) -> bool:
        """Return whether the path holds nothing, or only the work of an unfinished job."""
        if self.is_hdf5:
            return not os.path.lexists(self.url)
        if METADATA_FILE in files:
            return False
        has_journal = any(map(is_journal_file, files))
        has_only_temporary_files = all(map(is_leftover, files))
        is_draft = is_leftover(Path(self.url).name)
        return has_journal or has_only_temporary_files or is_draft

    def has_store_tables(self) -> bool:
        """Return whether the folder has the index tables that every zarr store has.

        If `read_metadata` fails for such a folder, it is a store with a damaged `zarr.json`.
        """
        tables = ("video_offset", "stored_crc32c")
        return all(self.output.read(f"{table}/{METADATA_FILE}") is not None for table in tables)


def check_name(url: str, container: Container) -> None:
    """Raise UsageError if the suffix of `url` does not fit the container."""
    is_hdf5 = url.endswith(hdf5_format.SUFFIXES)
    if container == "hdf5" and (not is_hdf5 or "://" in url):
        raise UsageError(f"{url}: HDF5 can only be written to a local file NAME.h5. Copy it later.")
    if container == "zarr" and is_hdf5:
        raise UsageError(f"{url}: HDF5 suffix. Add --format hdf5, or name it NAME.zarr.")
    # Earlier versions have written folders of such a name, which can still be updated.
    if url.lower().endswith(".zip") and (os.path.isfile(url) or read_metadata(url) is None):
        raise UsageError(
            f"{url}: a store is written as a folder, so name it NAME.zarr. To get one file, then "
            "zip that folder (zip -0 -r NAME.zarr.zip NAME.zarr), or convert it: "
            "vsodpipe pack NAME.zarr --format hdf5 --out NAME.h5"
        )


def check_vacant(url: str, container: Container) -> None:
    """Raise DataError if `url` holds something other than a store. This takes no lock."""
    target = Destination(url, url, OutputFolder(url), is_hdf5=container == "hdf5")
    if os.path.isfile(url) and not target.is_hdf5:
        raise _make_occupied_error(url)
    if target.is_hdf5 or not target.has_store_tables():
        target.read_metadata(() if target.is_hdf5 else PackJournal(target.output).list_files())


@contextmanager
def hold_destination(
    name: str, container: Container, say: Callable[[str], None]
) -> Iterator[Destination]:
    """Lock a local store during the block, and yield where to write it. `say` tells of a wait."""
    check_name(name, container)
    if "://" in name:
        yield Destination(name, name, OutputFolder(name))
        return
    path = Path(name) if Path(name).name else Path(os.path.abspath(name))  # "." has no name
    hold = _hold_hdf5 if container == "hdf5" else _hold_zarr
    try:
        with hold(name, path, say) as target:
            yield target
    except OSError as error:
        raise unwritable(name, error) from error


@contextmanager
def _hold_hdf5(name: str, path: Path, say: Callable[[str], None]) -> Iterator[Destination]:
    """Yield a draft folder for the shards from which the commit assembles the HDF5 file."""
    url = os.path.abspath(path)
    if path.is_file() and not os.access(path.parent, os.W_OK):
        # A read-only folder allows no lock, but the file may be up to date and need no writing.
        yield Destination(name, url, OutputFolder(str(get_partial_path(Path(url)))), is_hdf5=True)
        return
    with _hold_draft(path, say) as draft:
        yield Destination(name, url, OutputFolder(str(draft)), is_hdf5=True)
        if not select_notes(OutputFolder(str(draft)).list_files(NOTES)):  # of another command
            remove(draft)


@contextmanager
def _hold_zarr(name: str, path: Path, say: Callable[[str], None]) -> Iterator[Destination]:
    """Yield the existing zarr store, or a draft that becomes the store after the block."""
    url = os.path.abspath(path)
    if not path.is_dir() or is_being_made(path):
        with _hold_draft(path, say) as draft:
            if not os.path.lexists(path):
                yield Destination(name, str(draft), OutputFolder(str(draft)))
                replace_file(draft, path)
                return
            remove(draft)  # another job has finished the store while this one waited
    if not path.is_dir():
        raise _make_occupied_error(name)
    with locks.hold_lock(path, say):
        yield Destination(name, url, OutputFolder(url))


@contextmanager
def _hold_draft(path: Path, say: Callable[[str], None]) -> Iterator[Path]:
    """Lock and yield the draft folder of `path`.

    After an error, delete the folder if it is empty.
    """
    with lock_partial_folder(path, say) as draft:
        try:
            yield Path(os.path.abspath(draft))
        except BaseException:
            with suppress(OSError):
                draft.rmdir()
            raise


def _make_occupied_error(name: str) -> DataError:
    return DataError(f"{name}: already exists and is not a store. Use --out.")


# The claim


@dataclass(frozen=True)
class ClaimedFolder(OutputFolder):
    """A store or a folder in it, whose changes raise VsodpipeError once another job claims it."""

    store: str
    """The path or URL of the store, which holds the file with the token."""
    token: bytes

    def check_claim(self) -> None:
        """Raise VsodpipeError if this job no longer owns the store."""
        if OutputFolder(self.store).read(OWNER) != self.token:
            raise VsodpipeError(
                f"{self.store}: another process is packing there, and has taken over. Run again "
                "when it has finished."
            )

    def write(self, name: str, *parts: bytes | memoryview) -> None:
        self.check_claim()
        super().write(name, *parts)

    def _upload(self, name: str, data: bytes) -> None:
        """Create a remote file. If it exists, delete it first, which checks the claim again."""
        while not remote.create_file(remote.join_url(self.url, name), data):
            self.remove([name])

    def remove(self, names: Iterable[str]) -> None:
        if names := list(names):
            self.check_claim()
            super().remove(names)

    def move(self, name: str, target: str) -> None:
        self.check_claim()
        super().move(name, target)


def claim_store(output: OutputFolder) -> ClaimedFolder:
    """Take over the store in `output` from any other job, which may be dead or alive."""
    token = secrets.token_bytes(16)
    OutputFolder(output.url).write(OWNER, token)
    return ClaimedFolder(output.url, output.url, token)
