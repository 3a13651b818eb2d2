"""Send batches from a worker process to the main process, through reused shared memory.

torch would copy every tensor to new shared memory, whose page faults take longer than reading and
transforming a frame. Here, the worker's `Packer` writes a batch into a *block* of shared memory and
sends a `Parcel`, from which the `Unpacker` of the main process restores the batch. The first byte
of a block means "in use": the worker sets it, and the main process clears it when nothing refers to
the batch any more.
"""

import errno
import io
import math
import os
import pickle
import shutil
import weakref
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from vsodpipe.stream.batching.buffers import Buffers, view_as_tensor

MAX_LENT = 4
"""Batches that the caller may hold as views of shared memory; further batches are copied."""
PAGE_BYTES = 4096
"""Alignment of tensors in a block. Smaller tensors are copied out, to keep no block in use."""
SHARED_FOLDER = "/dev/shm"
"""Where Linux keeps shared memory."""


class SharedMemoryFull(Exception):
    """There is no room for another block of `size` bytes."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.size = size


class _Layout(NamedTuple):
    """A tensor in a block; `start` and `size` are in bytes."""

    start: int
    size: int
    dtype: torch.dtype
    shape: tuple[int, ...]
    strides: tuple[int, ...]


class Parcel:
    """A batch on its way between processes.

    Args:
        outline: The pickled batch, with the offset and layout of each tensor instead of its values.
        block: The bytes of the tensors, in shared memory.
    """

    def __init__(self, outline: bytes, block: Tensor) -> None:
        self.outline = outline
        self.block = block
        self.memory = block.numpy()

    def __reduce__(self) -> Any:
        return _receive, (self.outline, self.block)


def _receive(outline: bytes, block: Tensor) -> Parcel:
    """Return a parcel whose block is free when its `memory` is unused, also if it is discarded."""
    parcel = Parcel(outline, block)
    weakref.finalize(parcel.memory, _release, block.numpy(), os.getpid())
    return parcel


def _release(memory: NDArray[np.uint8], process: int) -> None:
    if os.getpid() == process:  # a forked process has only dropped its copy of the reference
        memory[0] = 0


def _allocate_block(size: int) -> Tensor:
    """Return zeros in shared memory. Raises SharedMemoryFull."""
    # older versions of torch do not notice, and the process is killed when it writes
    if os.path.isdir(SHARED_FOLDER):
        total, _, free = shutil.disk_usage(SHARED_FOLDER)
        if total and free < size:  # a total of 0 means no limit
            raise SharedMemoryFull(size)
    try:
        return torch.zeros(size, dtype=torch.uint8).share_memory_()
    except RuntimeError as error:
        if os.strerror(errno.ENOSPC) in str(error):
            raise SharedMemoryFull(size) from None
        raise


class Packer:
    """Packs the batches of a worker, one after another. Raises SharedMemoryFull."""

    def __init__(self) -> None:
        self._blocks: list[Tensor] = []
        self._block_bytes = PAGE_BYTES
        self._end = PAGE_BYTES
        """Bytes of the current block that are taken."""

    def begin(self) -> None:
        """Choose a free block for the next batch."""
        self._blocks = [block for block in self._blocks if len(block) == self._block_bytes]
        block = next((block for block in self._blocks if not block.numpy()[0]), None)
        if block is None:
            block = _allocate_block(self._block_bytes)
            self._blocks.append(block)
        self._block = block
        self._end = PAGE_BYTES

    def take(self, shape: tuple[int, ...], kind: Any) -> NDArray[Any]:
        """Return memory for a tensor of this batch, which `pack` then need not copy."""
        size = math.prod(shape) * np.dtype(kind).itemsize
        if self._end + size > len(self._block):
            return np.empty(shape, kind)
        return np.ndarray(shape, kind, self._block.numpy(), self._reserve(size))

    def pack(self, batch: Any) -> Parcel:
        """Return `batch`, which may be any object that can be pickled, as a parcel."""
        outline = io.BytesIO()
        _Pickler(outline, self._write_tensor).dump(batch)
        if self._end > len(self._block):  # too small: start again with a block that fits
            self._block_bytes = self._end
            self.begin()
            return self.pack(batch)
        self._block[0] = 1
        return Parcel(outline.getvalue(), self._block)

    def _reserve(self, size: int) -> int:
        start = self._end
        self._end += math.ceil(size / PAGE_BYTES) * PAGE_BYTES
        return start

    def _write_tensor(self, tensor: Tensor) -> _Layout:
        """Copy a tensor into the block, unless it is there or the block is too small."""
        axes = sorted(range(tensor.ndim), key=tensor.stride, reverse=True)
        dense = tensor if tensor.permute(axes).is_contiguous() else tensor.contiguous()
        start = dense.data_ptr() - self._block.data_ptr()
        if not 0 < start < len(self._block):
            start = self._reserve(dense.nbytes)
            if self._end <= len(self._block):
                content = dense.as_strided((dense.numel(),), (1,)).view(torch.uint8)
                self._block.numpy()[start : start + dense.nbytes] = content.numpy()
        return _Layout(start, dense.nbytes, dense.dtype, tuple(dense.shape), dense.stride())


class _Pickler(pickle.Pickler):
    """Pickles a plain tensor as the layout that `write_tensor` returns, without its values."""

    def __init__(self, file: io.BytesIO, write_tensor: Callable[[Tensor], _Layout]) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self._write_tensor = write_tensor

    def persistent_id(self, value: Any) -> _Layout | None:
        is_plain = type(value) is Tensor and value.layout == torch.strided and value.is_cpu
        if is_plain and value.numel() and not value.requires_grad:
            return self._write_tensor(value)
        return None


class _Unpickler(pickle.Unpickler):
    """Restores a batch with views of its parcel, or with copies in `buffers`."""

    def __init__(self, parcel: Parcel, buffers: Buffers | None) -> None:
        super().__init__(io.BytesIO(parcel.outline))
        self._memory = parcel.memory
        self._buffers = buffers

    def persistent_load(self, layout: _Layout) -> Tensor:
        shared = self._memory[layout.start : layout.start + layout.size]
        if layout.size < PAGE_BYTES:
            tensor = torch.from_numpy(shared.copy())
        elif self._buffers is None:
            tensor = torch.from_numpy(shared)  # it keeps the parcel's `memory` in use
        else:
            array = self._buffers.take_output(shared.shape, np.uint8)
            array[:] = shared
            tensor = view_as_tensor(array)
        return tensor.view(layout.dtype).as_strided(layout.shape, layout.strides)


class Unpacker:
    """Restores batches in the main process. `blocks` estimates the blocks of all workers."""

    def __init__(self, blocks: int) -> None:
        self._buffers = Buffers()
        self._lent: list[weakref.ref[NDArray[Any]]] = []
        self._max_mapped = blocks
        self._mapped: dict[int, Tensor] = {}
        """The latest blocks: torch maps shared memory anew unless a tensor still refers to it."""

    def unpack(self, parcel: Parcel) -> Any:
        """Return the batch of a parcel. For a GPU, it is copied to pinned memory."""
        address = parcel.block.data_ptr()
        # Move the block to the end, so that the least recently used block is dropped.
        self._mapped[address] = self._mapped.pop(address, parcel.block)
        if len(self._mapped) > self._max_mapped:
            del self._mapped[next(iter(self._mapped))]
        self._lent = [memory for memory in self._lent if memory() is not None]
        if self._buffers.pins_output or len(self._lent) >= MAX_LENT:
            return _Unpickler(parcel, self._buffers).load()
        self._lent.append(weakref.ref(parcel.memory))
        return _Unpickler(parcel, None).load()
