"""Decide whether the engine would compute what the `forward` of a torchvision RAFT does.

`can_use_engine` accepts only what it knows: plain inference by a model whose structure equals that
of a new `raft_large` or `raft_small`. The docstring of `vsodpipe.raft.RAFT` lists the other cases.
"""

import logging
from collections.abc import Iterator
from functools import cache
from inspect import isfunction
from numbers import Integral
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.autograd import forward_ad
from torchvision.models.optical_flow import RAFT, raft
from torchvision.tv_tensors import Image, Video

from vsodpipe.flows.engines.raft.backend import SCALE
from vsodpipe.flows.engines.raft.engine import MIN_SIDE
from vsodpipe.flows.engines.raft.weights import NETWORKS
from vsodpipe.runtime.devices import ACCELERATORS

log = logging.getLogger(__name__)

_PARTS = ("feature_encoder", "context_encoder", "corr_block", "update_block", "mask_predictor")
_PLAIN_TENSORS = (Tensor, nn.Parameter, Image, Video)


def can_use_engine(model: RAFT, first: Any, second: Any, iterations: Any) -> bool:
    """Return whether the engine can stand in for `model(first, second, iterations)`.

    If it cannot although the call looks like plain inference, each reason is logged once.
    """
    if model.training or _is_transformed() or not _are_valid(first, second, iterations):
        return False
    if torch.is_grad_enabled() and (first.requires_grad or second.requires_grad):
        return False
    if obstacle := _find_obstacle(model, first, second):
        _warn_once(obstacle)
    return not obstacle


def _find_obstacle(model: RAFT, first: Tensor, second: Tensor) -> str:
    """Return why the engine cannot be used, with a remedy if there is one; empty if it can."""
    device = first.device
    if torch.is_autocast_enabled(device.type):
        return (
            "autocast is on. Call the model outside of autocast, or use vsodpipe.FlowEstimator "
            "with precision='fp16' or 'bf16'"
        )
    if _is_patched():
        return "the program has a global forward hook, or has patched functions that RAFT calls"
    for part, layout in _get_layouts(name_network(model)).items():
        if not layout.matches(getattr(model, part)):
            return f"its {part} has a hook, is in training mode, or was changed or replicated"
    weights = list_weights(model)
    if torch.is_grad_enabled() and any(weight.requires_grad for weight in weights):
        return "its weights need gradients. For inference, call the model under torch.no_grad()"
    if not all(_is_plain(tensor, device) for tensor in (first, second, *weights)):
        return "its frames and weights are not all plain float32 tensors on one device"
    return ""


@cache
def _warn_once(obstacle: str) -> None:
    log.warning("vsodpipe.raft runs torchvision's code, and is no faster, because %s.", obstacle)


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
    """Return the parameters and running statistics that the flow depends on, in a fixed order."""
    weights: list[Tensor] = []
    for part, layout in _get_layouts(name_network(model)).items():
        layout.collect_weights(getattr(model, part), weights)
    return weights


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


class _Layout:
    """All that a module of a new network has, but the values of its weights.

    Each call of a model is compared with it, so it reads the dicts of a module, and not its slow
    attributes.
    """

    def __init__(self, module: nn.Module) -> None:
        attributes = vars(module)
        self._type = type(module)
        self._names = {*attributes, "corr_pyramid"}
        self._settings = [
            (name, value)
            for name, value in attributes.items()
            if name[0] != "_" and name != "corr_pyramid"
        ]
        tensors = _get_tensors(module)
        self._shapes = _get_shapes(tensors)
        self._weight_names = [
            name
            for name, tensor in tensors.items()
            if tensor is not None and tensor.is_floating_point()
        ]
        self._children = {name: _Layout(child) for name, child in module.named_children()}

    def matches(self, module: Any) -> bool:
        """Return whether `module` differs at most in the values of its weights."""
        if type(module) is not self._type or module._forward_hooks or module._forward_pre_hooks:
            return False
        attributes = vars(module)
        for name in attributes.keys() - self._names:  # a setting, or a method of the instance
            if name[0] != "_" or callable(attributes[name]) or name == "_is_replica":
                return False
        for name, expected in self._settings:
            value = attributes.get(name, self)
            if type(value) is not type(expected) or value != expected:
                return False
        children = module._modules
        return (
            _get_shapes(_get_tensors(module)) == self._shapes
            and list(children) == list(self._children)
            and all(map(_Layout.matches, self._children.values(), children.values(), strict=True))
        )

    def collect_weights(self, module: Any, weights: list[Tensor]) -> None:
        """Append the weights of a `module` that matches, and of its children."""
        if self._weight_names:
            weights += map(_get_tensors(module).__getitem__, self._weight_names)
        for name, child in self._children.items():
            child.collect_weights(module._modules[name], weights)


@cache
def _get_layouts(name: str) -> dict[str, _Layout]:
    parts = get_parts(get_template(name))
    return {part: _Layout(module) for part, module in parts.items() if module is not None}


def _get_tensors(module: nn.Module) -> dict[str, Any]:
    return module._parameters | module._buffers


def _get_shapes(tensors: dict[str, Any]) -> dict[str, torch.Size | None]:
    return {name: getattr(tensor, "shape", None) for name, tensor in tensors.items()}


def _is_plain(tensor: Tensor, device: torch.device) -> bool:
    return (
        type(tensor) in _PLAIN_TENSORS
        and (tensor.dtype, tensor.layout, tensor.device) == (torch.float32, torch.strided, device)
        and forward_ad.unpack_dual(tensor).tangent is None
    )
