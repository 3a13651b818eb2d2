"""Resize images, maps and optical flow."""

from collections.abc import Sequence

import torch.nn.functional as F
from torch import Tensor


def resize(x: Tensor, size: Sequence[int]) -> Tensor:
    """Resize `x` (..., H, W) bilinearly to `size`, with antialiasing if it shrinks."""
    planes = x.reshape(1, -1, *x.shape[-2:])
    shrinks = size[0] < x.shape[-2] or size[1] < x.shape[-1]
    planes = F.interpolate(planes, tuple(size), mode="bilinear", antialias=shrinks)
    return planes.reshape(*x.shape[:-2], *size)


def resize_flow(flow: Tensor, size: Sequence[int]) -> Tensor:
    """Resize `flow` (N, 2, H, W) to `size`, and scale its vectors to pixels of that size."""
    height, width = flow.shape[-2:]
    factor = flow.new_tensor((size[1] / width, size[0] / height)).view(2, 1, 1)
    return F.interpolate(flow, tuple(size), mode="bilinear", antialias=True) * factor


def halve_size(x: Tensor) -> Tensor:
    """Average 2x2 pixels of `x` (..., H, W); several times faster than `avg_pool2d` on a CPU."""
    rows = x[..., ::2, :] + x[..., 1::2, :]
    return (rows[..., ::2] + rows[..., 1::2]).div_(4)
