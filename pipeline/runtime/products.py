"""Large float32 matrix products for inference, which x86 processors compute with oneDNN.

torch multiplies matrices with MKL, which reaches less than half of oneDNN's rate on AMD processors
with AVX-512. It convolves with oneDNN, and a product is a 1x1 convolution of a row of pixels.

The two operators are those that `torch.compile` emits for frozen convolutions. No public function
of torch takes packed weights together with plain inputs.
"""

import torch
import torch.nn.functional as F
from torch import Tensor

MIN_ROWS = 32
"""With fewer rows, oneDNN takes longer to pack the weights than it saves."""
MIN_PRODUCTS = 2**21
"""With fewer multiplications, a call of oneDNN takes longer than it saves."""

_GEOMETRY = ((0, 0), (1, 1), (1, 1))
"""Padding, stride and dilation."""
HAS_ONEDNN = (
    torch.backends.cpu.get_cpu_capability().startswith("AVX")
    and hasattr(torch.ops.mkldnn, "_convolution_pointwise")
    and hasattr(torch.ops.mkldnn, "_reorder_convolution_weight")
)


def apply_linear(x: Tensor, weight: Tensor, bias: Tensor | None = None, groups: int = 1) -> Tensor:
    """Return `F.linear(x, weight, bias)`, for `x` (..., groups * C) and `weight` (groups * O, C).

    As in a convolution, each of the `groups` of inputs has its own outputs.
    """
    if suits_onednn(x, weight):
        return _convolve_rows(x, weight[:, :, None, None], bias, groups)
    if groups == 1:
        return F.linear(x, weight, bias)
    factors = x.reshape(-1, groups, weight.shape[1]).transpose(0, 1)
    out = torch.bmm(factors, weight.unflatten(0, (groups, -1)).mT)
    out = out.transpose(0, 1).reshape(*x.shape[:-1], -1)
    return out if bias is None else out.add_(bias)


class ConstantLinear:
    """`apply_linear` with weights that never change.

    oneDNN packs weights into its own layout, which takes a third of a product with 200 rows. This
    class keeps the packed copy for as long as the shape of the input stays the same.
    """

    def __init__(self, weight: Tensor, bias: Tensor | None = None, groups: int = 1) -> None:
        self._weight = weight
        self._bias = bias
        self._groups = groups
        self._packed: dict[tuple[int, int], Tensor] = {}

    def __reduce__(self) -> tuple[type, tuple[Tensor, Tensor | None, int]]:
        """Leave out the packed weights, which cannot be pickled."""
        return ConstantLinear, (self._weight, self._bias, self._groups)

    def __call__(self, x: Tensor) -> Tensor:
        if not suits_onednn(x, self._weight):
            return apply_linear(x, self._weight, self._bias, self._groups)
        # The layout depends on both numbers, and a wrong one takes fifty times as long.
        rows = x.shape[:-1].numel()
        problem = (rows, torch.get_num_threads())
        kernel = self._packed.get(problem)
        if kernel is None:
            kernel = torch.ops.mkldnn._reorder_convolution_weight(
                self._weight[:, :, None, None], *_GEOMETRY, self._groups, (1, x.shape[-1], 1, rows)
            )
            self._packed = {problem: kernel}
        return _convolve_rows(x, kernel, self._bias, self._groups)


def suits_onednn(x: Tensor, weight: Tensor) -> bool:
    """Return whether `apply_linear` multiplies these two tensors with oneDNN."""
    return (
        HAS_ONEDNN
        and bool(torch.backends.mkldnn.enabled)
        and x.is_cpu
        and x.dtype == weight.dtype == torch.float32
        and not (torch.is_grad_enabled() or torch.is_autocast_enabled("cpu"))
        and not (torch.compiler.is_compiling() or torch.jit.is_tracing())
        and (rows := x.shape[:-1].numel()) >= MIN_ROWS
        and rows * weight.numel() >= MIN_PRODUCTS
    )


def _convolve_rows(x: Tensor, kernel: Tensor, bias: Tensor | None, groups: int) -> Tensor:
    image = x.contiguous().view(1, 1, -1, x.shape[-1]).permute(0, 3, 1, 2)
    out: Tensor = torch.ops.mkldnn._convolution_pointwise(
        image, kernel, bias, *_GEOMETRY, groups, "none", [], ""
    )
    return out.permute(0, 2, 3, 1).reshape(*x.shape[:-1], -1)
