"""Large float32 matrix products for inference, which x86 processors compute with oneDNN.

torch multiplies matrices with MKL, which reaches less than half of oneDNN's rate on AMD processors
with AVX-512. It convolves with oneDNN, and a product is a 1x1 convolution of a row of pixels.
"""

import torch
import torch.nn.functional as F
from torch import Tensor

MIN_ROWS = 32
"""With fewer rows, oneDNN takes longer to rearrange the weights than it saves."""
MIN_PRODUCTS = 2**21
"""With fewer multiplications, a call of oneDNN takes longer than it saves."""

_HAS_ONEDNN = torch.backends.mkldnn.is_available() and (
    torch.backends.cpu.get_cpu_capability().startswith("AVX")
)


def apply_linear(x: Tensor, weight: Tensor, bias: Tensor | None = None, groups: int = 1) -> Tensor:
    """Return `F.linear(x, weight, bias)`, for `x` (..., groups * C) and `weight` (groups * O, C).

    As in a convolution, each of the `groups` of inputs has its own outputs.
    """
    rows = x.reshape(-1, x.shape[-1])
    if suits_onednn(rows, weight):
        image = rows.contiguous()[None, None].permute(0, 3, 1, 2)
        kernel = weight[:, :, None, None]
        out = torch.mkldnn_convolution(image, kernel, bias, (0, 0), (1, 1), (1, 1), groups)
        return out.permute(0, 2, 3, 1).reshape(*x.shape[:-1], -1)
    if groups == 1:
        return F.linear(x, weight, bias)
    factors = rows.unflatten(1, (groups, -1)).transpose(0, 1)
    out = torch.bmm(factors, weight.unflatten(0, (groups, -1)).mT)
    out = out.transpose(0, 1).reshape(*x.shape[:-1], -1)
    return out if bias is None else out.add_(bias)


def suits_onednn(rows: Tensor, weight: Tensor) -> bool:
    """Return whether `apply_linear` multiplies these two matrices with oneDNN."""
    return (
        _HAS_ONEDNN
        and rows.is_cpu
        and rows.dtype == weight.dtype == torch.float32
        and not (torch.is_grad_enabled() or torch.is_autocast_enabled("cpu"))
        and not (torch.compiler.is_compiling() or torch.jit.is_tracing())
        and len(rows) >= MIN_ROWS
        and len(rows) * weight.numel() >= MIN_PRODUCTS
    )
