"""The checksums that a store keeps of its source files.

Each array of each frame has the CRC-32C of its file, and each decoded video has a hash of its video
file. `pack` records them, and later checks compute them again to detect edited files.
"""

import hashlib
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError
from vsodpipe.flows.files import STEPS, read_flo, read_kitti
from vsodpipe.flows.output import raw as flow_raw
from vsodpipe.io.files import make_read_error, read_bytes
from vsodpipe.io.remote.seekable_file import RemoteFile
from vsodpipe.io.video import Location
from vsodpipe.store import shards

FrameFile = str | Sequence[str] | Mapping[str, int] | None
"""The source of one array of one frame.

- str: the path or URL of its file.
- sequence: the mask files of the frame, one for each object.
- mapping: mask file -> object ID, for arrays that follow from masks; see `objects.join_objects`.
- None: the frame lacks the array.
"""


class VectorFiles:
    """Reads the flow vectors of one video.

    `files` has an entry for each frame: a `.flo` or KITTI file, or always the same zarr folder of
    raw flow, which is opened once.
    """

    def __init__(self, files: Sequence[FrameFile]) -> None:
        self._first = Path(next((file for file in files if isinstance(file, str)), ""))

    @cached_property
    def _raw_flow(self) -> tuple[dict[str, int], Any]:
        names, array = flow_raw.open_raw_flow(self._first)
        return {name: number for number, name in enumerate(names)}, array

    def read_flow(self, file: str, name: str) -> tuple[NDArray[np.float32], int]:
        """Return the flow (H, W, 2) of the frame `name`, and the CRC-32C of its source."""
        if not Path(file).is_dir():
            crc = shards.crc32c(read_bytes(file))
            return read_flo(file) if file.endswith(".flo") else read_kitti(file)[0], crc
        numbers, array = self._raw_flow
        if name not in numbers:
            raise DataError(f"{file}: frame {name} has no flow. Run vsodpipe flow again.")
        steps = np.ascontiguousarray(flow_raw.read_entry(Path(file), array, numbers[name]))
        flow = np.stack([steps[0], steps[1]], axis=-1) / np.float32(STEPS)
        return flow.astype(np.float32, copy=False), shards.crc32c(steps)


def compute_source_crc(array: str, file: FrameFile, name: str, vectors: VectorFiles) -> int:
    """Return the CRC-32C of the source `file` of an array, or 0 without a file.

    The frame `name` and `vectors` are used only for the array `flow`.
    """
    if file is None:
        return 0
    if not isinstance(file, str):
        crcs = [compute_source_crc(array, part, name, vectors) for part in file]
        return shards.crc32c(np.array(crcs, "<u4"))
    return vectors.read_flow(file, name)[1] if array == "flow" else shards.crc32c(read_bytes(file))


def hash_file(location: Location) -> str:
    """Return a hash of a file's content."""
    if isinstance(location, RemoteFile):
        return location.compute_sha256()[:16]
    try:
        with open(location, "rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest()[:16]
    except OSError as error:
        raise make_read_error(location, error) from error
