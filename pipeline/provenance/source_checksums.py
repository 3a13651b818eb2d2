"""The checksums that a store keeps of its source files.

Each array of each frame has the CRC-32C of its file, and each decoded video has a hash of its video
file. `pack` records them, and later checks compute them again to detect edited files.
`compute_source_crc` gives the former, and `hash_file` the latter. Flow vectors may have no file of
their own, so `VectorFiles` reads them to get their checksum.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import numpy as np

from vsodpipe.io.files import make_read_error, read_bytes
from vsodpipe.io.remote.seekable_file import RemoteFile
from vsodpipe.io.video import Location
from vsodpipe.resolve.store_inputs import VectorFiles
from vsodpipe.runtime.downloads import compute_sha256
from vsodpipe.store import shards

FrameFile = str | Sequence[str] | Mapping[str, int] | None
"""The source of one array of one frame.

- str: the path or URL of its file.
- sequence: the mask files of the frame, one for each object.
- mapping: mask file -> object ID, for arrays that follow from masks; see `objects.join_objects`.
- None: the frame lacks the array.
"""


def list_paths(files: Iterable[FrameFile]) -> list[str]:
    """Return all paths and URLs in the sources of some frames."""
    return [path for file in files if file for path in ([file] if isinstance(file, str) else file)]


def compute_source_crc(array: str, file: FrameFile, name: str, vectors: VectorFiles) -> int:
    """Return the CRC-32C of the source of one array of one frame, or 0 without a source.

    Args:
        array: The name of the array, such as `img`, `gt` or `flow`.
        file: The source. Several files give the checksum of their checksums.
        name: The name of the frame; used only for `flow`.
        vectors: The flow reader of the video; used only for `flow`.
    """
    if file is None:
        return 0
    if not isinstance(file, str):
        crcs = [compute_source_crc(array, part, name, vectors) for part in file]
        return shards.crc32c(np.array(crcs, "<u4"))
    if array == "flow" and os.path.isdir(file):
        _, crc = vectors.read_flow(file, name)
        return crc
    return shards.crc32c(read_bytes(file))


def hash_file(location: Location) -> str:
    """Return a hash of a file's content."""
    if isinstance(location, RemoteFile):
        return location.compute_sha256()[:16]
    try:
        return compute_sha256(Path(location))[:16]
    except OSError as error:
        raise make_read_error(location, error) from error
