"""Handing a batch from a worker process to the main one, through shared memory that is reused.

torch would give every tensor new shared memory, whose page faults take longer than reading and
transforming a frame. Here a batch is copied in and out, so the caller may keep it as long as it
likes.
"""

import io
import pickle
from collections import deque
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from vsodpipe.stream.buffers import Buffers

_ALIGNMENT = 4096
"""Each tensor begins at a multiple of so many bytes."""


@dataclass(frozen=True)
class Parcel:
    """A batch on its way between processes."""

    outline: bytes
    """The pickled batch, with the place and layout of each tensor instead of its values."""
    block: Tensor
    """The bytes of the tensors, in shared memory."""

    def unpack(self, buffers: Buffers) -> Any:
        """Return the batch, in memory of `buffers`."""
        block = self.block.numpy()

        class Unpickler(pickle.Unpickler):
            def persistent_load(self, layout: Any) -> Tensor:
                start, size, dtype, shape, strides = layout
                array = buffers.take_output((size,), np.uint8)
                array[:] = block[start : start + size]
                return torch.from_numpy(array).view(dtype).as_strided(shape, strides)

        return Unpickler(io.BytesIO(self.outline)).load()


class _Pickler(pickle.Pickler):
    """Pickles all but plain tensors, which it lays out one after another."""

    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self.contents: dict[int, Tensor] = {}
        """The bytes of each tensor, by their start."""
        self.size = 0

    def persistent_id(self, value: Any) -> Any:
        if type(value) is not Tensor or value.layout != torch.strided:
            return None
        if not value.is_cpu or value.requires_grad or not value.numel():
            return None
        axes = sorted(range(value.ndim), key=value.stride, reverse=True)
        dense = value if value.permute(axes).is_contiguous() else value.contiguous()
        start = self.size
        self.contents[start] = dense.as_strided((dense.numel(),), (1,)).view(torch.uint8)
        self.size += -(-dense.nbytes // _ALIGNMENT) * _ALIGNMENT
        return start, dense.nbytes, dense.dtype, tuple(dense.shape), dense.stride()


class Packer:
    """Packs batches into `blocks` blocks in turn: a parcel is valid until its block comes again."""

    def __init__(self, blocks: int) -> None:
        self._blocks: deque[Tensor | None] = deque([None] * blocks, blocks)

    def pack(self, batch: Any) -> Parcel:
        """Return `batch`, which may be any object that can be pickled, as a parcel."""
        outline = io.BytesIO()
        pickler = _Pickler(outline)
        pickler.dump(batch)
        block = self._blocks[0]
        if block is None or len(block) < pickler.size:
            block = torch.empty(pickler.size, dtype=torch.uint8)
            block.share_memory_()
        self._blocks.append(block)
        for start, content in pickler.contents.items():
            block.numpy()[start : start + len(content)] = content.numpy()
        return Parcel(outline.getvalue(), block)
