"""Convert the output of any network to the logits of saliency maps.

Published networks return one map or several, one channel or two classes, logits or probabilities.
Legend: N frames, C channels, h w height and width.
"""

from collections.abc import Callable, Mapping
from typing import Any
from weakref import WeakSet

import torch
from torch import Tensor, nn

from vsodpipe.errors import VsodpipeError

Output = Tensor | Mapping[str, Any] | tuple[Any, ...] | list[Any]
"""The saliency map, or several maps."""
SALIENCY_KEYS = ("saliency", "out", "logits")
"""Keys of the saliency map in dictionaries: those of vsodpipe, torchvision and Hugging Face."""
PROBABILITIES_ATTRIBUTE = "returns_probabilities"
"""Class attribute with which a network declares whether it returns probabilities."""

_SQUASHING_OPS = ("Sigmoid", "Softmax", "Clamp", "Hardtanh")
"""Operations whose result lies in a fixed range, by the names of their gradients in torch."""
_RESHAPING_OPS = (
    *("View", "Reshape", "Squeeze", "Permute", "Transpose", "Expand", "Alias", "Flip", "Clone"),
    *("Copy", "Slice", "Select", "Index", "Split", "Unbind", "Cat", "Stack", "Upsample"),
)
"""Operations that only arrange, copy or resize maps."""
_LEARNED_OPS = ("Convolution", "mm", "Mm", "Norm", "AccumulateGrad")
"""Layers with weights, and the weights and inputs themselves."""

_reported_classes: WeakSet[type[nn.Module]] = WeakSet()
"""Classes whose outputs were described."""


def name_heads(output: Output) -> dict[str, Any]:
    """Return the maps in an output by name, the saliency map first.

    Raises VsodpipeError for a dictionary that does not tell which one it is.
    """
    if isinstance(output, Mapping):
        names = [name for name in SALIENCY_KEYS if name in output]
        if not names and len(output) == 1:
            names = list(output)
        if not names:
            raise VsodpipeError(
                f"the network returned {', '.join(map(str, output)) or 'nothing'}. "
                "Return the logits, or a dictionary with the key 'saliency'."
            )
        return {names[0]: output[names[0]], **output}
    if isinstance(output, list | tuple) and output:
        return {f"map {number}": value for number, value in enumerate(output, 1)}
    return {"saliency": output}


def as_maps(value: object, frames: int, name: str = "saliency") -> Tensor:
    """Return maps (..., C, h, w) of `frames` frames as float32 (frames, C, h, w), C 1 or 2."""
    if isinstance(value, Tensor) and value.ndim >= 4:
        maps = value.flatten(0, -4)
        if len(maps) == frames and maps.shape[1] in (1, 2):
            return maps.float()
    got = tuple(value.shape) if isinstance(value, Tensor) else type(value).__name__
    raise VsodpipeError(
        f"{name}: expected logits (B, 1, h, w), for clips (B, T, 1, h, w), of {frames} frames, "
        f"got {got}. Change what forward returns."
    )


def as_logits(maps: Tensor, probabilities: bool) -> Tensor:
    """Return maps (N, C, h, w) as logits (N, 1, h, w); of two classes, the second is the object."""
    if probabilities:
        return torch.logit(maps[:, -1:], eps=1e-6)
    # the sigmoid of the difference is the softmax of the second class
    return maps if maps.shape[1] == 1 else maps[:, 1:] - maps[:, :1]


def extract_logits(output: Output, frames: int, probabilities: bool = False) -> Tensor:
    """Return the logits (frames, 1, h, w) in the output of a network. Raises VsodpipeError."""
    name, value = next(iter(name_heads(output).items()))
    return as_logits(as_maps(value, frames, name), probabilities)


def are_probabilities(
    network: nn.Module,
    run: Callable[[dict[str, Any]], Output],
    batch: Mapping[str, Any],
    say: Callable[[str], None],
) -> bool:
    """Return whether a network, in its present mode, returns probabilities instead of logits.

    `run` calls it with `batch`. Findings and assumptions go to `say`, once for each class.
    """
    try:
        # records operations without keeping their tensors, as no gradient is computed
        forget = torch.autograd.graph.saved_tensors_hooks(lambda _: None, lambda _: torch.empty(0))
        with torch.inference_mode(False), torch.enable_grad(), forget:
            maps = name_heads(run({key: _copy_with_grad(value) for key, value in batch.items()}))
    except RuntimeError:  # such as a network that computes with NumPy
        with torch.no_grad():
            maps = name_heads(run(dict(batch)))
    name, value = next(iter(maps.items()))
    if not isinstance(value, Tensor) or value.ndim < 4:
        return False  # `as_maps` says what is wrong
    notes = []
    if len(maps) > 1 and name != SALIENCY_KEYS[0]:
        notes.append(
            f"returns {len(maps)} maps, and {name} is read as the saliency map. If it is another "
            "one, return a dictionary with the key 'saliency'."
        )
    if value.shape[-3] == 2:
        notes.append("returns two channels, read as the classes background and object.")
    declared = getattr(network, PROBABILITIES_ATTRIBUTE, None)
    probabilities = (
        declared if isinstance(declared, bool) else _looks_like_probabilities(value, network)
    )
    if probabilities and declared is None:
        notes.append(
            "returns values in 0..1, read as probabilities. If they are logits, set "
            f"{PROBABILITIES_ATTRIBUTE} = False in the class."
        )
    kind = type(network)
    if kind not in _reported_classes:
        for note in notes:
            say(f"{kind.__name__} {note}")
        _reported_classes.add(kind)
    return probabilities


def _looks_like_probabilities(maps: Tensor, network: nn.Module) -> bool:
    if not bool(((maps >= 0) & (maps <= 1)).all()):
        return False
    is_squashed = _is_squashed(maps)
    # before the training, small logits can lie in 0..1 by chance
    return not network.training if is_squashed is None else is_squashed


def _copy_with_grad(value: Any) -> Any:
    """Return a copy of a float tensor whose operations torch records, other values unchanged."""
    if not isinstance(value, Tensor) or not value.is_floating_point():
        return value
    return value.clone().requires_grad_().clone()  # a network may change its input in place


def _is_squashed(maps: Tensor) -> bool | None:
    """Return whether maps come from a sigmoid or the like, rather than from a layer with weights.

    None if torch has not recorded it, or if more was computed in between.
    """
    if maps.grad_fn is None:
        return None
    nodes = [maps.grad_fn]  # walks the autograd graph backwards
    seen = set()
    is_direct = True
    is_squashed = True
    while nodes:
        node = nodes.pop()
        name = node.name()
        if node in seen or any(word in name for word in _SQUASHING_OPS):
            continue
        seen.add(node)
        if any(word in name for word in _LEARNED_OPS):
            is_squashed = False
        else:
            is_direct = is_direct and any(word in name for word in _RESHAPING_OPS)
            nodes += [earlier for earlier, _ in node.next_functions if earlier is not None]
    return is_squashed if is_squashed or is_direct else None
