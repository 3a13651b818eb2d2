"""A process uses only the GPU that it is given, and only the pinned memory that it needs."""

import cv2
import pytest
import torch

import vsodpipe as vp
from gpus.calls import GPU, needs_two_gpus
from gpus.project import MANIFEST, RAFT, RAFT_OPTIONS, PixelNet, fit_network, make_frames
from vsodpipe.runtime import pinned_memory
from vsodpipe.stream.batching.buffers import view_as_tensor

pytestmark = pytest.mark.cuda

SHORT = ("--set", "epochs=1", "--set", "steps_per_epoch=2", "--set", "data.size=[32,48]")
TRAIN = ("train", "net.py:Cached", "--manifest", MANIFEST, "--run", "new", *SHORT)


@pytest.mark.parametrize("device", ["cuda:1", "cpu"])
def test_both_remedies_for_a_full_gpu_work(simulator, tmp_path, device):
    with pytest.raises(AssertionError, match="choose another GPU.*use --device cpu"):
        simulator.run(*TRAIN, given="cuda:0", full=0)
    simulator.run(*TRAIN, "--device", device, given="cuda:0,cuda:1", full=0)
    assert (tmp_path / "new/checkpoints/last.pt").exists()


@pytest.mark.parametrize("device", [GPU, "cpu"])
@pytest.mark.parametrize(
    ("words", "output"),
    [
        (("flow", "clip.mp4", "--dry-run", *RAFT_OPTIONS), "measured on 7 pairs"),
        (("pack", "clip.mp4", "--out", "clip.zarr", "--dry-run", *RAFT_OPTIONS), "clip"),
        (("pack", "DAVIS_train", "--for", "net.py:Cached"), "features"),
        (("run", MANIFEST, "--network", "net.py:Cached", "--no-objects", *SHORT), "report.html"),
    ],
    ids=["flow", "pack", "features", "run"],
)
def test_a_command_uses_only_its_device(gpus, words, output, device):
    gpus.run(*words, "--device", device, given=device)
    assert output in gpus.printed


@pytest.mark.parametrize(
    ("words", "output"),
    [
        (("doctor",), "cuda:1 simulated GPU"),
        (("doctor",), "because cuDNN is turned off"),
        (("inspect", "run", "--network", "net.py:Net"), "Net"),
        (("flow", "clip.mp4", "--engine", "dis"), "dis"),
        (("stats", "data.zarr"), "v1"),
    ],
    ids=["doctor", "triton", "inspect", "dis", "stats"],
)
def test_a_command_without_a_network_uses_no_gpu(simulator, words, output):
    simulator.run(*words, given="cpu")
    assert output in simulator.printed


def call_in_turn(device):
    """Return the current device after each call. All but the first find CUDA initialised."""
    options = {"network": "net.py:Net", "checkpoint": "run", "manifest": "data.zarr"}
    calls = [
        lambda: fit_network("Net", "first", device),
        lambda: fit_network("Net", "second", device),
        lambda: vp.commands.test(**options, out="maps", device=device),
        lambda: fit_network("Net", "third", "cpu"),
        lambda: list(vp.optical_flow(make_frames(0, 2), "raft_small", device=device, **RAFT)),
    ]
    current_devices = []
    for call in calls:
        call()
        current_devices.append(torch.cuda.current_device())
    return current_devices


def test_calls_from_python_leave_the_current_device_without_a_context_there(gpus):
    assert gpus.call(call_in_turn, GPU, given=GPU) == [0] * 5


def call_on_current_device():
    torch.cuda.set_device(1)
    return call_in_turn("cuda")


@needs_two_gpus
def test_plain_cuda_is_the_current_device_of_the_caller(gpus):
    assert gpus.call(call_on_current_device, given="cuda:1") == [1] * 5


def train_on_the_cpu():
    fit_network("Net", "new", "cpu")
    return torch.cuda.is_initialized()


def test_a_training_on_the_cpu_does_not_initialise_cuda(gpus):
    assert gpus.call(train_on_the_cpu, given="cpu") is False


def load_before_any_context():
    torch.cuda.get_device_name(1)
    dataset = vp.VideoDataset("data.zarr", transform=dict)
    return sum(len(batch["img"]) for batch in vp.VideoLoader(dataset, 4))


def test_a_loader_creates_no_context(simulator):
    assert simulator.call(load_before_any_context, given="cpu") == 22


class CachingDataset(vp.VideoDataset):
    cache = {}

    def __getitem__(self, index):
        return self.cache.setdefault(int(index), super().__getitem__(index))


def count_pinned_bytes():
    import simulated_gpus

    return simulated_gpus.read_counts()["pinned_bytes"]


def load_with_and_without_pinning(workers, transform):
    torch.ones(1, device="cuda:1")
    dataset = vp.VideoDataset("data.zarr", transform=transform)
    kept = [dataset[0], dataset.read("v0"), *torch.utils.data.DataLoader(dataset, 2)]
    kept += vp.VideoLoader(CachingDataset("data.zarr", transform=transform), 2)
    kept += vp.VideoLoader(dataset, 2, num_workers=workers, pin_memory=False)
    pinned_bytes = count_pinned_bytes()
    batches = vp.VideoLoader(dataset, 2, num_workers=workers)
    return pinned_bytes, {batch["img"].is_pinned() for batch in batches}


@pytest.mark.parametrize("transform", [None, dict])
@pytest.mark.parametrize("workers", [0, 1])
def test_only_the_batches_of_a_loader_that_may_pin_are_pinned(simulator, workers, transform):
    result = simulator.call(load_with_and_without_pinning, workers, transform, given="cuda:1")
    assert result == (0, {True})


def keep_samples_in_a_transform():
    torch.ones(1, device=GPU)
    kept = []
    dataset = vp.VideoDataset("data.zarr", transform=lambda s: kept.extend(s.values()) or s)
    batches = list(vp.VideoLoader(dataset, 4))
    return {tensor.is_pinned() for tensor in kept}, {batch["img"].is_pinned() for batch in batches}


def test_samples_that_a_transform_keeps_hold_no_pinned_memory(gpus):
    assert gpus.call(keep_samples_in_a_transform, given=GPU) == ({False}, {True})


class RedChannel(torch.nn.Module):
    def forward(self, img):
        return img[:, :1] - 0.5


def predict_without_weights():
    predictor = vp.Predictor(RedChannel(), device=GPU, size=(32, 32))
    return len(list(predictor(make_frames(0, 3))))


def test_a_network_without_weights_uses_only_its_device(gpus):
    assert gpus.call(predict_without_weights, given=GPU) == 3


def predict_on_the_device_of_a_module():
    module = PixelNet().to(GPU)
    maps = list(vp.Predictor(module, size=(32, 32))(make_frames(0, 3)))
    return len(maps), str(module.head.weight.device)


def test_a_predictor_leaves_a_module_on_its_gpu(gpus):
    assert gpus.call(predict_on_the_device_of_a_module, given=GPU) == (3, GPU)


def read_a_number_after_pinning(size):
    number = torch.full((), 0.5, device="cuda:1")
    blocks = [pinned_memory.allocate_tensor([size], torch.uint8) for _ in range(3)]
    return number.item(), blocks[0].is_pinned(), blocks[2].is_pinned()


def test_torch_can_read_a_number_when_pinned_memory_is_used_up(simulator):
    result = simulator.call(
        read_a_number_after_pinning, 4096, given="cuda:1", pinned_bytes=2 * 4096
    )
    assert result == (0.5, True, False)


def keep_results():
    options = {"engine": "raft_small", "device": GPU, **RAFT}
    frames = make_frames(0, 3)
    unpadded = [cv2.resize(frame, (128, 128)) for frame in frames]
    arrays = [*vp.optical_flow(frames, **options), *vp.optical_flow(unpadded, **options)]
    arrays += vp.Predictor("run", network="net.py:Net", **options)(frames)
    return [torch.from_numpy(array).is_pinned() for array in arrays]


def test_flow_and_saliency_maps_hold_no_pinned_memory(gpus):
    assert gpus.call(keep_results, given=GPU) == [False] * 7


def view_a_pinned_slice():
    torch.zeros(1, device=GPU)
    array = pinned_memory.allocate_tensor([6], torch.int32).numpy()
    array[:] = range(6)
    tensor = view_as_tensor(array[4:])
    return tensor.tolist(), tensor.is_pinned()


def test_a_slice_of_a_pinned_batch_has_its_own_values(gpus):
    assert gpus.call(view_a_pinned_slice, given=GPU) == ([4, 5], True)


def keeps_random_state():
    torch.zeros(1, device=GPU)
    torch.cuda.manual_seed_all(123)
    before = torch.cuda.get_rng_state(1)
    fit_network("Net", "new", GPU)
    return before.equal(torch.cuda.get_rng_state(1))


def test_a_training_leaves_the_generator_of_the_gpu_as_it_was(gpus):
    assert gpus.call(keeps_random_state, given=GPU)


def list_errors_of_a_full_gpu():
    errors = []
    for call in (
        lambda: vp.Predictor("run", network="net.py:Net", engine="dis"),
        lambda: list(vp.optical_flow(make_frames(0, 2), "raft_small", device="cuda", **RAFT)),
    ):
        with pytest.raises(RuntimeError) as caught:
            call()
        errors.append(str(caught.value))
    return errors


def test_calls_from_python_name_the_remedy_for_a_full_gpu(simulator):
    errors = simulator.call(list_errors_of_a_full_gpu, given="cuda:0", full=0)
    assert all(error.endswith("or device='cpu'.") for error in errors)
