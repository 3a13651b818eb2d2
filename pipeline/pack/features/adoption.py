"""Filling a new feature array from the other arrays of its encoder, and deleting those.

An array is *superseded* once no stage would ask for it, because the frames or the annotated frames
of the store have changed. Its shards are moved if they fit, and else their chunks are copied. So a
shard never changes under its name, and a reader never finds another frame in the place of one.

The description of an array is deleted last, so an interrupted adoption can be repeated.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from vsodpipe.errors import DataError, MissingFileError
from vsodpipe.io.output import OutputFolder
from vsodpipe.pack.features import outgrown_features
from vsodpipe.pack.features.encoder_worker import ShardTask, read_features
from vsodpipe.pack.features.layouts import ALL_FRAMES, EncoderLayouts, ShardPlan
from vsodpipe.store import features, shards
from vsodpipe.store.fetch import Files, Range


@dataclass
class _OtherArray:
    """Another array of the same encoder."""

    layout: features.FeatureLayout
    rows: NDArray[np.int64]
    """Its row for each frame of the store, or -1."""
    is_superseded: bool
    places: dict[int, Range] = field(default_factory=dict)
    """Where it has the features of each frame, once that has been read."""
    sizes: dict[str, int | None] = field(default_factory=dict)
    """The bytes of each of its files."""

    def read_places(self, output: OutputFolder) -> None:
        """Read the indices of the shards. The frames of a damaged shard get no place."""
        self.sizes = output.measure_files(self.layout.name)
        capacity = self.layout.shard_frames
        index_bytes = shards.count_index_bytes(capacity)
        index_ranges = {}
        for number in np.unique(self.rows[self.rows >= 0] // capacity).tolist():
            file = self.layout.shard_file(number)
            if (size := self.sizes.get(file) or 0) > index_bytes:
                index_ranges[number] = (file, size - index_bytes, size)
        try:
            indices = Files(output.url, None, 0).read_ranges(list(index_ranges.values()))
        except DataError:  # a bucket has no lock, so another training may be taking the array
            return
        place_by_row = {}
        for (number, (file, _, size)), data in zip(index_ranges.items(), indices, strict=True):
            with suppress(shards.CorruptError):
                index = shards.parse_index(data, file, size).tolist()
                for row, (start, length) in enumerate(index, number * capacity):
                    if length == self.layout.frame_bytes + shards.CRC_BYTES:
                        place_by_row[row] = (file, start, start + length)
        for frame, row in enumerate(self.rows.tolist()):
            if row in place_by_row:
                self.places[frame] = place_by_row[row]

    def find_equal_shard(self, frames: list[int]) -> str | None:
        """Return the file that has exactly these frames of a new shard, in the same rows."""
        if not all(frame in self.places for frame in frames):
            return None
        shifts = self.rows[frames] - frames
        if (shifts != shifts[0]).any() or shifts[0] % self.layout.shard_frames:
            return None
        file = self.places[frames[0]][0]
        return file if self.sizes[file] == self.layout.count_shard_bytes(len(frames)) else None


class Adoption:
    """Fills the shards of `plan` in the folder `output`; call its methods in their order."""

    def __init__(self, output: OutputFolder, plan: ShardPlan, layouts: EncoderLayouts) -> None:
        self._output = output
        self._plan = plan
        self._arrays: list[_OtherArray] = []
        store = layouts.store
        files = set(output.match_files(f"{features.PREFIX}*/*"))
        current_names = {layout.name for layout in layouts.list_current()}
        for name, array in outgrown_features.read_arrays(output, files, store).items():
            if name != plan.layout.name and (layout := layouts.recognise(name, array)):
                is_superseded = name not in current_names
                self._arrays.append(_OtherArray(layout, array.locate_rows(store), is_superseded))

    @property
    def superseded_names(self) -> list[str]:
        return [array.layout.name for array in self._arrays if array.is_superseded]

    def find_features(
        self,
        missing: Collection[int],
        choose_frame: Callable[[Sequence[int]], int],
        is_reproduced: Callable[[int, NDArray[np.float16]], bool],
    ) -> bool:
        """Find the features that the other arrays have for the `missing` shards.

        An array is not used if the encoder no longer gives a chosen one. Returns whether there
        is such an array.
        """
        wanted = [frame for number in sorted(missing) for frame in self._plan.frames[number]]
        has_outdated = False
        for array in self._arrays:
            if wanted or array.is_superseded:
                array.read_places(self._output)
            available = [frame for frame in wanted if frame in array.places]
            for frame in [choose_frame(available), *available] if available else ():
                stored = read_features(self._output.url, {frame: array.places[frame]})
                if not stored:  # it is damaged
                    continue
                if not is_reproduced(frame, stored[frame]):
                    array.places.clear()
                    has_outdated = True
                break
        return has_outdated

    def move_shards(self, missing: Collection[int]) -> set[int]:
        """Take the shards of superseded arrays that equal `missing` ones; return their numbers."""
        number_by_file = {}
        for number in missing:
            for array in self._arrays:
                file = array.find_equal_shard(self._plan.frames[number])
                if file and array.is_superseded:
                    number_by_file[file] = number
                    break
        moves = [(file, self._plan.layout.shard_file(n)) for file, n in number_by_file.items()]
        with suppress(MissingFileError):  # another training was faster; the caller checks them all
            self._output.move_many(moves)
        return set(number_by_file.values())

    def plan_task(self, number: int) -> ShardTask:
        """Return the task that writes a shard, and copies what the other arrays have of it."""
        frames = self._plan.frames[number]
        stored: dict[int, Range] = {}
        for array in self._arrays:
            stored |= {frame: array.places[frame] for frame in frames if frame in array.places}
        return ShardTask(frames, stored)

    def delete_superseded(self) -> None:
        """Delete the superseded arrays, now that the new array is complete.

        An array of all frames keeps the shards with frames that the new array lacks, for the stage
        that reads all frames.
        """
        adopted = {frame for frames in self._plan.frames.values() for frame in frames}
        for array in self._arrays:
            if not array.is_superseded:
                continue
            kept_files = set()
            if array.layout.provenance["frames"] == ALL_FRAMES:
                kept_files = {place[0] for f, place in array.places.items() if f not in adopted}
            shard_files = {file for file in array.sizes if "/c/" in file}
            self._output.remove(sorted(shard_files - kept_files))
            if not kept_files:
                self._output.remove(sorted(array.sizes.keys() - shard_files))
            self._output.remove_empty_folders()
