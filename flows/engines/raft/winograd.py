"""Fast float32 convolutions of stride 1 for CPUs.

Winograd's minimal filtering (Lavin & Gray, "Fast algorithms for convolutional neural networks",
CVPR 2016): a 3x3 kernel needs 64 products for 36 outputs instead of 324, a 1x5 or 5x1 kernel 8 for
4 instead of 20. All steps are matrix products. Equal to the direct convolution up to rounding:
about 6e-5 (3x3) and 1e-5 (1x5) for outputs near 1. Tensors are (B, C, H, W) in channels_last.

While torch is set to round matrix products, the direct convolution is used, which stays exact.
"""

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.runtime.torch_precision import rounds_cpu_products

_POINTS = (0.0, 1.0, -1.0, 2.0, -2.0, 0.5, -0.5)
"""Interpolation points of the polynomials, besides infinity."""

_WINDOW = len(_POINTS) + 1
"""Inputs that are transformed together."""

_BLOCK_VALUES = 2**21
"""Input values per block, so that a block stays in the cache."""

_BAND_VALUES = 2**22
"""Input values that are padded at once. A padded copy of a whole 4K frame would take 0.5 GB."""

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
        self._bias = weight.new_zeros(len(weight)) if bias is None else bias
        self._out_channels = len(weight)
        self._is_square = weight.shape[2] == weight.shape[3]
        self._is_horizontal = weight.shape[2] == 1
        self._border = max(weight.shape[2:]) // 2
        self._columns = _ColumnConvolution(weight if self._is_square else weight.flatten(2))

    def forward(self, *parts: Tensor) -> Tensor:
        """Return the convolution of `parts`, concatenated along their channels."""
        if rounds_cpu_products():
            return F.conv2d(torch.cat(parts, 1), self._weight, self._bias, padding="same")
        batch, _, height, width = parts[0].shape
        out = parts[0].new_empty(batch, height, width, self._out_channels).permute(0, 3, 1, 2)
        # rows first, unless the kernel is horizontal
        order = (3, 0, 2, 1) if self._is_horizontal else (2, 0, 3, 1)
        # Small images are laid side by side, since each step has a fixed cost.
        count = max(1, _BLOCK_VALUES // sum(part[0].numel() for part in parts))
        for start in range(0, batch, count):
            result, *images = (part[start : start + count].permute(order) for part in (out, *parts))
            self._convolve_images(images, result)
        return out

    def _convolve_images(self, parts: list[Tensor], out: Tensor) -> None:
        """Write the convolution of `parts`, (H, B, W, C), into `out`, in bands of rows."""
        height, count, width, _ = out.shape
        step = self._columns.outputs
        row_values = sum(part[0].numel() for part in parts)
        band_height = step * max(1, _BAND_VALUES // (step * row_values))
        # With one more column of zeros, no window spans two images, so a NaN stays in its own.
        gutter = int(self._is_square and count > 1)
        for start in range(0, height, band_height):
            band = out[start : start + band_height]
            values = self._columns(self._pad_band(parts, start, len(band), gutter).flatten(1, 2))
            values = values.unflatten(1, (count, -1))
            torch.add(values[: len(band), :, gutter : gutter + width], self._bias, out=band)

    def _pad_band(self, parts: list[Tensor], start: int, height: int, gutter: int) -> Tensor:
        """Return some rows of the concatenated `parts` and their neighbours, as whole windows."""
        border = self._border
        step = self._columns.outputs
        _, count, width, _ = parts[0].shape
        # the left border of a row is also the right border of the row before it in memory
        left = border + gutter if self._is_square else 0
        right = -(left + width) % step if self._is_square else 0
        padded = parts[0].new_empty(
            height + -height % step + 2 * border,
            count,
            left + width + right,
            sum(part.shape[3] for part in parts),
        )
        parts = [part[max(0, start - border) : start + height + border] for part in parts]
        top = max(0, border - start)
        above, rows, below = padded.tensor_split((top, top + len(parts[0])))
        before, image, after = rows.tensor_split((left, left + width), 2)
        for outside in (above, below, before, after):
            outside.zero_()
        torch.cat(parts, 3, out=image)
        return padded


class _ColumnConvolution:
    """Convolution of the columns of an image, (H, W, C), with a kernel (O, C, k).

    With a kernel (O, C, k, k), the rows are convolved as well. Laid end to end, they are one long
    column, so nothing is transposed.
    """

    def __init__(self, weight: Tensor) -> None:
        taps = weight.shape[2]
        self.outputs = _WINDOW + 1 - taps
        """Outputs of a window."""
        input_transform = _make_vandermonde(_WINDOW).inverse().T
        # balances the two factors of each point, for better rounding
        scale = input_transform.abs().sum(1, keepdim=True)
        self._input_transform = (input_transform / scale).float()
        self._output_transform = _make_vandermonde(self.outputs).T.float().contiguous()
        factors = _make_vandermonde(taps) * scale
        weights = torch.einsum("pk,ock...->pco...", factors, weight.double())
        self._is_square = weight.dim() == 4
        if self._is_square:
            weights = torch.einsum("qk,pcok->pqco", factors, weights)
        self._weights = weights.float().contiguous()
        self._out_channels = len(weight)

    def __call__(self, x: Tensor) -> Tensor:
        """Return the convolution of `x`, which has whole windows."""
        height, width, channels = x.shape
        step = self.outputs
        row = width * channels
        count = (height - _WINDOW) // step + 1
        windows = x.as_strided((count, _WINDOW, row), (step * row, row, 1))
        out = x.new_empty(count * step, width, self._out_channels)
        blocks = min(count, 1 + x.numel() // _BLOCK_VALUES)
        targets = out.view(count, step, -1).tensor_split(blocks)
        for block, target in zip(windows.tensor_split(blocks), targets, strict=True):
            number = len(block)
            if self._is_square:
                products = self._convolve_rows(block, width)
            else:
                products = torch.bmm(self._transform_windows(block, channels), self._weights)
            products = products.view(_WINDOW, number, -1).transpose(0, 1)
            torch.bmm(self._output_transform.expand(number, -1, -1), products, out=target)
        return out

    def _convolve_rows(self, windows: Tensor, width: int) -> Tensor:
        """Return the products of `windows` of whole rows, (points, pixels, O)."""
        number, _, row = windows.shape
        step = self.outputs
        channels = row // width
        count = number * width // step
        # the last window of the last row ends in zeros
        values = self._transform_windows(windows, channels, zeros=_WINDOW - step)
        row_windows = values.unfold(1, _WINDOW, step).mT
        out = windows.new_empty(_WINDOW, count, step, self._out_channels)
        # All points share these views and buffers, which cost much of the time for small images.
        input_transform = self._input_transform.expand(count, -1, -1)
        output_transform = self._output_transform.expand(count, -1, -1)
        factors = windows.new_empty(count, _WINDOW, channels)
        products = windows.new_empty(_WINDOW, count, self._out_channels)
        factors_by_point, products_by_window = factors.transpose(0, 1), products.transpose(0, 1)
        for source, weights, target in zip(row_windows, self._weights, out, strict=True):
            torch.bmm(input_transform, source, out=factors)
            torch.bmm(factors_by_point, weights, out=products)
            torch.bmm(output_transform, products_by_window, out=target)
        return out.flatten(1, 2)

    def _transform_windows(self, windows: Tensor, channels: int, zeros: int = 0) -> Tensor:
        """Return the values of `windows` by point, as the weights: (points, pixels + zeros, C)."""
        number, _, row = windows.shape
        transform = self._input_transform.expand(number, -1, -1)
        values = windows.new_empty(_WINDOW, number * row + zeros * channels)
        pixels, rest = values.tensor_split([number * row], 1)
        torch.bmm(transform, windows, out=pixels.view(_WINDOW, number, row).transpose(0, 1))
        rest.zero_()
        return values.view(_WINDOW, -1, channels)


def _make_vandermonde(count: int) -> Tensor:
    """Return the powers 0 to `count` - 1 of every point; at infinity only the highest."""
    points = torch.tensor(_POINTS, dtype=torch.float64, device="cpu")
    infinity = points.new_zeros(1, count)
    infinity[0, -1] = 1
    return torch.cat([torch.vander(points, count, increasing=True), infinity])
