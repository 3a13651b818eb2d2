"""Gradient checkpointing: blocks keep only their inputs, and run again in the backward pass.

A network names its blocks in the attribute `checkpoint_blocks`: names of submodules, in which `*`
matches within one level, as in `encoder.layer*.*`. `NAME:METHOD` means another method than
`forward`. Blocks may be nested, and must not change their inputs in place.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from fnmatch import fnmatchcase
from typing import Any

import torch
from torch import nn
from torch.utils.checkpoint import checkpoint


class CheckpointedBlocks:
    """Switches gradient checkpointing on for a network, within `with blocks.enable():`.

    The object is falsy if the network names no blocks.
    """

    def __init__(self, network: nn.Module) -> None:
        methods = dict.fromkeys(_find_blocks(network))
        self._wrappers = [(block, name, _wrap_method(block, name)) for block, name in methods]

    def __bool__(self) -> bool:
        return bool(self._wrappers)

    @contextmanager
    def enable(self) -> Iterator[None]:
        """Replace the blocks' methods with checkpointed versions, and restore them on exit."""
        instance_methods = [vars(block).get(name) for block, name, _ in self._wrappers]
        for block, name, wrapper in self._wrappers:
            setattr(block, name, wrapper)
        try:
            yield
        finally:
            for (block, name, _), method in zip(self._wrappers, instance_methods, strict=True):
                if method is None:  # the usual case: the method comes from the class
                    delattr(block, name)
                else:
                    setattr(block, name, method)


def _find_blocks(network: nn.Module) -> Iterator[tuple[nn.Module, str]]:
    """Yield each block with the name of its method."""
    patterns = getattr(network, "checkpoint_blocks", ())
    for pattern in [patterns] if isinstance(patterns, str) else patterns:
        path, _, method = pattern.partition(":")
        for name, module in network.named_modules():
            if name and name.count(".") == path.count(".") and fnmatchcase(name, path):
                yield module, method or "forward"


def _wrap_method(block: nn.Module, name: str) -> Callable[..., Any]:
    """Return a version of the method `name` that recomputes its activations for the gradients."""
    method = getattr(block, name)

    @torch.compiler.disable  # which cannot trace the exchange of buffers
    def run_checkpointed(*args: Any, **kwargs: Any) -> Any:
        if not torch.is_grad_enabled():
            return method(*args, **kwargs)
        return checkpoint(
            method,
            *args,
            use_reentrant=False,
            # the contexts of the first forward pass and of the recomputation
            context_fn=lambda: (nullcontext(), _ProtectedBuffers(block)),
            **kwargs,
        )

    return run_checkpointed


class _ProtectedBuffers:
    """Gives `block` copies of its buffers, so that batch norm does not count a batch twice.

    Torch enters the same object once for each backward pass, which a generator would not allow.
    """

    def __init__(self, block: nn.Module) -> None:
        self._block = block
        self._buffers: list[tuple[nn.Module, str, torch.Tensor]] = []

    def __enter__(self) -> None:
        self._buffers = [
            (module, name, buffer)
            for module in self._block.modules()
            for name, buffer in module.named_buffers(recurse=False)
        ]
        copies = [buffer.clone() for _, _, buffer in self._buffers]  # may run out of memory
        for (module, name, _), copy in zip(self._buffers, copies, strict=True):
            setattr(module, name, copy)

    def __exit__(self, *_: object) -> None:
        for module, name, buffer in self._buffers:
            setattr(module, name, buffer)
