"""Adaptive pooling for every device.

Up to torch 2.15, Apple's GPU only pools to sizes that divide those of the input. There, other
sizes are pooled bin by bin, with the same result.
"""

from collections.abc import Callable, Sequence

import torch
import torch.nn.functional as F
from torch import Tensor


def adaptive_avg_pool(x: Tensor, size: int | Sequence[int]) -> Tensor:
    """Return `F.adaptive_avg_pool2d(x, size)`, which is also interpolation by `area`."""
    height, width = (size, size) if isinstance(size, int) else size
    if _has_kernel(x, height, width):
        return F.adaptive_avg_pool2d(x, (height, width))
    return _pool_bins(x, height, width, torch.mean)


def adaptive_max_pool(x: Tensor, size: int | Sequence[int]) -> Tensor:
    """Return `F.adaptive_max_pool2d(x, size)`."""
    height, width = (size, size) if isinstance(size, int) else size
    if _has_kernel(x, height, width):
        pooled: Tensor = F.adaptive_max_pool2d(x, (height, width))
        return pooled
    return _pool_bins(x, height, width, torch.amax)


def _has_kernel(x: Tensor, height: int, width: int) -> bool:
    return x.device.type != "mps" or (x.shape[-2] % height == 0 and x.shape[-1] % width == 0)


def _pool_bins(x: Tensor, height: int, width: int, reduce: Callable[..., Tensor]) -> Tensor:
    """Reduce the rows, then the columns, over torch's bins, which may overlap."""
    for dim, count in ((-2, height), (-1, width)):
        side = x.shape[dim]
        bounds = [(n * side // count, -(-(n + 1) * side // count)) for n in range(count)]
        bins = (x.narrow(dim, start, stop - start) for start, stop in bounds)
        x = torch.cat([reduce(part, dim, keepdim=True) for part in bins], dim)
    return x
