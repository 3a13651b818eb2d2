"""Two tools for fast loading: reused memory, and prefetching in threads.

`Buffers.allocate` replaces `np.empty` for the arrays of a batch, and `view_as_tensor` replaces
`torch.from_numpy` for these arrays. Only a loader has them pinned, with `pin_batches`.
`map_in_order` is a `map` that works ahead in threads.
"""

import math
import mmap
import os
import sys
import threading
from collections.abc import Callable, Generator, Iterable
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Self

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.utils.data import get_worker_info

from vsodpipe.runtime import cuda, pinned_memory
from vsodpipe.runtime.background import map_ahead
from vsodpipe.runtime.torch_threads import torch_thread_pool

MAX_SHAPES = 16
"""Shapes that are kept for reuse; a batch with references and all inputs has about 12."""
MAX_ARRAYS = 64
"""Arrays of one shape that are kept for reuse."""
_HUGE_PAGE_BYTES = 2 * 2**20
"""Bytes of a huge page."""
_is_pinning: ContextVar[bool] = ContextVar("is_pinning", default=False)
"""Whether this thread is in a function of `pin_batches`."""


class Buffers:
    """Arrays for batches, reused when nothing else refers to them.

    New memory causes page faults, which take up to half of the time to fill a batch. Only the
    most recently used shapes are remembered, so samples of many sizes do not fill the memory.
    Pinned memory comes from torch's own cache; hand it out with `view_as_tensor`.
    """

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._arrays_by_shape: dict[tuple[tuple[int, ...], np.dtype[Any]], list[NDArray[Any]]] = {}

    def __reduce__(self) -> tuple[type[Self], tuple[()]]:
        return type(self), ()

    @property
    def pins_output(self) -> bool:
        """Whether batches are pinned: in `pin_batches` once a GPU is in use, and not in a worker.

        Pinning earlier would create a context on cuda:0, and bar later forks from CUDA.
        """
        is_wanted = _is_pinning.get() and get_worker_info() is None
        return is_wanted and cuda.has_context() and not pinned_memory.is_refused()

    def allocate_output(self, shape: tuple[int, ...], dtype: Any) -> NDArray[Any]:
        """Return an uninitialised array for a finished batch; see `pins_output`."""
        if not self.pins_output:
            return self.allocate(shape, dtype)
        like = torch.from_numpy(np.empty(0, dtype))
        return pinned_memory.allocate_tensor(shape, like.dtype).numpy()

    def allocate(self, shape: tuple[int, ...], dtype: Any) -> NDArray[Any]:
        """Return an uninitialised array in pageable memory."""
        dtype = np.dtype(dtype)
        if self._pid != os.getpid():  # a thread may have held the lock during the fork
            self._reset()
        with self._lock:
            arrays = self._arrays_by_shape.pop((shape, dtype), [])
            self._arrays_by_shape[shape, dtype] = arrays  # the most recently used shape comes last
            if len(self._arrays_by_shape) > MAX_SHAPES:
                del self._arrays_by_shape[next(iter(self._arrays_by_shape))]
            for index in range(len(arrays)):  # a loop variable for the array would be a reference
                if _count_references(arrays, index) == _UNUSED_REFCOUNT:
                    return arrays[index]
            if len(arrays) >= MAX_ARRAYS:  # the caller keeps its samples
                del arrays[0]
            arrays.append(_create_array(shape, dtype))
            return arrays[-1]


def pin_batches[**P, R](function: Callable[P, R], is_enabled: bool) -> Callable[P, R]:
    """Return `function` such that the batches that it builds are pinned, if `is_enabled`."""

    def call_pinning(*arguments: P.args, **keywords: P.kwargs) -> R:
        token = _is_pinning.set(is_enabled)
        try:
            return function(*arguments, **keywords)
        finally:
            _is_pinning.reset(token)

    return call_pinning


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


def _create_array(shape: tuple[int, ...], dtype: np.dtype[Any]) -> NDArray[Any]:
    """Return an array in new memory."""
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


def _count_references(arrays: list[NDArray[Any]], index: int) -> int:
    return sys.getrefcount(arrays[index])


_UNUSED_REFCOUNT = _count_references([np.empty(0)], 0)
"""Reference count of an array that only the list holds; it depends on the Python version."""


def map_in_order[T, R](
    function: Callable[[T], R], items: Iterable[T], threads: int, depth: int
) -> Generator[R]:
    """Yield `function(item)` for each item in order, computed ahead of time in threads.

    `depth` is the number of results to prepare ahead. The threads end with the iterator. With 0
    `threads`, each result is computed on demand.
    """
    if threads == 0:
        for item in items:  # `map` would end at a StopIteration of the function
            yield function(item)
        return
    with torch_thread_pool(threads, "batches") as pool:
        yield from map_ahead(function, items, pool, depth)
