"""What a store says about its videos and frames, without reading a pixel.

A store may have millions of frames, so whatever is kept for each of them is in an array.
"""

import hashlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Any, Self, overload

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import get_array
from vsodpipe.errors import DataError
from vsodpipe.io.text import make_name_key
from vsodpipe.io.validation import MAX_NAME, check_plain_text, check_single_name
from vsodpipe.store import pack_record, schema, shards

_USUAL = bytes([0, *range(ord(" "), ord("~") + 1)]).translate(None, b"/\\")
"""The bytes that make no name invalid, except for dots at its start. Zeros pad the names."""


class FrameNames(Sequence[str]):
    """Names from a `table` of UTF-8, uint8 (frames, bytes), whose rows are padded with zeros."""

    __slots__ = ("table",)

    def __init__(self, table: NDArray[np.uint8]) -> None:
        self.table = table

    def __len__(self) -> int:
        return len(self.table)

    @overload
    def __getitem__(self, index: int) -> str: ...
    @overload
    def __getitem__(self, index: slice) -> Self: ...
    def __getitem__(self, index: int | slice) -> str | Self:
        if isinstance(index, slice):
            return type(self)(self.table[index])
        return self.table[index].tobytes().rstrip(b"\0").decode(errors="replace")

    def __iter__(self) -> Iterator[str]:
        rows = np.ascontiguousarray(self.table).view(f"S{self.table.shape[1]}")
        text = b"\0".join([*rows.ravel().tolist(), b""]).decode(errors="replace")
        return iter(text.split("\0")[:-1])

    def check(self) -> None:
        """Raise ValueError unless every name can be that of a file, as `unpack` makes it one."""
        table = self.table
        is_usual = (
            0 < table.shape[1] <= MAX_NAME
            and not table.tobytes().translate(None, _USUAL)
            and not np.isin(table[:, 0], [0, ord(".")]).any()
            and not any((before < after).any() for before, after in pairwise(table.T != 0))
        )
        for index in () if is_usual else range(len(table)):
            check_single_name(check_plain_text(self[index]))


class StoreTables:
    """The metadata and tables of the store at `url`; `Store` explains the arguments of methods.

    Raises DataError if they are inconsistent.
    """

    def __init__(self, url: str, about: schema.Metadata, tables: schema.Tables) -> None:
        self.url = url
        self.metadata = about.model_dump(mode="json")
        self.record = pack_record.read_record(self.metadata)
        """How the store was made."""
        self.dataset = about.dataset
        """Name of the dataset, such as DAVIS_train."""
        self.fingerprint = about.fingerprint
        """Hash of the content."""
        self.arrays = about.arrays
        """Names of the pixel arrays."""
        self.maps = {array.key: array for array in map(get_array, self.arrays) if array.is_map}
        """Those of them that are maps, such as depth or a user's own, by their key in a sample."""
        self._renders_flow = about.renders_flow_images
        self.flow_error = about.flow_vectors.max_error
        """With lossy flow: no vector is further from the computed one, in stored pixels."""
        self.groups = about.groups
        """Size, number of frames and shards of each group."""
        self.videos = list(about.videos)
        """Names of the videos, in order."""
        self.offsets: NDArray[np.int64] = tables["video_offset"]
        """Video v has the frames `offsets[v]` to `offsets[v + 1] - 1`."""
        edges = [self.offsets[0], self.offsets[-1]]
        if edges != [0, about.frames] or (np.diff(self.offsets) <= 0).any():
            raise schema.corrupt(self.url, "invalid offsets of videos")
        self._cuts = self._group_cuts(tables["cut"]) if "cut" in tables else {}
        self._facts = {name: tables[name] for name in schema.FACT_TABLES if name in tables}
        self._sizes = tables["video_size"]
        self._pixel_ratios = about.pixel_ratios
        self._numbers = tables["source_frame"]
        self._crc = tables["stored_crc32c"]
        self.source_crc32c: NDArray[np.uint32] = tables["source_crc32c"]
        """CRC-32C of the source files, (frames, arrays)."""
        self._names = FrameNames(tables["frame_name"])
        try:
            self._names.check()
        except ValueError as error:
            raise schema.corrupt(self.url, str(error)) from error
        self._has = {a: tables[f"has_{a}"] for a in self.arrays if a != "img"}
        self._has["img"] = np.ones(len(self._names), bool)
        self._group, self._row = self._locate_frames(tables)
        self._orders = [tables.get(group.named("order")) for group in self.groups]

    @cached_property
    def video_numbers(self) -> dict[str, int]:
        """The position of each video in `videos`, by the name that manifests give it."""
        return {make_name_key(name): number for number, name in enumerate(self.videos)}

    def fingerprint_videos(
        self, videos: Sequence[int], arrays: Collection[str] | None = None
    ) -> list[str]:
        """Return for some videos a hash of their frames' names, sizes, cuts and `arrays`.

        By default, all arrays count. Nothing in a hash depends on the store's other videos.
        """
        numbers = np.asarray(videos, np.int64)
        starts = self.offsets[numbers]
        stored_sizes = np.array([group.size for group in self.groups])[self._group[starts]]
        sizes = np.hstack([self._sizes[numbers], stored_sizes]).astype("<i4")
        rule = (self.metadata.get("flow") or {}).get("colour", "frame")
        columns = [
            (
                f"{name} {rule}" if name == "flow" and self._renders_flow else name,
                self.checksums(name),
            )
            for name in sorted(self.arrays)
            if arrays is None or name in arrays
        ]
        spans = zip(starts.tolist(), self.offsets[numbers + 1].tolist(), strict=True)
        fingerprints = []
        for video, size, (start, stop) in zip(videos, sizes, spans, strict=True):
            # The padding of the names depends on the longest name in the store.
            names = self._names.table[start:stop].tobytes().replace(b"\0", b"")
            parts = [size.tobytes(), names, str(self.cuts(video)).encode()]
            for label, checksums in columns:
                data = checksums[start:stop].tobytes()
                if data.lstrip(b"\0"):  # frames that lack an array have the checksum 0
                    parts += (label.encode(), data)
            fingerprints.append(hashlib.sha256(b"/".join(parts)).hexdigest()[:16])
        return fingerprints

    def describe_shard(self, array: str, group: int, shard: int) -> shards.ShardContent:
        """Return the checksums of the frames in a shard of `array`."""
        capacity = self.groups[group].shard
        rows = slice(shard * capacity, (shard + 1) * capacity)
        order = self._orders[group]
        checksums = self.checksums(array)[rows if order is None else order[rows]]
        return shards.ShardContent(capacity, checksums)

    def locate_videos(self) -> tuple[list[tuple[int, int]], list[int]]:
        """Return the stored size of each video, and its first row among the frames of that size."""
        starts = self.offsets[:-1]
        sizes = [self.groups[group].size for group in self._group[starts].tolist()]
        return sizes, self._row[starts].tolist()

    def checksums(self, key: str) -> NDArray[np.uint32]:
        """Return the CRC-32C of each stored frame of array `key`."""
        return np.asarray(self._crc[:, self.arrays.index(key)], np.uint32)

    def _locate_frames(self, tables: schema.Tables) -> tuple[NDArray[np.int32], NDArray[np.int32]]:
        """Return the group of each frame, and its row there."""
        group = np.zeros(len(self), np.int32)
        if len(self.groups) == 1 and not self.groups[0].path:
            return group, np.arange(len(self), dtype=np.int32)
        row = np.zeros(len(self), np.int32)
        orders = [tables[g.named("order")] if g.path else np.arange(g.frames) for g in self.groups]
        if (np.sort(np.concatenate(orders)) != np.arange(len(self))).any():
            raise schema.corrupt(self.url, "invalid order of frames")
        for number, order in enumerate(orders):
            group[order] = number
            row[order] = np.arange(len(order))
        return group, row

    def __len__(self) -> int:
        return len(self._names)

    @property
    def nbytes(self) -> int:
        """Size of all shards in bytes."""
        return sum(sum(sizes) for group in self.groups for sizes in group.bytes.values())

    @property
    def stored(self) -> tuple[int, int]:
        """Stored (height, width) in pixels; the minimum of each if the sizes differ."""
        heights, widths = zip(*(group.size for group in self.groups), strict=True)
        return min(heights), min(widths)

    def stored_size(self, index: int) -> tuple[int, int]:
        """Return the stored (height, width) of frame `index`."""
        return self.groups[self._group[index]].size

    def find_resized_size(self) -> tuple[int, int] | None:
        """Return the stored size of the first video that packing has resized, if there is one."""
        sizes = map(self.stored_size, self.offsets[:-1].tolist())
        return next((size for video, size in enumerate(sizes) if size != self.size(video)), None)

    def is_lossy(self, names: Iterable[str] | None = None) -> bool:
        """Return whether compression has changed a frame of the arrays `names`, by default any.

        JPEG changes nothing where a chunk is its source file, which equal checksums show.
        """
        if self.metadata["has_lossy_source"]:
            return True
        for name in self.arrays if names is None else set(names).intersection(self.arrays):
            if get_array(name).codecs[self.metadata["compression"]] in shards.LOSSY_CODECS:
                source_checksums = self.source_crc32c[:, self.arrays.index(name)]
                if not np.array_equal(self.checksums(name), source_checksums):
                    return True
        return False

    @property
    def is_from_arrays(self) -> bool:
        """Whether `write_store` has made it, so that no command can pack its source again."""
        return self.record.is_from_arrays

    def choose_remedy(self, for_pack: str, arguments: str) -> str:
        """Return the advice `for_pack`, or else the advice to write the arrays with `arguments`."""
        if self.is_from_arrays:
            return f"Call {schema.WRITE_STORE} again with {arguments}."
        return for_pack

    @property
    def may_lack_soft_masks(self) -> bool:
        """Whether some masks were packed by a version that made all masks binary."""
        return "gt" in self.arrays and not self.metadata["keeps_soft_masks"]

    @property
    def is_exact(self) -> bool:
        """Whether all images and masks are known to have the pixels of their source."""
        return not (self.find_resized_size() or self.is_lossy() or self.may_lack_soft_masks)

    def frames(self, video: int) -> list[str]:
        """Return the names of a video's frames."""
        return list(self.slice_names(video))

    def slice_names(self, video: int) -> FrameNames:
        """Return the names of a video's frames, without decoding them yet."""
        return self._names[self.offsets[video] : self.offsets[video + 1]]

    def slice_tables(self, video: int) -> schema.Tables:
        """Return the rows of a video in the tables that an update keeps for an unchanged video."""
        rows = slice(*self.offsets[video : video + 2].tolist())
        return {
            "frame_name": self._names.table[rows],
            "source_frame": self._numbers[rows],
            **{f"has_{array}": has[rows] for array, has in self._has.items()},
            **{name: table[rows] for name, table in self._facts.items()},
        }

    def get_table(self, name: str, video: int) -> NDArray[Any] | None:
        """Return a video's rows in one of `schema.FACT_TABLES`; None without that table."""
        table = self._facts.get(name)
        return None if table is None else table[self.offsets[video] : self.offsets[video + 1]]

    def require_times(self, video: int) -> NDArray[np.float64]:
        """Return the seconds of a video's frames. Raises DataError if they are unknown."""
        times = self.get_table(schema.TIME, video)
        if times is None or np.isnan(times[0]):
            remedy = self.choose_remedy(
                "If an earlier version has packed it from a video file with timestamps, repeat the "
                "vsodpipe pack of that file, or else its import and then the pack; no flow is "
                f"computed again. Raw streams have no timestamps. {schema.GIVE_TIMES}",
                "the key time, which has the seconds of each frame",
            )
            raise DataError(f"{self.url}: {self.videos[video]} has no times. {remedy}")
        return times

    def numbers(self, video: int) -> list[int]:
        """Return the frame numbers of a video, which may have gaps."""
        return [int(n) for n in self._numbers[self.offsets[video] : self.offsets[video + 1]]]

    @property
    def is_still(self) -> bool:
        """Whether these are still images: videos of one frame, with zero flow or none."""
        has_motion = self.holds("flow") and (self.metadata.get("flow") or {}).get("tail") != "zero"
        return not has_motion and len(self) == len(self.videos)

    def holds(self, key: str) -> bool:
        """Return whether `key` can be read; for `flow`, as vectors or as flow images."""
        has_flow_images = key == "flow" and "flow_picture" in self.arrays
        return has_flow_images or key in self.maps or self.name_source(key) in self.arrays

    def name_source(self, key: str) -> str:
        """Return the array that serves `key`: itself, or the vectors of rendered flow images."""
        if key == schema.BACKWARD_IMAGES:
            return "flow_backward"
        return "flow" if key == "flow_picture" and self._renders_flow else key

    def has(self, key: str) -> NDArray[np.bool_]:
        """Return whether each frame has `key`."""
        has = self._has.get(self.name_source(key))
        return np.broadcast_to(False, len(self)) if has is None else has

    def annotated(self, video: int) -> list[bool]:
        """Return whether each frame of a video has ground truth."""
        return self.has("gt")[self.offsets[video] : self.offsets[video + 1]].tolist()

    def cuts(self, video: int) -> list[int]:
        """Return the frames of a video that begin a new shot."""
        return list(self._cuts.get(video, ()))

    def _group_cuts(self, is_cut: NDArray[np.bool_]) -> dict[int, list[int]]:
        """Return the cuts of the videos that have any."""
        indices = np.flatnonzero(is_cut)
        videos = np.searchsorted(self.offsets, indices, "right") - 1
        cuts: dict[int, list[int]] = {}
        for video, frame in np.stack([videos, indices - self.offsets[videos]], 1).tolist():
            if frame:
                cuts.setdefault(video, []).append(frame)
        return cuts

    def size(self, video: int) -> tuple[int, int]:
        """Return the original (height, width) of a video."""
        height, width = self._sizes[video].tolist()
        return height, width

    def get_pixel_ratio(self, video: int) -> float:
        """Return the width / height of a pixel of a video's original frames."""
        return self._pixel_ratios.get(self.videos[video], 1)

    def shard_of(self, index: int) -> tuple[int, int]:
        """Return the numbers of the size group and of the shard that hold frame `index`."""
        group = int(self._group[index])
        return group, int(self._row[index]) // self.groups[group].shard

    def rows(self, video: int, frames: Sequence[int]) -> NDArray[np.int64]:
        """Return the numbers over all videos of a video's frames. Raises IndexError."""
        start = int(self.offsets[video])
        end = int(self.offsets[video + 1])
        numbers = start + np.asarray(frames, np.int64)
        if len(numbers) and not start <= numbers.min() <= numbers.max() < end:
            raise IndexError(f"{self.url}: {self.videos[video]} has {end - start} frames.")
        return numbers

    def number_shards(self, indices: NDArray[np.int64]) -> NDArray[np.int32]:
        """Return for each of these frames a number that only the frames of its shard have."""
        lengths = np.array([group.shard for group in self.groups], np.int32)
        groups = self._group[indices]
        return self._row[indices] // lengths[groups] * np.int32(len(self.groups)) + groups

    def _find_video(self, index: int) -> int:
        return int(np.searchsorted(self.offsets, index, "right")) - 1
