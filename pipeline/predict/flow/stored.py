"""The existing flow vectors of a dataset, which validation and `test` read as training does."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from vsodpipe.arrays import VECTOR_ARRAYS
from vsodpipe.flows.records.record import FlowAtCuts, is_given
from vsodpipe.flows.shot_ends import ClassifiedFlow
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Data
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading import sources
from vsodpipe.stream.reading.readers import FileReader, is_zero_flow
from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.stream.transforms import ClipTensors


class VectorReader(FileReader):
    """A dataset whose clips get its files of vectors. `record` says how these were made."""

    def __init__(self, dataset: Dataset, record: Mapping[str, Any]) -> None:
        super().__init__(dataset)
        self.record = record

    def get_record(self, form: str) -> Mapping[str, Any]:
        """Return how the flow of its clips was made, in the `form` picture or vectors."""
        return self.record

    def fingerprint_clips(self, keys: Collection[str]) -> dict[str, str]:
        """Return video -> a hash of what clips with these `keys` get beyond the manifest."""
        return self.origin.fingerprint_vectors()

    def load_clip(
        self,
        video: int,
        frames: Sequence[int],
        keys: Sequence[str],
        flow: str = "picture",
        *,
        soft: bool = False,
    ) -> ClipTensors:
        """See `Reader`."""
        if flow != "vectors" or "flow" not in keys:
            return super().load_clip(video, frames, keys, flow, soft=soft)
        clip = super().load_clip(video, frames, [key for key in keys if key != "flow"], soft=soft)
        entry = self.split.videos[video]

        def read_field(frame: int) -> NDArray[np.float32]:
            return self.origin.read_vectors(entry, entry.frames[frame])

        fields = np.stack([read_field(frame) for frame in frames])
        self.classify_flow(video, "flow", flow).extrapolate_vectors(frames, fields, read_field)
        return {**clip, "flow": torch.from_numpy(fields).permute(0, 3, 1, 2).contiguous()}


class StoredVectors(VectorReader):
    """A dataset whose clips come from `store`. Sizes and masks stay those of its manifest."""

    def __init__(self, dataset: Dataset, store: Store) -> None:
        super().__init__(dataset, store.metadata["flow_vectors"]["record"] or {})
        self.store = store
        self._clips = StoreReader(view.select_frames(store, dataset.split))

    def get_record(self, form: str) -> Mapping[str, Any]:
        """See `VectorReader`."""
        return self._clips.packing.flow_records[form] or self.record

    def fingerprint_clips(self, keys: Collection[str]) -> dict[str, str]:
        numbers = [self.store.video_numbers[name] for name in self.videos]
        maps = (array.name for key, array in self.store.maps.items() if key in keys)
        hashes = self.store.fingerprint_videos(numbers, {"img", *VECTOR_ARRAYS, *maps})
        return dict(zip(self.videos, hashes, strict=True))

    def load_clip(
        self,
        video: int,
        frames: Sequence[int],
        keys: Sequence[str],
        flow: str = "picture",
        *,
        soft: bool = False,
    ) -> ClipTensors:
        """See `Reader`."""
        return self._clips.load_clip(video, frames, keys, flow, soft=soft)

    def classify_flow(self, video: int, key: str, flow: str) -> ClassifiedFlow:
        """See `Reader`."""
        return self._clips.classify_flow(video, key, flow)

    def read_flow_at_cuts(self) -> FlowAtCuts:
        """See `Reader`."""
        return self._clips.read_flow_at_cuts()


def needs_vectors(split: Split, data: Data) -> bool:
    """Return whether a network with this recipe needs the flow vectors of a dataset."""
    return data.needs_vectors and not is_zero_flow("flow", split, data)


def open_vectors(dataset: Dataset, data: Data) -> VectorReader | None:
    """Return a reader with the vectors of a store, or else the given ones; None without either."""
    if (store := sources.find_vectors(dataset, data)) is not None:
        return StoredVectors(dataset, store)
    record = None if dataset.is_stored else dataset.find_flow_record(of_vectors=True)
    return VectorReader(dataset, record) if record and is_given(record) else None
