"""Each job gives the CPU's result on one GPU, and leaves the other alone; planted faults do not.

A job takes a device and a name for its outputs, and returns arrays.
"""

import shutil
import threading
from itertools import count
from pathlib import Path
from unittest import mock

import cv2
import numpy as np
import pytest
import torch

import vsodpipe as vp
from gpus.calls import GPU, Crashed, needs_two_gpus, run_command
from gpus.project import (
    MANIFEST,
    RAFT,
    RAFT_OPTIONS,
    assert_same_arrays,
    fit_network,
    make_frames,
    read_weights,
)
from vsodpipe.flows.engines.raft import engine, plan, transfer
from vsodpipe.flows.engines.raft.stream import StreamingRaft
from vsodpipe.predict.inference import frame_predictor
from vsodpipe.raft import raft_small
from vsodpipe.runtime import devices

pytestmark = pytest.mark.cuda

EXACT = 2e-4
"""The tolerance for another order of sums."""
STORED_FLOW = 1 / 64 + EXACT
EIGHT_BITS = 1 / 255 + EXACT
SCALAR_BYTES = 64
"""Pinned memory for no batch, but for `Tensor.item`, without which torch itself fails."""
OWN_RUN = ("--network", "net.py:Net", "--checkpoint", "run")


def read_maps(folder):
    return [cv2.imread(str(file)) / 255 for file in sorted(Path(folder).rglob("*.png"))]


def read_stored_flow(store):
    return [sample["flow"] for sample in vp.VideoDataset(store, flow="vectors", keys=("flow",))]


def compute_flow_in_python(device, name):
    def read_camera():
        buffer = np.empty((90, 124, 3), np.uint8)
        for frame in make_frames(0, 7):
            buffer[:] = frame
            yield buffer

    options = {"engine": "raft_small", "device": device, "batch": 2, **RAFT}
    pairs = vp.optical_flow("clip.mp4", direction="both", gap=2, max_side=96, **options)
    return [*pairs, *vp.optical_flow(read_camera(), **options)]


def write_flow_files(device, name, *more_options):
    options = ("--device", device, "--batch", 2, "--direction", "both", "--format", "flo")
    options += ("--precision", "fp32")  # also on a worker
    run_command("flow", "clip.mp4", "--out", name, *options, *RAFT_OPTIONS, *more_options)
    return [np.fromfile(file, np.float32)[3:] for file in sorted(Path(name).rglob("*.flo"))]


def stop_at_a_tolerance(device, name):
    options = {"device": device, "weights": "raft.pth", "updates": 5, "tolerance": 100}
    return list(vp.optical_flow(make_frames(1, 4), "raft_small", **options))


def correlate_on_demand(device, name):
    """Only much larger frames would make the planner choose that."""
    with mock.patch.object(plan, "list_fallbacks", lambda *_: [(2, "on demand")]):
        return list(vp.optical_flow(make_frames(1, 4), "raft_small", device=device, **RAFT))


def pack_videos(device, name):
    options = ("--device", device, "--batch", 2, "--flow", "vectors", *RAFT_OPTIONS)
    run_command("pack", "clip.mp4", "--out", f"{name}.zarr", *options)
    videos = {"v": {"img": iter(make_frames(1, 6))}}
    options = {"engine": "raft_small", "flow": "vectors", "device": device, **RAFT}
    vp.write_store(f"{name}_arrays.zarr", videos, **options)
    return read_stored_flow(f"{name}.zarr") + read_stored_flow(f"{name}_arrays.zarr")


@torch.no_grad()
def estimate_tensors(device, name):
    frames = torch.from_numpy(np.stack(make_frames(0, 3))).permute(0, 3, 1, 2)
    estimate = vp.FlowEstimator("raft_small", device=device, **RAFT)
    torch.manual_seed(0)
    model = raft_small().eval().to(device)
    first, second = torch.rand(2, 1, 3, 128, 128).to(device)
    return [estimate(frames), estimate(frames.to(device)).cpu(), model(first, second, 2)[-1].cpu()]


def load_batches(device, name):
    dataset = vp.VideoDataset("data.zarr", flow="vectors")
    torch.ones(1, device=device)
    tensors = []
    for workers in (0, 1):  # the worker is forked after CUDA has started
        for batch in vp.VideoLoader(dataset, batch_size=2, num_workers=workers):
            tensors.append(batch.to(device, non_blocking=True)["img"])
            tensors.append(batch["flow"][1:].to(device, non_blocking=True))
    return [tensor.cpu() for tensor in tensors]


def train_network(device, name):
    fit_network("Net", name, device)
    return read_weights("Net", name)


def train_with_validation(device, name):
    settings = {"ema": 0.9, "accumulate": 2, "optim.clip_norm": 0.1, "validate.split": "train"}
    fit_network("Net", name, device, **settings)
    return read_weights("Net", f"{name}/checkpoints/best.pt")


def train_without_enough_memory(device, name):
    """The GPU has no memory for more than two samples at once."""

    def allocate_activations(module, inputs):
        if inputs[0].is_cuda and len(inputs[0]) > 2:
            torch.empty(2**40, device=device)

    with torch.nn.modules.module.register_module_forward_pre_hook(allocate_activations):
        weights = train_network(device, name) + predict_dataset(device, f"{name}_maps")
    assert device == "cpu" or torch.cuda.memory_stats(device)["num_ooms"] >= 3
    return weights


def make_pseudo_labels(device, name):
    if not Path("a2s").exists():
        options = ("--stage", "debug", "--set", "steps_per_epoch=1", "--device", "cpu")
        run_command("train", "a2s", "--manifest", MANIFEST, "--run", "a2s", *options)
    options = ("--dataset", "DAVIS_train", "--out", name, "--device", device)
    run_command("pseudo-labels", "--checkpoint", "a2s", "--manifest", MANIFEST, *options)
    return [label.mean() for label in read_maps(name)]


def train_on_cached_features(device, name):
    shutil.copytree("data.zarr", f"{name}.zarr")  # or one device would use those of the other
    fit_network("Cached", name, device, f"{name}.zarr")
    return read_weights("Cached", name)


def predict_in_python(device, name):
    options = {"device": device, "engine": "raft_small", "batch_size": 2, **RAFT}
    predict = vp.Predictor("run", network="net.py:Net", **options)
    return [*predict("clip.mp4"), *predict(iter(make_frames(0, 5)))]


def predict_video(device, name):
    run_command("predict", "clip.mp4", *OWN_RUN, "--out", name, "--device", device, *RAFT_OPTIONS)
    return read_maps(name)


def predict_motion(device, name):
    return list(vp.Predictor("motion", device=device)(make_frames(0, 6)))


def predict_dataset(device, name):
    run_command("test", *OWN_RUN, "--manifest", "data.zarr", "--out", name, "--device", device)
    return read_maps(name)


def run_out_of_memory(device, name):
    """Memory runs out in the second batch, while the flow of the first is on its way."""
    calls = count()
    compute_flow = StreamingRaft.compute_flow

    def compute_greedily(*arguments):
        if next(calls) == 1 and device != "cpu":
            torch.empty(2**40, device=device)
        return compute_flow(*arguments)

    options = {"device": device, "batch": 4, **RAFT}
    with mock.patch.object(StreamingRaft, "compute_flow", compute_greedily):
        flows = list(vp.optical_flow(make_frames(0, 12), "raft_small", **options))
    assert device == "cpu" or torch.cuda.memory_stats(device)["num_ooms"] == 1
    return flows


TOLERANCES = {
    compute_flow_in_python: EXACT,
    write_flow_files: EXACT,
    stop_at_a_tolerance: EXACT,
    correlate_on_demand: EXACT,
    pack_videos: STORED_FLOW,
    estimate_tensors: EXACT,
    load_batches: 0,
    train_network: EXACT,
    train_with_validation: EXACT,
    train_without_enough_memory: EIGHT_BITS,
    make_pseudo_labels: EIGHT_BITS,
    train_on_cached_features: EXACT,
    predict_in_python: EXACT,
    predict_video: EIGHT_BITS,
    predict_motion: EXACT,
    predict_dataset: EIGHT_BITS,
    run_out_of_memory: EXACT,
}
COPYING_JOBS = (write_flow_files, load_batches, train_network, predict_dataset)
"""Jobs that pin memory in every way that there is."""


@pytest.mark.parametrize("job", TOLERANCES)
def test_a_gpu_gives_the_result_of_the_cpu(gpus, job):
    expected = gpus.call(job, "cpu", "on_cpu", given="cpu")
    found = gpus.call(job, GPU, "on_gpu", given=GPU)
    assert_same_arrays(found, expected, TOLERANCES[job])
    assert "cannot pin" not in gpus.printed


def test_a_worker_of_a_cluster_uses_only_its_gpu(gpus):
    expected = gpus.call(write_flow_files, "cpu", "on_cpu", given="cpu")
    found = gpus.call(write_flow_files, GPU, "on_gpu", "--cluster", "local:1", given=GPU)
    assert_same_arrays(found, expected, EXACT)


def compute_flow_in_precision(device, precision):
    options = {"device": device, "precision": precision, **RAFT}
    return np.stack(list(vp.optical_flow(make_frames(0, 3), "raft_small", **options)))


@pytest.mark.parametrize("precision", ["bf16", "fp16"])
def test_flow_in_half_precision_is_close_to_that_in_fp32(gpus, precision):
    expected = gpus.call(compute_flow_in_precision, "cpu", "fp32", given="cpu")
    found = gpus.call(compute_flow_in_precision, GPU, precision, given=GPU)
    assert found.dtype == np.float32
    assert 1e-5 < np.abs(found - expected).mean() / np.abs(expected).mean() < 0.05


@needs_two_gpus
def test_two_gpus_share_the_videos_of_a_dataset(gpus):
    expected = gpus.call(predict_dataset, "cpu", "on_cpu", given="cpu")
    found = gpus.call(predict_dataset, "cuda:0,cuda:1", "on_gpus", given="cuda:0,cuda:1")
    assert_same_arrays(found, expected, EIGHT_BITS)


@pytest.mark.parametrize("pinned_bytes", [SCALAR_BYTES, 2**17])
@pytest.mark.parametrize("job", COPYING_JOBS)
def test_a_job_goes_on_without_pinned_memory_and_says_so_once(simulator, job, pinned_bytes):
    expected = simulator.call(job, "cpu", "on_cpu", given="cpu")
    found = simulator.call(job, "cuda:1", "on_gpu", given="cuda:1", pinned_bytes=pinned_bytes)
    assert_same_arrays(found, expected, TOLERANCES[job])
    assert simulator.printed.count("Continuing without pinned memory") == 1


def start_faulty_download(tensor, fault):
    if not tensor.is_cuda:
        return tensor.cpu
    stream = torch.cuda.current_stream(0 if fault == "wrong_gpu" else tensor.device)
    event = torch.cuda.Event()
    event.record(stream)
    copy = tensor.to("cpu", non_blocking=True)
    if fault != "early_event":
        event.record(stream)

    def wait_for_copy():
        if fault != "no_wait":
            with devices.select_device(stream.device):
                event.synchronize()
        return copy

    return wait_for_copy


def run_with_fault(job_name, fault):
    buffers = threading.local()

    def pin_in_one_buffer(array, device):
        if not hasattr(buffers, "tensor") or buffers.tensor.shape != array.shape:
            buffers.tensor = torch.from_numpy(array).pin_memory()
        buffers.tensor.numpy()[...] = array
        return buffers.tensor

    if fault == "reused_buffer":
        engine.pin_array = pin_in_one_buffer
    else:
        module = transfer if job_name == "write_flow_files" else frame_predictor
        module.start_copy_to_host = lambda tensor: start_faulty_download(tensor, fault)
    globals()[job_name]("cuda:1", "on_gpu")


@pytest.mark.parametrize(
    ("job", "fault", "message"),
    [
        (write_flow_files, "no_wait", "Segmentation fault"),
        (write_flow_files, "early_event", "Segmentation fault"),
        (write_flow_files, "wrong_gpu", "creates a context on cuda:0"),
        (write_flow_files, "reused_buffer", "has changed in flight"),
        (predict_dataset, "no_wait", "Segmentation fault"),
    ],
)
def test_a_planted_fault_is_found(simulator, job, fault, message):
    with pytest.raises(Crashed, match=message):
        simulator.call(run_with_fault, job.__name__, fault, given="cuda:1")


def test_a_download_without_a_fault_passes_that_test(simulator, tmp_path):
    simulator.call(run_with_fault, "write_flow_files", "none", given="cuda:1")
    assert len(list((tmp_path / "on_gpu").rglob("*.flo"))) == 16


def observe_tf32(precision):
    observed, cudnn = set(), torch.backends.cudnn
    convolve = torch.nn.functional.conv2d

    def observe(*arguments, **keywords):
        observed.add(cudnn.conv.fp32_precision == "tf32")
        return convolve(*arguments, **keywords)

    options = {"device": GPU, "precision": precision, **RAFT}
    with mock.patch.object(torch.nn.functional, "conv2d", observe):
        list(vp.optical_flow(make_frames(0, 2), "raft_small", **options))
    return observed


@pytest.mark.parametrize("precision", ["fp32", "tf32"])
def test_the_precision_of_raft_sets_the_switch_of_tf32(gpus, precision):
    assert gpus.call(observe_tf32, precision, given=GPU) == {precision == "tf32"}
