"""When a GPU delivers its results: for a camera, before a corrupt frame, and during later work."""

from dataclasses import replace
from pathlib import Path

import cv2
import pytest
import torch

import vsodpipe as vp
from gpus.calls import GPU
from gpus.project import RAFT, PixelNet, assert_same_arrays, make_frames
from vsodpipe.errors import DataError
from vsodpipe.runtime import devices

pytestmark = pytest.mark.cuda


class FlowImageNet(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.head = torch.nn.Conv2d(6, 1, 4, 4)

    def forward(self, img, flow):
        return self.head(torch.cat([img, flow], 1))


def create_predictor(device, **options):
    torch.manual_seed(0)
    options |= {"size": (32, 48), "engine": "raft_small", **RAFT}
    return vp.Predictor(FlowImageNet(), device=device, **options)


def count_frames_before_first_map(device, options):
    camera = iter(make_frames(0, 60))
    next(create_predictor(device, **options)(camera))
    return 60 - len(list(camera))


def test_a_camera_waits_for_no_batch(gpus):
    one_by_one = {"batch_size": 1, "batch": 1}
    least = gpus.call(count_frames_before_first_map, "cpu", one_by_one, given="cpu")
    for device in ("cpu", GPU):
        assert gpus.call(count_frames_before_first_map, device, {}, given=device) == least
    assert gpus.call(count_frames_before_first_map, device, {"max_side": 96}, given=device) == least
    assert gpus.call(count_frames_before_first_map, device, {"batch_size": 9}, given=device) > least


def count_frames_before_each_result(device, result):
    taken = []
    camera = (taken.append(frame) or frame for frame in make_frames(0, 14))
    if result == "flow":
        results = vp.optical_flow(camera, "raft_small", device=device, batch=1, **RAFT)
    else:
        results = vp.Predictor(PixelNet(), device=device, size=(32, 48))(camera)
    return [len(taken) for _ in results]


@pytest.mark.parametrize("result", ["flow", "maps"])
def test_each_live_result_comes_as_early_as_on_a_cpu(gpus, result):
    found, expected = (
        gpus.call(count_frames_before_each_result, device, result, given=device)
        for device in (GPU, "cpu")
    )
    assert found == expected and expected[0] < 14


def deliver_until_error(device, result):
    folder = Path(f"frames_for_{device[:3]}")
    folder.mkdir()
    for number, frame in enumerate(make_frames(0, 20)):
        cv2.imwrite(str(folder / f"{number:02d}.png"), frame)
    last = folder / "19.png"
    last.write_bytes(last.read_bytes()[:200])
    if result == "flow":
        arrays = vp.optical_flow(folder, "raft_small", device=device, **RAFT)
    else:
        arrays = create_predictor(device)(vp.read_frames(folder) if result == "live" else folder)
    delivered = []
    with pytest.raises(DataError, match="19.png"):
        delivered.extend(arrays)
    return delivered


@pytest.mark.parametrize(("result", "least"), [("flow", 18), ("maps", 10), ("live", 10)])
def test_a_gpu_delivers_as_much_as_a_cpu_before_a_corrupt_frame(gpus, result, least):
    expected = gpus.call(deliver_until_error, "cpu", result, given="cpu")
    found = gpus.call(deliver_until_error, GPU, result, given=GPU)
    assert len(expected) >= least
    assert_same_arrays(found, expected, 2e-3)


def download_before_later_work():
    wait_for_copy = devices.start_copy_to_host(torch.full((), 0.5, device="cuda:1"))
    later_work = torch.cuda.Event()
    later_work.record(torch.cuda.current_stream(1))
    return float(wait_for_copy()), later_work.query()


def test_a_download_does_not_wait_for_later_work(simulator):
    assert simulator.call(download_before_later_work, given="cuda:1") == (0.5, False)


def count_copies_of_flow():
    import simulated_gpus

    engine = vp.flows.create("raft_small", device="cuda:1", batch=2, **RAFT)
    before = simulated_gpus.read_counts()
    list(engine.clip(make_frames(0, 7)))
    return {name: count - before[name] for name, count in simulated_gpus.read_counts().items()}


def test_flow_copies_asynchronously_and_never_waits_for_a_whole_stream(simulator):
    counts = simulator.call(count_copies_of_flow, given="cuda:1")
    assert counts["uploads"] >= 7 and (counts["downloads"], counts["stream_waits"]) == (3, 0)


class ClipNet(torch.nn.Module):
    def forward(self, img):
        return 8 * (img[:, :1] - img.mean((0, 1), keepdim=True))


def predict_overlapping_clips(device):
    predictor = vp.Predictor(
        FlowImageNet(), device=device, size=(32, 48), engine="dis", batch_size=1
    )
    data = replace(predictor.stage.data, inputs=("img",), sample="clip", clip=3)
    predictor.stage, predictor.network = replace(predictor.stage, data=data), ClipNet()
    return list(predictor(make_frames(0, 8)))


def test_maps_of_overlapping_clips_wait_for_the_queued_batch(gpus):
    found, expected = (gpus.call(predict_overlapping_clips, d, given=d) for d in (GPU, "cpu"))
    assert len(expected) == 8
    assert_same_arrays(found, expected, 1e-4)
