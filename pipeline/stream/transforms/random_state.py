"""Seed, save and restore all random generators that a transform may use.

These are the global generators of torch, numpy and Python. Within `include_generators`, the private
generators of a transform are *included* too. The loader calls `seed_generators` before each sample,
inside `keep_random_state`, so augmentation is reproducible and the caller's state is unchanged.
"""

import pickle
import random
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Self

import numpy as np
import torch

AnyGenerator = random.Random | np.random.RandomState | np.random.Generator | torch.Generator
GeneratorGroups = Sequence[Sequence[AnyGenerator]]
"""Generators besides the global ones. Those of a group draw the same numbers."""

_included: ContextVar[GeneratorGroups] = ContextVar("own_generators", default=())


@dataclass(frozen=True)
class RandomState:
    """A snapshot of the three global generators and the included ones, but not those of GPUs."""

    torch_state: torch.Tensor
    numpy_state: Any
    python_state: Any
    included_states: list[tuple[AnyGenerator, Any]]

    @classmethod
    def capture(cls) -> Self:
        generators = (generator for group in _included.get() for generator in group)
        included_states = [(generator, _get_state(generator)) for generator in generators]
        numpy_state = np.random.get_state(legacy=False)
        return cls(torch.get_rng_state(), numpy_state, random.getstate(), included_states)

    def restore(self) -> None:
        for generator, state in self.included_states:
            _set_state(generator, state)
        torch.set_rng_state(self.torch_state)
        np.random.set_state(self.numpy_state)
        random.setstate(self.python_state)


@contextmanager
def include_generators(groups: GeneratorGroups) -> Iterator[None]:
    """Seed, capture and restore these generators with the global ones during the block."""
    token = _included.set(groups)
    try:
        yield
    finally:
        _included.reset(token)


@contextmanager
def keep_random_state() -> Iterator[None]:
    """Restore the state of the generators after the block."""
    state = RandomState.capture()
    try:
        yield
    finally:
        state.restore()


def seed_generators(seed: Sequence[int]) -> None:
    """Seed the three global generators and the included ones, each differently."""
    seed_groups(_included.get(), seed)
    for_torch, for_numpy, for_python = np.random.SeedSequence(seed).generate_state(3, np.uint64)
    # not torch.manual_seed, which would also reset the dropout of a network on a GPU
    torch.default_generator.manual_seed(int(for_torch))
    np.random.seed(int(for_numpy) % 2**32)
    random.seed(int(for_python))


def group_generators(generators: Iterable[AnyGenerator]) -> GeneratorGroups:
    """Group the generators that have equal states.

    A user may seed two generators alike, to augment a frame and its mask in the same way. So the
    generators of a group must always get the same seed.
    """
    groups: dict[bytes, list[AnyGenerator]] = {}
    for generator in generators:
        state = _get_state(generator)
        content = pickle.dumps(state.numpy() if isinstance(state, torch.Tensor) else state)
        groups.setdefault(content, []).append(generator)
    return list(groups.values())


def seed_groups(groups: GeneratorGroups, seed: Sequence[int]) -> None:
    """Give each group of generators another seed that follows from `seed`."""
    for number, group in enumerate(groups):
        group_seed = int(np.random.SeedSequence(seed, spawn_key=[number]).generate_state(1)[0])
        for generator in group:
            if isinstance(generator, np.random.Generator):
                generator.bit_generator.state = type(generator.bit_generator)(group_seed).state
            elif isinstance(generator, torch.Generator):
                generator.manual_seed(group_seed)
            else:
                generator.seed(group_seed)


def _get_state(generator: AnyGenerator) -> Any:
    if isinstance(generator, np.random.Generator):
        return generator.bit_generator.state
    return generator.getstate() if isinstance(generator, random.Random) else generator.get_state()


def _set_state(generator: AnyGenerator, state: Any) -> None:
    if isinstance(generator, np.random.Generator):
        generator.bit_generator.state = state
    elif isinstance(generator, random.Random):
        generator.setstate(state)
    else:
        generator.set_state(state)
