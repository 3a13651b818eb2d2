"""A temporary file for frames that can be read only once."""

import pickle
import tempfile
import threading
from array import array
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from numpy.typing import NDArray

from vsodpipe.errors import VsodpipeError


class Spool:
    """Keeps frames in a file in `folder`, which has no name and so cannot be left behind."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file: IO[bytes] | None = None
        self._lock = threading.Lock()
        self._end = 0

    def add_frames(self, frames: Iterable[NDArray[Any]]) -> "SpooledFrames":
        """Write `frames`, one at a time. Raises VsodpipeError if the disk refuses."""
        return SpooledFrames(self, array("q", map(self._write_frame, frames)))

    def _write_frame(self, frame: NDArray[Any]) -> int:
        """Append a frame, and return its offset."""
        with self._lock:
            try:
                self._file = self._file or tempfile.TemporaryFile(dir=self._folder)
                offset = self._file.seek(self._end)
                pickle.dump(frame, self._file, pickle.HIGHEST_PROTOCOL)
                self._file.flush()
            except OSError as error:
                raise VsodpipeError(
                    f"{self._folder}: cannot keep the frames of iterators until they are stored: "
                    f"{error.strerror} after {self._end / 1e9:.1f} GB. Pass fewer videos in each "
                    "call, or write the store to another folder."
                ) from error
            self._end = self._file.tell()
            return offset

    def read_frame(self, offset: int) -> NDArray[Any]:
        """Return the frame that was written at `offset`."""
        assert self._file is not None
        with self._lock:
            self._file.seek(offset)
            return pickle.load(self._file)

    def close(self) -> None:
        """Free the disk space."""
        if self._file is not None:
            with suppress(OSError):  # a full disk refuses the rest of the buffer again
                self._file.close()


@dataclass(frozen=True, slots=True)
class SpooledFrames:
    """Frames in a `spool`, with a length and an index."""

    spool: Spool
    offsets: Sequence[int]

    def __len__(self) -> int:
        return len(self.offsets)

    def __getitem__(self, index: int) -> NDArray[Any]:
        return self.spool.read_frame(self.offsets[index])


@dataclass(frozen=True, slots=True)
class SparseFrames:
    """Some frames of a video in a spool, as a mapping from their numbers."""

    positions: dict[int, int]
    """The index in `frames` by frame number."""
    frames: SpooledFrames

    def keys(self) -> Iterable[int]:
        """Return the numbers of the frames."""
        return self.positions.keys()

    def __getitem__(self, number: int) -> NDArray[Any]:
        return self.frames[self.positions[number]]
