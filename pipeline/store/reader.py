"""Reading stores.

    store = Store("datasets/DAVIS_train.zarr")    # or .h5, .zip, s3://bucket/DAVIS_train.zarr
    store.read_into([5, 17, 18], "img", batch)    # batch: uint8 (3, H, W, 3)

`vsodpipe.arrays` lists the arrays. A store that has only flow vectors (int16 u, v) renders
flow_picture (RGB) from them; flow_backward_picture is always rendered.

Missing, truncated or changed data raises an error: the checksum of each frame is verified on first
read, and for a remote store on every read. Stores can be pickled, and used after a fork.

An open store keeps its videos and frame numbers. If it is updated meanwhile, frames are read from
their new places. It raises an error only for an array of a frame that was changed or removed.
"""

import operator
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import find_array, get_array
from vsodpipe.attribute_table import AttributeTable
from vsodpipe.errors import DataError, RemoteError, UsageError, counted, unknown
from vsodpipe.io import remote
from vsodpipe.io.files import summarise_error
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.python_call import name_keywords, spell_options
from vsodpipe.store import containers, schema, sequential_reads, shards, spare_metadata, updates
from vsodpipe.store.features import FeatureArray, FeatureLayout
from vsodpipe.store.fetch import Files, ReplacedError
from vsodpipe.store.tables import StoreTables

__all__ = ["Store"]


CACHE_BYTES = 16 * 2**30
"""Default size limit of the local cache of a remote store."""
MAX_RUN_FRAMES = 64
"""Frames that `read_chunks` fetches with one request, at most; a single connection is slow."""
Indices = Sequence[int] | NDArray[np.int64]
"""Frame numbers, counted over all videos of a store."""


class _Chunk(NamedTuple):
    """Where one frame of an array is stored, and where it goes in the batch."""

    key: str
    pixels: schema.PixelArray
    """The array that serves `key`."""
    slot: int
    """Position in the batch."""
    frame: int
    """Index in the store."""
    shard: int
    row: int
    """Position in the shard."""


@dataclass(slots=True)
class _Run:
    """Adjacent or overlapping frames of an array in a file, which are read at once."""

    key: str
    file: str
    start: int
    end: int
    pixels: schema.PixelArray
    shard: int
    slots: list[int] = field(default_factory=list)
    """Positions of the frames in the batch."""
    frames: list[int] = field(default_factory=list)
    """Their indices in the store."""
    parts: list[slice] = field(default_factory=list)
    """Their bytes within the run."""

    @property
    def codec(self) -> shards.Codec:
        return self.pixels.codec

    def is_continued_by(self, key: str, file: str, start: int, most: int) -> bool:
        """Return whether the chunk at byte `start` of `file` fits into this run of `most`."""
        first = self.start if self.codec == "h264" else self.end
        is_adjacent = (key, file) == (self.key, self.file) and first <= start <= self.end
        return is_adjacent and len(self.slots) < most


@dataclass(frozen=True)
class Successor:
    """A later state of an open store, which finds the frames of the earlier one."""

    store: Store
    _places: dict[int, range] = field(default_factory=dict)
    """The new indices of the frames of a video, by its number in the earlier store."""
    _same_flow: set[tuple[int, str]] = field(default_factory=set)
    """The videos and keys whose rendered flow images are known to be unchanged."""

    def locate_frames(
        self, earlier: Store, indices: Indices, keys: Sequence[str]
    ) -> NDArray[np.int64]:
        """Return the new indices of frames of `earlier`.

        Raises DataError if one of them is gone, or has changed in one of the arrays `keys`.
        """
        frames = np.asarray(indices, np.int64)
        if self.store.fingerprint == earlier.fingerprint:
            return frames
        videos = np.searchsorted(earlier.offsets, frames, "right") - 1
        new_frames = []
        for video, frame in zip(videos.tolist(), frames.tolist(), strict=True):
            place = self._locate_video(earlier, video)
            new_frame = place.start + frame - int(earlier.offsets[video])
            if new_frame not in place:
                raise _make_changed_error(earlier, video, "has changed its length")
            for key in keys:
                if not self._is_unchanged(earlier, key, video, frame, new_frame):
                    raise _make_changed_error(earlier, video, f"has changed in {key}")
            new_frames.append(new_frame)
        return np.array(new_frames, np.int64)

    def _locate_video(self, earlier: Store, video: int) -> range:
        if video not in self._places:
            number = self.store.video_numbers.get(make_name_key(earlier.videos[video]))
            if number is None:
                raise _make_changed_error(earlier, video, "was removed")
            place = range(self.store.offsets[number], self.store.offsets[number + 1])
            if self.store.stored_size(place.start) != earlier.stored_size(earlier.offsets[video]):
                raise _make_changed_error(earlier, video, "has changed its size")
            self._places[video] = place
        return self._places[video]

    def _is_unchanged(
        self, earlier: Store, key: str, video: int, frame: int, new_frame: int
    ) -> bool:
        array = earlier.name_source(key)
        if self.store.name_source(key) != array or not self.store.has(array)[new_frame]:
            return False
        if array == key:
            return bool(self.store.checksums(key)[new_frame] == earlier.checksums(key)[frame])
        # The colours of a rendered flow image may depend on the flow of its whole video.
        if (video, key) not in self._same_flow:
            arrays = ("flow", array)
            fingerprints = self.store.fingerprint_videos(
                [self.store._find_video(new_frame)], arrays
            )
            if fingerprints != earlier.fingerprint_videos([video], arrays):
                return False
            self._same_flow.add((video, key))
        return True


def _make_changed_error(store: Store, video: int, change: str) -> DataError:
    return DataError(
        f"{store.url}: was packed anew while it was open, and its video {store.videos[video]} "
        f"{change}. Run the command again, or create the dataset again."
    )


class Store(StoreTables):
    """Reads the frames of a store as NumPy arrays, without torch.

    Besides the `arrays`, the methods read `flow_picture` if the store has `flow`.

    Args:
        url: The path or fsspec URL of a zarr folder, a zip of one, or an HDF5 file, under any name.
        cache: A folder that keeps the shards of a remote store, which are then downloaded whole on
            first use. Without it, frames are read with parallel range requests.
        cache_bytes: The size limit of `cache`.
        allow_damage: Whether a local zarr store opens although shards are missing or cut off.

    Attributes:
        videos: The names of the videos.
        arrays: The names of the arrays, such as `img`, `gt` and `flow`.

    Examples:
        >>> import vsodpipe as vp
        >>> store = vp.Store("datasets/DEMO_train.zarr")
        >>> len(store.videos), "gt" in store.arrays
        (10, True)
    """

    @name_keywords(advises_command=True)
    def __init__(
        self,
        url: str | os.PathLike[str],
        cache: str | os.PathLike[str] | None = None,
        cache_bytes: int = CACHE_BYTES,
        *,
        allow_damage: bool = False,
    ) -> None:
        self.url = os.fspath(url).rstrip("/")
        self.container = containers.detect_container(self.url) or "zarr"
        """zarr, zip or hdf5."""
        self._root = containers.name_root(self.container)
        self._files, parts = containers.open_container(
            self.url, self.container, Path(cache) if cache else None, cache_bytes, allow_damage
        )
        super().__init__(self.url, parts.about, parts.tables)
        self._pixels = parts.pixels
        self._successor: Successor | None = None
        self._foreign_stamp: str | None = None
        self.is_newer_than_manifest = False
        """Whether it was opened for a manifest, and has been updated since that was written."""
        self._checked = {array: np.zeros(len(self), bool) for array in self.arrays}
        self._longest_motions: dict[int, float] = {}
        self.features: FeatureArray | None = None
        """The cached features of a frozen encoder, after `open_features`."""

    def open_features(
        self, layout: FeatureLayout, sizes: Mapping[int, int], folder: str | None = None
    ) -> FeatureArray:
        """Make a feature array of the store, or of another local `folder`, its `features`."""
        files = self._files if folder in (None, self.url) else Files(str(folder), None, 0)
        self.features = FeatureArray(files, layout, sizes)
        return self.features

    def reopen(self) -> Store:
        """Return the store as it is now, with the same cache."""
        cache = self._files.cache
        arguments = (cache.folder, cache.limit) if cache else ()
        try:
            store = Store(self._files.location, *arguments, allow_damage=True)
        except updates.UnfinishedUpdateError:
            raise
        except DataError as error:
            raise DataError(
                f"{self.url}: was removed or damaged while it was open. {error}"
            ) from error
        store._files.cache = cache or store._files.cache
        return store

    def __repr__(self) -> str:
        contents = f"{counted(len(self), 'frame')} from {counted(len(self.videos), 'video')}"
        size = "x".join(map(str, self.stored)) if len(self.groups) == 1 else "several sizes"
        return f"<Store {self.dataset}: {contents}, with {', '.join(self.arrays)} at {size}>"

    @property
    def cache_bytes(self) -> int | None:
        """Size limit of the cache, None without one."""
        return self._files.cache.limit if self._files.cache else None

    def frame_shape(self, key: str, index: int = 0) -> tuple[tuple[int, ...], str]:
        """Return the shape and dtype of array `key` for a frame."""
        self._get_array(key, 0)
        role = get_array("flow_picture" if key == schema.BACKWARD_IMAGES else key).role
        return role.shape(self.stored_size(index)), role.dtype

    @name_keywords(advises_command=True)
    def read(self, video: int | str, frame: int, key: str) -> NDArray[Any]:
        """Return one frame of a video, with the type and shape that docs/formats.md lists.

        Args:
            video: The name of the video, or its position in `videos`.
            frame: The position of the frame in the video; a negative one counts from the end.
            key: The name of an array, or `time`.

        Returns:
            The frame: uint8 (H, W, 3) for `img`, uint8 (H, W) for `gt`, int16 (2, H, W) in 1/64 px
            for `flow`, and float64 seconds for `time`. Flow is as stored, so that it may be
            reversed at the end of a shot; `VideoDataset` corrects that.

        Raises:
            IndexError: If there is no such position.
            DataError: If the frame has no `key`.
        """
        if np.ndim(frame) or isinstance(frame, slice | str):
            raise UsageError(
                f"frame: expected one position, got {frame!r}. For several frames, call read_clip."
            )
        return self.read_clip(video, [frame], key)[0]

    @name_keywords(advises_command=True)
    def read_clip(self, video: int | str, frames: Sequence[int] | slice, key: str) -> NDArray[Any]:
        """Return several frames of a video, as `read` gives them, stacked along a new first axis.

        Args:
            video: As for `read`.
            frames: Positions as for `read`, or a slice.
            key: As for `read`.
        """
        key = self.maps[key].name if key in self.maps else key
        video = self._resolve_video(video)
        indices = self.rows(video, self._resolve_frames(video, frames))
        start = int(self.offsets[video])
        if key == schema.TIME:
            return self.require_times(video)[indices - start]
        self.require(indices, key)
        shape, dtype = self.frame_shape(key, start)
        out = np.empty((len(indices), *shape), dtype)
        self.read_into(indices, key, out)
        return out

    def frames(self, video: int | str) -> list[str]:
        """Return the names of a video's frames.

        Args:
            video: The name of the video, or its position in `videos`.
        """
        return super().frames(self._resolve_video(video))

    def read_attributes(self) -> dict[str, list[Any]]:
        """Return the attributes of all videos, such as labels, without reading a frame.

        Returns:
            For `video` and for each attribute, a list in the order of `videos`. It has None for a
            video without a value. `pandas.DataFrame` takes the result as it is.

        Raises:
            DataError: If the store is damaged.

        Examples:
            >>> import vsodpipe as vp
            >>> store = vp.Store("datasets/DEMO_train.zarr")
            >>> store.read_attributes()["video"] == store.videos
            True
        """
        table = self.read_attribute_table()
        columns = {name: table.list_values(name, self.videos) for name in table.kinds}
        return {"video": list(self.videos), **columns}

    def read_attribute_table(self, names: Collection[str] | None = None) -> AttributeTable:
        """Return some attributes, by default all, as the store has them now. Raises DataError."""
        for _ in range(updates.MAX_ATTEMPTS):
            store = self.open_current()
            try:
                return containers.read_attributes(
                    store._files, store.container, store.metadata, names
                )
            except DataError:
                if store._is_current():
                    raise
        raise updates.make_restless_error(self.url)

    def open_current(self) -> Store:
        """Return this store, or its present state if it was updated since it was opened."""
        return self if self._is_current() else self.reopen()

    def _is_current(self) -> bool:
        with remote.bypass_caches():
            return updates.read_revision(self._files.location, self._root) == self._files.revision

    def _resolve_video(self, video: int | str) -> int:
        """Return the position of a video from 0. Raises UsageError or IndexError."""
        if isinstance(video, str):
            name = make_name_key(video).removeprefix(f"{self.dataset}/")  # as in a sample
            if name not in self.video_numbers:
                raise unknown("video", video, self.videos)
            return self.video_numbers[name]
        if not -len(self.videos) <= video < len(self.videos):
            raise IndexError(f"{self.url}: has {counted(len(self.videos), 'video')}.")
        return operator.index(video) % len(self.videos)

    def _resolve_frames(self, video: int, frames: Sequence[int] | slice) -> Sequence[int]:
        """Return the positions of a video's frames from 0. Raises UsageError."""
        length = int(self.offsets[video + 1] - self.offsets[video])
        if isinstance(frames, slice):
            return range(length)[frames]
        positions = np.asarray(frames)
        is_whole = positions.dtype.kind in "iu" or (
            positions.dtype.kind == "f" and (positions % 1 == 0).all()
        )
        if positions.ndim != 1 or not is_whole:
            raise UsageError(
                f"frames: expected whole positions or a slice, as in [0, 2] or slice(None), got "
                f"{positions.dtype} {positions.shape}."
            )
        return [position + length if position < 0 else position for position in positions.tolist()]

    def require(self, indices: Indices, key: str) -> None:
        """Raise DataError if one of these frames has no `key`."""
        self._get_array(key, 0)
        has = self._has[self.name_source(key)][indices]
        if not has.all():
            index = int(indices[int(np.argmin(has))])
            video = self.videos[self._find_video(index)]
            name = f"{self.dataset}/{video}/{self._names[index]}"
            remedy = self.choose_remedy("Add it to the data and re-pack it.", f"its {key}")
            raise DataError(f"{self.url}: {name} has no {key}. {remedy}")

    def read_into(self, indices: Indices, key: str, out: NDArray[Any]) -> None:
        """Read frame `indices[i]` into the C-contiguous `out[i]`; frames without `key` are 0.

        Args:
            indices: The numbers of the frames, counted over all videos.
            key: The name of an array.
            out: An array with the type and the shape of so many frames.

        Raises:
            DataError: If the frames have different sizes.

        Examples:
            >>> import numpy as np
            >>> import vsodpipe as vp
            >>> store = vp.Store("datasets/DEMO_train.zarr")
            >>> batch = np.empty((2, *store.read(0, 0, "img").shape), np.uint8)
            >>> store.read_into([0, 20], "img", batch)
        """
        self.read_arrays(indices, {key: out})

    def read_arrays(self, indices: Indices, outs: Mapping[str, NDArray[Any]]) -> None:
        """Read several arrays of the same frames as `read_into` does; remote ones in parallel."""
        if len(indices) == 0 or not outs:
            return
        frames = np.asarray(indices, np.int64)
        if frames.min() < 0 or frames.max() >= len(self):
            raise IndexError(f"{self.url}: expected frames from 0 to {len(self) - 1}.")
        groups = set(self._group[frames].tolist())
        if len(groups) > 1:
            raise DataError(f"{self.url}: cannot read frames of {len(groups)} sizes as one batch.")
        slots = {}
        for key, out in outs.items():
            shape, dtype = self.frame_shape(key, int(frames[0]))
            if out.shape != (len(frames), *shape) or out.dtype != np.dtype(dtype):
                raise ValueError(
                    f"{key}: expected {dtype} {(len(frames), *shape)}, got {out.dtype} {out.shape}"
                )
            has = self.has(key)[frames]
            out[~has] = 0
            slots[key] = np.flatnonzero(has)
        wanted = {key: frames[slots[key]] for key in outs}
        self._read_latest(lambda store, located: store._read_frames(located, slots, outs), wanted)

    def _read_latest[T](
        self,
        read: Callable[[Store, dict[str, NDArray[np.int64]]], T],
        wanted: Mapping[str, Indices],
    ) -> T:
        """Call `read` with the latest known state of the store, and the `wanted` frames there.

        Each of these frames has its key. `read` is called again if an update has come in between,
        or a cached file was damaged.
        """
        discarded: set[str] = set()
        attempts = 0
        while attempts < updates.MAX_ATTEMPTS + len(discarded):
            attempts += 1
            latest = self._successor or Successor(self)
            files = latest.store._files
            staged_count = len(files.staged)
            try:
                located = {
                    key: latest.locate_frames(self, indices, [key])
                    for key, indices in wanted.items()
                }
                result = read(latest.store, located)
            except (DataError, RemoteError) as error:
                sequential_reads.forget_blocks(files)
                files.staged.refresh()
                if len(files.staged) < staged_count:
                    continue
                if (newer := latest.store._reopen_if_updated(error)) is not None:
                    self._successor = Successor(newer)
                elif files.discard_copy(error, discarded):
                    latest.store._forget_shard_indices()
                else:
                    raise
                continue
            # Local frames are verified only once, and a copy may have overwritten their open files.
            stamp = files.revision.root
            if not files.is_local or updates.has_stamp(files.location, self._root, stamp):
                return result
            if latest.store._has_only_other_root():
                return result
            self._successor = Successor(self.reopen())
        raise updates.make_restless_error(self.url)

    def _has_only_other_root(self) -> bool:
        """Return whether another program, such as xarray, has replaced the metadata alone."""
        location = self._files.location
        if self.container != "zarr" or (stamp := updates.read_stamp(location, self._root)) is None:
            return False
        if stamp != self._foreign_stamp:
            if spare_metadata.read_replaced_fingerprint(location) != self.fingerprint:
                return False
            self._foreign_stamp = stamp
        return True

    def _forget_shard_indices(self) -> None:
        """Read the indices again, which may be those of other versions of the shards."""
        if self.container != "hdf5":  # whose index is read when the file is opened
            # Other threads go on with the objects that they have.
            self._pixels = {key: replace(pixels, index={}) for key, pixels in self._pixels.items()}

    def _reopen_if_updated(self, error: Exception) -> Store | None:
        """Return the store as it is now, if an update may have caused the `error` of a read."""
        files = self._files
        try:
            key = updates.make_cache_key(files.location, self._root)
            with remote.bypass_caches(key):
                revision = updates.read_revision(files.location, self._root)
        except RemoteError:  # an outage, which `error` tells of
            return None
        if isinstance(error, RemoteError) and revision.root is None:  # access has ended
            return None
        with remote.bypass_caches(key):
            if revision != files.revision or isinstance(error, ReplacedError):
                return self.reopen()
            if not files.is_local and isinstance(error, shards.CorruptError):
                newer = self.reopen()  # the stamps of some servers miss a change
                return newer if newer.fingerprint != self.fingerprint else None
        return None

    def _read_frames(
        self,
        frames: Mapping[str, NDArray[np.int64]],
        slots: Mapping[str, NDArray[np.int64]],
        outs: Mapping[str, NDArray[Any]],
    ) -> None:
        """Read the `frames` of each key into these `slots` of its array in `outs`.

        Raw frames on a disk go there directly; all others are fetched at once, and decoded.
        """
        coded = []
        chunks = [
            chunk for key in outs for chunk in self._locate_chunks(key, frames[key], slots[key])
        ]
        for run in self._plan_reads(chunks, len(chunks)):
            if run.codec != "raw" or run.key not in self.arrays or not self._files.is_on_disk:
                coded.append(run)
                continue
            targets = [outs[run.key][slot] for slot in run.slots]
            self._files.read_into(run.file, run.start, targets)
            for target, index in zip(targets, run.frames, strict=True):
                self._verify_checksum(run, index, target)
        for run, data in zip(coded, self._read_runs(coded), strict=True):
            for slot, index, part in zip(run.slots, run.frames, run.parts, strict=True):
                self._verify_checksum(run, index, data[part])
                try:
                    if run.key in self.arrays:
                        shards.decode_into(data[part], run.codec, outs[run.key][slot])
                    else:
                        self._render_flow(data[part], run.codec, index, outs[run.key][slot])
                except ValueError as error:
                    raise shards.corruption_error(
                        self._files.path(run.file), summarise_error(error)
                    ) from error

    def _read_runs(self, runs: Sequence[_Run]) -> Sequence[shards.Data]:
        """Return the bytes of each run. After a lone remote frame, the next may be asked for."""
        if self._files.is_on_disk or len(runs) != 1 or len(runs[0].slots) != 1:
            return self._files.read_ranges([(run.file, run.start, run.end) for run in runs])
        (run,) = runs
        limit = run.pixels.find_end(run.shard)
        return [sequential_reads.read_frame_range(self._files, run.file, run.start, run.end, limit)]

    def _render_flow(
        self, chunk: shards.Data, codec: shards.Codec, index: int, out: NDArray[Any]
    ) -> None:
        """Write the flow image of frame `index`, by the colour rule of the store's flow."""
        from vsodpipe.store import flow_images

        video = self._find_video(index)
        motion = flow_images.decode_motion(chunk, codec, self.stored_size(index), self.size(video))
        rule = str((self.metadata.get("flow") or {}).get("colour", "frame"))
        flow_images.render_motion(motion, rule, lambda: self._measure_motion(video), out)

    def _measure_motion(self, video: int) -> float:
        """Return the longest vector of a video in native pixels; reads its flow the first time."""
        from vsodpipe.store import flow_images

        if video not in self._longest_motions:
            indices = range(self.offsets[video], self.offsets[video + 1])
            sizes = self.stored_size(indices[0]), self.size(video)
            with_flow = (index for index in indices if self.has("flow")[index])
            chunks = (self._read_chunks({"flow": [index]})["flow", index] for index in with_flow)
            longest = flow_images.measure_longest(chunks, self.codec("flow"), *sizes)
            self._longest_motions[video] = longest
        return self._longest_motions[video]

    def _plan_reads(self, wanted: Sequence[_Chunk], most: int) -> list[_Run]:
        """Return the byte ranges to read for some chunks, with at `most` so many in each.

        Raises DataError if one is missing from its shard.
        """
        self._load_shard_indices(wanted)
        runs: list[_Run] = []
        for key, pixels, slot, frame, shard, row in wanted:
            file = pixels.files[shard]
            start = pixels.index[shard].item(row, 0)
            length = pixels.index[shard].item(row, 1)
            size = pixels.frame_bytes
            if start == shards.ABSENT or not shards.is_plausible_length(length, pixels.codec, size):
                raise shards.corruption_error(self._files.path(file), "a frame is missing")
            if not (runs and runs[-1].is_continued_by(key, file, start, most)):
                runs.append(_Run(key, file, start, start, pixels, shard))
            run = runs[-1]
            run.end = max(run.end, start + length)
            run.slots.append(slot)
            run.frames.append(frame)
            run.parts.append(slice(start - run.start, start - run.start + length))
        return runs

    def _locate_chunks(
        self, key: str, frames: NDArray[np.int64], slots: NDArray[np.int64]
    ) -> list[_Chunk]:
        """Return the shard and row of `frames`, which are of one size and have the array `key`."""
        if not len(frames):  # the array may have left the store with the last video that had it
            return []
        group = int(self._group[frames[0]])
        pixels = self._get_array(key, group)
        if pixels.codec == "h264":  # in order, each group is read and decoded once
            order = np.argsort(frames, kind="stable")
            frames, slots = frames[order], slots[order]
        rows = self._row[frames]
        if not self._files.is_local:
            for shard in set((rows // pixels.shard).tolist()):
                self._tag_shard(key, group, shard)
        return [
            _Chunk(key, pixels, slot, frame, shard=row // pixels.shard, row=row % pixels.shard)
            for slot, frame, row in zip(slots.tolist(), frames.tolist(), rows.tolist(), strict=True)
        ]

    def _tag_shard(self, key: str, group: int, shard: int) -> None:
        """Let the cache keep a shard under its content, so that the copy outlasts updates."""
        if self.container == "zarr":
            file = self._get_array(key, group).files[shard]
            if file not in self._files.shard_contents:
                content = self.describe_shard(self.name_source(key), group, shard)
                self._files.shard_contents[file] = content

    def _load_shard_indices(self, chunks: Sequence[_Chunk]) -> None:
        """Read the index of each shard that `chunks` need for the first time, all at once."""
        unread = {
            (id(chunk.pixels), chunk.shard): chunk.pixels
            for chunk in chunks
            if chunk.shard not in chunk.pixels.index
        }
        ranges = []
        for (_, shard), pixels in unread.items():
            size = pixels.sizes[shard]
            ranges.append(
                (pixels.files[shard], size - shards.count_index_bytes(pixels.shard), size)
            )
        indices = self._files.read_ranges(ranges)
        for ((_, shard), pixels), data in zip(unread.items(), indices, strict=True):
            path = self._files.path(pixels.files[shard])
            pixels.index[shard] = shards.parse_index(data, path, pixels.sizes[shard])

    def chunk(self, index: int, key: str) -> bytes | None:
        """Return a frame encoded as `codec(key)`, None without `key`. Raises DataError."""
        return self.read_chunks({key: [index]}).get((key, index))

    def read_chunks(self, wanted: Mapping[str, Indices]) -> dict[tuple[str, int], bytes]:
        """Return the `chunk` of each (key, index) that exists, given the indices for each key.

        Consecutive frames share a request, and all requests run in parallel.
        """
        present = {}
        for key, indices in wanted.items():
            self._get_array(key, 0)
            frames = np.asarray(indices, np.int64)
            present[key] = frames[self.has(key)[frames]]

        def read(store: Store, located: Mapping[str, Indices]) -> dict[tuple[str, int], bytes]:
            chunks = store._read_chunks(located)
            return {
                (key, int(index)): chunks[key, int(place)]
                for key in present
                for index, place in zip(present[key], located[key], strict=True)
            }

        return self._read_latest(read, present)

    def _read_chunks(self, wanted: Mapping[str, Indices]) -> dict[tuple[str, int], bytes]:
        """Return the chunks of frames that have their key."""
        located = []
        for key, indices in wanted.items():
            frames = np.asarray(indices, np.int64)
            for group in set(self._group[frames].tolist()):
                slots = np.flatnonzero(self._group[frames] == group)
                located += self._locate_chunks(key, frames[slots], slots)
        runs = self._plan_reads(located, MAX_RUN_FRAMES)
        encoded = {}
        for run, data in zip(runs, self._read_runs(runs), strict=True):
            for index, part in zip(run.frames, run.parts, strict=True):
                self._checked[self.name_source(run.key)][index] = False
                self._verify_checksum(run, index, data[part])
                encoded[run.key, index] = bytes(data[part])
        return encoded

    def codec(self, key: str) -> shards.Codec:
        """Return the encoding of array `key`."""
        return self._get_array(key, 0).codec

    def prefetch(self, indices: Sequence[int], keys: Sequence[str]) -> None:
        """Download the shards with these frames to the cache, if there is one."""
        if (latest := self._successor) is not None:
            latest.store.prefetch(latest.locate_frames(self, indices, ()).tolist(), keys)
            return
        for key in keys:
            for group, shard in sorted({self.shard_of(index) for index in indices}):
                self._tag_shard(key, group, shard)
                files = self._get_array(key, group).files
                self._files.prefetch([files[shard if len(files) > 1 else 0]])

    def _get_array(self, key: str, group: int) -> schema.PixelArray:
        key = self.name_source(key)
        if key not in self.arrays:
            if find_array(key) is None:
                raise unknown(f"array of {self.url}:", key, self.arrays)
            remedy = "Re-pack it with flow." if "flow" in key else "Re-pack it."
            remedy = self.choose_remedy(remedy, schema.WITH_FLOW if "flow" in key else key)
            if key == "flow" and "flow_picture" in self.arrays:
                remedy = self.choose_remedy(
                    f"Re-pack it with {spell_options(flow='both')}.", schema.WITH_VECTORS
                )
            elif key == "flow_backward":
                remedy = f"Re-pack its videos with {spell_options(direction='both')}."
                remedy = self.choose_remedy(remedy, schema.WITH_BACKWARD_FLOW)
            elif key == "flow_picture" and "flow" in self.arrays:
                remedy = (
                    "Its vectors are of another engine or gap than the flow images of its dataset, "
                    "so they cannot stand in for them. Re-pack it with "
                    f"{spell_options(flow='both')}."
                )
            raise DataError(f"{self.url}: has no {key}, only {', '.join(self.arrays)}. {remedy}")
        return self._pixels[self.groups[group].path, key]

    def _verify_checksum(self, run: _Run, index: int, chunk: shards.Data | NDArray[Any]) -> None:
        """Verify the checksum of a frame when it is read for the first time.

        Remote frames are always verified: nothing else tells that their store was replaced.
        """
        array = self.name_source(run.key)
        if not (self._files.is_local and self._checked[array][index]):
            if shards.crc32c(chunk) != self._crc[index, self.arrays.index(array)]:
                reason = f"checksum mismatch in frame {self._names[index]}"
                raise shards.corruption_error(self._files.path(run.file), reason)
            self._checked[array][index] = True
