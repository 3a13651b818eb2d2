"""Layers that take their names and sizes from a file of weights, for frozen networks.

Legend: N images, L tokens, r c their rows and columns, C channels, which always come last.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn


class Layers(nn.Module):
    """A state dict as a tree: `layers.attn.qkv(x)` applies the weights `attn.qkv.*`."""

    def __init__(self, state: Mapping[str, Tensor]) -> None:
        super().__init__()
        for name in sorted({key.partition(".")[0] for key in state}):
            if name in state:
                self.register_parameter(name, nn.Parameter(state[name], requires_grad=False))
            else:
                keys = [key for key in state if key.startswith(f"{name}.")]
                self.add_module(name, Layers({key.partition(".")[2]: state[key] for key in keys}))

    def __getattr__(self, name: str) -> Any:  # only the file knows the types
        return super().__getattr__(name)

    def __iter__(self) -> Iterator[Layers]:
        """Yield the layers called 0, 1, 2, ..."""
        return (getattr(self, str(number)) for number, _ in enumerate(self.children()))

    def forward(self, x: Tensor, stride: int = 1, eps: float = 1e-6) -> Tensor:
        """Apply a layer norm, a linear layer or a convolution, as the shape of the weight says."""
        weight = self.weight
        bias = self.bias
        if weight.ndim == 1:
            return F.layer_norm(x, weight.shape, weight, bias, eps)
        if weight.ndim == 2 or weight.shape[-1] == 1:
            return F.linear(x, weight.flatten(1), bias)
        padding = (weight.shape[-1] - 1) // 2
        groups = x.shape[-1] // weight.shape[1]
        return F.conv2d(x.movedim(3, 1), weight, bias, stride, padding, 1, groups).movedim(1, 3)


def attention(query: Tensor, key: Tensor, value: Tensor, heads: int) -> Tensor:
    """Apply multi-head attention to tensors (N, L, C); the result has the shape of `query`."""
    parts = (x.unflatten(2, (heads, -1)).transpose(1, 2) for x in (query, key, value))
    return F.scaled_dot_product_attention(*parts).transpose(1, 2).flatten(2)


def gelu_(x: Tensor) -> Tensor:
    """Apply GELU in place, which spares wide layers a second tensor."""
    torch.ops.aten.gelu_(x)
    return x


def apply_fused(first: Layers, second: Layers, x: Tensor) -> Tensor:
    """Apply two linear layers as one, which skips the wide result between them."""
    weight = second.weight.flatten(1) @ first.weight.flatten(1)
    return F.linear(x, weight, second(first.bias))


def apply_mlp(mlp: Layers, x: Tensor, activation: Callable[[Tensor], Tensor] = F.relu) -> Tensor:
    """Apply the linear layers `proj_in`, `layers` if there are any, and `proj_out`."""
    for layer in (mlp.proj_in, *getattr(mlp, "layers", ())):
        x = activation(layer(x))
    x = mlp.proj_out(x)
    return x
