"""Send batches from a worker process to the main process, through reused shared memory.

torch would copy every tensor to new shared memory, whose page faults take longer than reading and
transforming a frame. Here, all tensors of a batch go into one reusable buffer, a *block*:

    sender.begin()                          # worker: choose a free block
    array = sender.allocate(shape, dtype)   # optional: compute directly in the block
    shared_batch = sender.share(batch)      # copy the other tensors into the block
    batch = receiver.restore(shared_batch)  # main process

The first page of a block holds only an "in use" flag. The worker sets the flag, and the main
process clears it when nothing refers to the batch any more.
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

MAX_VIEWED_BATCHES = 4
"""Batches that the caller may hold as views of shared memory; further batches are copied."""
PAGE_BYTES = 4096
"""Alignment of tensors in a block. Smaller tensors are copied out, to keep no block in use."""
_IN_USE = 0
"""Offset of the byte that is 1 while a block is in use."""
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


class SharedBatch:
    """A batch on its way between processes.

    Args:
        pickled_batch: The batch, with a `_Layout` in place of each tensor.
        block: The bytes of the tensors, in shared memory.
    """

    def __init__(self, pickled_batch: bytes, block: Tensor) -> None:
        self.pickled_batch = pickled_batch
        self.block = block
        self.memory = block.numpy()
        """The block as an array. Restored tensors are views of it, and so keep it alive."""

    def __reduce__(self) -> Any:
        return _unpickle_shared_batch, (self.pickled_batch, self.block)


def _unpickle_shared_batch(pickled_batch: bytes, block: Tensor) -> SharedBatch:
    """Rebuild a `SharedBatch` in the main process, and arrange for its block to be freed.

    That happens when its `memory` is garbage-collected, even if the batch is never restored.
    """
    shared_batch = SharedBatch(pickled_batch, block)
    weakref.finalize(shared_batch.memory, _mark_free, block.numpy(), os.getpid())
    return shared_batch


def _mark_free(memory: NDArray[np.uint8], receiver_pid: int) -> None:
    """Clear the flag of a block, so that the worker can reuse it."""
    if os.getpid() == receiver_pid:  # a forked process has only dropped its copy of the reference
        memory[_IN_USE] = 0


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


class BatchSender:
    """Writes the batches of a worker into shared memory. Its methods may raise SharedMemoryFull."""

    def __init__(self) -> None:
        self._blocks: list[Tensor] = []
        self._block_bytes = PAGE_BYTES
        """The size of new blocks; it grows to fit the largest batch so far."""
        self._used_bytes = PAGE_BYTES
        """Bytes of the current block that are taken."""

    def begin(self) -> None:
        """Choose a free block for the next batch. Call this before `allocate` and `share`."""
        # Drop the blocks that a batch has outgrown.
        self._blocks = [block for block in self._blocks if len(block) == self._block_bytes]
        free_blocks = [block for block in self._blocks if not block.numpy()[_IN_USE]]
        if free_blocks:
            self._block = free_blocks[0]
        else:
            self._block = _allocate_block(self._block_bytes)
            self._blocks.append(self._block)
        self._used_bytes = PAGE_BYTES  # the page of the flag

    def allocate(self, shape: tuple[int, ...], dtype: Any) -> NDArray[Any]:
        """Return an array in the block, which `share` need not copy; if it is full, a plain one."""
        size = math.prod(shape) * np.dtype(dtype).itemsize
        if self._used_bytes + size > len(self._block):
            return np.empty(shape, dtype)
        return np.ndarray(shape, dtype, self._block.numpy(), self._reserve(size))

    def share(self, batch: Any) -> SharedBatch:
        """Write the tensors of `batch` into the block, and pickle everything else in it."""
        pickled_batch = io.BytesIO()
        _Pickler(pickled_batch, self._write_tensor).dump(batch)
        if self._used_bytes > len(self._block):  # too small: start again with a block that fits
            self._block_bytes = self._used_bytes
            self.begin()
            return self.share(batch)
        self._block[_IN_USE] = 1
        return SharedBatch(pickled_batch.getvalue(), self._block)

    def _reserve(self, size: int) -> int:
        """Reserve whole pages for `size` bytes, and return their offset.

        The pages may lie beyond the block; `share` learns from this how large a block it needs.
        """
        start = self._used_bytes
        self._used_bytes += math.ceil(size / PAGE_BYTES) * PAGE_BYTES
        return start

    def _write_tensor(self, tensor: Tensor) -> _Layout:
        """Copy a tensor into the block, unless it is there or the block is too small."""
        # A tensor without gaps keeps its memory layout, such as channels-last.
        axes = sorted(range(tensor.ndim), key=tensor.stride, reverse=True)
        dense = tensor if tensor.permute(axes).is_contiguous() else tensor.contiguous()
        start = dense.data_ptr() - self._block.data_ptr()
        is_in_block = 0 < start < len(self._block)  # as after `allocate`
        if not is_in_block:
            start = self._reserve(dense.nbytes)
            if self._used_bytes <= len(self._block):
                raw_bytes = dense.as_strided((dense.numel(),), (1,)).view(torch.uint8)
                self._block.numpy()[start : start + dense.nbytes] = raw_bytes.numpy()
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
    """Restores a batch. Tensors are copied to `buffers`; with None, they are views of the block."""

    def __init__(self, shared_batch: SharedBatch, buffers: Buffers | None) -> None:
        super().__init__(io.BytesIO(shared_batch.pickled_batch))
        self._memory = shared_batch.memory
        self._buffers = buffers

    def persistent_load(self, layout: _Layout) -> Tensor:
        shared = self._memory[layout.start : layout.start + layout.size]
        if layout.size < PAGE_BYTES:
            tensor = torch.from_numpy(shared.copy())
        elif self._buffers is None:
            tensor = torch.from_numpy(shared)  # this view keeps the block in use
        else:
            array = self._buffers.allocate_output(shared.shape, np.uint8)
            array[:] = shared
            tensor = view_as_tensor(array)
        return tensor.view(layout.dtype).as_strided(layout.shape, layout.strides)


class BatchReceiver:
    """Restores batches in the main process.

    Args:
        max_mapped_blocks: How many blocks stay mapped; about the number that all workers have.
    """

    def __init__(self, max_mapped_blocks: int) -> None:
        self._buffers = Buffers()
        self._viewed_memories: list[weakref.ref[NDArray[Any]]] = []
        """The memory of each batch that was returned as views, and may still be in use."""
        self._max_mapped = max_mapped_blocks
        self._mapped_blocks: dict[int, Tensor] = {}
        """The latest blocks: torch maps shared memory anew unless a tensor still refers to it."""

    def restore(self, shared_batch: SharedBatch) -> Any:
        """Return the batch that a worker has sent, usually as views of its block.

        The tensors are copied instead if a GPU needs them in pinned memory, or if the caller
        already holds `MAX_VIEWED_BATCHES` batches.
        """
        address = shared_batch.block.data_ptr()
        # Move the block to the end, so that the least recently used block is dropped.
        self._mapped_blocks[address] = self._mapped_blocks.pop(address, shared_batch.block)
        if len(self._mapped_blocks) > self._max_mapped:
            del self._mapped_blocks[next(iter(self._mapped_blocks))]
        self._viewed_memories = [memory for memory in self._viewed_memories if memory() is not None]
        if self._buffers.pins_output or len(self._viewed_memories) >= MAX_VIEWED_BATCHES:
            return _Unpickler(shared_batch, self._buffers).load()
        self._viewed_memories.append(weakref.ref(shared_batch.memory))
        return _Unpickler(shared_batch, buffers=None).load()
