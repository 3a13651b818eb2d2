"""Fast float32 convolutions of stride 1 for CPUs.

Winograd's minimal filtering (Lavin & Gray, "Fast algorithms for convolutional neural networks",
CVPR 2016): a 3x3 kernel needs 64 products for 36 outputs instead of 324, a 1x5 or 5x1 kernel 8 for
4 instead of 20. Equal to the direct convolution up to rounding: about 6e-5 (3x3) and 1e-5 (1x5) for
outputs near 1. Tensors are (B, C, H, W) in channels_last.

The image is divided into *tiles*. The input transform turns the pixels of a tile into values at 8
*points* for each axis of the kernel. Each point has its own matrix of weights, and the output
transform turns the products into pixels again. Both transforms are weighted sums of a few pixels,
which `embedding_bag` computes three times as fast as a matrix product, without any padded copy.

While torch is set to round matrix products, the direct convolution is used, which stays exact.
"""

import math
from collections.abc import Sequence
from functools import cache, lru_cache
from typing import NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.runtime.products import ConstantLinear
from vsodpipe.runtime.torch_precision import rounds_cpu_products

_POINTS = (0.0, 1.0, -1.0, 2.0, -2.0, 0.5, -0.5)
"""Interpolation points of the polynomials, besides infinity."""

_WINDOW = len(_POINTS) + 1
"""Inputs that are transformed together."""

_BLOCK_PIXELS = 7000
"""Pixels that are convolved at once. Larger blocks leave the cache, and smaller ones read the
weights more often."""

_MIN_CHANNELS = 64
"""Convolutions with fewer output channels gain nothing."""


def replace_convolutions(module: nn.Module) -> None:
    """Replace the 3x3 convolutions of stride 1 in `module` that have enough output channels."""
    for parent in list(module.modules()):
        for name, child in parent.named_children():
            if isinstance(child, nn.Conv2d) and child.out_channels >= _MIN_CHANNELS:
                shape = (child.kernel_size, child.stride, child.padding, child.dilation)
                if (*shape, child.groups) == ((3, 3), (1, 1), (1, 1), (1, 1), 1):
                    setattr(parent, name, Convolution(child.weight, child.bias))


class Convolution(nn.Module):
    """Convolution with a 3x3, 1x5 or 5x1 kernel, (O, C, h, w), that keeps the image's size."""

    def __init__(self, weight: Tensor, bias: Tensor | None) -> None:
        super().__init__()
        self._weight = weight
        self._bias = bias
        self._kernel_size = (weight.shape[2], weight.shape[3])
        vertical, horizontal = (_make_transforms(taps).kernel for taps in self._kernel_size)
        weights = torch.einsum("py,qx,ocyx->pqoc", vertical, horizontal, weight.double())
        self._points = len(vertical) * len(horizontal)
        biases = None
        if bias is not None:
            # The product at the point 1 enters every output with the factor 1.
            row, column = (_POINTS.index(1) if taps > 1 else 0 for taps in self._kernel_size)
            biases = bias.new_zeros(weights.shape[:3])
            biases[row, column] = bias
            biases = biases.flatten()
        point_weights = weights.float().flatten(0, 2).contiguous()
        self._multiply_points = ConstantLinear(point_weights, biases, self._points)

    def forward(self, x: Tensor) -> Tensor:
        if rounds_cpu_products():
            return F.conv2d(x, self._weight, self._bias, padding="same")
        images = x.permute(0, 2, 3, 1)
        batch, height, width, _ = images.shape
        # A block is a band of whole tiles in a large image, or else several images.
        block_rows = _BLOCK_PIXELS // width
        count = max(1, block_rows // height)
        tile_height = _make_transforms(self._kernel_size[0]).step
        tile_rows = math.ceil(height / tile_height)
        band_count = math.ceil(height / max(1, block_rows))
        band_height = tile_height * math.ceil(tile_rows / band_count)
        if count >= batch and band_count == 1:
            return self._convolve_band(images, 0, height).permute(0, 3, 1, 2)
        out = images.new_empty(batch, height, width, len(self._weight))
        for first in range(0, batch, count):
            group = images[first : first + count]
            for top in range(0, height, band_height):
                band = out[first : first + count, top : top + band_height]
                band.copy_(self._convolve_band(group, top, band.shape[1]))
        return out.permute(0, 3, 1, 2)

    def _convolve_band(self, images: Tensor, top: int, height: int) -> Tensor:
        """Return some rows of the convolution of `images`, both as (B, H, W, C)."""
        border = self._kernel_size[0] // 2
        above = min(top, border)
        x = images[:, top - above : top + height + border]
        count, input_height, width, channels = x.shape
        input_sums, output_sums = _plan_band(
            self._kernel_size, (count, input_height, width), above, height
        )
        x = x.contiguous().view(-1, channels)
        for sums in input_sums:
            x = sums.compute(x)
        x = self._multiply_points(x.view(-1, self._points * channels))
        x = x.view(-1, len(self._weight))
        for sums in output_sums:
            x = sums.compute(x)
        return x.view(count, height, width, -1)


class _Transforms(NamedTuple):
    """The matrices of one axis, in float64."""

    input: Tensor
    """(points, inputs of a tile)."""
    kernel: Tensor
    """(points, taps)."""
    output: Tensor
    """(outputs of a tile, points)."""

    @property
    def step(self) -> int:
        """Pixels from one tile to the next."""
        return len(self.output)


@cache
def _make_transforms(taps: int) -> _Transforms:
    if taps == 1:
        identity = torch.ones(1, 1, dtype=torch.float64, device="cpu")
        return _Transforms(identity, identity, identity)
    input_transform = _make_vandermonde(_WINDOW).inverse().T
    input_transform[input_transform.abs() < 1e-9] = 0  # so that the sums can skip these inputs
    # balances the two factors of each point, for better rounding
    scale = input_transform.abs().sum(1, keepdim=True)
    output_transform = _make_vandermonde(_WINDOW + 1 - taps).T
    return _Transforms(input_transform / scale, _make_vandermonde(taps) * scale, output_transform)


class _WeightedSums:
    """Sums of the `rows` of a table with `factors`, both (..., terms). A row of -1 is zero."""

    def __init__(self, rows: Tensor, factors: Tensor) -> None:
        rows, factors = torch.broadcast_tensors(rows, factors.float())
        is_term = (rows >= 0) & (factors != 0)
        self._rows = rows[is_term]
        self._factors = factors[is_term]
        self._offsets = F.pad(is_term.sum(-1).flatten().cumsum(0), (1, 0)).to(rows.dtype)
        self.shape = rows.shape[:-1]

    def compute(self, table: Tensor) -> Tensor:
        """Return a row for each sum."""
        return F.embedding_bag(
            self._rows,
            table,
            self._offsets,
            mode="sum",
            per_sample_weights=self._factors,
            include_last_offset=True,
        )


@lru_cache(maxsize=32)  # the plans of RAFT-large for about two sizes of frames
def _plan_band(
    kernel_size: tuple[int, int], input_shape: tuple[int, int, int], above: int, height: int
) -> tuple[list[_WeightedSums], list[_WeightedSums]]:
    """Return the steps of the input transform and of the output transform, one for each axis.

    The input (B, H, W) has `above` rows before the `height` rows of the output. Between the steps,
    `rows` has the row in the table of each value, as (B, y, x, points).
    """
    axes = [axis for axis in (1, 2) if kernel_size[axis - 1] > 1]
    lengths = {1: height, 2: input_shape[2]}
    rows = _number_rows((*input_shape, 1))
    input_sums = []
    for axis in axes:
        taps = kernel_size[axis - 1]
        transforms = _make_transforms(taps)
        before = taps // 2 - (above if axis == 1 else 0)
        padded_length = lengths[axis] + -lengths[axis] % transforms.step + taps - 1
        padding = (before, padded_length - before - rows.shape[axis])
        padded = F.pad(rows.movedim(axis, -1), padding, value=-1).movedim(-1, axis)
        tiles = padded.unfold(axis, _WINDOW, transforms.step)
        input_sums.append(_WeightedSums(tiles[..., None, :], transforms.input))
        rows = _number_rows(input_sums[-1].shape).flatten(3)
    output_sums = []
    for axis in reversed(axes):
        transforms = _make_transforms(kernel_size[axis - 1])
        pixels = torch.arange(lengths[axis], device="cpu")
        tiles = rows.unflatten(3, (-1, _WINDOW)).index_select(axis, pixels // transforms.step)
        factors = transforms.output[pixels % transforms.step].reshape(
            -1, *[1] * (3 - axis), _WINDOW
        )
        output_sums.append(_WeightedSums(tiles, factors))
        rows = _number_rows(output_sums[-1].shape)
    return input_sums, output_sums


def _number_rows(shape: Sequence[int]) -> Tensor:
    return torch.arange(math.prod(shape), dtype=torch.int32, device="cpu").view(*shape)


def _make_vandermonde(count: int) -> Tensor:
    """Return the powers 0 to `count` - 1 of every point; at infinity only the highest."""
    points = torch.tensor(_POINTS, dtype=torch.float64, device="cpu")
    infinity = points.new_zeros(1, count)
    infinity[0, -1] = 1
    return torch.cat([torch.vander(points, count, increasing=True), infinity])
