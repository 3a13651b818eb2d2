"""Decide whether the engine would compute what the `forward` of a torchvision RAFT does.

`can_use_engine` accepts only what it knows: plain inference by a model whose structure equals that
of a new `raft_large` or `raft_small`. The docstring of `vsodpipe.raft.RAFT` lists the other cases.
"""

from collections.abc import Iterator
from functools import cache
from inspect import isfunction
from numbers import Integral
from operator import attrgetter
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.autograd import forward_ad
from torchvision.models.optical_flow import RAFT, raft
from torchvision.tv_tensors import Image, Video

from vsodpipe.flows.engines.raft.engine import MIN_SIDE
from vsodpipe.flows.engines.raft.stream import SCALE
from vsodpipe.flows.engines.raft.weights import NETWORKS
from vsodpipe.runtime.devices import ACCELERATORS, has_cpu_bf16

_PARTS = ("feature_encoder", "context_encoder", "corr_block", "update_block", "mask_predictor")
_PLAIN_TENSORS = (Tensor, nn.Parameter, Image, Video)


def can_use_engine(model: RAFT, first: Any, second: Any, iterations: Any) -> bool:
    """Return whether the engine can stand in for `model(first, second, iterations)`."""
    if model.training or _is_transformed() or not _are_valid(first, second, iterations):
        return False
    if _has_lower_precision(first.device) or _is_patched():
        return False
    template = get_template(name_network(model))
    if not all(_is_like(getattr(model, part), getattr(template, part)) for part in _PARTS):
        return False
    tensors = [first, second, *list_weights(model)]
    if torch.is_grad_enabled() and any(tensor.requires_grad for tensor in tensors):
        return False
    return all(_is_plain(tensor, first.device) for tensor in tensors)


def name_network(model: RAFT) -> str:
    """Return the only network that `model` can be."""
    return "raft_small" if model.mask_predictor is None else "raft_large"


def get_parts(model: RAFT) -> dict[str, Any]:
    """Return the arguments that `model` was constructed from."""
    return {part: getattr(model, part) for part in _PARTS}


@cache
def get_template(name: str) -> RAFT:
    """Return the network `name` in eval mode, on the meta device. Callers must not change it."""
    with torch.inference_mode(False), torch.device("meta"):
        return NETWORKS[name]().float().eval()


def list_weights(model: RAFT) -> list[Tensor]:
    """Return the parameters and running statistics, in the order of `list_weight_names`."""
    return [attrgetter(key)(model) for key in list_weight_names(name_network(model))]


@cache
def list_weight_names(name: str) -> list[str]:
    """Return the keys of the state dict that the flow depends on."""
    state = get_template(name).state_dict()
    return [key for key, tensor in state.items() if tensor.is_floating_point()]


def _is_transformed() -> bool:
    """Return whether torch records or rewrites the operations of this call."""
    if torch.compiler.is_compiling() or torch.jit.is_tracing():
        return True
    return torch._C._are_functorch_transforms_active()


def _are_valid(first: Any, second: Any, iterations: Any) -> bool:
    if type(first) not in _PLAIN_TENSORS or type(second) not in _PLAIN_TENSORS:
        return False
    if first.ndim != 4 or first.shape != second.shape or not isinstance(iterations, Integral):
        return False
    pairs, channels, *size = first.shape
    has_valid_size = all(side >= MIN_SIDE and side % SCALE == 0 for side in size)
    is_known_device = first.device.type in ("cpu", *ACCELERATORS)
    return (
        pairs > 0 and channels == 3 and int(iterations) > 0 and has_valid_size and is_known_device
    )


def _has_lower_precision(device: torch.device) -> bool:
    if torch.is_autocast_enabled(device.type):
        return True
    if device.type != "cpu" or not has_cpu_bf16():
        return False
    # Winograd's convolutions are matrix products, unlike those of torchvision.
    if matmul := getattr(torch.backends.mkldnn, "matmul", None):  # since torch 2.9
        return bool(matmul.fp32_precision == "bf16")
    return torch.get_float32_matmul_precision() == "medium"


def _list_functions() -> Iterator[tuple[Any, str, Any]]:
    """Yield owner, name and value of the functions and methods that RAFT calls."""
    yield F, "grid_sample", F.grid_sample
    for layer in (nn.Conv2d, nn.BatchNorm2d, nn.InstanceNorm2d, nn.ReLU):
        yield layer, "forward", layer.forward
    classes = [value for value in vars(raft).values() if type(value) is type]  # no enums
    for owner in (raft, *(value for value in classes if value.__module__ == raft.__name__)):
        for name, value in vars(owner).items():
            if isfunction(value) and not name.startswith("__"):  # torch.compile adds such names
                yield owner, name, value


_ORIGINAL_FUNCTIONS = list(_list_functions())
_WAS_PATCHED = any(
    getattr(value, "__globals__", {}).get("__name__", "").split(".")[0]
    not in ("torch", "torchvision")
    for _, _, value in _ORIGINAL_FUNCTIONS
)
"""Whether the program has replaced one of them before it imported this module."""


def _is_patched() -> bool:
    """Return whether the program has changed what every model computes."""
    registry = nn.modules.module
    if _WAS_PATCHED or registry._global_forward_hooks or registry._global_forward_pre_hooks:
        return True
    return any(
        getattr(owner, name, None) is not value for owner, name, value in _ORIGINAL_FUNCTIONS
    )


def _is_like(value: Any, original: Any) -> bool:
    """Return whether a part, or an attribute of a part, differs at most in its weights' values."""
    if isinstance(original, Tensor):
        return isinstance(value, Tensor) and value.shape == original.shape
    if type(value) is not type(original):
        return False
    if not isinstance(original, nn.Module):
        return bool(value == original)
    if value._forward_hooks or value._forward_pre_hooks:
        return False
    found, expected = _collect_attributes(value), _collect_attributes(original)
    return found.keys() == expected.keys() and all(_is_like(found[k], expected[k]) for k in found)


def _collect_attributes(module: nn.Module) -> dict[str, Any]:
    """Return the weights, children and settings of a module, and the methods of the instance."""
    settings = {
        key: value
        for key, value in vars(module).items()
        if key != "corr_pyramid" and (key[0] != "_" or callable(value) or key == "_is_replica")
    }
    return settings | module._parameters | module._buffers | module._modules


def _is_plain(tensor: Tensor, device: torch.device) -> bool:
    return (
        type(tensor) in _PLAIN_TENSORS
        and (tensor.dtype, tensor.layout, tensor.device) == (torch.float32, torch.strided, device)
        and forward_ad.unpack_dual(tensor).tangent is None
    )
