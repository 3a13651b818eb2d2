"""A GPU or an OpenCV that cannot be used is explained, by the commands and by `doctor` alike."""

import platform

import cv2
import numpy as np
import pytest
import torch

from helpers import fake_gpu
from vsodpipe import commands, flows
from vsodpipe.errors import UsageError, VsodpipeError
from vsodpipe.runtime import cuda, devices, doctor, hints
from vsodpipe.stream.transforms.augmentation import rotate_colours

OLD_DRIVER = "The NVIDIA driver on your system is too old (found version {}). Please update it"
NO_KERNEL = "CUDA error: no kernel image is available for execution on the device\nMore lines"


def find(name):
    return next(finding for finding in doctor.check_environment() if finding.name == name)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "message", "capability", "remedy"),
    [
        ("torch.cuda.init", OLD_DRIVER.format(12040), (8, 6), "whl/cu126"),
        ("torch.cuda.init", OLD_DRIVER.format(12080), (12, 0), "Blackwell cards need cu128"),
        ("torch.cuda.init", OLD_DRIVER.format(11080), (8, 6), "Update the driver, since no build"),
        ("torch.ones", NO_KERNEL, (7, 0), "whl/cu126"),
        ("torch.ones", NO_KERNEL, (12, 0), "pytorch.org/get-started"),
        ("torch.ones", "CUDA error: out of memory", (7, 0), "other programs occupy"),
    ],
)
def test_an_unusable_gpu(vsodpipe, data_root, monkeypatch, function, message, capability, remedy):
    def fail(*_, **__):
        raise RuntimeError(message)

    with fake_gpu.computing(), monkeypatch.context() as patch:
        patch.setattr(function, fail)
        patch.setattr(torch.cuda, "get_device_capability", lambda _: capability)
        for words in (("flow", "TINY_train"), ("train", "dbsnet", "--manifest", "TINY_train")):
            code, _, err = vsodpipe(*words)
            assert code == 2 and message[:40] in err and remedy in err and "--device cpu" in err
        assert not find("CUDA").fine and find("CUDA").remedy in err
        assert devices.resolve_device("cpu") == "cpu"


@pytest.mark.parametrize(
    ("error", "problem"),
    [
        (torch.OutOfMemoryError("Tried to allocate 2.00 MiB."), "too little free memory"),
        (RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED"), "too little free memory"),
        (RuntimeError("CUDA-capable device(s) is/are busy or unavailable"), "is busy"),
    ],
)
def test_an_occupied_gpu_is_no_bug(vsodpipe, data_root, monkeypatch, error, problem):
    def fail(*_, **__):
        raise error

    monkeypatch.setattr(flows, "create", fail)
    code, _, err = vsodpipe("flow", "TINY_train", "--engine", "dis")
    assert code == 1 and problem in err and "nvidia-smi" in err and "report" not in err
    with pytest.raises(VsodpipeError, match=problem):
        commands.flow("TINY_train", engine="dis")


@pytest.mark.parametrize("message", ["a mistake", "DefaultCPUAllocator: can't allocate memory"])
def test_other_errors_are_not_blamed_on_the_gpu(message):
    assert not devices.explain_occupied_gpu(RuntimeError(message))


def test_a_build_without_cuda_beside_a_gpu(monkeypatch):
    monkeypatch.setattr(hints, "has_nvidia_driver", lambda: True)
    monkeypatch.setattr(torch.version, "cuda", None)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 0)
    with pytest.raises(UsageError, match="has no CUDA"):
        devices.resolve_device("cuda")
    assert "has no CUDA" in find("CUDA").found


@pytest.mark.parametrize(("release", "limits"), [("6.6-microsoft-WSL2", [(0.75, 1)]), ("6.6", [])])
def test_wsl_does_not_spill_into_host_memory(monkeypatch, release, limits):
    calls = []
    monkeypatch.setattr(platform, "system", lambda: "Linux")
    monkeypatch.setattr(platform, "release", lambda: release)
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda _: (5, 8))
    monkeypatch.setattr(torch.cuda, "memory_reserved", lambda _: 1)
    monkeypatch.setattr(torch.cuda, "set_per_process_memory_fraction", lambda *a: calls.append(a))
    cuda.prevent_spilling("cpu")
    cuda.prevent_spilling("cuda:1")
    assert calls == limits


def test_a_failed_allocation_of_cudnn_9():
    error = RuntimeError("cuDNN error: CUDNN_STATUS_INTERNAL_ERROR_DEVICE_ALLOCATION_FAILED")
    assert devices.is_out_of_memory(error)


def test_an_older_opencv_on_top(monkeypatch):
    monkeypatch.setattr(cv2, "__version__", "4.12.0")
    assert not find("opencv-python-headless").fine
    with pytest.raises(UsageError, match="4.13 or later.*pip install"):
        rotate_colours(np.zeros((4, 4, 3), np.uint8), mirrored=True, angle=5)
