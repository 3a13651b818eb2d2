"""Every backend of RAFT gives the flow of torchvision.

Without a GPU, the CUDA backend runs in Triton's interpreter, and its kernels are compiled for real
cards. Each needs a process of its own, since Triton chooses between them when it is imported.
"""

import os
import subprocess
import sys
from unittest import mock

import numpy as np
import pytest
import torch
import torch.nn.functional as F

from helpers import ROOT, fake_gpu
from helpers.raft_clips import made_clip, network
from vsodpipe import flows
from vsodpipe.flows.engines.raft import engine as raft_engine
from vsodpipe.flows.engines.raft import stream
from vsodpipe.flows.engines.raft.backend import Backend
from vsodpipe.flows.engines.raft.cpu.backend import CpuBackend
from vsodpipe.flows.engines.raft.cuda import trial

NAMES = ("raft_large", "raft_small")
needs_triton = pytest.mark.skipif(sys.platform != "linux", reason="torch has Triton only on Linux")


def compare_with_torchvision(name, backend, device="cpu", frames=3, updates=2):
    reference = network(name)
    clip = made_clip(1, frames, 128, 136)
    clip[1] = clip[1] // 3  # a norm over the batch would notice the darker frame
    images = torch.from_numpy(np.stack(clip)).permute(0, 3, 1, 2) / 127.5 - 1
    with torch.no_grad():
        expected = reference(images[:-1], images[1:], updates)[-1].permute(0, 2, 3, 1)
    options = {"weights": reference.state_dict(), "updates": updates, "precision": "fp32"}
    with mock.patch.object(raft_engine, "choose_backend", lambda *given: backend(*given[:2])):
        engine = flows.create(name, device=device, batch=2, **options)
    np.testing.assert_allclose(list(engine.clip(clip)), expected, rtol=0, atol=1e-3)
    assert expected.abs().mean() > 0.05


@pytest.mark.parametrize("backend", [Backend, CpuBackend])
@pytest.mark.parametrize("name", [pytest.param(NAMES[0], marks=pytest.mark.slow), NAMES[1]])
def test_a_backend_gives_the_flow_of_torchvision(name, backend):
    compare_with_torchvision(name, backend)


def run_in_new_process(code, **variables):
    code = f"import runpy; globals().update(runpy.run_path({__file__!r})); {code}"
    paths = os.pathsep.join(filter(None, [str(ROOT / "tests"), os.environ.get("PYTHONPATH")]))
    environment = os.environ | {"PYTHONPATH": paths, **variables}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout.decode()


def create_cuda_backend(device, precision):
    """Return one without the parts that need a card: graphs, and cuDNN's fused ReLU."""
    from vsodpipe.flows.engines.raft.cuda.backend import CudaBackend

    torch.cudnn_convolution_relu = lambda *arguments: F.conv2d(*arguments).relu_()
    backend = CudaBackend(device, precision)
    backend.with_graphs = lambda: backend
    return backend


def interpret_network(name):
    from vsodpipe.flows.engines.raft.cuda import kernels

    kernels.PIXELS = kernels.WINDOWS = 256  # the interpreter is slow for each program
    compare_with_torchvision(name, create_cuda_backend)


@needs_triton
@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
@pytest.mark.sweep(2)
def test_the_cuda_backend_gives_the_flow_of_torchvision(name):
    run_in_new_process(f"interpret_network({name!r})", TRITON_INTERPRET="1")


def interpret_edge_cases():
    from torchvision.models.optical_flow.raft import CorrBlock

    from vsodpipe.flows.engines.raft.cuda import kernels
    from vsodpipe.flows.engines.raft.cuda.backend import FusedVolume
    from vsodpipe.flows.engines.raft.stream import EncodedFrame

    flat = torch.full((2, 8, 40, 72), 3.3).contiguous(memory_format=torch.channels_last)
    flat[..., :3, :3] = 3.2
    flat[1] *= 2
    expected = F.instance_norm(flat.double()).float()
    kernels.normalise(flat, 1e-5, False, None, flat)
    torch.testing.assert_close(flat, expected, rtol=0, atol=5e-4)

    torch.manual_seed(0)
    size = (9, 14)
    features = torch.randn(3, 4, *size)
    pyramids = [[F.avg_pool2d(x, 2**level).flatten(1).T for level in range(3)] for x in features]
    frames = [EncodedFrame(None, size, levels) for levels in pyramids]
    centres = torch.rand(2, 2, *size) * 32 - 10  # also across and beyond the borders
    centres[..., 0, :2] = torch.tensor([-3e9, 3e9])
    reference = CorrBlock(num_levels=3, radius=4)
    reference.build_pyramid(features[:-1], features[1:])
    expected = F.pad(2 * reference.index_pyramid(centres.clamp(-99, 99)), (0, 0, 0, 0, 0, 5))
    for dtype, tolerance in ((torch.float32, 1e-4), (torch.float16, 2e-2)):
        volume = FusedVolume(2, size, 3, 4, torch.empty(0, dtype=dtype), torch.float32)
        volume.fill([frames[:2], frames[1:]])
        torch.testing.assert_close(volume.lookup(centres), expected, rtol=0, atol=tolerance)
        found = volume.lookup(centres[1:], first_pair=1)
        torch.testing.assert_close(found, expected[1:], rtol=0, atol=tolerance)

    assert trial._try_kernels("cpu", torch.float32) == ""
    with mock.patch.object(kernels, "normalise"):
        assert "wrong result" in trial._try_kernels("cpu", torch.float32)


@needs_triton
@pytest.mark.slow
def test_the_kernels_take_flat_areas_and_windows_far_outside():
    run_in_new_process("interpret_edge_cases()", TRITON_INTERPRET="1")


def compile_kernels(capability):
    """Print how many variants of the kernels frames of two sizes need in two precisions."""
    import triton
    from triton.backends.compiler import GPUTarget

    from vsodpipe.flows.engines.raft.stream import StreamingRaft

    driver = mock.Mock()
    driver.get_current_target.return_value = GPUTarget("cuda", capability, 32)
    driver.get_current_device.return_value = 0
    triton.runtime.driver.set_active(driver)
    binaries = set()
    run = triton.JITFunction.run

    def compile_only(kernel, *arguments, grid, warmup):
        binaries.add(run(kernel, *arguments, grid=grid, warmup=True).asm["cubin"])

    triton.JITFunction.run = compile_only
    for precision in ("tf32", "fp16"):
        raft = StreamingRaft(
            network("raft_large").to("meta"), create_cuda_backend("meta", precision)
        )
        for shape in ((2, 3, 128, 136), (3, 3, 256, 384)):
            *sources, _ = frames = raft.encode(torch.empty(shape, device="meta"))
            raft.add_contexts(sources)
            raft.compute_flow(sources, raft.allocate_volume(2, frames[0]), iterations=1)
    print(len(binaries))


@needs_triton
@pytest.mark.slow
@pytest.mark.parametrize("capability", [80, 90])
def test_each_kernel_compiles_once_for_a_precision(capability, tmp_path):
    printed = run_in_new_process(f"compile_kernels({capability})", TRITON_CACHE_DIR=str(tmp_path))
    assert int(printed) == 2 * 5


def test_without_triton_plain_torch_does_the_work_after_one_note(monkeypatch, caplog):
    monkeypatch.setitem(sys.modules, "triton", None)
    for function in (trial.can_use_kernels, trial._note_obstacle):
        function.cache_clear()
    backends = [raft_engine.choose_backend("cuda:1", name, True) for name in ("fp32", "fp16")]
    trial.can_use_kernels.cache_clear()
    assert [type(backend) for backend in backends] == [Backend, Backend]
    (note,) = caplog.messages
    assert "more slowly, because Triton fails with ModuleNotFoundError" in note


@pytest.mark.parametrize("compile", [False, True])
def test_compile_asks_for_the_kernels_only_on_a_gpu(compile, caplog):
    options = {"weights": network("raft_small").state_dict(), "updates": 1, "compile": compile}
    with (
        fake_gpu.computing(),
        mock.patch.object(stream, "can_use_kernels", return_value=False) as asked,
    ):
        flows.create("raft_small", device="cuda", **options)
    assert asked.called == compile
    raft_engine._note_unused_compile.cache_clear()
    list(flows.create("raft_small", **options).clip(made_clip(1, 2, 16, 16)))
    assert ("changes nothing on cpu" in caplog.text) == compile
