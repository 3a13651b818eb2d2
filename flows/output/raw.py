"""Write and read the flow vectors of one video (`--format vectors`, internally "raw") as zarr.

    flow        int16 (frame, component, y, x)   u then v, 64 steps a pixel, as scale_factor says
    frame_name  uint8 (entry, character)         file stem in UTF-8, padded with zeros

An *entry* is the flow of one frame, and one chunk of a shard. `RawFlowWriter` writes the store;
`open_raw_flow` and `read_entry` read it.
"""

from __future__ import annotations

import json
import math
import threading
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import STEPS
from vsodpipe.errors import DataError
from vsodpipe.flows.files import quantise_flow
from vsodpipe.flows.output.writers import Entry, FlowWriter
from vsodpipe.flows.records.journal import Journal
from vsodpipe.io import numpy_files
from vsodpipe.io.images import MAX_PIXELS
from vsodpipe.runtime.background import Submit

if TYPE_CHECKING:  # most commands need no zarr, which would be a sixth of their start
    import zarr

STORE = "flow.zarr"
INDEX_FILES = (f"{STORE}/flow/zarr.json", f"{STORE}/frame_name/c/0/0")
"""The files from which `open_raw_flow` takes the shape of the flow and the names of the frames."""
SHARD_BYTES = 64 * 2**20
"""Approximate shard size in bytes before compression."""
_MAX_NAMES_BYTES = 256 * 2**24
"""Largest array of frame names that is read; a larger one is corrupt."""


@dataclass
class _OpenShard:
    """A shard that is still in memory."""

    data: NDArray[np.int16]
    filled_rows: list[int] = field(default_factory=list)


class RawFlowWriter(FlowWriter):
    """Writes all frames of a video to one store; only unfinished shards stay in memory.

    So that an interrupted run can resume, `save_state` writes temporary files beside the store:
    `INDEX.npy` for each entry of an unfinished shard, and `COUNT.names` with the new frame names.

    Args:
        folder: The folder of the store.
        relation: The frame pairs, such as `t -> t+1`; only saved as an attribute.
        tail: The rule for the flow of the last frame; only saved as an attribute.
        journal: Tracks the written files for resuming.
    """

    def __init__(
        self, folder: Path, relation: str, tail: str, journal: Journal | None = None
    ) -> None:
        self._folder = folder
        self._journal = journal or Journal(folder)
        self._path = folder / STORE
        self._attributes: dict[str, Any] = {
            "scale_factor": 1 / STEPS,
            "add_offset": 0.0,
            "units": "px",
            "direction": relation,
            "last_frame": tail,
        }
        self._lock = threading.Lock()
        self._array: zarr.Array[Any] | None = None
        self._frames_per_shard = 1
        self._open_shards: dict[int, _OpenShard] = {}
        self._names: dict[int, str] = {}
        self._entries_in_npy: set[int] = set()
        self._unsaved_names: dict[int, str] = {}

    def put(self, entry: Entry) -> None:
        """Add an entry to its shard, and write the shard once it is full.

        Raises DataError for flow beyond ±512 px.
        """
        quantised_flow = quantise_flow(entry.flow, entry.where).transpose(2, 0, 1)
        with self._lock:
            if self._array is None:
                self._create_array(*quantised_flow.shape[1:])
            shard_index, row = divmod(entry.number, self._frames_per_shard)
            shard = self._get_or_allocate_shard(shard_index, quantised_flow.shape)
            self._names[entry.number] = entry.name
            self._unsaved_names[entry.number] = entry.name
        shard.data[row] = quantised_flow
        with self._lock:
            shard.filled_rows.append(row)
            is_full = len(shard.filled_rows) == self._frames_per_shard
            if is_full:
                del self._open_shards[shard_index]
                self._grow_array((shard_index + 1) * self._frames_per_shard)
        if is_full:  # the thread that completes a shard writes it
            self._write_shard(shard_index, shard.data)

    def finish(self, run: Submit) -> None:
        """Write the partial shards and the names."""
        if self._array is None:
            return
        self._grow_array(len(self._names))
        for shard_index, shard in sorted(self._open_shards.items()):
            remaining_count = len(self._names) - shard_index * self._frames_per_shard
            self._write_shard(shard_index, shard.data[:remaining_count])
        self._open_shards.clear()
        self._array.resize((len(self._names), *self._array.shape[1:]))
        name_bytes = encode_names([self._names[n] for n in sorted(self._names)])
        import zarr

        zarr.create_array(
            self._path / "frame_name",
            data=name_bytes,
            chunks=name_bytes.shape,
            dimension_names=("frame", "character"),
            config={"write_empty_chunks": True},
        )
        shard_dir = self._path / "flow" / "c"  # `_write_shard` has registered these files
        for file in self._path.rglob("*"):
            if file.is_file() and not file.is_relative_to(shard_dir):
                self._journal.add(file)
        for file in (*self._folder.glob("*.npy"), *self._folder.glob("*.names")):
            self._journal.discard(file)

    def save_state(self) -> dict[str, Any]:
        """Save the entries of unfinished shards, and the names of new entries."""
        assert self._array is not None
        pending_entries = {
            number * self._frames_per_shard + row: shard.data[row]
            for number, shard in self._open_shards.items()
            for row in shard.filled_rows
        }
        for number in pending_entries.keys() - self._entries_in_npy:
            np.save(self._folder / f"{number}.npy", pending_entries[number])
            self._journal.add(self._folder / f"{number}.npy")
        for number in self._entries_in_npy - pending_entries.keys():
            self._journal.discard(self._folder / f"{number}.npy")
        self._entries_in_npy = set(pending_entries)
        names_file = self._folder / f"{len(self._names)}.names"
        names_file.write_text(json.dumps(self._unsaved_names), "ascii")
        self._journal.add(names_file)
        self._unsaved_names = {}
        return {"size": self._array.shape[2:]}

    def load_state(self, state: Mapping[str, Any]) -> None:
        """Resume: recreate zarr's metadata, and load the temporary files of `save_state`."""
        height, width = state["size"]
        self._create_array(height, width, overwrite=False)
        for file in self._folder.glob("*.names"):
            self._names |= {int(n): name for n, name in json.loads(file.read_bytes()).items()}
        self._grow_array(max(self._names) + 1)
        for file in self._folder.glob("*.npy"):
            quantised_flow = numpy_files.load_array(file)
            shard_index, row = divmod(int(file.stem), self._frames_per_shard)
            shard = self._get_or_allocate_shard(shard_index, quantised_flow.shape)
            shard.data[row] = quantised_flow
            shard.filled_rows.append(row)
            self._entries_in_npy.add(int(file.stem))

    def count(self) -> int:
        """Return the number of entries; 0 if any is missing."""
        return len(self._names) if set(self._names) == set(range(len(self._names))) else 0

    def _get_or_allocate_shard(self, number: int, shape: tuple[int, ...]) -> _OpenShard:
        """Return shard `number` in memory, which is allocated for entries of `shape` if new."""
        if number not in self._open_shards:
            self._open_shards[number] = _OpenShard(
                np.empty((self._frames_per_shard, *shape), np.int16)
            )
        return self._open_shards[number]

    def _create_array(self, height: int, width: int, overwrite: bool = True) -> None:
        import zarr.codecs

        # a power of two of frames, near 64 MB, as in packed stores
        self._frames_per_shard = 2 ** max(0, round(math.log2(SHARD_BYTES / (4 * height * width))))
        zarr.create_group(self._path, zarr_format=3, overwrite=overwrite)
        # not through the group, for which zarr needs a file system with hard links
        self._array = zarr.create_array(
            self._path / "flow",
            shape=(self._frames_per_shard, 2, height, width),
            chunks=(1, 2, height, width),
            shards=(self._frames_per_shard, 2, height, width),
            dtype="int16",
            compressors=zarr.codecs.BloscCodec(cname="lz4", shuffle="shuffle", typesize=2),
            dimension_names=("frame", "component", "y", "x"),
            attributes=self._attributes,
            config={"write_empty_chunks": True},
        )

    def _grow_array(self, min_length: int) -> None:
        assert self._array is not None
        if min_length > self._array.shape[0]:
            self._array.resize((min_length, *self._array.shape[1:]))

    def _write_shard(self, shard_index: int, entries: NDArray[np.int16]) -> None:
        """Write a shard, and register its file, which zarr names flow/c/INDEX/0/0/0."""
        assert self._array is not None
        start = shard_index * self._frames_per_shard
        self._array[start : start + len(entries)] = entries
        self._journal.add(self._path / "flow" / "c" / str(shard_index) / "0" / "0" / "0")


def _corruption_error(folder: Path, problem: str) -> DataError:
    return DataError(f"{folder}: {problem}. Delete it and run vsodpipe flow again.")


def _is_array(node: object, dtype: str, ndim: int) -> bool:
    import zarr

    return isinstance(node, zarr.Array) and (node.dtype, node.ndim) == (dtype, ndim)


def open_raw_flow(folder: Path) -> tuple[list[str], zarr.Array[Any]]:
    """Open a folder of raw flow and return the frame names and the array.

    Raises DataError if it is missing or lacks shards, which would read as zeros.
    """
    import zarr

    try:
        # only format 3: arrays of format 2 may contain pickles
        group = zarr.open_group(folder / STORE, mode="r", zarr_format=3)
        array = group["flow"]
        name_bytes = group["frame_name"]
    except Exception as error:  # zarr raises anything for corrupt metadata
        raise _corruption_error(folder, "not readable as raw flow") from error
    if not (_is_array(array, "int16", 4) and _is_array(name_bytes, "uint8", 2)):
        raise _corruption_error(folder, "not raw flow of vsodpipe")
    assert isinstance(array, zarr.Array) and isinstance(name_bytes, zarr.Array)
    shard_frames = (array.shards or array.chunks)[0]
    is_too_large = (
        name_bytes.nbytes > _MAX_NAMES_BYTES or math.prod(array.shape[1:]) > 2 * MAX_PIXELS
    )
    if is_too_large or not shard_frames:
        raise _corruption_error(folder, f"unexpected shape {array.shape}")
    expected = -(-array.shape[0] // shard_frames)  # rounded up
    files = (folder / STORE / "flow" / "c").rglob("*")
    shards_present = sum(file.name.isdecimal() and file.is_file() for file in files)
    if shards_present != expected:
        raise _corruption_error(folder, f"only {shards_present} of {expected} flow shards exist")
    try:
        names = [bytes(row).rstrip(b"\0").decode() for row in np.asarray(name_bytes[:], np.uint8)]
    except Exception as error:
        raise _corruption_error(folder, "corrupt frame names") from error
    return names, array


def read_entry(folder: Path, array: zarr.Array[Any], number: int) -> NDArray[np.int16]:
    """Return one entry (2, H, W) of an `open_raw_flow` array. Raises DataError if corrupt."""
    try:
        return np.asarray(array[number], np.int16)
    except MemoryError:
        raise
    except Exception as error:  # zarr and its codecs raise anything
        raise _corruption_error(folder, "corrupt flow") from error


def is_complete(folder: Path) -> bool:
    """Return whether `folder` has raw flow with all its shards."""
    try:
        open_raw_flow(folder)
    except DataError:
        return False
    return True


def encode_names(names: list[str]) -> NDArray[np.uint8]:
    """Return names as uint8 (names, characters) in UTF-8, padded with zeros."""
    encoded = [name.encode(errors="surrogateescape") for name in names]
    name_bytes = np.zeros((len(encoded), max(map(len, encoded))), np.uint8)
    for row, name in zip(name_bytes, encoded, strict=True):
        row[: len(name)] = np.frombuffer(name, np.uint8)
    return name_bytes
