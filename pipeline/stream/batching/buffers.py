"""Reusing memory for batches, and prefetching them in threads."""

import math
import mmap
import os
import sys
import threading
from collections.abc import Callable, Generator, Iterable
from contextlib import suppress
from typing import Any, Self, TypeVar

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.utils.data import get_worker_info

from vsodpipe.runtime.background import map_ahead
from vsodpipe.runtime.devices import torch_thread_pool

T = TypeVar("T")
R = TypeVar("R")

MAX_SHAPES = 16
"""Shapes that are kept for reuse; a batch with references and all inputs has about 12."""
MAX_ARRAYS = 64
"""Arrays of one shape that are kept for reuse."""
_HUGE_PAGE_BYTES = 2 * 2**20
"""Bytes of a huge page."""


class Buffers:
    """Arrays for batches, reused when nothing else refers to them.

    New memory causes page faults, which take up to half of the time to fill a batch. Only the
    most recently used shapes are remembered, so samples of many sizes do not fill the memory.
    Pinned memory comes from torch's own cache; hand it out with `view_as_tensor`.

    Args:
        may_pin: False if the batches never go to a GPU.
    """

    def __init__(self, may_pin: bool = True) -> None:
        self._may_pin = may_pin
        self._reset()

    def _reset(self) -> None:
        self._process = os.getpid()
        self._lock = threading.Lock()
        self._held: dict[tuple[tuple[int, ...], np.dtype[Any]], list[NDArray[Any]]] = {}

    def __reduce__(self) -> tuple[type[Self], tuple[bool]]:
        return type(self), (self._may_pin,)

    @property
    def pins_output(self) -> bool:
        """Whether batches are pinned: once this process uses CUDA, and never in a worker.

        Pinning earlier would initialise CUDA, and even `is_available` bars later forks from it.
        """
        return self._may_pin and torch.cuda.is_initialized() and get_worker_info() is None

    def take_output(self, shape: tuple[int, ...], kind: Any) -> NDArray[Any]:
        """Return an array that goes to the network."""
        return self.take(shape, kind, self.pins_output)

    def take(self, shape: tuple[int, ...], kind: Any, pinned: bool = False) -> NDArray[Any]:
        """Return an uninitialised array of `shape` and dtype `kind`, page-locked if `pinned`."""
        dtype = np.dtype(kind)
        if pinned:
            return _allocate(shape, dtype, pinned)
        if self._process != os.getpid():  # a thread may have held the lock during the fork
            self._reset()
        with self._lock:
            arrays = self._held.pop((shape, dtype), [])
            self._held[shape, dtype] = arrays  # the most recently used shape comes last
            if len(self._held) > MAX_SHAPES:
                del self._held[next(iter(self._held))]
            for number in range(len(arrays)):
                if _count_references(arrays, number) == _UNUSED_REFCOUNT:
                    return arrays[number]
            if len(arrays) >= MAX_ARRAYS:  # the caller keeps its samples
                del arrays[0]
            arrays.append(_allocate(shape, dtype, pinned))
            return arrays[-1]


def view_as_tensor(array: NDArray[Any]) -> Tensor:
    """Return `array` as a tensor; if torch allocated its memory, as a view of that storage.

    torch keeps pinned memory from reuse during a copy to the GPU only if it recognises the source,
    by its storage or its first address. A slice of `torch.from_numpy(array)` has neither.
    """
    tensor = torch.from_numpy(array)
    owner: object = array
    while isinstance(owner, np.ndarray):
        owner = owner.base
    if not isinstance(owner, Tensor):
        return tensor
    storage = owner.untyped_storage()
    offset = (tensor.data_ptr() - storage.data_ptr()) // array.itemsize
    return tensor.new_empty(0).set_(storage, offset, tensor.shape, tensor.stride())


def _allocate(shape: tuple[int, ...], dtype: np.dtype[Any], pinned: bool) -> NDArray[Any]:
    if pinned:
        like = torch.from_numpy(np.empty(0, dtype))
        return torch.empty(shape, dtype=like.dtype, pin_memory=True).numpy()
    # Page-aligned; numpy's memory begins 16 bytes after a page. Frames in files are page-aligned
    # too, and some processors (AMD Zen 4) copy at half the speed to an address 16 bytes further.
    size = max(1, math.prod(shape) * dtype.itemsize)
    if size > _HUGE_PAGE_BYTES:
        size = math.ceil(size / _HUGE_PAGE_BYTES) * _HUGE_PAGE_BYTES
    if hasattr(mmap, "MAP_PRIVATE"):  # not shared with forked workers
        pages = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    else:  # Windows
        pages = mmap.mmap(-1, size)
    if hasattr(mmap, "MADV_HUGEPAGE"):
        with suppress(OSError):  # not supported by this kernel
            pages.madvise(mmap.MADV_HUGEPAGE)
    return np.ndarray(shape, dtype, pages)


def _count_references(arrays: list[NDArray[Any]], number: int) -> int:
    return sys.getrefcount(arrays[number])


_UNUSED_REFCOUNT = _count_references([np.empty(0)], 0)
"""Reference count of an array that only the list holds; it depends on the Python version."""


def map_in_order(
    make: Callable[[T], R], items: Iterable[T], threads: int, depth: int
) -> Generator[R, None, None]:
    """Yield `make(item)` in the order of `items`, computed by `threads` up to `depth` ahead.

    The threads end with the iterator. With 0 threads, each result is computed on demand.
    """
    if threads == 0:
        yield from map(make, items)
        return
    with torch_thread_pool(threads, "batches") as pool:
        yield from map_ahead(make, items, pool, depth)
