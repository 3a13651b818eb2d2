"""Layers that take their names and sizes from a file of weights, for frozen networks.

Legend: N images, L tokens, r c their rows and columns, C channels, which always come last.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from vsodpipe.runtime.products import apply_linear, suits_onednn

MIN_PRODUCT_TOKENS = 192
"""Tokens from which attention is faster as two products of oneDNN than in torch's fused kernel."""
QUERY_BLOCK = 1024
"""Queries whose attention weights exist at once."""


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
            return apply_linear(x, weight.flatten(1), bias)
        padding = (weight.shape[-1] - 1) // 2
        groups = x.shape[-1] // weight.shape[1]
        return F.conv2d(x.movedim(3, 1), weight, bias, stride, padding, 1, groups).movedim(1, 3)


def attention(query: Tensor, key: Tensor, value: Tensor, heads: int) -> Tensor:
    """Apply multi-head attention to tensors (N, L, C); the result has the shape of `query`."""
    if min(query.shape[1], key.shape[1]) >= MIN_PRODUCT_TOKENS and suits_onednn(query[0], key[0]):
        images = zip(query, key, value, strict=True)
        return torch.stack([_attend_with_products(*image, heads) for image in images])
    parts = (x.unflatten(2, (heads, -1)).transpose(1, 2) for x in (query, key, value))
    return F.scaled_dot_product_attention(*parts).transpose(1, 2).flatten(2)


def _attend_with_products(query: Tensor, key: Tensor, value: Tensor, heads: int) -> Tensor:
    """Apply attention to the tokens (L, C) of one image; each head is a group of the products."""
    keys = key.unflatten(1, (heads, -1)).transpose(0, 1).flatten(0, 1)
    keys = keys * keys.shape[1] ** -0.5
    values = value.T.contiguous()
    blocks = []
    for queries in query.tensor_split(math.ceil(len(query) / QUERY_BLOCK)):
        weights = apply_linear(queries, keys, groups=heads).unflatten(1, (heads, -1)).softmax(2)
        blocks.append(apply_linear(weights.flatten(1), values, groups=heads))
    return torch.cat(blocks)


def gelu_(x: Tensor) -> Tensor:
    """Apply GELU in place, which spares wide layers a second tensor."""
    torch.ops.aten.gelu_(x)
    return x


def apply_fused(first: Layers, second: Layers, x: Tensor) -> Tensor:
    """Apply two linear layers as one, which skips the wide result between them."""
    weight = second.weight.flatten(1) @ first.weight.flatten(1)
    return apply_linear(x, weight, second(first.bias))


def apply_mlp(mlp: Layers, x: Tensor, activation: Callable[[Tensor], Tensor] = F.relu) -> Tensor:
    """Apply the linear layers `proj_in`, `layers` if there are any, and `proj_out`."""
    for layer in (mlp.proj_in, *getattr(mlp, "layers", ())):
        x = activation(layer(x))
    x = mlp.proj_out(x)
    return x
