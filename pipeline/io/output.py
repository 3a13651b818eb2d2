"""Output folders, local or at any URL that fsspec can write to."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import fsspec

from vsodpipe.errors import VsodpipeError
from vsodpipe.io import files, remote


@dataclass(frozen=True)
class OutputFolder:
    """A folder or URL in which files appear complete or not at all."""

    url: str

    def write(self, name: str, data: bytes) -> None:
        """Write `data` as the file `name`, atomically."""
        if "://" not in self.url:
            files.write_bytes(Path(self.url, name), data)
            return
        with self._open_filesystem() as (system, base):
            system.pipe_file(f"{base}/{name}", data)

    def read(self, name: str) -> bytes | None:
        """Return the content of the file `name`, None if it does not exist."""
        with self._open_filesystem() as (system, base):
            try:
                return bytes(system.cat_file(f"{base}/{name}"))
            except FileNotFoundError:
                return None

    def list_files(self) -> list[str]:
        """Return the sorted names of all files, including those in subfolders."""
        with self._open_filesystem() as (system, base):
            system.invalidate_cache()
            try:
                paths = system.find(base)
            except FileNotFoundError:
                return []
            finally:  # s3fs would take this listing for the truth, also after others have written
                system.invalidate_cache()
            start = len(base.strip("/")) + 1
            return sorted(path.strip("/")[start:] for path in paths)

    def remove(self, names: list[str]) -> None:
        """Delete files, ignoring missing ones."""
        with self._open_filesystem() as (system, base):
            if present := sorted(set(names) & set(self.list_files())):
                system.rm([f"{base}/{name}" for name in present])
                # s3fs reports no error for what it may not delete
                if remaining := set(present) & set(self.list_files()):
                    raise VsodpipeError(
                        f"{self.url}/{min(remaining)}: cannot be deleted. Check the permissions."
                    )

    def remove_empty_folders(self) -> None:
        """Delete the empty folders below a local one, which zarr would take for broken arrays."""
        if "://" in self.url:
            return
        for folder, _, _ in os.walk(self.url, topdown=False):
            if folder != self.url and not os.listdir(folder):
                os.rmdir(folder)

    def move(self, name: str, target: str) -> None:
        """Replace the file `target` with the file `name`."""
        if "://" not in self.url:
            Path(self.url, target).parent.mkdir(parents=True, exist_ok=True)
            os.replace(Path(self.url, name), Path(self.url, target))
            return
        with self._open_filesystem() as (system, base):
            system.cp_file(f"{base}/{name}", f"{base}/{target}")
            system.rm_file(f"{base}/{name}")

    @contextmanager
    def _open_filesystem(self) -> Iterator[tuple[Any, str]]:
        """Yield the file system of the URL and the path in it; report remote errors on one line."""
        if "://" not in self.url:
            yield fsspec.filesystem("file"), Path(os.path.abspath(self.url)).as_posix()
            return
        system, base = remote.open_filesystem(self.url)
        try:
            yield system, base.rstrip("/")
        except VsodpipeError:
            raise
        except Exception as error:
            reason = " ".join(f"{type(error).__name__} {error}".split())
            raise VsodpipeError(
                f"{self.url}: cannot be written: {reason}. Check the connection and run again."
            ) from error
