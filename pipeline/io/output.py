"""Output folders, local or at any URL that fsspec can write to."""

import os
import secrets
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import batched
from pathlib import Path

from vsodpipe.errors import MissingFileError, RefusedError
from vsodpipe.io import files, remote, sync
from vsodpipe.io.remote import url_listing

PARALLEL_REQUESTS = 32
"""Files at a URL that are read or moved at the same time."""


@dataclass(frozen=True)
class OutputFolder:
    """A folder or URL in which files appear complete or not at all.

    At a URL, the methods raise the errors of `remote`.
    """

    url: str

    @property
    def is_local(self) -> bool:
        """Whether the folder is on this machine."""
        return self._local_folder is not None

    def is_writable(self) -> bool:
        """Return whether files can be added. Only an attempt tells that of a bucket."""
        if folder := self._local_folder:
            return os.access(folder, os.W_OK)
        if remote.is_web_url(self.url):
            return False
        name = f".{secrets.token_hex(8)}.partial"
        try:
            self.write(name, b"")
            self.remove([name])
        except RefusedError:
            return False
        return True

    def write(self, name: str, *parts: bytes | memoryview) -> None:
        """Write the file `name`, which consists of `parts`, atomically."""
        if folder := self._local_folder:
            files.write_bytes(folder / name, *parts)
        else:
            self._upload(name, b"".join(parts))

    def _upload(self, name: str, data: bytes) -> None:
        remote.write_file(remote.join_url(self.url, name), data)

    def read(self, name: str) -> bytes | None:
        """Return the content of the file `name`, None if it does not exist."""
        try:
            if folder := self._local_folder:
                return (folder / name).read_bytes()
            return remote.read_file(remote.join_url(self.url, name))
        except FileNotFoundError, NotADirectoryError, MissingFileError:
            return None

    def read_many(self, names: Iterable[str]) -> Iterator[bytes | None]:
        """Yield the content of each file, in order, as `read` does; at a URL, many at once."""
        return self._map_requests(self.read, names)

    def list_files(self, subfolder: str = "") -> list[str]:
        """Return the sorted names of all files, or of those in and below a `subfolder`.

        The names include the subfolder. In a bucket, a thousand files cost one request.
        """
        if folder := self._local_folder:
            start = len(os.path.join(folder, ""))
            return sorted(
                os.path.join(parent, name)[start:].replace(os.sep, "/")
                for parent, _, names in os.walk(os.path.join(folder, subfolder))
                for name in names
            )
        urls = url_listing.list_tree(remote.join_url(self.url, subfolder))
        return sorted(map(self._name_file, urls))

    def match_files(self, pattern: str) -> list[str]:
        """Return the sorted names of the files that match a glob, such as `*/zarr.json`."""
        if folder := self._local_folder:
            paths = filter(Path.is_file, folder.glob(pattern))
            return sorted(path.relative_to(folder).as_posix() for path in paths)
        urls = url_listing.match_files(remote.join_url(self.url, pattern))
        return sorted(map(self._name_file, urls))

    def measure_files(self, subfolder: str = "") -> dict[str, int | None]:
        """Return the size in bytes of each file of `list_files`, None if it is not known."""
        if folder := self._local_folder:
            paths = {name: os.path.join(folder, name) for name in self.list_files(subfolder)}
            return {name: os.path.getsize(p) for name, p in paths.items() if os.path.exists(p)}
        statuses = url_listing.list_tree(remote.join_url(self.url, subfolder)).items()
        return {self._name_file(url): status.size if status else None for url, status in statuses}

    def remove(self, names: Iterable[str]) -> None:
        """Delete files, ignoring missing ones."""
        if folder := self._local_folder:
            paths = [folder / name for name in names]
            for path in paths:
                path.unlink(missing_ok=True)
            sync.sync_paths(path.parent for path in paths)
        else:
            remote.remove_files([remote.join_url(self.url, name) for name in names])

    def remove_empty_folders(self) -> None:
        """Delete the empty folders below a local one, which zarr would take for broken arrays."""
        if root := self._local_folder:
            removed = set()
            for folder, subfolders, names in os.walk(root, topdown=False):
                if not names and all(os.path.join(folder, name) in removed for name in subfolders):
                    if Path(folder) != root:
                        os.rmdir(folder)
                        removed.add(folder)

    def move(self, name: str, target: str) -> None:
        """Replace the file `target` with the file `name`."""
        if folder := self._local_folder:
            sync.make_folders((folder / target).parent)
            files.replace_file(folder / name, folder / target)
        else:
            remote.move_file(remote.join_url(self.url, name), remote.join_url(self.url, target))

    def move_many(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Move files, given by name and target, as `move` does; at a URL, many at once."""
        list(self._map_requests(lambda pair: self.move(*pair), pairs))

    def _map_requests[T, R](self, request: Callable[[T], R], items: Iterable[T]) -> Iterator[R]:
        if self.is_local:
            yield from map(request, items)
            return
        for batch in batched(items, 8 * PARALLEL_REQUESTS, strict=False):
            # No pool lives across a yield: the garbage collector would close an abandoned generator
            # in any thread, and joining the pool from one that is just starting is a deadlock.
            with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
                results = list(pool.map(request, batch))
            yield from results

    def _name_file(self, url: str) -> str:
        return url[len(self.url.rstrip("/")) + 1 :]

    @property
    def _local_folder(self) -> Path | None:
        """The folder if it is on this machine, also for a `file://` URL."""
        if self.url.startswith(("file://", "local://")):
            return Path(remote.open_filesystem(self.url)[1])
        return None if "://" in self.url else Path(self.url)
