"""Blocks shared by several networks. Resizing aligns corners, as in the published code."""

from collections.abc import Iterable

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.errors import UsageError


def conv_bn(c_in: int, c_out: int, kernel: int) -> nn.Sequential:
    """Return a convolution without bias and batch norm, which keep the size."""
    conv = nn.Conv2d(c_in, c_out, kernel, padding=kernel // 2, bias=False)
    return nn.Sequential(conv, nn.BatchNorm2d(c_out))


def conv_bn_relu(
    c_in: int, c_out: int, kernel: int, *, dilation: int = 1, bias: bool = False
) -> nn.Sequential:
    """Return convolution, batch norm and ReLU, which keep the size."""
    conv = nn.Conv2d(
        c_in, c_out, kernel, padding=kernel // 2 * dilation, dilation=dilation, bias=bias
    )
    return nn.Sequential(conv, nn.BatchNorm2d(c_out), nn.ReLU(inplace=True))


def number_modules(modules: Iterable[nn.Module]) -> nn.ModuleDict:
    """Return modules with the names 1, 2, 3, ..."""
    return nn.ModuleDict({str(number): module for number, module in enumerate(modules, 1)})


def resize_aligned(x: Tensor, size: Tensor | tuple[int, int]) -> Tensor:
    """Resize `x` (N, C, h, w) to `size` (H, W) or to the size of a map, with aligned corners."""
    target = size.shape[-2:] if isinstance(size, Tensor) else size
    return F.interpolate(x, size=target, mode="bilinear", align_corners=True)


class ASPP(nn.Module):
    """Atrous spatial pyramid pooling (Chen et al. 2017), rates for output stride 16."""

    def __init__(self, c_in: int, dim: int, *, bias: bool = False) -> None:
        super().__init__()
        self.branches = number_modules(
            conv_bn_relu(c_in, dim, 1 if rate == 1 else 3, dilation=rate, bias=bias)
            for rate in (1, 6, 12, 18)
        )
        self.pooled = conv_bn_relu(c_in, dim, 1, bias=bias)
        self.merge = conv_bn_relu(5 * dim, dim, 1, bias=bias)

    def forward(self, x: Tensor) -> Tensor:
        """Map (N, c_in, h, w) to (N, dim, h, w)."""
        maps = [branch(x) for branch in self.branches.values()]
        pooled = self.pooled(x.mean((2, 3), keepdim=True))
        return self.merge(torch.cat((*maps, resize_aligned(pooled, x)), 1))


def check_images(
    network: str, *, clips: bool = False, least: int = 1, multiple: int = 1, **images: Tensor
) -> None:
    """Raise UsageError unless the inputs of `network` are RGB images of one shape, or clips.

    Their sides must have `least` pixels and divide by `multiple`.
    """
    shapes = [tuple(x.shape) for x in images.values()]
    first = shapes[0]
    axes = "(B, T, 3, H, W)" if clips else "(N, 3, H, W)"
    if len({*shapes}) > 1 or len(first) != (5 if clips else 4) or first[-3] != 3:
        names = " and ".join(images) + (" of one shape" if len(images) > 1 else "")
        sizes = " and ".join(map(str, shapes))
        raise UsageError(f"{network}: expected {names} {axes}, got {sizes}.")
    height, width = first[-2:]
    if min(height, width) < least or height % multiple or width % multiple:
        expected = f"in multiples of {multiple}" if multiple > 1 else f"of at least {least} pixels"
        raise UsageError(
            f"{network}: expected sides {expected}, got {height} x {width}. Change the recipe key "
            "data.size."
        )


def initialise_convolutions(network: nn.Module) -> None:
    """Initialise the weights of all convolutions from N(0, 0.01)."""
    for module in network.modules():
        if isinstance(module, nn.Conv2d):
            nn.init.normal_(module.weight, std=0.01)
