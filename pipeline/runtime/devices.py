"""Torch devices (`auto`, `cpu`, `cuda:1`, `mps`): choosing one, copies, timing and memory."""

import logging
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import cache
from typing import Any

import torch
from numpy.typing import NDArray

from vsodpipe.errors import UsageError, format_notes
from vsodpipe.runtime import cuda, pinned_memory
from vsodpipe.runtime.python_call import spell_options
from vsodpipe.runtime.torch_threads import limit_threads

log = logging.getLogger(__name__)


ACCELERATORS = ("cuda", "xpu", "mps")
"""Types of GPU, in the order that `auto` tries: NVIDIA and AMD, Intel, Apple."""
KNOWN_DEVICES = "auto, cpu, cuda, cuda:1, xpu, mps"

_NO_ENGINE = "unable to find an engine"
"""What torch says if no convolution of cuDNN gets its workspace, but also if cuDNN is broken."""
_HOST_ALLOCATOR = "DefaultCPUAllocator"
_OUT_OF_MEMORY_MESSAGES = (
    _NO_ENGINE,
    "ALLOCATION_FAILED",  # cuDNN 9
    "out of memory",  # CUDA, HIP, XPU, MPS
    "STATUS_ALLOC_FAILED",  # cuBLAS, cuDNN 8
    "OUT_OF_DEVICE_MEMORY",  # Intel's runtime
    "Invalid buffer size",  # MPS: one tensor is larger than Metal's largest buffer
    "can't allocate memory",  # the host
    _HOST_ALLOCATOR,
)
"""Parts of the messages of failed allocations that torch raises as a plain RuntimeError."""


def count_devices(kind: str) -> int:
    """Return how many devices of type `kind`, such as "cuda", torch finds."""
    if kind == "mps":
        return int(torch.backends.mps.is_available())
    return torch.xpu.device_count() if kind == "xpu" else torch.cuda.device_count()


def find_best_device() -> str:
    """Return the device of `auto`: a GPU if there is one, else the CPU."""
    return next((kind for kind in ACCELERATORS if count_devices(kind)), "cpu")


def resolve_device(name: str | torch.device) -> str:
    """Return the torch device `name` as a string; `auto` selects a GPU if there is one.

    All work with torch begins here, so this also keeps its threads within a container's quota.
    Raises UsageError for a device that this machine does not have, or that torch cannot use.
    """
    limit_threads()
    if name == "auto":
        name = find_best_device()
        if name == "cpu":
            _warn_of_cpu_build()
    try:
        device = torch.device(str(name))
    except RuntimeError:
        device = torch.device("meta")
    if device.type not in ("cpu", *ACCELERATORS):
        raise UsageError(f"unknown device {name!r}. Known: {KNOWN_DEVICES}.")
    if device.type != "cpu" and (device.index or 0) >= (available := count_devices(device.type)):
        if device.type == "cuda" and (fault := cuda.describe_cpu_build()):
            raise UsageError(f"{fault}, or use {spell_options(device='cpu')}.")
        kind = device.type.upper()
        raise UsageError(
            f"device {name}: this machine has {available} {kind} devices. Use "
            f"{spell_options(device='cpu')}."
        )
    if device.type == "cuda" and (fault := cuda.find_fault(device.index or 0)):
        raise UsageError(f"{fault}, or use {spell_options(device='cpu')}.")
    return str(name)


@cache
def _warn_of_cpu_build() -> None:
    if fault := cuda.describe_cpu_build():
        log.warning(f"%s. Using the CPU, as with {spell_options(device='cpu')}.", fault)


def select_device(device: torch.device | str) -> AbstractContextManager[Any]:
    """Return a context in which a CUDA `device` is the current one of this thread.

    Each thread begins on cuda:0, where some calls of torch would create a CUDA context. That takes
    about 0.5 GB, and fails if the GPU is full. Unlike `set_device`, the way back creates none.
    """
    device = torch.device(device)
    if device.type != "cuda" or device.index is None:
        return nullcontext()
    return torch.cuda.device(device)


def copy_to_device(tensor: torch.Tensor, device: torch.device | str) -> torch.Tensor:
    """Copy a host `tensor` to `device`; on CUDA asynchronously, from pinned memory.

    The caller must not overwrite its memory before the copy has run.
    """
    device = torch.device(device)
    if device.type != "cuda":  # on other devices, an asynchronous copy may read freed memory
        return tensor.to(device)
    return pinned_memory.pin_tensor(tensor).to(device, non_blocking=True)


def pin_array(array: NDArray[Any], device: torch.device | str) -> torch.Tensor:
    """Return `array` as a tensor that `copy_to_device` takes as it is; for CUDA, a pinned copy."""
    tensor = torch.from_numpy(array)
    if torch.device(device).type != "cuda":
        return tensor
    pinned = pinned_memory.allocate_tensor(tensor.shape, tensor.dtype)
    pinned.numpy()[...] = array  # unlike torch, NumPy starts no threads for this
    return pinned


def start_copy_to_host(tensor: torch.Tensor) -> Callable[[], torch.Tensor]:
    """Queue a copy of `tensor` to the host; return a function that waits for it, and returns it.

    On CUDA, that function does not wait for work that is queued later, as `tensor.cpu()` would, and
    any thread may call it.
    """
    if not tensor.is_cuda:
        return tensor.cpu
    device = tensor.device
    copy = pinned_memory.allocate_tensor(tensor.shape, tensor.dtype)
    copy.copy_(tensor, non_blocking=True)
    event = torch.cuda.Event(blocking=True)  # else a waiting thread would keep a core busy
    event.record(torch.cuda.current_stream(device))

    def wait_for_copy() -> torch.Tensor:
        with select_device(device):
            event.synchronize()
        return copy

    return wait_for_copy


class Stopwatch:
    """Adds up the time that `device` takes for some calls, without the work queued before them.

    On CUDA, it waits for the device only when `seconds` is read.
    """

    def __init__(self, device: str) -> None:
        self._device = torch.device(device)
        self._intervals: list[tuple[Any, Any]] = []

    def wrap[T](self, function: Callable[..., T]) -> Callable[..., T]:
        """Return `function` with its calls timed; those that fail do not count."""
        mark_time = (
            self._record_event if self._device.type == "cuda" else self._read_clock_when_idle
        )

        def call_timed(*arguments: Any) -> T:
            start = mark_time()
            result = function(*arguments)
            self._intervals.append((start, mark_time()))
            return result

        return call_timed

    @property
    def seconds(self) -> float:
        if self._device.type != "cuda":
            return float(sum(end - start for start, end in self._intervals))
        with select_device(self._device):
            for _, end in self._intervals:
                end.synchronize()
            return float(sum(start.elapsed_time(end) for start, end in self._intervals)) / 1000

    def _record_event(self) -> Any:
        event = torch.cuda.Event(enable_timing=True)
        event.record(torch.cuda.current_stream(self._device))
        return event

    def _read_clock_when_idle(self) -> float:
        if self._device.type == "mps":
            torch.mps.synchronize()
        elif self._device.type in ACCELERATORS:
            getattr(torch, self._device.type).synchronize(self._device)
        return time.perf_counter()


def is_out_of_memory(error: BaseException) -> bool:
    """Return whether `error` is a failed allocation on a GPU (CUDA, XPU, MPS) or on the host.

    Only the allocators of CUDA and XPU raise `torch.OutOfMemoryError`. So catch RuntimeError, and
    raise it again unless this function accepts it.
    """
    if isinstance(error, torch.OutOfMemoryError | MemoryError):
        return True
    if not isinstance(error, RuntimeError):
        return False
    return any(message in str(error) for message in _OUT_OF_MEMORY_MESSAGES)


def explain_occupied_gpu(error: BaseException) -> str:
    """Return cause and remedy if `error` says that a GPU is full or taken; else empty."""
    if not isinstance(error, RuntimeError) or _HOST_ALLOCATOR in str(error):
        return ""
    if cuda.BUSY in str(error):
        problem = "the GPU is busy or unavailable"
    elif is_out_of_memory(error):
        problem = f"the GPU has too little free memory{quote_ambiguous_error(error)}"
    else:
        return ""
    return f"{problem}{format_notes(error)}. {cuda.propose_free_gpu()}, or use --device cpu."


def move_network(network: torch.nn.Module, device: torch.device | str) -> None:
    """Move a network in place. The error of a full GPU keeps its type, and gets a remedy."""
    try:
        network.to(device)
    except RuntimeError as error:
        if torch.device(device).type == "cuda" and explain_occupied_gpu(error):
            remedy = "Pass another GPU as device, such as 'cuda:1', or device='cpu'."
            error.args = (f"{error}\n{device} is full or busy; see nvidia-smi. {remedy}",)
        raise


def quote_ambiguous_error(error: BaseException) -> str:
    """Return the text of an error in parentheses if memory may not be its cause; else empty."""
    return f" (or cuDNN is broken: {error})" if _NO_ENGINE in str(error) else ""


def free_cache(device: str) -> None:
    """Release the memory that torch has cached on `device`."""
    kind = torch.device(device).type
    if kind in ACCELERATORS:
        getattr(torch, kind).empty_cache()


def reset_peak_memory(device: torch.device) -> None:
    """Let the peak memory of a GPU begin anew, where torch records one."""
    if device.type in ("cuda", "xpu"):
        getattr(torch, device.type).reset_peak_memory_stats(device)


def is_thread_safe(device: torch.device | str) -> bool:
    """Return whether several threads may compute on `device`; on MPS, the process would abort."""
    return torch.device(device).type != "mps"


def use_meta_device() -> torch.device:
    """Return a context in which a network is built without memory for its weights.

    Older torch fails to import torchvision or timm here, except under `torch.device("cpu")`.
    """
    return torch.device("meta")
