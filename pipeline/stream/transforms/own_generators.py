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
        self._process: int | None = None
        self._groups: random_state.GeneratorGroups = ()

    def __reduce__(self) -> Any:
        return type(self), ()

    @contextmanager
    def include(self, owners: Iterable[object]) -> Iterator[None]:
        """Let `random_state` seed and restore the generators of `owners` during the block."""
        if self._process != os.getpid():
            self._process = os.getpid()
            self._groups = random_state.group_generators(isolation.find_generators(owners))
            if (worker := get_worker_info()) is not None:  # a DataLoader seeds no single sample
                random_state.seed_groups(self._groups, [worker.seed])
        with random_state.include_generators(self._groups):
            yield
