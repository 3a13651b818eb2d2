"""`FileReader` reads samples from the image files that a manifest lists, without a store.

It implements `readers.Reader`, which documents the methods. `video` and `frame` are indices. A
*key* names an array of a sample, such as `img`, `flow` or `gt`; a *map* is an optional array, such
as `object_ids`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.errors import DataError, UsageError
from vsodpipe.flows.records.cuts import FlowAtCuts
from vsodpipe.io import images
from vsodpipe.manifest import freshness, hashing, maps, mask_encodings
from vsodpipe.manifest.schema import Source, Split, require_flow
from vsodpipe.provenance import flow_at_cuts, remedies
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats import readers as stats_readers
from vsodpipe.store import filesystem
from vsodpipe.stream.reading.readers import Clip, Reader, get_weight


class FileReader(Reader):
    """The files of a dataset in a manifest, decoded on demand. `Reader` explains the methods."""

    def __init__(self, source: Source, split: Split) -> None:
        self.source = source.of(split)
        self.split = split

    @cached_property
    def _mask_encoding(self) -> mask_decoding.MaskEncoding:
        return mask_encodings.find_encoding(self.split, self.source.root)

    @property
    def dataset(self) -> str:
        return self.split.dataset

    @property
    def videos(self) -> list[str]:
        return [video.name for video in self.split.videos]

    @cached_property
    def is_still(self) -> bool:
        return self.split.is_still

    def holds(self, key: str) -> bool:
        if key == "flow":
            return self.split.flow is not None
        return key in self.maps if arrays.is_sparse_key(key) else self.split.has_any(key)

    @cached_property
    def maps(self) -> Mapping[str, Array]:
        return maps.list_maps(self.split, self._mask_encoding)

    @cached_property
    def has_binary_masks(self) -> bool:
        return self.split.has_any("gt") and self._mask_encoding.foreground is not None

    def list_map_presence(self, clip: Clip, key: str) -> list[bool]:
        array = self.get_map(key)
        video, indices = clip
        frames = self.split.videos[video].frames
        return [maps.find_source(frames[index], array) is not None for index in indices]

    def read_map(self, video: int, frame: int, key: str) -> NDArray[Any] | None:
        entry = self.split.videos[video].frames[frame]
        values = maps.read_map(entry, self.get_map(key), self.source.root, self._mask_encoding)
        if values is not None:
            path = self.source.path(str(maps.find_source(entry, self.get_map(key))))
            self._check_size(path, values, video)
        return values

    def frames(self, video: int) -> list[str]:
        return self.split.videos[video].list_names()

    def annotated(self, video: int) -> list[bool]:
        return self.split.videos[video].list_present("gt").tolist()

    def has_mask(self, video: int, frame: int) -> bool:
        return self.split.videos[video].frames[frame].gt is not None

    def size(self, video: int) -> tuple[int, int]:
        return self.split.videos[video].size

    def read(self, video: int, frame: int, key: str, *, soft: bool = False) -> NDArray[np.uint8]:
        """Return an image as uint8 RGB (H, W, 3), or `gt` as uint8 (H, W) of 0 and 1.

        With `soft`, `gt` keeps its grey levels, 0 to 255. Raises DataError if the file is missing
        or damaged, or its size differs from the manifest.
        """
        entry = self.split.videos[video].frames[frame]
        relative = entry.get_file(key)
        if relative is None:
            frame_name = f"{self.dataset}/{self.videos[video]}/{entry.name}"
            raise DataError(f"{self.source.file}: {frame_name} has no {key}.")
        path = self.source.path(relative)
        if key != "gt":
            array = images.read_image(path)
        else:
            levels = mask_decoding.read_soft_mask(path, self._mask_encoding)
            array = levels if soft else (levels > mask_decoding.THRESHOLD).view(np.uint8)
        self._check_size(path, array, video)
        return array

    def _check_size(self, path: str, array: NDArray[Any], video: int) -> None:
        """Raise an error if the image from `path` has another size than the manifest says."""
        if array.shape[:2] != self.size(video):
            remedy = "Give all files of the video one size."
            if self.source.local_file:
                rewrite = freshness.format_remedy(self.source, self.split)
                remedy += f" Then write the manifest again. {rewrite}"
            like = f"as in {self.source.file}"
            images.check_size(path, array.shape[:2], self.size(video), like, remedy)

    def cuts(self, video: int) -> Sequence[int]:
        return self.split.videos[video].cuts or ()

    def read_flow_at_cuts(self) -> FlowAtCuts:
        if self.source.store is None:
            return flow_at_cuts.read_from_files(self.split, self.source.root, self.split.flow)
        store = filesystem.open_store(*self.source.store)
        return flow_at_cuts.read_from_store(store).select_videos(self.videos)

    @property
    def weight(self) -> float:
        return get_weight(self.split)

    def check_current(self, *, with_flow: bool) -> None:
        if hashing.is_data_available(self.source, self.split):
            split = self.split if with_flow else self.split.model_copy(update={"flow": None})
            manifest = self.source.manifest.model_copy(update={"datasets": (split,)})
            freshness.check_up_to_date(replace(self.source, manifest=manifest))

    def check_flow(self, flow: str) -> None:
        if flow == "vectors":
            raise UsageError(
                f"flow vectors are read from a store, and {self.dataset} has none with vectors. "
                f"Use flow='images'. {remedies.propose_vectors(self.source, self.split)}"
            )
        require_flow(self.split, self.source.root, self.source.local_file)

    def describe_source(self) -> tuple[Source, Split]:
        return self.source, self.split

    def report_masks(self, split: Split, reporter: Reporter, *, is_known: bool = False) -> None:
        mask_encodings.report_masks(split, self.source.root, reporter, is_known=is_known)

    def open_for_statistics(self, split: Split) -> stats_readers.DatasetReader:
        return stats_readers.open_reader(self.source, split, frames_only=True)
