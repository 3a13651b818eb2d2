"""Counting the floating-point operations (FLOPs) of inference, with torch's `FlopCounterMode`.

It counts convolutions, matrix products and attention, and a multiply-add as two operations.
Costly layers for which it has no formula, such as a deformable convolution, are named instead.

Shapes: T frames of a clip, C channels, H W rows and columns.
"""

import copy
import math
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from vsodpipe import arrays, models
from vsodpipe.errors import counted
from vsodpipe.models.layout import make_contiguous
from vsodpipe.models.recipe import FLOW_FLAGS, FLOW_KEYS, Data, Stage, without_backbone_weights
from vsodpipe.runtime import products
from vsodpipe.runtime.devices import use_meta_device

CONVENTION = "a multiply-add counts as two; with attention, without computing the flow"
MAX_PIXELS = 2**27
"""Pixels in the frames of a sample, above which no inputs are made; a recipe may be corrupt."""
_TORCH_LIBRARIES = ("aten", "mkldnn", "prim", "profiler")
_COSTLY_FUNCTION = re.compile(
    r"lstm|gru|rnn_\w+|bilinear|[cp]dist|matmul|(add)?mv|addbmm|v?dot|conv_tbc|fft_\w*fft[2n]?"
    r"|inverse|(linalg_)?(svd|qr|eigh?|p?inv|solve|lstsq|cholesky)"
)
"""The names of torch's functions that do many multiply-adds, but may count as 0."""


class FlopCount(NamedTuple):
    """The FLOPs of a forward pass, and the names of the costly functions that they leave out."""

    total: int
    left_out: tuple[str, ...]


def measure_flops(
    model: str, stage: Stage, network: nn.Module, example: Mapping[str, Tensor] = {}
) -> dict[str, Any]:
    """Return `flops` for one frame and the `flops_input`; or else `flops_problem`, the reason.

    `flops_left_out` names the layers that could not be counted, if there are any.
    `network` is the network `model` of `stage`, and stays as it is. `example` has a real frame
    (1, C, H, W) of each input. Without one, inputs are random, and a user's map has one channel.
    """
    if models.get_inference_traits(model).tracking:
        return {"flops_problem": "the work of a tracker depends on the video"}
    data = stage.data
    frames = _count_clip_frames(model, data)
    if ((frames or 1) + data.references) * math.prod(data.size) > MAX_PIXELS:
        return {"flops_problem": "its input is too large"}
    try:
        with torch.random.fork_rng(devices=[]):
            total, left_out = _count_forward_pass(model, stage, network, example)
    except Exception as error:  # of the user's code
        return {"flops_problem": " ".join(f"{type(error).__name__}: {error}".split())[:200]}
    details = [f"{data.size[0]}x{data.size[1]} px"]
    if frames and frames > 1:
        details.append(f"in clips of {frames}")
    if any(key.startswith("ref_") for key in data.inputs):
        details.append(f"with {counted(data.references, 'reference frame')}")
    measurement = {"flops": total // (frames or 1), "flops_input": ", ".join(details)}
    if left_out:
        measurement["flops_left_out"] = ", ".join(left_out)
    return measurement


def describe_flops(measurement: Mapping[str, Any]) -> str:
    """Return the result of `measure_flops` as one line."""
    if "flops" not in measurement:
        return f"FLOPs not counted: {measurement['flops_problem']}"
    flops = measurement["flops"]
    number = f"{flops / 1e9:,.2f} GFLOPs" if flops >= 1e8 else f"{flops:,} FLOPs"
    line = f"{number} for a frame of {measurement['flops_input']} ({CONVENTION})"
    left_out = measurement.get("flops_left_out")
    return f"{line}; not counted: {left_out}" if left_out else line


def _count_clip_frames(model: str, data: Data) -> int | None:
    """Return T of the network's inputs; None if they have no such axis."""
    if models.load(model).SAMPLING != "clip":
        return None
    # The longer clips of inference would only take longer. Training may have had single images.
    return max(data.clip, min(data.predict_frames, 2))


def _count_forward_pass(
    model: str, stage: Stage, network: nn.Module, example: Mapping[str, Tensor]
) -> FlopCount:
    frames = _count_clip_frames(model, stage.data)
    inputs = [make_input(key, stage.data, frames, example) for key in stage.data.inputs]
    if not models.is_own(model):
        with suppress(RuntimeError, TypeError):  # the network's code depends on values
            options = without_backbone_weights(stage.network)
            return _count_from_shapes(model, options, tuple(value.shape for value in inputs))
    # torch has no formula for the attention of other accelerators
    device = next((weight.device for weight in network.parameters() if weight.is_cuda), "cpu")
    return count_flops(copy.deepcopy(network).to(device), [value.to(device) for value in inputs])


@cache
def _count_from_shapes(model: str, options: Any, shapes: tuple[torch.Size, ...]) -> FlopCount:
    """Return the FLOPs of a built-in network on meta tensors, which take no time and no memory."""
    with use_meta_device():
        network = models.load(model).build(options)
    return count_flops(network, [torch.empty(shape, device="meta") for shape in shapes])


def make_input(key: str, data: Data, frames: int | None, example: Mapping[str, Tensor]) -> Tensor:
    """Return a batch of one sample for an input: (1, C, H, W), or (1, T, C, H, W)."""
    name = key.removeprefix("ref_")
    length = data.references if key.startswith("ref_") else frames
    if key in FLOW_FLAGS:
        return torch.ones((1, length) if length else (1,), dtype=torch.bool)
    if name in example:
        return make_contiguous(
            example[name].repeat(1, length, 1, 1, 1) if length else example[name]
        )
    is_flow_image = name in FLOW_KEYS and data.flow == "picture"
    array = arrays.TABLE.get("flow_picture" if is_flow_image else name)
    values = torch.rand(length or 1, array.channels if array else 1, *data.size)
    if array and array.role.tensor == "int64":
        values = values.round().long()
    return values[None] if length else values


def count_flops(network: nn.Module, inputs: Sequence[Tensor]) -> FlopCount:
    """Return the FLOPs of `network(*inputs)`. The network is left frozen, and in eval mode."""
    from torch.utils.flop_counter import FlopCounterMode  # slow to import

    formulas: dict[Any, Callable[..., int]] = {
        torch.ops.aten._scaled_dot_product_flash_attention_for_cpu: _count_attention,
    }
    if products.HAS_ONEDNN:
        formulas[torch.ops.mkldnn._convolution_pointwise] = _count_convolution
    counter = FlopCounterMode(display=False, custom_mapping=formulas)
    network.eval().requires_grad_(False)
    watch = _UncountedFunctions(counter.get_total_flops)
    with torch.no_grad(), watch, counter:
        network(*inputs)
    return FlopCount(int(counter.get_total_flops()), tuple(sorted(watch.names)))


def _count_attention(
    query: torch.Size, key: torch.Size, value: torch.Size, *_: Any, **__: Any
) -> int:
    """Return the FLOPs of attention on a CPU, for which older versions of torch have no formula."""
    return 2 * math.prod(query[:-1]) * key[-2] * (query[-1] + value[-1])


def _count_convolution(
    _image: torch.Size, weight: torch.Size, *_: Any, out_shape: torch.Size, **__: Any
) -> int:
    """Return the FLOPs of a direct call of oneDNN, as `runtime.products` makes it."""
    return 2 * math.prod(out_shape) * math.prod(weight[1:])


class _UncountedFunctions(TorchFunctionMode):
    """Collects the costly functions, and the operators of other libraries, that count as 0.

    Under any such mode, torch's Transformer layers also avoid fused kernels, which count as 0.
    """

    def __init__(self, get_total: Callable[[], int]) -> None:
        self._get_total = get_total
        self.names: set[str] = set()

    def __torch_function__(
        self, func: Callable[..., Any], types: Any, args: Sequence[Any] = (), kwargs: Any = None
    ) -> Any:
        name = getattr(func, "__name__", "").partition(".")[0]
        package, _, library = str(getattr(func, "__module__", "")).rpartition(".")
        is_foreign = package == "torch._ops" and library not in _TORCH_LIBRARIES
        before = self._get_total()
        result = func(*args, **(kwargs or {}))
        if (is_foreign or _COSTLY_FUNCTION.fullmatch(name)) and self._get_total() == before:
            self.names.add(name)
        return result
