"""The memory layout in which a network gets its inputs.

Loaded images are channels-last, which the built-in networks convolve fastest. A user's network gets
ordinary contiguous tensors, because its code may call `view`.
"""

from collections.abc import Mapping
from typing import Any

from torch import Tensor

from vsodpipe import models


def lay_out_inputs(model: str, batch: Mapping[str, Any]) -> dict[str, Any]:
    """Return `batch` with its tensors in the layout for the network `model`."""
    if not models.is_own(model):
        return dict(batch)
    return {k: make_contiguous(v) if isinstance(v, Tensor) else v for k, v in batch.items()}


def make_contiguous(tensor: Tensor) -> Tensor:
    """Return `tensor` with default strides, also for a single channel, unlike `contiguous`."""
    return tensor.contiguous().view(-1).view(tensor.shape)
