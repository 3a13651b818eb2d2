"""The stored flow vectors of a dataset, which validation and `test` read as training does."""

from collections.abc import Sequence
from contextlib import suppress

from vsodpipe.errors import DataError
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.models.recipe import Data
from vsodpipe.pack import fit, for_stage
from vsodpipe.store import view
from vsodpipe.store.reader import Store
from vsodpipe.stream.readers import FileReader
from vsodpipe.stream.store_reader import StoreReader
from vsodpipe.stream.transforms import ClipTensors


class StoredVectors(FileReader):
    """A dataset whose clips come from `store`. Sizes and masks stay those of its manifest."""

    def __init__(self, source: Source, split: Split, store: Store) -> None:
        super().__init__(source, split)
        self.fingerprint = store.fingerprint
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


def takes_vectors(data: Data) -> bool:
    """Return whether a network with this recipe takes flow vectors."""
    return data.takes_flow and data.flow == "vectors"


def open_vectors(source: Source, split: Split, data: Data) -> StoredVectors | None:
    """Return a dataset of `source`, or some of its videos, with vectors; None if no store has any.

    That is the store which the manifest lists, or else a local one that matches its files.
    """
    source = source.of(split)
    store = for_stage.open_root_store(source)
    if store is None and "://" not in source.root:
        whole = source.split(split.dataset)
        store = for_stage.find_store(source, whole, data)
        with suppress(DataError):  # there is none of another size either
            store = store or fit.choose_store(source, whole)
    has_vectors = store is not None and "flow" in store.arrays and store.has("flow").all()
    return StoredVectors(source, split, store) if store is not None and has_vectors else None
