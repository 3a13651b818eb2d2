"""Keeping channels-last tensors away from the convolutions that a CPU gets wrong with them.

With AVX2, the backward pass of a strided 1x1 convolution of 2 to 7 channels writes out of bounds if
its input or its weight is channels-last (torch 2.16). The process crashes or hangs, or the
gradients are wrong. A network that begins with a strided residual block has such a layer.
"""

from typing import Any

import torch
from torch import Tensor, nn

_VECTOR_CHANNELS = 8
"""Channels in an AVX2 register; layers with at least so many are not affected."""


def protect_layers(network: nn.Module) -> None:
    """Give the affected layers of `network` contiguous tensors whenever they train on a CPU."""
    for layer in network.modules():
        if isinstance(layer, nn.Conv2d) and _is_affected(layer):
            layer.register_forward_pre_hook(_make_contiguous)


def _is_affected(layer: nn.Conv2d) -> bool:
    is_narrow = 1 < layer.in_channels < _VECTOR_CHANNELS
    return is_narrow and layer.kernel_size == (1, 1) and max(layer.stride) > 1


def _make_contiguous(layer: nn.Conv2d, inputs: tuple[Any, ...]) -> tuple[Any, ...]:
    weight = layer.weight
    if not (weight.is_cpu and torch.is_grad_enabled()):
        return inputs
    if weight.stride(-1) != 1:
        # not `contiguous`, for which the strides of a 1x1 kernel make no difference
        weight.data = weight.data.flatten().view(weight.shape)
    return tuple(value.contiguous() if isinstance(value, Tensor) else value for value in inputs)
