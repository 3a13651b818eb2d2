"""Which reduced precisions a device has (TF32, bf16), and torch's switches for them."""

import logging
import platform
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from inspect import signature
from typing import Any

import torch

log = logging.getLogger(__name__)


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
        return bool(cudnn.conv.fp32_precision == "tf32")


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

    `torch.set_float32_matmul_precision` does that, but leaves convolutions exact. The setting of
    convolutions counts too, since `runtime.products` multiplies with them.
    """
    mkldnn: Any = torch.backends.mkldnn
    return any(_has_cpu_precision(switch.fp32_precision) for switch in (mkldnn.matmul, mkldnn.conv))


def _has_cpu_precision(precision: str) -> bool:
    """Return whether `precision` is a reduced one for which this CPU has instructions."""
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
        # Each operation has a switch, and reading `allow_tf32` fails unless all three agree. A
        # network may read it, as `cudnn.flags` does.
        switches = (cudnn.conv, cudnn.rnn)
        for switch in switches:
            stack.callback(_restore_precision, switch, switch.fp32_precision)
        with suppress(RuntimeError):  # the program has set the new switches
            if cudnn.fp32_precision == "none":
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
