"""The checksums that a store keeps of its source files.

Each array of each frame has the CRC-32C of its file, and each decoded video has a hash of its video
file. `pack` records them, and later checks compute them again to detect edited files.
`compute_source_crc` gives the former, and `hash_file` the latter. Flow vectors may have no file of
their own, so `VectorFiles` reads them to get their checksum.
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
    """Reads the flow vectors of one video, together with their checksums.

    Args:
        files: The flow source of each frame. Either each frame has a `.flo` or KITTI file, or all
            entries name the same zarr folder ("raw flow"), which is opened only once.
    """

    def __init__(self, files: Sequence[FrameFile]) -> None:
        paths = (file for file in files if isinstance(file, str))
        self._zarr_folder = Path(next(paths, ""))  # only used for raw flow

    @cached_property
    def _raw_flow(self) -> tuple[dict[str, int], Any]:
        """The opened zarr folder: (frame name -> index, the array of all frames)."""
        names, array = flow_raw.open_raw_flow(self._zarr_folder)
        return {name: number for number, name in enumerate(names)}, array

    def read_flow(self, file: str, name: str) -> tuple[NDArray[np.float32], int]:
        """Return the flow (H, W, 2) of the frame `name`, and the CRC-32C of its source."""
        if not Path(file).is_dir():
            crc = shards.crc32c(read_bytes(file))
            if file.endswith(".flo"):
                return read_flo(file), crc
            kitti_flow, _is_valid = read_kitti(file)
            return kitti_flow, crc
        index_by_name, array = self._raw_flow
        if name not in index_by_name:
            raise DataError(f"{file}: frame {name} has no flow. Run vsodpipe flow again.")
        # Raw flow is stored as integers (2, H, W), in units of 1 / STEPS pixels.
        quantised = np.ascontiguousarray(
            flow_raw.read_entry(Path(file), array, index_by_name[name])
        )
        flow = np.stack([quantised[0], quantised[1]], axis=-1) / np.float32(STEPS)
        return flow.astype(np.float32, copy=False), shards.crc32c(quantised)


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
    if array == "flow":
        _, crc = vectors.read_flow(file, name)
        return crc
    return shards.crc32c(read_bytes(file))


def hash_file(location: Location) -> str:
    """Return a hash of a file's content."""
    if isinstance(location, RemoteFile):
        return location.compute_sha256()[:16]
    try:
        with open(location, "rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest()[:16]
    except OSError as error:
        raise make_read_error(location, error) from error
