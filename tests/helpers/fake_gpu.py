"""Fake GPUs, for quick tests on any machine; tests/gpus runs torch's CUDA build instead.

An NVIDIA GPU without data finds mixed devices and hidden waiting; one that computes on the CPU runs
whole commands. Apple's GPU has data, for networks that choose their steps by it, and has the
limits of the real one.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import torch
import torch.cuda.amp.common
from torch import Tensor, nn
from torch._subclasses import FakeTensorMode
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map

from vsodpipe.runtime import devices

GPU = torch.device("cuda", 0)
APPLE = torch.device("mps")


class Waits(Exception):
    """The host would have to wait for the GPU."""


class _Watched(TorchDispatchMode):
    """Refuses copies between host and GPU that wait for the GPU to finish."""

    def __torch_dispatch__(
        self, func: Any, types: Any, args: tuple[Any, ...] = (), kwargs: Any = None
    ) -> Any:
        kwargs = kwargs or {}
        if func is torch.ops.aten._local_scalar_dense.default and args[0].device.type == "cpu":
            return 1  # a number that the host already has; its value does not matter
        if func is torch.ops.aten.nonzero.default and args[0].device.type == "cpu":
            return torch.arange(len(args[0]))[:, None]  # likewise, as if nothing were zero
        if func is torch.ops.aten._linalg_check_errors.default and args[0].device == GPU:
            raise Waits("reads whether a matrix was singular; use the _ex function")
        if func.overloadpacket in _INDEXING and args[0].device == GPU and _reads_indices(*args):
            raise Waits(f"{func} of {tuple(args[0].shape)}")
        found = func(*args, **kwargs)
        tensors = [x for x in tree_leaves((args, kwargs, found)) if isinstance(x, Tensor)]
        copies = func.overloadpacket in (torch.ops.aten._to_copy, torch.ops.aten.copy_)
        if copies and len({x.device.type for x in tensors}) > 1:
            ahead = kwargs.get("non_blocking") or (len(args) > 2 and args[2])
            if not ahead:
                raise Waits(f"{func} of {tuple(tensors[0].shape)}")
        # those of a GradScaler have no dimensions, and are only used with CUDA
        if any(x.device == GPU and x.dtype == torch.float64 and x.ndim for x in tensors):
            raise TypeError(f"{func}: float64, which Apple's GPUs lack")
        return found


_INDEXING = (torch.ops.aten.index, torch.ops.aten.index_put, torch.ops.aten.index_put_)


def _reads_indices(
    x: Tensor, indices: list[Tensor | None], value: Tensor | None = None, *_: Any
) -> bool:
    """Return whether indexing `x` copies indices to the GPU, or counts the pixels of a mask.

    A mask that a single number is written to is not counted.
    """
    given = [index for index in indices if index is not None]
    if any(index.device != x.device for index in given):
        return True
    is_number = value is not None and value.ndim == 0 and value.device.type == "cpu"
    return any(index.dtype == torch.bool for index in given) and not is_number


def place(network: nn.Module) -> None:
    """Inside a FakeTensorMode, move parameters and buffers to the GPU, and nothing else."""
    for module in network.modules():
        for held in (module._parameters, module._buffers):
            for name, value in held.items():
                if value is not None:
                    there = torch.empty(value.shape, dtype=value.dtype, device=GPU)
                    is_weight = isinstance(value, nn.Parameter)
                    held[name] = nn.Parameter(there, value.requires_grad) if is_weight else there


@contextmanager
def present(bf16: bool = True) -> Iterator[None]:
    """Make torch believe that there is an NVIDIA GPU, with or without bf16.

    `module.to` does nothing meanwhile; use `place`.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(torch.cuda.amp.common, "amp_definitely_not_available", lambda: False)
        patch.setattr(torch.cuda, "is_bf16_supported", lambda **_: bf16)
        patch.setattr(torch.cuda, "get_device_capability", lambda *_: (8, 6) if bf16 else (7, 0))
        patch.setattr(nn.Module, "to", lambda self, *_, **__: self)
        # a copied fake tensor belongs to the same mode
        patch.setattr(FakeTensorMode, "__deepcopy__", lambda self, _: self, raising=False)
        yield


@contextmanager
def watched() -> Iterator[None]:
    """Inside a FakeTensorMode, fail wherever the host would wait for the GPU.

    Raises Waits, or torch's own error for results that depend on data: `.item()`, `float(tensor)`,
    indexing with a boolean mask. FakeTensorMode itself raises RuntimeError for mixed devices.
    """
    with _Watched(), pytest.MonkeyPatch.context() as patch:
        patch.setattr(Tensor, "pin_memory", lambda self: self)  # needs a real GPU
        yield


class _ComputedOnHost(TorchFunctionMode):
    """Gives the CPU to every call that names a CUDA device."""

    def __torch_function__(self, func, types, args=(), kwargs=None):
        if func is not torch.device:
            args = [self._redirect(value) for value in args]
            kwargs = {key: self._redirect(value) for key, value in (kwargs or {}).items()}
        return func(*args, **(kwargs or {}))

    def _redirect(self, value):
        if isinstance(value, str | torch.device) and str(value) in ("cuda", "cuda:0"):
            return "cpu"
        return value


class Event:
    """A CUDA event of a GPU that computes at once."""

    def __init__(self, **_):
        self._seconds = None

    def record(self, stream):
        self._seconds = time.perf_counter()

    def synchronize(self):
        assert self._seconds is not None

    def elapsed_time(self, end):
        return 1000 * (end._seconds - self._seconds)


@contextmanager
def computing():
    """Give this thread an NVIDIA GPU that `auto` chooses, and whose tensors stay on the CPU."""
    answers = {
        "device_count": 1,
        "current_device": 0,
        "_exchange_device": 0,
        "_maybe_exchange_device": 0,
        "init": None,
        "synchronize": None,
        "get_device_capability": (8, 6),
        "get_arch_list": ["sm_80"],
        "get_device_name": "a simulated GPU",
        "is_bf16_supported": True,
        "mem_get_info": (2**33, 2**33),
        "get_per_process_memory_fraction": 1.0,
        "reset_peak_memory_stats": None,
        "current_stream": None,
    }
    with pytest.MonkeyPatch.context() as patch, _ComputedOnHost():
        for name, answer in answers.items():
            patch.setattr(torch.cuda, name, lambda *_, answer=answer, **__: answer)
        patch.setattr(torch.cuda.amp.common, "amp_definitely_not_available", lambda: False)
        patch.setattr(Tensor, "pin_memory", lambda self: self)
        empty = torch.empty
        patch.setattr(torch, "empty", lambda *a, pin_memory=False, **k: empty(*a, **k))
        patch.setattr(torch.cuda, "Event", Event)
        patch.setattr(devices, "find_best_device", lambda: "cuda")
        patch.setattr("vsodpipe.flows.engines.raft.stream.can_use_kernels", lambda *_: False)
        yield


class OnApple(Tensor):
    """A tensor of the CPU that claims to be on Apple's GPU, which only one thread may use."""

    thread: threading.Thread | None = None

    @classmethod
    def __torch_function__(cls, func, types, args=(), kwargs=None):
        if threading.current_thread() is not cls.thread:
            raise SystemError(f"{func}: a second thread uses the GPU, which aborts the process")
        return _on_apple(func, args, kwargs or {})


class _Apple(TorchFunctionMode):
    """Sees the calls that create tensors there, or move them there."""

    def __torch_function__(self, func, types, args=(), kwargs=None):
        return _on_apple(func, args, kwargs or {})


def _is_device(value):
    return isinstance(value, torch.device) or (isinstance(value, str) and value in ("cpu", "mps"))


def _on_apple(func, args, kwargs):
    """Call a function of torch on the CPU, under the rules of Apple's GPU."""
    name = getattr(func, "__name__", "")
    leaves = tree_leaves((args, kwargs))
    tensors = [leaf for leaf in leaves if isinstance(leaf, Tensor)]
    is_there = any(isinstance(tensor, OnApple) for tensor in tensors)
    targets = [torch.device(leaf).type for leaf in leaves if _is_device(leaf)]
    with torch._C.DisableTorchFunction():
        if func is torch.device or not (is_there or "mps" in targets):
            return func(*args, **kwargs)
        if name == "__get__" and func.__self__ is Tensor.is_cpu:
            return False
        if name == "__get__":
            return APPLE if func.__self__ is Tensor.device else _placed(func(*args), True)
        if name in ("to", "cpu"):
            targets += ["mps" if isinstance(x, OnApple) else "cpu" for x in tensors[1:]]
            targets += ["cpu"] * (name == "cpu")
        else:
            _check_apple(name, args, kwargs, tensors if is_there else [])
        args, kwargs = tree_map(lambda leaf: "cpu" if _is_device(leaf) else leaf, (args, kwargs))
        result = func(*args, **kwargs)
        return _placed(result, targets[0] == "mps" if targets else True)


def _check_apple(name, args, kwargs, tensors):
    if name in ("numpy", "__array__"):
        raise TypeError("can't convert mps tensor to numpy")
    if name in ("__getitem__", "__setitem__") and isinstance(args[0], OnApple):
        tensors = [x for x in args[2:] if isinstance(x, Tensor)]  # indices may be on the host
    if name != "copy_" and any(x.ndim and not isinstance(x, OnApple) for x in tensors):
        raise RuntimeError(f"{name}: expected all tensors to be on the same device")
    if name == "grid_sample" and kwargs.get("padding_mode") == "border":
        raise RuntimeError("MPS: Unsupported Border padding mode")
    if name.startswith("adaptive_") or kwargs.get("mode") == "area":
        size = kwargs.get("size") or args[1]
        height, width = (size, size) if isinstance(size, int) else size
        if args[0].shape[-2] % height or args[0].shape[-1] % width:
            raise RuntimeError("Adaptive pool MPS: input sizes must be divisible by output sizes")


def _placed(result, is_there):
    def place(leaf):
        if not isinstance(leaf, Tensor) or isinstance(leaf, OnApple) == is_there:
            return leaf
        if is_there and leaf.dtype == torch.float64:
            raise TypeError("float64, which Apple's GPUs lack")
        return leaf.as_subclass(OnApple if is_there else Tensor)

    return result if isinstance(result, torch.Size) else tree_map(place, result)


@contextmanager
def apple() -> Iterator[None]:
    """Give this thread the device `mps`. Networks that are moved there stay there."""

    def move(network, *args, **kwargs):
        if not any(_is_device(arg) and torch.device(arg).type == "mps" for arg in args):
            return to(network, *args, **kwargs)
        for module in network.modules():
            for held in (module._parameters, module._buffers):
                held.update({k: v.detach().to(APPLE) for k, v in held.items() if v is not None})
        return network

    to = nn.Module.to
    with pytest.MonkeyPatch.context() as patch, _Apple():
        patch.setattr(OnApple, "thread", threading.current_thread())
        patch.setattr(devices, "count_devices", lambda kind: int(kind == "mps"))
        patch.setattr(torch.mps, "synchronize", lambda: None)
        patch.setattr(nn.Module, "to", move)
        yield
