"""An existing store, or the part of it that a manifest lists, as the source of a new store.

This serves `pack OLD.zarr --out NEW.zarr`. The copy records the same metadata as a store of image
files. Frames that keep their size and codec are copied without decoding, so that lossy frames do
not get worse. `open_listed_source` chooses between this `CopiedSource` and a plain `FileSource`.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import SOFT_MASKS, STEPS, VECTOR_ARRAYS, get_array, sort_names
from vsodpipe.errors import DataError
from vsodpipe.flows import Image
from vsodpipe.flows.foreign.sparse_flow import resize_known
from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.flows.shot_ends import ClassifiedFlow
from vsodpipe.manifest.schema import Video
from vsodpipe.pack.source import BadVideo, Listing, Provenance, SourceSample
from vsodpipe.pack.sources.dataset.file_source import FileSource, FileVideo, is_colored_first
from vsodpipe.pack.writer.rows import (
    Cell,
    LazyRow,
    ReadContext,
    Row,
    RowReader,
    list_copied_arrays,
    resize_frame,
    scale_flow,
)
from vsodpipe.provenance import flow_at_cuts, flow_status
from vsodpipe.provenance.records.store_record import COPY_OF, parse_settings
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.store_inputs import get_input_kind, hash_stored_frames
from vsodpipe.store import schema, view
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, Size


def open_listed_source(
    dataset: Dataset,
    settings: PackSettings,
    skip_bad: bool = False,
    unreadable: Mapping[str, BadVideo] | None = None,
    origin: str | None = None,
    with_flow: bool = True,
) -> FileSource:
    """Return the source for a dataset's store or files. The arguments are those of `FileSource`."""
    source_class = CopiedSource if dataset.is_stored else FileSource
    return source_class(dataset, settings, skip_bad, unreadable or {}, origin, with_flow)


@dataclass(frozen=True)
class CopiedSource(FileSource):
    """Reads the frames of a dataset from its store, instead of from files."""

    @cached_property
    def _store(self) -> Store:
        return self.listed.store

    @cached_property
    def _store_indices(self) -> dict[str, NDArray[np.int64]]:
        """Video name -> the index in the old store of each frame to copy."""
        ends = np.cumsum([len(video.frames) for video in self.listed.videos])
        parts = np.split(view.locate_frames(self._store, self.listed.split), ends[:-1])
        return dict(zip(self._by_name, parts, strict=True))

    @cached_property
    def _arrays(self) -> list[str]:
        """The arrays of the copy. Its flow images may be rendered from the stored vectors."""
        store = self._store
        if not self.with_flow:
            return [a for a in store.arrays if a != SOFT_MASKS and get_array(a).origin != "engine"]
        if self.settings.has_vectors and "flow" not in store.arrays:
            remedy = "Pack its videos or its dataset with --engine, or use --flow images."
            arguments = schema.WITH_VECTORS if store.holds("flow") else schema.WITH_FLOW
            remedy = store.choose_remedy(remedy, arguments)
            raise DataError(f"{store.url}: has no flow vectors to copy. {remedy}")
        omitted_by_flow_kind = {"picture": VECTOR_ARRAYS, "raw": ("flow_picture",), "both": ()}
        names = sort_names({*store.arrays, "flow_picture"} - {SOFT_MASKS})
        requested_arrays = (
            array for array in names if array not in omitted_by_flow_kind[self.settings.flow]
        )
        return [array for array in requested_arrays if store.name_source(array) in store.arrays]

    @cached_property
    def videos(self) -> list[FileVideo]:
        """The videos, with fingerprints of their stored frames."""
        store = self._store
        numbers = {name: number for number, name in enumerate(store.videos)}
        videos = []
        for video in self.listed.videos:
            rows = self._store_indices[video.name]
            present = {array: store.has(array)[rows].tolist() for array in self._arrays}
            present = {array: flags for array, flags in present.items() if any(flags)}
            inputs = {
                get_input_kind(array): hash_stored_frames(store, array, rows) for array in present
            }
            # `video.size` is the size in the old store, and `store.size` the original size. Without
            # a size setting, the frames keep the former, and are not enlarged to the latter.
            number = numbers[video.name]
            size = video.size if self.settings.size is None else store.size(number)
            pixel_ratio = store.get_pixel_ratio(number) if size == store.size(number) else 1
            names = tuple(frame.name for frame in video.frames)
            facts = self._collect_facts(video, present)
            videos.append(
                FileVideo(
                    video.name,
                    size,
                    video.cuts,
                    names,
                    present,
                    inputs,
                    self._shared_inputs,
                    facts,
                    pixel_ratio,
                )
            )
        return videos

    @cached_property
    def _view(self) -> Store:
        return view.select_frames(self._store, self.listed.split)

    @cached_property
    def _stored_flow(self) -> flow_status.StoredFlow:
        return flow_status.StoredFlow(self._view)

    @cached_property
    def _needs_status(self) -> bool:
        is_selection = self.listed.split.is_filtered or self._stored_flow.may_be_partial
        return is_selection or bool(self._store.metadata["has_flow_status"])

    def _classify_flow(self, video: Video, key: str) -> ClassifiedFlow:
        number = self._view.video_numbers[video.name]
        return self._stored_flow.classify_video(number, key, of_vectors=self.settings.has_vectors)

    @cached_property
    def _resize_factors(self) -> list[float]:
        """New side / old side, for the heights and widths of all videos."""
        pairs = zip(self.videos, self.listed.videos, strict=True)
        sizes = {
            (self.settings.choose_size(video.size, video.pixel_ratio), stored_video.size)
            for video, stored_video in pairs
        }
        return [new[axis] / old[axis] for new, old in sizes for axis in (0, 1)]

    @cached_property
    def _can_copy_vectors(self) -> bool:
        """Whether the flow vectors keep their size and error bound, and so need no re-encoding."""
        error = parse_settings(self._store.metadata, self._store.url).flow_error
        return error == self.settings.flow_error and set(self._resize_factors) == {1}

    def plan_readers(
        self, video: FileVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """Return readers for `arrays` of the stored frames `start` to `stop` - 1."""
        store = self._store
        arrays = list_copied_arrays(store, arrays)
        size = self.settings.choose_size(video.size, video.pixel_ratio)
        is_same_size = size == self._by_name[video.name].size
        unchanged = tuple(
            array
            for array in arrays
            if is_same_size
            and array in store.arrays
            and store.codec(array) == self.settings.choose_codec(array)
            and (array not in VECTOR_ARRAYS or self._can_copy_vectors)
        )
        indices = tuple(self._store_indices[video.name][start:stop].tolist())
        return [CopiedRows(store.url, store.fingerprint, indices, tuple(arrays), unchanged)]

    def check_unchanged(self, url: str) -> None:
        """Do nothing, since a changed source is noticed while it is read.

        The readers compare the store's fingerprint.
        """

    @property
    def _vector_record(self) -> dict[str, Any] | None:
        record = self._store.metadata["flow_vectors"]["record"]
        return record if self.settings.has_vectors else None

    def _read_flow_at_cuts(self) -> FlowAtCuts:
        return flow_at_cuts.read_from_store(self._store)

    def describe(self, listing: Listing[FileVideo]) -> Provenance:
        """Return the metadata that the store records about this source."""
        store = self._store
        flow_error = store.flow_error
        if not self._can_copy_vectors:
            # The old error grows with the frames, and encoding again adds the new error.
            scaled_error = (flow_error or 0) * max(self._resize_factors)
            total_error = scaled_error + (self.settings.flow_error or 0)
            flow_error = total_error or None  # None stands for exact vectors
        provenance = super().describe(listing)
        details = {**provenance.record.made, COPY_OF: store.fingerprint}
        return replace(
            provenance,
            flow_error=flow_error,
            is_colored_first=is_colored_first(store),
            record=replace(provenance.record, made=details),
            keeps_soft_masks=not store.may_lack_soft_masks,
            has_lossy_source=store.is_lossy(map(store.name_source, self._arrays)),
        )

    def take_sample(self, frames: int) -> SourceSample:
        """Return frame counts and readers of the first frames, for the estimate of a dry run."""
        counts: Counter[Size] = Counter()
        for video in self.videos:
            counts[video.size] += video.count
        first = self.videos[0]
        readers = self.plan_readers(first, 0, frames, first.present)
        names = [video.name for video in self.videos]
        return SourceSample(len(names), counts, tuple(self._arrays), first.size, readers, names)


@dataclass(frozen=True, slots=True)
class CopiedRows(RowReader):
    """Reads frames of another store."""

    url: str
    fingerprint: str
    indices: tuple[int, ...]
    arrays: tuple[str, ...]
    unchanged: tuple[str, ...]
    """Those of the `arrays` whose chunks are copied without decoding."""

    def read_rows(
        self, context: ReadContext, size: Size, decoded: Iterator[Image]
    ) -> Iterator[LazyRow]:
        """Yield for each frame a function that returns its arrays at `size`."""
        store = view.open_shared(self.url, self.fingerprint)
        return (partial(self._read_row, store, index, size) for index in self.indices)

    def _read_row(self, store: Store, index: int, size: Size) -> Row:
        arrays = (array for array in self.arrays if store.has(array)[index])
        return {array: self._read_cell(store, index, array, size) for array in arrays}

    def _read_cell(self, store: Store, index: int, array: str, size: Size) -> Cell:
        """Return one array of one frame: its encoded bytes if it is unchanged, else its pixels."""
        if array in self.unchanged and (chunk := store.chunk(index, array)) is not None:
            # the checksum of the original file shows that a JPEG is still exact
            return Cell(chunk, int(store.source_crc32c[index, store.arrays.index(array)]))
        return Cell(self._read_pixels(store, index, array, size))

    def _read_pixels(self, store: Store, index: int, array: str, size: Size) -> NDArray[Any]:
        """Decode one array of one frame, and resize it to `size`."""
        shape, dtype = store.frame_shape(array, index)
        pixels = np.empty((1, *shape), dtype)
        store.read_into([index], array, pixels)
        if array not in VECTOR_ARRAYS:
            return resize_frame(pixels[0], size, get_array(array).role.is_discrete)
        # fixed-point (2, H, W) -> pixels (H, W, 2)
        flow = np.stack(pixels[0], axis=-1) / np.float32(STEPS)
        return scale_flow(
            resize_known(flow.astype(np.float32), None, size), store.stored_size(index)
        )
