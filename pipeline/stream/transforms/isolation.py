"""The state inside a user's transform: copy it for trial calls, and find its random generators.

The checks of a transform call it many times, on the copy that `isolate` yields. `copy.deepcopy` is
not enough: it shares functions, whose closures and globals may hold counters or random generators.
So the copy is made by a pickler that rebuilds the user's functions, and shares library code and
large arrays. `find_generators` searches the same object graph for generators, so they can be
seeded.
"""

import gc
import io
import logging
import os
import pickle
import random
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from types import BuiltinFunctionType, CellType, CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

import numpy as np
import torch
from torch.utils.data import get_worker_info

from vsodpipe.stream.transforms import random_state
from vsodpipe.stream.transforms.random_state import AnyGenerator

MAX_OBJECTS = 500_000
"""Objects that a transform may refer to; with more, it takes too long to copy."""
MAX_COPIED_BYTES = 2**20
"""Size of the largest array that is copied. Larger ones are data or weights, and are shared."""
_LEAF_TYPES = (str, bytes, int, float, np.ndarray, torch.Tensor, ModuleType, logging.Logger)
"""Types that the search for generators does not look into."""


@contextmanager
def isolate[T](transform: T) -> Iterator[T]:
    """Yield a copy of `transform`; `seed_generators` also seeds the generators of that copy.

    Afterwards, the global generators and any that the copy shares with the original are restored.
    Raises the errors of `pickle` for state that cannot be copied, such as an open file.
    """
    with ExitStack() as stack:
        stack.enter_context(random_state.keep_random_state())  # making the copy may draw numbers
        if torch.cuda.is_initialized():
            stack.enter_context(torch.random.fork_rng([torch.cuda.current_device()]))
        duplicate = _copy_transform(transform)
        # Register the generators of the copy, so that they are seeded like the global ones. Then
        # save all states again, because the copy may share a generator with the original.
        groups = random_state.group_generators(find_generators([duplicate]))
        with random_state.include_generators(groups), random_state.keep_random_state():
            yield duplicate


def find_generators(owners: Iterable[object]) -> list[AnyGenerator]:
    """Return the random generators reachable from `owners`, breadth-first up to `MAX_OBJECTS`."""
    seen: dict[int, object] = {}
    queue = deque(owners)
    while queue and len(seen) < MAX_OBJECTS:
        item = queue.popleft()
        if id(item) not in seen and not issubclass(type(item), _LEAF_TYPES):
            seen[id(item)] = item
            with suppress(ValueError, ReferenceError):  # an unset variable, or a dead weak proxy
                queue += _list_references(item)
    generators: list[Any] = [item for item in seen.values() if issubclass(type(item), AnyGenerator)]
    return [generator for generator in generators if not isinstance(generator, random.SystemRandom)]


def _list_references(item: object) -> list[object]:
    """Return what an object refers to, without the globals and classes of libraries."""
    if isinstance(item, FunctionType):
        state = _FunctionState.read(item)
        names = _list_names(item.__code__)
        references: list[object] = [*state]
        # The function may use `helpers.rng`, where `helpers` is another module of the user.
        for value in state.used_globals.values():
            if isinstance(value, ModuleType) and _is_user_module(vars(value)):
                references += [vars(value).get(name) for name in names]
        return references
    if isinstance(item, type):
        module = sys.modules.get(item.__module__)
        is_user_class = module is None or _is_user_module(vars(module))
        return [*vars(item).values(), *item.__bases__] if is_user_class else []
    # Our own objects, such as a large manifest, are not searched.
    is_vsodpipe_object = str(type(item).__module__).startswith("vsodpipe.")
    if is_vsodpipe_object or isinstance(item, AnyGenerator):
        return []
    # Python lists attributes directly or as a dict, depending on the history of the object. The
    # order of the generators decides their seeds, and must be the same in every process.
    has_instance_dict = bool(type(item).__dictoffset__)
    attributes = vars(item).values() if has_instance_dict else ()
    return [*attributes, *gc.get_referents(item)]


def _is_user_module(module_globals: Mapping[str, Any]) -> bool:
    """Return whether these globals are those of the user's own code, and not of a library."""
    package = str(module_globals.get("__name__")).partition(".")[0]
    file = str(module_globals.get("__file__"))
    is_installed = "site-packages" in file or "dist-packages" in file
    return not (is_installed or package == "vsodpipe" or package in sys.stdlib_module_names)


def _list_names(code: CodeType) -> list[str]:
    """Return the globals and attributes that a function or its inner functions name."""
    names = list(code.co_names)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names += _list_names(constant)
    return names


def _check_object_count(count: int) -> None:
    if count > MAX_OBJECTS:
        raise pickle.PicklingError(f"it refers to more than {MAX_OBJECTS:,} objects")


class _FunctionState(NamedTuple):
    """What a function can remember between calls."""

    used_globals: dict[str, Any]
    """The global variables that its code uses; empty for a function of a library."""
    cells: list[Any]
    """The values of its closure."""
    defaults: tuple[Any, ...] | None
    keyword_defaults: dict[str, Any] | None
    attributes: dict[str, Any]

    @classmethod
    def read(cls, function: FunctionType) -> _FunctionState:
        module_globals = function.__globals__
        names = _list_names(function.__code__) if _is_user_module(module_globals) else []
        return cls(
            {name: module_globals[name] for name in names if name in module_globals},
            [cell.cell_contents for cell in function.__closure__ or ()],
            function.__defaults__,
            function.__kwdefaults__,
            vars(function),
        )


class _Original(NamedTuple):
    """Wraps a function so that the pickler passes it by reference instead of copying it."""

    function: FunctionType


def _create_empty_function(source: _Original) -> FunctionType:
    """Copy a function's code and its dict of globals; the closure is left for `_fill_function`."""
    (original,) = source
    cells = tuple(CellType() for _ in original.__closure__ or ())
    return FunctionType(original.__code__, dict(original.__globals__), closure=cells)


def _fill_function(function: FunctionType, state: _FunctionState) -> None:
    """Give a function from `_create_empty_function` the copied state of its original."""
    function.__globals__.update(state.used_globals)
    for cell, value in zip(function.__closure__ or (), state.cells, strict=True):
        cell.cell_contents = value
    function.__defaults__ = state.defaults
    function.__kwdefaults__ = state.keyword_defaults
    vars(function).update(state.attributes)


class _Pickler(pickle.Pickler):
    """Pickles a transform for a copy within this process.

    Functions are pickled with their state. Objects that need no copy are collected in `shared`, and
    pickled as their index in that list.
    """

    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self.shared: list[object] = []
        self._count = 0

    def persistent_id(self, item: object) -> int | None:
        self._count += 1
        _check_object_count(self._count)
        if not _is_shared(item):
            return None
        self.shared.append(item)
        return len(self.shared) - 1

    def reducer_override(self, item: object) -> Any:
        if not isinstance(item, FunctionType):
            return NotImplemented
        state = _FunctionState.read(item)
        # Create first and fill later, since a function's state may refer to the function.
        # pickle's tuple: (constructor, arguments, state, list items, dict items, state setter)
        return _create_empty_function, (_Original(item),), state, None, None, _fill_function


def _is_shared(item: object) -> bool:
    """Return whether the copy of a transform uses the same object as the original."""
    if isinstance(item, FunctionType):
        return not (item.__closure__ or _is_user_module(item.__globals__))
    if isinstance(item, BuiltinFunctionType):  # but not a method, such as `calls.append`
        return item.__self__ is None or isinstance(item.__self__, (type, ModuleType))
    if isinstance(item, (np.ndarray, torch.Tensor)):
        return item.nbytes > MAX_COPIED_BYTES
    return isinstance(item, (type, ModuleType, logging.Logger, _Original))


class _Unpickler(pickle.Unpickler):
    """Loads what `_Pickler` has written."""

    def __init__(self, content: bytes, shared: list[object]) -> None:
        super().__init__(io.BytesIO(content))
        self._shared = shared

    def persistent_load(self, number: int) -> object:
        return self._shared[number]


def _copy_transform[T](transform: T) -> T:
    """Return a deep copy that, unlike that of `copy`, has its own closures and globals."""
    file = io.BytesIO()
    pickler = _Pickler(file)
    pickler.dump(transform)
    duplicate: T = _Unpickler(file.getvalue(), pickler.shared).load()
    return duplicate


class OwnGenerators:
    """The generators of a dataset's transform or subclass; each process searches for them once.

    An albumentations pipeline, for example, has a private generator. Worker processes get equal
    copies of it, and would all draw the same numbers. So user code runs within `include`.
    """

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
            self._groups = random_state.group_generators(find_generators(owners))
            worker = get_worker_info()
            if worker is not None:
                # torch's DataLoader has no seed per sample, so seed once per worker.
                random_state.seed_groups(self._groups, [worker.seed])
        with random_state.include_generators(self._groups):
            yield
