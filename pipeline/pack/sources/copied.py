"""An existing store, or the part of it that a manifest lists, as the source of a new store.

This serves `pack OLD.zarr --out NEW.zarr`. The copy records the same metadata as a store of image
files. Frames that keep their size and codec are copied without decoding, so that lossy frames do
not get worse.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe.arrays import SOFT_MASKS, VECTOR_ARRAYS, get_array, sort_names
from vsodpipe.errors import DataError
from vsodpipe.flows import Image
from vsodpipe.flows.files import STEPS
from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.manifest.schema import Split, parse_store_root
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
from vsodpipe.provenance import flow_at_cuts
from vsodpipe.provenance.records.store_record import COPY_OF, parse_settings
from vsodpipe.resolve.store_inputs import hash_stored_frames, name_input
from vsodpipe.store import filesystem, schema, view
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings, Size


def open_listed_source(
    split: Split,
    root: str,
    settings: PackSettings,
    skip_bad: bool = False,
    unreadable: Mapping[str, BadVideo] | None = None,
    origin: str | None = None,
) -> FileSource:
    """Return the source of a dataset of a manifest, whose `root` is a folder, URL or store."""
    source_class = FileSource if parse_store_root(root) is None else CopiedSource
    return source_class(split, root, settings, skip_bad, unreadable or {}, origin)


@dataclass(frozen=True)
class CopiedSource(FileSource):
    """A dataset of a manifest whose `root` is a store. Videos keep their native size on record."""

    @cached_property
    def _store(self) -> Store:
        url_and_fingerprint = parse_store_root(self.root)
        assert url_and_fingerprint is not None
        return filesystem.open_store(*url_and_fingerprint)

    @cached_property
    def _indices(self) -> dict[str, NDArray[np.int64]]:
        """The frames of each video in the store."""
        ends = np.cumsum([len(video.frames) for video in self.split.videos])
        parts = np.split(view.locate_frames(self._store, self.split), ends[:-1])
        return dict(zip(self._by_name, parts, strict=True))

    @cached_property
    def _arrays(self) -> list[str]:
        """The arrays of the copy. Its flow images may be rendered from the stored vectors."""
        store = self._store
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
        for video in self.split.videos:
            rows = self._indices[video.name]
            present = {array: store.has(array)[rows].tolist() for array in self._arrays}
            present = {array: flags for array, flags in present.items() if any(flags)}
            inputs = {
                name_input(array): hash_stored_frames(store, array, rows) for array in present
            }
            # frames are never enlarged to a native size that they no longer have
            size = video.size if self.settings.size is None else store.size(numbers[video.name])
            names = tuple(frame.name for frame in video.frames)
            videos.append(
                FileVideo(video.name, size, video.cuts, names, present, inputs, self._shared_inputs)
            )
        return videos

    @cached_property
    def _scales(self) -> list[float]:
        """The factors by which the sides of the frames grow."""
        pairs = zip(self.videos, self.split.videos, strict=True)
        sizes = {
            (self.settings.choose_size(video.size), stored_video.size)
            for video, stored_video in pairs
        }
        return [new[axis] / old[axis] for new, old in sizes for axis in (0, 1)]

    @cached_property
    def _keeps_vectors(self) -> bool:
        """Whether the vectors need no encoding, which would add to their error."""
        error = parse_settings(self._store.attributes, self._store.url).flow_error
        return error == self.settings.flow_error and set(self._scales) == {1}

    def plan_readers(
        self, video: FileVideo, start: int, stop: int, arrays: Collection[str]
    ) -> list[RowReader]:
        """See `PackSource`."""
        store = self._store
        arrays = list_copied_arrays(store, arrays)
        is_same_size = self.settings.choose_size(video.size) == self._by_name[video.name].size
        unchanged = tuple(
            array
            for array in arrays
            if is_same_size
            and array in store.arrays
            and store.codec(array) == self.settings.choose_codec(array)
            and (array not in VECTOR_ARRAYS or self._keeps_vectors)
        )
        indices = tuple(self._indices[video.name][start:stop].tolist())
        return [CopiedRows(store.url, store.fingerprint, indices, tuple(arrays), unchanged)]

    def check_unchanged(self, url: str) -> None:
        """See `PackSource`. The readers compare the store's fingerprint."""

    @property
    def _vector_record(self) -> dict[str, Any] | None:
        record = self._store.attributes["flow_vectors"]["record"]
        return record if self.settings.has_vectors else None

    def _read_flow_at_cuts(self) -> FlowAtCuts:
        return flow_at_cuts.read_from_store(self._store)

    def describe(self, listing: Listing[FileVideo]) -> Provenance:
        """See `PackSource`."""
        store = self._store
        flow_error = store.flow_error
        if not self._keeps_vectors:
            scaled_error = (flow_error or 0) * max(self._scales)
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
        """See `PackSource`."""
        counts: Counter[Size] = Counter()
        for video in self.videos:
            counts[video.size] += video.count
        first = self.videos[0]
        readers = self.plan_readers(first, 0, frames, first.present)
        return SourceSample(len(self.videos), counts, tuple(self._arrays), first.size, readers)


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
        """See `RowReader`."""
        store = filesystem.open_store(self.url, self.fingerprint)
        return (partial(self._read_row, store, index, size) for index in self.indices)

    def _read_row(self, store: Store, index: int, size: Size) -> Row:
        arrays = (array for array in self.arrays if store.has(array)[index])
        return {array: self._read_cell(store, index, array, size) for array in arrays}

    def _read_cell(self, store: Store, index: int, array: str, size: Size) -> Cell:
        if array in self.unchanged and (chunk := store.chunk(index, array)) is not None:
            # the checksum of the original file shows that a JPEG is still exact
            return Cell(chunk, int(store.source_crc32c[index, store.arrays.index(array)]))
        return Cell(self._read_pixels(store, index, array, size))

    def _read_pixels(self, store: Store, index: int, array: str, size: Size) -> NDArray[Any]:
        shape, dtype = store.frame_shape(array, index)
        pixels = np.empty((1, *shape), dtype)
        store.read_into([index], array, pixels)
        if array not in VECTOR_ARRAYS:
            return resize_frame(pixels[0], size, get_array(array).role.is_discrete)
        flow = np.stack(pixels[0], axis=-1) / np.float32(STEPS)
        return scale_flow(resize_frame(flow.astype(np.float32), size), store.stored_size(index))
