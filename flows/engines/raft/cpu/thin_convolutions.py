"""Faster forms, for float32 on a CPU, of the convolutions that are too thin for `winograd`."""

import torch.nn.functional as F
from torch import Tensor, nn
from torchvision.models.optical_flow import RAFT

from vsodpipe.runtime.products import apply_linear
from vsodpipe.runtime.torch_precision import rounds_cpu_products


def replace_thin_convolutions(network: RAFT) -> None:
    """Replace the last convolution of the flow head, and those with a 1x1 kernel."""
    head = network.update_block.flow_head
    head.conv2 = _FoldedConvolution(head.conv2.weight, head.conv2.bias)
    for parent in list(network.modules()):
        for name, child in parent.named_children():
            if isinstance(child, nn.Conv2d) and child.kernel_size == child.stride == (1, 1):
                setattr(parent, name, _PointwiseConvolution(child.weight, child.bias))


class _FoldedConvolution(nn.Module):
    """A 3x3 convolution with too few output channels to fill a CPU's vectors.

    One matrix product gives what each pixel adds to its nine neighbours, and `fold` sums these up.
    """

    def __init__(self, weight: Tensor, bias: Tensor) -> None:
        super().__init__()
        self._taps = weight.flip(2, 3).permute(0, 2, 3, 1).flatten(0, 2)
        self._weight = weight
        self._bias = bias

    def forward(self, x: Tensor) -> Tensor:
        if rounds_cpu_products():
            return F.conv2d(x, self._weight, self._bias, padding=1)
        contributions = apply_linear(x.flatten(2).mT, self._taps).mT
        sums = F.fold(contributions, (x.shape[2], x.shape[3]), 3, padding=1)
        return sums.add_(self._bias[:, None, None])


class _PointwiseConvolution(nn.Module):
    """A 1x1 convolution as a product, since torch would not use oneDNN with a single thread."""

    def __init__(self, weight: Tensor, bias: Tensor | None) -> None:
        super().__init__()
        self._weight = weight
        self._bias = bias

    def forward(self, x: Tensor) -> Tensor:
        if rounds_cpu_products():
            return F.conv2d(x, self._weight, self._bias)
        return apply_linear(x.movedim(1, 3), self._weight.flatten(1), self._bias).movedim(3, 1)
