"""The vectors and flags of a sample at the ends of shots. The known pixels cover the routes."""

from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.videos import render_shot
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.flows import shots
from vsodpipe.flows.shot_ends import FlowStatus, classify_supplied_end
from vsodpipe.models import contract

SIZE = (24, 32)
FRAMES = np.concatenate([render_shot(seed, n, SIZE) for seed, n in ((0, 5), (1, 4))])
"""Two shots; the second begins at frame 5."""


def make_flow(speeds):
    flow = np.zeros((len(speeds), *SIZE, 2), np.float32)
    flow[..., 0] = np.reshape(speeds, (-1, 1, 1))
    return flow


def get_speeds(flow):
    return flow[..., 0, 0, 0].tolist()


def write(forward=range(1, 9), backward=range(-1, -9, -1), frames=FRAMES, **keys):
    video = {"img": frames, "flow": make_flow(forward), "flow_backward": make_flow(backward)}
    vp.write_store("s.zarr", {"v": video | keys}, size="native", quiet=True, manifest=False)


def open_dataset(**options):
    return vp.VideoDataset("s.zarr", flow="vectors", direction="both", **options)


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_given_flow_does_not_cross_a_cut_and_stays_as_it_is_stored():
    write()
    video = open_dataset().read("v")
    assert get_speeds(video["flow"]) == [1, 2, 3, 4, 4, 6, 7, 8, 8]
    assert get_speeds(video["flow_backward"]) == [-1, -1, -2, -3, -4, -6, -6, -7, -8]
    assert (~video["flow_valid"]).nonzero().flatten().tolist() == [4, 8]
    assert (~video["flow_backward_valid"]).nonzero().flatten().tolist() == [0, 5]
    assert get_speeds(open_dataset()[4]["flow"]) == 4, "its neighbour is read for it"
    assert vp.Store("s.zarr").read("v", 4, "flow")[0, 0, 0] == 5 * 64


@pytest.mark.parametrize(
    ("last", "speed", "is_valid"), [(9, 9, True), (-8, 8, False), (0, 0, False)]
)
@pytest.mark.parametrize("convert", [list, iter])
def test_flow_of_the_last_frame_counts_unless_it_is_a_filler(last, speed, is_valid, convert):
    write(flow=convert(make_flow([*range(1, 9), last])))
    sample = open_dataset()[8]
    assert (get_speeds(sample["flow"]), sample["flow_valid"]) == (speed, is_valid)


def test_a_small_fast_object_shows_reversed_flow():
    there, back = np.zeros((2, *SIZE, 2), np.float32)
    there[4:8, 2:6, 0] = 12
    back[4:8, 14:18, 0] = -12
    assert classify_supplied_end(back, there) == FlowStatus.REVERSED
    assert classify_supplied_end(-back, there) == FlowStatus.MEASURED
    assert classify_supplied_end(0 * back, 0 * there) == FlowStatus.MEASURED
    assert classify_supplied_end(0 * back) == FlowStatus.FILLED


def test_padding_and_repeated_frames_are_not_measured():
    write(forward=range(1, 10))
    padded = open_dataset(frames_per_clip=6)[8]
    assert padded["flow_valid"].tolist() == [True] * 4 + [False] * 2
    assert padded["flow_backward_valid"].tolist() == [False, True, True, True, False, False]
    composed = open_dataset(compose_flow=True).read("v", [0, 4, 4, 2])
    assert get_speeds(composed["flow"]) == [10, 0, -7, 3]
    assert composed["flow_valid"].tolist() == [True, False, True, True]
    assert composed["flow_backward_valid"].tolist() == [False, True, False, True]
    loader = vp.VideoLoader(open_dataset(), batch_size=2, rank=1, world_size=2)
    batches = list(loader)
    assert [batch["flow_valid"].item() for batch in batches if not batch["valid"]] == [False]


def test_flags_are_keys_like_others():
    write()
    flag, _ = open_dataset(as_tuple=("flow_valid", "video"))[4]
    assert flag.dtype == torch.bool and flag.shape == () and not flag
    assert "flow" in vp.VideoDataset("s.zarr", keys=("img", "flow_valid"))[0]
    assert "flow_valid" not in vp.VideoDataset("s.zarr", keys=("img",))[0]


def pick_two_frames(sample):
    kept = torch.randperm(5)[:2]
    return {key: sample[key][kept] for key in ("img", "flow")}


def reverse_sometimes(sample):
    return {k: v.flip(0) for k, v in sample.items()} if torch.rand(()) < 0.5 else sample


@pytest.mark.parametrize(
    "transform", [pick_two_frames, reverse_sometimes, v2.UniformTemporalSubsample(3)]
)
def test_flags_and_times_follow_a_transform_that_picks_frames(transform):
    write(time=np.arange(9) / 4)
    options = {"keys": ("img", "flow", "time"), "frames_per_clip": 5, "check_transform": False}
    dataset = open_dataset(transform=transform, dtype=torch.uint8, **options)
    for seed in range(4):
        torch.manual_seed(seed)
        sample = dataset[0]
        frames = (sample["time"] * 4).long().tolist()
        np.testing.assert_array_equal(sample["img"].movedim(1, -1), FRAMES[frames])
        assert sample["flow_valid"].tolist() == [frame != 4 for frame in frames]


@pytest.mark.parametrize(("start", "flags"), [(0, [1, 1, 1, 1, 0]), (3, [1, 0])])
def test_a_transform_need_not_be_copyable(start, flags):
    class Logging:
        def __init__(self):
            self.numbers = (number for number in range(99))

        def __call__(self, sample):
            return {key: value[start:] for key, value in sample.items()}

    write()
    dataset = open_dataset(frames_per_clip=5, transform=Logging(), check_transform=False)
    assert dataset[0]["flow_valid"].tolist() == flags


def test_a_look_at_the_frames_does_not_shift_their_flow():
    frames = vp.read_frames(FRAMES)
    video = {"img": frames, "flow": vp.optical_flow(FRAMES, lambda a, b: make_flow([1])[0])}
    next(frames)
    with pytest.raises(vp.VsodpipeError, match="optical_flow has read more frames than the 8 of"):
        vp.write_store("s.zarr", {"v": video}, quiet=True)


@pytest.mark.parametrize("lengths", [(1,), (2, 2), (1, 4, 1), (4, 3, 5), (7, 1, 1, 6)])
def test_a_stream_has_the_cuts_of_the_whole_video(lengths):
    frames = np.concatenate([render_shot(seed, n, SIZE) for seed, n in enumerate(lengths)])
    changes = []
    list(shots.record_changes(frames, changes))
    numbers = [shot for shot, _ in shots.number_shots(frames)]
    assert len(numbers) == len(frames)
    assert (np.flatnonzero(np.diff(numbers)) + 1).tolist() == shots.find_cuts(changes)


def test_a_network_and_its_loss_take_the_flags(monkeypatch):
    class Gated(nn.Module):
        def forward(self, img, flow, flow_valid): ...

    class Plain(nn.Module):
        def forward(self, img, flow_valid): ...

    class Blind(nn.Module):
        def forward(self, img): ...

    monkeypatch.setattr(models, "_registered", {})
    assert contract.wrap_class(Gated).STAGES[0].data.inputs == ("img", "flow", "flow_valid")
    model = contract.wrap_class(Blind, loss=lambda logits, gt, flow_valid: 0)
    assert model.STAGES[0].data.aux_inputs == ("flow",)
    with pytest.raises(UsageError, match="flow_valid marks flow. Take that too"):
        _ = contract.wrap_class(Plain).STAGES


@pytest.mark.slow
@pytest.mark.parametrize("gap", [1, 2])
def test_flow_without_a_tail_is_extrapolated(gap):
    for number, frame in enumerate(FRAMES[:5]):
        v2.functional.to_pil_image(frame).save(make_parents(f"datasets/d/v/RGB/{number:05d}.png"))
    vp.commands.flow("d", engine="dis", tail="none", gap=gap, format=["jpg", "vectors"], quiet=True)
    vp.commands.pack("d", size="native", flow="vectors", out="s.zarr", quiet=True)
    video = vp.VideoDataset("s.zarr", flow="vectors").read("v")
    assert video["flow_valid"].tolist() == [True] * (5 - gap) + [False] * gap
    assert video["flow"][-1].any() and video["flow"][-1].equal(video["flow"][-1 - gap])


def make_parents(file):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    return file


def test_a_reversed_end_of_given_flow_is_corrected_in_copies_that_lack_its_status():
    vp.write_store(
        "s.zarr", {"v": {"img": FRAMES[:4], "flow": make_flow([1, 2, 3, -3])}}, size="native"
    )
    vp.commands.unpack("s.zarr", out="files")
    vp.commands.pack("files/s", flow="both", size="native", out="copy.zarr")
    vp.commands.manifest("files/s", where="frame != 0", name="part")
    vp.commands.pack("manifests/part.json", flow="both", size="native", out="part.zarr")
    for source, first in (("copy.zarr", 0), ("part.zarr", 1)):
        video = vp.VideoDataset(source, flow="vectors").read("v")
        assert get_speeds(video["flow"]) == [1, 2, 3, 3][first:]
        assert video["flow_valid"].tolist() == [True, True, True, False][first:]


def test_backward_flow_images_know_their_cuts():
    for number, frame in enumerate(FRAMES):
        v2.functional.to_pil_image(frame).save(make_parents(f"datasets/d/v/RGB/{number:05d}.png"))
    vp.commands.flow("d", engine="dis", direction="backward", quiet=True)
    flags = vp.VideoDataset("d").read("v")["flow_valid"]
    assert (~flags).nonzero().flatten().tolist() == [0, 5]
