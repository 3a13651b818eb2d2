"""`FileReader` reads the samples of a `Dataset` frame by frame, as image files are read.

It implements `readers.Reader`, which documents the methods. `video` and `frame` are indices. A
*key* names an array of a sample, such as `img`, `flow` or `gt`; a *map* is an optional array, such
as `object_ids`.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from vsodpipe import arrays
from vsodpipe.arrays import Array
from vsodpipe.errors import UsageError
from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.manifest import maps
from vsodpipe.manifest.schema import Split
from vsodpipe.provenance import flow_at_cuts, remedies
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream.reading.readers import Clip, Reader, get_weight


class FileReader(Reader):
    """The files of a dataset in a manifest, decoded on demand. `Reader` explains the methods."""

    def __init__(self, dataset: Dataset) -> None:
        self._origin = dataset
        self.split = dataset.split

    @property
    def origin(self) -> Dataset:
        return self._origin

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

    @property
    def maps(self) -> Mapping[str, Array]:
        return self.origin.maps

    @cached_property
    def has_binary_masks(self) -> bool:
        return self.split.has_any("gt") and self.origin.mask_encoding.foreground is not None

    def list_map_presence(self, clip: Clip, key: str) -> list[bool]:
        array = self.get_map(key)
        video, indices = clip
        frames = self.split.videos[video].frames
        return [maps.find_source(frames[index], array) is not None for index in indices]

    def read_map(self, video: int, frame: int, key: str) -> NDArray[Any] | None:
        entry = self.split.videos[video].frames[frame]
        return self.origin.read_map(entry, self.get_map(key), size=self.size(video))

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
        if key != "gt":
            return self.origin.read_image(entry, key, size=self.size(video))
        if soft:
            return self.origin.read_soft_mask(entry, size=self.size(video))
        return self.origin.read_mask(entry, size=self.size(video)).view(np.uint8)

    def cuts(self, video: int) -> Sequence[int]:
        return self.split.videos[video].cuts or ()

    def read_flow_at_cuts(self) -> FlowAtCuts:
        if not self.origin.is_stored:
            return flow_at_cuts.read_from_files(self.origin, self.split.flow)
        return flow_at_cuts.read_from_store(self.origin.store).select_videos(self.videos)

    @property
    def weight(self) -> float:
        return get_weight(self.split)

    def check_current(self, *, with_flow: bool) -> None:
        if self.origin.is_available():
            self.origin.check_up_to_date(with_flow=with_flow)

    def check_flow(self, flow: str) -> None:
        if flow == "vectors":
            raise UsageError(
                f"flow vectors are read from a store, and {self.dataset} has none with vectors. "
                f"Use flow='images'. {remedies.propose_vectors(self.origin)}"
            )
        self.origin.require_flow()

    def report_masks(self, split: Split, reporter: Reporter, *, is_known: bool = False) -> None:
        Dataset(self.origin.source, split).report_masks(reporter, is_known=is_known)
