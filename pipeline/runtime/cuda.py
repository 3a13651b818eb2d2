"""Whether the installed torch can use the NVIDIA GPU of this machine, and which build could."""

import platform
import re
import warnings

import torch

from vsodpipe.runtime import hints
from vsodpipe.runtime.python_call import name_option

_WHEELS = "https://download.pytorch.org/whl"
_WIDEST_BUILD = "cu126"
"""Runs with every driver for CUDA 12, on compute capabilities 5.0 to 9.0."""
_BLACKWELL_BUILD = "cu128"
"""The first build with kernels for compute capabilities 10.0 and 12.0."""
_BLACKWELL_DRIVER = 12080
"""The CUDA version of the first driver for these cards, as torch prints it."""
_LOOK_UP_BUILD = "Install the build that https://pytorch.org/get-started/locally names for it"

BUSY = "busy or unavailable"
"""What CUDA says if another process has a GPU in exclusive mode."""


def find_fault(index: int) -> str:
    """Return why torch cannot compute on a GPU that it counts, and the remedy; empty if it can."""
    capability = None
    try:
        with warnings.catch_warnings(action="ignore"):  # they say the same in many lines
            torch.cuda.init()
            capability = torch.cuda.get_device_capability(index)
            # Computing takes memory on a GPU that this process may not need, so only in doubt.
            if not (torch.version.hip or _has_kernels(capability)):
                torch.ones(1, device=f"cuda:{index}").add_(1).cpu()
    except (RuntimeError, torch.cuda.DeferredCudaCallError) as error:
        cause = re.split(r"\.\s|\n", str(error).strip())[0].rstrip(".")
        card = "" if capability is None else " of compute capability {}.{}".format(*capability)
        is_occupied = BUSY in cause or "out of memory" in cause
        remedy = propose_free_gpu() if is_occupied else _propose_build(cause, capability)
        return f"torch {torch.__version__} cannot use the GPU{card}: {cause}. {remedy}"
    return ""


def find_triton_fault() -> str:
    """Return why no GPU can run RAFT's Triton kernels beside cuDNN, or "". This uses no GPU."""
    if torch.version.hip is not None:
        return "they are for NVIDIA's GPUs"
    if not torch.backends.cudnn.enabled:
        return "cuDNN is turned off"
    try:
        import triton

        triton.runtime.driver.active.get_current_device()  # compiles a module with a C compiler
    except Exception as error:
        return describe_triton_error(error)
    return ""


def describe_triton_error(error: Exception) -> str:
    reason = str(error).strip().partition("\n")[0].rstrip(".")
    return f"Triton fails with {type(error).__name__}: {reason}"


def has_context() -> bool:
    """Return whether this process has a CUDA context on any GPU. Asking initialises nothing."""
    if not torch.cuda.is_initialized():
        return False
    return any(map(torch._C._cuda_hasPrimaryContext, range(torch.cuda.device_count())))


def describe_cpu_build() -> str:
    """Return a remedy if there is an NVIDIA driver, but torch has no CUDA; else empty."""
    if torch.version.cuda or torch.version.hip or not hints.has_nvidia_driver():
        return ""
    return f"torch {torch.__version__} has no CUDA, so it cannot use the GPU. {_LOOK_UP_BUILD}"


def _has_kernels(capability: tuple[int, int]) -> bool:
    major, minor = capability
    return any(f"sm_{major}{older}" in torch.cuda.get_arch_list() for older in range(minor + 1))


def propose_free_gpu() -> str:
    """Return the remedy for a GPU that is full or taken; messages continue it with the CPU."""
    return (
        "Check whether other programs occupy it (nvidia-smi). Wait for them, choose another GPU "
        f"with {name_option('device')}"
    )


def _propose_build(cause: str, capability: tuple[int, int] | None) -> str:
    install = f"pip install --force-reinstall torch torchvision --index-url {_WHEELS}"
    if driver := re.search(r"too old \(found version (\d+)", cause):
        if int(driver[1]) < 12000:
            return "Update the driver, since no build of torch for this Python runs with CUDA 11"
        remedy = f"Update the driver, or install a build for it ({install}/{_WIDEST_BUILD})"
        if int(driver[1]) >= _BLACKWELL_DRIVER:  # without a working torch, the card is unknown
            remedy += f"; RTX 50 and other Blackwell cards need {_BLACKWELL_BUILD} instead"
        return remedy
    if capability is None:
        return "Check the driver with nvidia-smi"
    if (5, 0) <= capability <= (9, 0):
        return f"Install a build for this GPU ({install}/{_WIDEST_BUILD})"
    if capability >= (10, 0):
        return f"{_LOOK_UP_BUILD}, with CUDA 12.8 or later"
    return _LOOK_UP_BUILD


def prevent_spilling(device: str) -> None:
    """On Windows and WSL, limit torch to the memory that is free on a CUDA `device`.

    Their driver would go on in host memory, many times slower, instead of failing an allocation.
    """
    is_windows = platform.system() == "Windows" or "microsoft" in platform.release().lower()
    if is_windows and torch.device(device).type == "cuda":
        index = torch.device(device).index
        free, total = torch.cuda.mem_get_info(index)
        share = (free + torch.cuda.memory_reserved(index)) / total
        torch.cuda.set_per_process_memory_fraction(min(1.0, share), index)
