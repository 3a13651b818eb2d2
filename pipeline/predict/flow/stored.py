"""The stored flow vectors of a dataset, which validation and `test` read as training does."""

from collections.abc import Sequence
from dataclasses import replace

from vsodpipe.errors import DataError
from vsodpipe.flows.record import FlowAtCuts
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.resolve.choice import describe_need, open_dataset
from vsodpipe.resolve.differences import Kind
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.stream import packed
from vsodpipe.stream.readers import FileReader, is_zero_flow
from vsodpipe.stream.store_reader import StoreReader
from vsodpipe.stream.transforms import ClipTensors


class StoredVectors(FileReader):
    """A dataset whose clips come from `store`. Sizes and masks stay those of its manifest."""

    def __init__(self, source: Source, split: Split, store: Store) -> None:
        super().__init__(source, split)
        self.store = store
        self.record = store.attributes["flow_vectors"]["record"] or {}
        """How the vectors were computed."""
        self._clips = StoreReader(view.select_frames(store, split))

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
    has_zero_images = data.flow == "picture" and is_zero_flow("flow", split, data)
    return data.needs_vectors and not has_zero_images


def open_vectors(source: Source, split: Split, data: Data) -> StoredVectors | None:
    """Return a dataset of `source`, or some of its videos, with vectors; None if no store has any.

    That is the store which the manifest lists, or else a local one that matches its files. Raises
    DataError if the network takes backward flow, and there is none.
    """
    source = source.of(split)
    if data.takes_backward_flow:
        return StoredVectors(source, split, packed.open_both_directions(source, split))
    whole = source.split(split.dataset)
    need = describe_need(whole, replace(data, aux_inputs=(), features=False))
    # any size will do, so a store that the manifest lists needs no copy
    size = None if source.store else need.size
    need = replace(need, size=size, accepts=need.accepts | {Kind.OTHER_SIZE})
    choice = open_dataset(source, whole, need)
    for refused in choice.refused if choice.store is None else ():
        if refused.store is None:
            raise DataError(str(refused.differences[0]))
    store = choice.store
    has_vectors = store is not None and "flow" in store.arrays and store.has("flow").all()
    return StoredVectors(source, split, store) if store is not None and has_vectors else None
