"""Torch devices (`auto`, `cpu`, `cuda:1`, `mps`), their precision, and torch's threads."""

import importlib
import logging
import platform
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from functools import cache
from inspect import signature
from typing import Any, TypeVar

import torch
from numpy.typing import NDArray

from vsodpipe.errors import UsageError, format_notes
from vsodpipe.runtime import cuda, pinned_memory
from vsodpipe.runtime.cores import count_cores
from vsodpipe.runtime.python_call import spell_options

log = logging.getLogger(__name__)

T = TypeVar("T")

ONE_THREAD_PIXELS = 2**17
"""Pixels per step below which torch uses one thread. Measured on two cores: a second thread gains
at most 20 %, and is up to 25 times slower when another process uses one of the cores."""

_THREADS = torch.get_num_threads()
"""Torch's number of CPU threads at import."""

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
    _limit_threads()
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

    def wrap(self, function: Callable[..., T]) -> Callable[..., T]:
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


def has_tf32(device: torch.device) -> bool:
    """Return whether `device` supports TF32: an NVIDIA GPU since Ampere."""
    if device.type != "cuda" or torch.version.hip is not None:
        return False
    return torch.cuda.get_device_capability(device) >= (8, 0)


def uses_tf32(device: torch.device) -> bool:
    """Return whether torch's settings let float32 convolutions on `device` run in TF32."""
    if not has_tf32(device):
        return False
    cudnn: Any = torch.backends.cudnn
    with convolution_precision(device, tf32=None):
        if hasattr(cudnn, "conv"):  # since torch 2.9
            return bool(cudnn.conv.fp32_precision == "tf32")
        return bool(cudnn.allow_tf32)


def has_cpu_bf16() -> bool:
    """Return whether the CPU has instructions for bf16: AMX, AVX-512 BF16, or those of Arm."""
    if hasattr(torch.cpu, "get_capabilities"):
        capabilities = torch.cpu.get_capabilities()
        return any(capabilities.get(name) for name in ("amx_bf16", "avx512_bf16", "bf16"))
    # Earlier releases of torch have only internal functions for this.
    if _is_arm():
        is_supported = getattr(torch.ops.mkldnn, "_is_mkldnn_bf16_supported", None)
        return is_supported is not None and bool(is_supported())
    return torch.cpu._is_avx512_bf16_supported()  # a CPU with AMX has these too


def rounds_cpu_products() -> bool:
    """Return whether torch's settings let this CPU round the factors of float32 matrix products.

    `torch.set_float32_matmul_precision` does that, but leaves convolutions exact.
    """
    matmul = getattr(torch.backends.mkldnn, "matmul", None)
    if matmul is None:  # before torch 2.9
        return torch.get_float32_matmul_precision() == "medium" and has_cpu_bf16()
    precision = matmul.fp32_precision
    if precision != "tf32":
        return precision == "bf16" and has_cpu_bf16()
    if hasattr(torch.cpu, "get_capabilities"):
        return bool(torch.cpu.get_capabilities().get("amx_fp16"))
    return torch.cpu._is_amx_fp16_supported()


def has_fast_cpu_bf16() -> bool:
    """Return whether bf16 is usually faster than fp32. On Arm, that depends on torch's build."""
    return has_cpu_bf16() and not _is_arm()


def _is_arm() -> bool:
    return platform.machine().lower() in ("aarch64", "arm64")


@cache
def warn_of_emulated_bf16(device: str) -> None:
    """Warn once if `device` is a CPU without instructions for bf16."""
    if torch.device(device).type == "cpu" and not has_cpu_bf16():
        log.warning(
            "this CPU has no bf16 instructions, so precision bf16 is emulated, and may be much "
            "slower than fp32."
        )


@contextmanager
def convolution_precision(device: torch.device | str, tf32: bool | None = False) -> Iterator[None]:
    """Run the block's float32 convolutions on a CUDA `device` in full precision, or in `tf32`.

    By default, torch uses TF32 on NVIDIA GPUs since Ampere. Its switch is global: threads that want
    the same precision share it, and others wait for their turn. The last one restores the setting.
    With `tf32=None`, the block has the program's own setting, and nothing is switched.
    """
    if torch.device(device).type != "cuda":
        yield
        return
    is_nested, outer = _TF32_SWITCH.release()  # a nested block must not wait for its own thread
    try:
        _TF32_SWITCH.acquire(tf32)
        yield
    finally:
        _TF32_SWITCH.release()
        if is_nested:
            _TF32_SWITCH.acquire(outer)


class _Tf32Switch:
    """cuDNN's switch for TF32, and the threads that rely on its value."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._holders: set[int] = set()
        self._tf32: bool | None = None
        self._restore = ExitStack()

    def acquire(self, tf32: bool | None) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._holders or self._tf32 == tf32)
            if not self._holders and tf32 is not None:
                self._restore.enter_context(_set_cudnn_tf32(tf32))
            self._tf32 = tf32
            self._holders.add(threading.get_ident())

    def release(self) -> tuple[bool, bool | None]:
        """Return whether this thread held a setting, and which."""
        with self._changed:
            if threading.get_ident() not in self._holders:
                return False, None
            self._holders.remove(threading.get_ident())
            if not self._holders:
                self._restore.close()
                self._changed.notify_all()
            return True, self._tf32


_TF32_SWITCH = _Tf32Switch()


@contextmanager
def _set_cudnn_tf32(tf32: bool) -> Iterator[None]:
    cudnn: Any = torch.backends.cudnn
    with ExitStack() as stack:
        # Since torch 2.9, each operation has a switch, and reading the old one fails unless all
        # three agree. A network may read it, as `cudnn.flags` does.
        switches = [getattr(cudnn, name) for name in ("conv", "rnn") if hasattr(cudnn, "conv")]
        for switch in switches:
            stack.callback(_restore_precision, switch, switch.fp32_precision)
        with suppress(RuntimeError):  # the program has set the new switches
            if switches and cudnn.fp32_precision == "none":
                # Only `flags` can return to torch's initial state, in which convolutions have TF32
                # but follow a later setting of `torch.backends.fp32_precision`.
                names = (name for name in signature(cudnn.flags).parameters if hasattr(cudnn, name))
                flags = {name: getattr(cudnn, name) for name in names}
                stack.enter_context(cudnn.flags(**flags | {"allow_tf32": tf32}))
            else:
                stack.callback(setattr, cudnn, "allow_tf32", cudnn.allow_tf32)
                cudnn.allow_tf32 = tf32
        for switch in switches:
            switch.fp32_precision = "tf32" if tf32 else "ieee"
        yield


def _restore_precision(switch: Any, precision: str) -> None:
    cudnn: Any = torch.backends.cudnn
    if precision == cudnn.fp32_precision:
        switch.fp32_precision = "none"  # it follows the general setting again
    elif switch.fp32_precision != precision:
        switch.fp32_precision = precision


def use_threads(pixels: int) -> None:
    """Let torch use one CPU thread for a step with few `pixels`, else all that it may use."""
    torch.set_num_threads(1 if pixels < ONE_THREAD_PIXELS else min(_THREADS, count_cores()))


def _limit_threads() -> None:
    """Keep torch's default threads within the quota of a container, which torch does not read."""
    if torch.get_num_threads() == _THREADS > count_cores():
        torch.set_num_threads(count_cores())


_thread_count_lock = threading.Lock()
_previous_thread_counts: list[int] = []
"""Torch's number of threads before each open block; the first is restored at the end."""


@contextmanager
def torch_thread_pool(count: int, name: str, each: int = 1) -> Iterator[ThreadPoolExecutor]:
    """Yield a pool of `count` threads called `name`, with `each` intra-op threads per thread.

    Other threads that start during the block get as many. At the end, waiting tasks are dropped.
    """
    # `torch.set_num_threads` applies to the calling thread, and to others until their first
    # operation. So the old number is restored when the last open block ends, whichever that is.
    ready = threading.Barrier(count + 1)

    def init_thread() -> None:
        torch.set_num_threads(each)
        ready.wait()

    with _thread_count_lock:
        _previous_thread_counts.append(torch.get_num_threads())
    pool = ThreadPoolExecutor(count, name)
    try:
        for _ in range(count):
            pool.submit(init_thread)
        ready.wait()
        yield pool
    finally:
        pool.shutdown(cancel_futures=True)
        with _thread_count_lock:
            number = _previous_thread_counts.pop()  # only the last one is used
            if not _previous_thread_counts:
                torch.set_num_threads(number)


def use_meta_device() -> torch.device:
    """Return a context in which a network is built without memory for its weights."""
    # A backbone may import dynamo through torchvision. On the meta device, older torch fails at it.
    importlib.import_module("torch._dynamo")
    return torch.device("meta")
