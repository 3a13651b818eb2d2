"""Seed the random generators inside a user's transform or dataset subclass.

An albumentations pipeline, for example, has a private generator. Worker processes get equal copies
of it, and would all draw the same numbers. So `VideoDataset` runs user code within
`OwnGenerators.include`, where `random_state.py` seeds these generators along with the global ones.
"""

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from torch.utils.data import get_worker_info

from vsodpipe.stream.transforms import isolation, random_state


class OwnGenerators:
    """The generators of a dataset's transform or subclass; each process searches for them once."""

    def __init__(self) -> None:
        self._searched_in_pid: int | None = None
        self._groups: random_state.GeneratorGroups = ()
        """The generators that were found. Those with equal states form a group, with one seed."""

    def __reduce__(self) -> Any:
        """Pickle as a new object, since a copy of the dataset has other generators to find."""
        return type(self), ()

    @contextmanager
    def include(self, owners: Iterable[object]) -> Iterator[None]:
        """Within the block, seed and restore private generators along with the global ones.

        `owners` are the objects to search for generators: the transforms and the dataset.
        """
        if self._searched_in_pid != os.getpid():
            self._searched_in_pid = os.getpid()
            self._groups = random_state.group_generators(isolation.find_generators(owners))
            worker = get_worker_info()
            if worker is not None:
                # torch's DataLoader has no seed per sample, so seed once per worker.
                random_state.seed_groups(self._groups, [worker.seed])
        with random_state.include_generators(self._groups):
            yield
