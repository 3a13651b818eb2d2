"""Names of devices, on machines with other devices than this one."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import torch

from vsodpipe.errors import UsageError
from vsodpipe.runtime import devices, torch_precision

BEST = devices.find_best_device  # other tests have their own


@pytest.mark.parametrize(
    ("there", "auto"),
    [
        ({"cuda": 2, "xpu": 1}, "cuda"),
        ({"xpu": 1}, "xpu"),
        ({"mps": 1}, "mps"),
        ({}, "cpu"),
    ],
)
def test_auto_is_a_gpu_where_there_is_one(
    there: dict[str, int], auto: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(devices, "find_best_device", BEST)
    monkeypatch.setattr(devices, "count_devices", lambda kind: there.get(kind, 0))
    monkeypatch.setattr(devices.cuda, "find_fault", lambda _: "")
    assert devices.resolve_device("auto") == auto
    for kind in devices.ACCELERATORS:
        if kind in there:
            assert devices.resolve_device(kind) == kind
        else:
            with pytest.raises(UsageError, match=f"has 0 {kind.upper()} devices. Use --device cpu"):
                devices.resolve_device(kind)
    with pytest.raises(UsageError, match="this machine has"):
        devices.resolve_device("cuda:2")


def test_names_of_missing_devices() -> None:
    for name in ("gpu", "meta", "vulkan"):
        with pytest.raises(UsageError, match=f"unknown device '{name}'. Known: auto, cpu, cuda"):
            devices.resolve_device(name)


def test_devices_are_counted_as_in_torch() -> None:
    assert devices.count_devices("cuda") == torch.cuda.device_count()
    devices.free_cache(devices.resolve_device("auto"))


@pytest.mark.parametrize(
    "error",
    [
        torch.OutOfMemoryError("XPU out of memory. Tried to allocate 2.00 GiB"),
        RuntimeError("CUDA error: out of memory"),
        RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`"),
        RuntimeError("Native API returns: 39 (UR_RESULT_ERROR_OUT_OF_DEVICE_MEMORY)"),
        RuntimeError("MPS backend out of memory (MPS allocated: 8.9 GB, max allowed: 9.07 GB)"),
        RuntimeError("Invalid buffer size: 14.40 GB"),
        RuntimeError("DefaultCPUAllocator: not enough memory: you tried to allocate 8 bytes."),
        MemoryError(),
    ],
)
def test_failed_allocations_are_recognised(error):
    assert devices.is_out_of_memory(error)


def test_other_errors_are_no_lack_of_memory():
    assert not devices.is_out_of_memory(RuntimeError("shapes cannot be multiplied"))
    assert not devices.is_out_of_memory(ValueError("out of memory"))


def uses_tf32():
    return torch.backends.cudnn.conv.fp32_precision == "tf32"


def test_no_thread_changes_the_precision_of_another():
    default = uses_tf32()
    pause = threading.Event().wait

    def work(tf32):
        for _ in range(20):
            with torch_precision.convolution_precision("cuda", tf32):
                pause(0.0005)
                assert uses_tf32() == tf32
                with torch_precision.convolution_precision("cuda:1", not tf32):
                    assert uses_tf32() != tf32
                with torch_precision.convolution_precision("cuda", None):
                    assert uses_tf32() == default
                assert uses_tf32() == tf32

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, [True, False, False, True]))
    assert uses_tf32() == default


def test_threads_with_one_precision_compute_at_once():
    together = threading.Barrier(2, timeout=30)

    def work(device):
        with torch_precision.convolution_precision(device):
            together.wait()
            return uses_tf32()

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(work, ["cuda:0", "cuda:1"])) == [False, False]


@pytest.mark.parametrize("tf32", [False, True])
def test_a_network_can_use_the_old_switch(tf32):
    cudnn = torch.backends.cudnn
    default = cudnn.allow_tf32
    with torch_precision.convolution_precision("cuda", tf32):
        with cudnn.flags(enabled=True):
            pass
        assert cudnn.allow_tf32 == uses_tf32() == tf32
    assert cudnn.allow_tf32 == default


@pytest.mark.slow
def test_convolutions_still_follow_the_general_switch_of_a_new_process():
    program = """
import torch
from vsodpipe.runtime.torch_precision import convolution_precision

for tf32 in (None, False, True):
    with convolution_precision("cuda", tf32):
        pass
    initial = torch.backends.cudnn.conv.fp32_precision
    torch.backends.fp32_precision = "ieee"
    print(initial, torch.backends.cudnn.conv.fp32_precision)
    torch.backends.fp32_precision = "none"
"""
    untouched, *later = subprocess.check_output([sys.executable, "-c", program]).splitlines()
    assert later == [untouched] * 2
