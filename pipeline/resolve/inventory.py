"""List the datasets of the data root with their completeness, including packed datasets.

`datasets.inventory` sees only folders of images. This module adds the datasets that exist as
stores.
"""

from dataclasses import replace
from pathlib import Path

from vsodpipe.datasets import inventory
from vsodpipe.datasets.inventory import DatasetState
from vsodpipe.resolve import stores
from vsodpipe.store.reader import Store


def inspect_datasets(root: Path, only: str | None = None) -> list[DatasetState]:
    """Return the state of each dataset in the data root `root`; `only` restricts it to a name."""
    states = {state.dataset: state for state in inventory.inspect_datasets(root, only)}
    for name, store in stores.open_stores(root).items():
        if name in states or only in (None, name):
            # A benchmark's state has the expected counts. Other stores start from an empty state.
            expected = states.get(name, DatasetState(name, None, "missing", 0, 0, 0, None, None))
            states[name] = _inspect_store(store, expected)
    return list(states.values())


def _inspect_store(store: Store, expected: DatasetState) -> DatasetState:
    """Return `expected` with the counts of `store`, marked incomplete if frames are missing."""
    problem = None
    if (expected.expected_frames or 0) > len(store):
        problem = f"the store has {len(store)} of {expected.expected_frames} frames"
    return replace(
        expected,
        state="incomplete" if problem else "present",
        videos=0 if store.is_still else len(store.videos),
        frames=len(store),
        masks=int(store.has("gt").sum()),
        problem=problem,
        store=store.url,
    )
