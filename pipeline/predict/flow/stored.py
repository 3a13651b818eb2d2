"""The stored flow vectors of a dataset, which validation and `test` read as training does."""

from collections.abc import Sequence

from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.manifest.schema import Split
from vsodpipe.models.recipe import Data
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.stream.reading import sources
from vsodpipe.stream.reading.readers import FileReader, is_zero_flow
from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.stream.transforms import ClipTensors


class StoredVectors(FileReader):
    """A dataset whose clips come from `store`. Sizes and masks stay those of its manifest."""

    def __init__(self, dataset: Dataset, store: Store) -> None:
        super().__init__(dataset)
        self.store = store
        self.record = store.attributes["flow_vectors"]["record"] or {}
        """How the vectors were computed."""
        self._clips = StoreReader(view.select_frames(store, dataset.split))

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

    def read_flow_at_cuts(self) -> FlowAtCuts:
        """See `Reader`."""
        return self._clips.read_flow_at_cuts()


def needs_vectors(split: Split, data: Data) -> bool:
    """Return whether a network with this recipe needs the flow vectors of a dataset."""
    return data.needs_vectors and not is_zero_flow("flow", split, data)


def open_vectors(dataset: Dataset, data: Data) -> StoredVectors | None:
    """Return a reader of `dataset` with the flow vectors of a store; None if no store has them."""
    store = sources.find_vectors(dataset, data)
    return None if store is None else StoredVectors(dataset, store)
