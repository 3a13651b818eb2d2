"""The global generators of torch, numpy and Python, which random transforms use."""

import random
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Self

import numpy as np
import torch


@dataclass(frozen=True)
class RandomState:
    """A snapshot of the three generators; those of GPUs are left alone."""

    torch_state: torch.Tensor
    numpy_state: Any
    python_state: Any

    @classmethod
    def capture(cls) -> Self:
        return cls(torch.get_rng_state(), np.random.get_state(legacy=False), random.getstate())

    def restore(self) -> None:
        torch.set_rng_state(self.torch_state)
        np.random.set_state(self.numpy_state)
        random.setstate(self.python_state)


@contextmanager
def keep_random_state() -> Iterator[None]:
    """Restore the state of the generators after the block."""
    state = RandomState.capture()
    try:
        yield
    finally:
        state.restore()


def seed_generators(seed: Sequence[int]) -> None:
    """Seed the three generators, each differently."""
    for_torch, for_numpy, for_python = np.random.SeedSequence(seed).generate_state(3, np.uint64)
    # not torch.manual_seed, which would also reset the dropout of a network on a GPU
    torch.default_generator.manual_seed(int(for_torch))
    np.random.seed(int(for_numpy) % 2**32)
    random.seed(int(for_python))
