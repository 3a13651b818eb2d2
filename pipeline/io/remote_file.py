"""A file at a URL, for libraries that want to seek in it."""

import io
from dataclasses import dataclass
from functools import cached_property
from typing import BinaryIO, cast

from vsodpipe.errors import DataError
from vsodpipe.io import remote

MAX_IN_MEMORY_BYTES = 16 * 2**20
"""Size up to which a file is fetched in one request and kept in memory."""
BLOCK_BYTES = 4 * 2**20
"""Size of a range request for a larger file."""


@dataclass(frozen=True)
class RemoteFile:
    """A URL and the size of its file in bytes, which saves a request."""

    url: str
    size: int

    def __str__(self) -> str:
        return self.url

    def open(self) -> BinaryIO:
        """Open the file. Raises DataError if it is gone, and the errors of its file system."""
        if self.content is not None:
            return io.BytesIO(self.content)
        system, path = remote.open_filesystem(self.url)
        return cast(BinaryIO, system.open(path, "rb", block_size=BLOCK_BYTES, size=self.size))

    @cached_property
    def content(self) -> bytes | None:
        """The bytes of a small file; None for a large one."""
        if self.size > MAX_IN_MEMORY_BYTES:
            return None
        system, path = remote.open_filesystem(self.url)
        try:
            # with a range, s3fs does not ask for the size first
            return bytes(system.cat_file(path, start=0, end=self.size)) if self.size else b""
        except FileNotFoundError as error:
            raise DataError(f"{self.url}: no such video file.") from error
