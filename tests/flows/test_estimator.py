"""`vp.FlowEstimator`: the flow of torchvision and of `optical_flow`, inside a training step."""

import copy
import pickle
import random

import numpy as np
import pytest
import torch
from torch import nn
from torchvision.models.optical_flow import Raft_Large_Weights, Raft_Small_Weights

import vsodpipe as vp
from helpers import fake_gpu
from helpers.raft_clips import assert_same_flow, made_clip, network
from helpers.slow import slow_except
from vsodpipe import flows
from vsodpipe.errors import UsageError, WeightsError
from vsodpipe.flows.engines.raft import stream, transfer, weights
from vsodpipe.flows.engines.raft.engine import Raft


@pytest.fixture(scope="module")
def options():
    return {"weights": network("raft_small").state_dict(), "updates": 2}


def make_clips(count, length, height, width):
    """Return uint8 (B, T, 3, H, W)."""
    clips = np.stack([made_clip(seed, length, height, width) for seed in range(count)])
    return torch.from_numpy(clips).movedim(-1, -3)


def subtract_frames(first, second):
    """An engine whose flow tells both of its frames."""
    return first[..., :2].astype(np.float32) - 2.0 * second[..., 1:]


@pytest.mark.parametrize("name", slow_except(["raft_small"], ["raft_small", "raft_large"]))
def test_floats_are_not_rounded_and_give_the_flow_of_torchvision(name):
    model = network(name)
    first, second = (make_clips(2, 2, 128, 136) / 5000).unbind(1)  # few of the 256 levels
    with torch.no_grad():
        expected = model(first, second, 2)[-1]
    estimate = vp.FlowEstimator(name, value_range=(-1, 1), weights=model.state_dict(), updates=2)
    with torch.autocast("cpu", torch.bfloat16):
        assert_same_flow(estimate(first, second), expected)


@pytest.mark.slow
@pytest.mark.parametrize("threads", [1, 2])
@pytest.mark.parametrize(("size", "more"), [((45, 131), {}), ((150, 203), {"max_side": 130})])
def test_clips_give_the_flow_of_optical_flow(options, size, more, threads, two_threads):
    torch.set_num_threads(threads)
    clips = make_clips(2, 4, *size)
    estimate = vp.FlowEstimator("raft_small", **options, **more)
    engine = flows.create("raft_small", **options, **more)
    expected = np.array([list(vp.optical_flow(clip, engine, direction="both")) for clip in clips])
    forward, backward = np.moveaxis(expected, (2, -1), (0, -3))
    pairs = clips[:, :-1], clips[:, 1:]
    for found, wanted in [
        (estimate(clips, direction="both"), (forward, backward)),
        (estimate(clips / 255, direction="backward"), backward),
        (estimate(*pairs, direction="both"), (forward, backward)),
        (estimate(clips[1, 2], clips[1, 3] / 255), forward[1, 2]),
    ]:
        assert np.shape(found) == np.shape(wanted)
        np.testing.assert_allclose(found, wanted, rtol=0, atol=0.02 if more else 1e-3)


def test_padded_and_shrunk_frames_give_the_flow_of_optical_flow(options):
    clip = make_clips(1, 2, 21, 90)[0]  # becomes 9x40, so each axis has a scale of its own
    estimate = vp.FlowEstimator("raft_small", **options, max_side=40)
    (expected,) = vp.optical_flow(clip, "raft_small", **options, max_side=40)
    np.testing.assert_allclose(estimate(clip)[0].movedim(0, -1), expected, rtol=0, atol=0.005)


def test_a_function_may_reuse_its_array():
    buffer = np.zeros((6, 9, 2), np.float32)

    def fill_buffer(first, second):
        buffer[:] = subtract_frames(first, second)
        return buffer

    clips = make_clips(1, 3, 6, 9)
    found = vp.FlowEstimator(fill_buffer)(clips, direction="both")
    expected = vp.FlowEstimator(subtract_frames)(clips, direction="both")
    assert torch.stack(found).equal(torch.stack(expected))


def test_any_engine_gets_each_pair_as_uint8():
    clips = make_clips(2, 3, 6, 9)
    estimate = vp.FlowEstimator(subtract_frames, value_range=(-1, 1))
    earlier, later = clips[:, :-1].float(), clips[:, 1:].float()
    forward, backward = estimate(clips / 127.5 - 1, direction="both")
    assert forward.equal(earlier[:, :, :2] - 2 * later[:, :, 1:])
    assert backward.equal(later[:, :, :2] - 2 * earlier[:, :, 1:])
    assert estimate(clips[:, :-1], clips[:, 1:], direction="backward").equal(backward)
    assert estimate(clips[0, :, :1]).equal((earlier - 2 * later)[0, :, [0, 0]])
    assert pickle.loads(pickle.dumps(estimate))(clips / 127.5 - 1).equal(forward)
    assert estimate(clips[:, :1]).shape == (2, 0, 2, 6, 9)
    assert estimate(clips[:0], clips[:0]).shape == (0, 3, 2, 6, 9)


def test_it_fits_into_a_module_and_its_loss(options):
    states = torch.get_rng_state(), random.getstate()
    module = nn.Module()
    module.estimate = vp.FlowEstimator("raft_small", **options)
    clips = (make_clips(1, 2, 16, 24) / 255).requires_grad_()
    before = clips.detach().clone()
    with torch.inference_mode():
        flow = module.estimate(clips)
    assert not (flow.is_inference() or flow.requires_grad or module.state_dict())
    (vp.warp(clips[:, 1:], flow) * flow[:, :, :1]).sum().backward()
    with pytest.raises(AttributeError, match="Leave this call out"):
        module.estimate.requires_grad_(False)
    assert clips.grad.any() and clips.equal(before)
    assert torch.get_rng_state().equal(states[0]) and random.getstate() == states[1]


@pytest.mark.slow
def test_loading_other_networks_draws_no_random_numbers():
    state = torch.get_rng_state()
    vp.Predictor("motion")
    flows.create("raft_small", untrained=True)
    assert torch.get_rng_state().equal(state)


@pytest.mark.slow
def test_copies_and_compiled_callers_give_the_same_flow(options):
    clips = make_clips(1, 3, 16, 24)
    estimate = vp.FlowEstimator("raft_small", **options)
    expected = estimate(clips)
    compiled = torch.compile(lambda clips: estimate(clips) * 1, backend="eager")
    for other in (copy.deepcopy(estimate), pickle.loads(pickle.dumps(estimate)), compiled):
        assert other(clips).equal(expected)


@pytest.mark.slow
def test_copies_keep_the_weights_that_were_given(options, tmp_path, monkeypatch):
    clips = make_clips(1, 2, 16, 24)
    state = copy.deepcopy(options["weights"])
    torch.save(state, tmp_path / "last.pth")
    monkeypatch.chdir(tmp_path)
    of_state = vp.FlowEstimator("raft_small", weights=state, updates=2)
    of_file = vp.FlowEstimator("raft_small", weights="last.pth", updates=2)
    expected = of_state(clips)
    for tensor in state.values():
        tensor.mul_(2)
    monkeypatch.chdir(tmp_path.parent)
    for estimate in (of_state, of_file):
        assert copy.deepcopy(estimate)(clips).equal(expected)
    saved = pickle.dumps(of_file)
    (tmp_path / "last.pth").unlink()
    assert copy.deepcopy(pickle.loads(saved))(clips).equal(expected)


@pytest.mark.slow
@pytest.mark.parametrize("size", [(16, 24), (520, 600)])  # correlation in full, and on demand
def test_the_default_device_and_dtype_do_not_change_the_flow(options, size, tmp_path):
    clips = make_clips(1, 2, *size)
    torch.save(options["weights"], tmp_path / "raft.pth")
    settings = {**options, "weights": tmp_path / "raft.pth", "batch": 1}
    torch.set_default_dtype(torch.bfloat16)
    try:
        with torch.device("meta"):
            found = vp.FlowEstimator("raft_small", **settings)(clips)
    finally:
        torch.set_default_dtype(torch.float32)
    assert found.equal(vp.FlowEstimator("raft_small", **settings)(clips))


@pytest.mark.slow
def test_each_frame_is_encoded_once_and_a_failed_batch_is_split(options, monkeypatch):
    clips = make_clips(3, 3, 16, 24)
    estimate = vp.FlowEstimator("raft_small", **options, batch=4)
    encoded, batches = [], []
    run_encoder, compute_flow = stream._run_encoder, stream.StreamingRaft.compute_flow
    monkeypatch.setattr(stream, "_run_encoder", lambda *a: encoded.append(1) or run_encoder(*a))
    expected, _ = estimate(clips, direction="both")
    assert len(encoded) == 2 * 9, "features and context"

    def fail_once(self, sources, *rest):
        batches.append(len(sources))
        if len(batches) == 2:
            raise torch.OutOfMemoryError
        return compute_flow(self, sources, *rest)

    monkeypatch.setattr(stream.StreamingRaft, "compute_flow", fail_once)
    assert_same_flow(estimate(clips), expected)
    assert batches == [4, 2, 2]


@pytest.mark.slow
def test_raft_follows_the_frames_unless_it_has_a_device(options, monkeypatch):
    used = []

    def note_device(self, clips, size, direction, prepare):
        used.append(self.device)
        return [torch.zeros(2, *size)]

    monkeypatch.setattr(Raft, "clip_tensors", note_device)
    monkeypatch.setattr("vsodpipe.runtime.devices.resolve_device", str)
    clip = make_clips(1, 2, 16, 24)[0]
    for more in ({}, {"device": "cpu"}):
        estimate = vp.FlowEstimator("raft_small", **options, **more)
        estimate(clip)
        assert estimate(clip.to("meta")).is_meta
    assert used == ["cpu", "meta", "cpu", "cpu"]
    engine = flows.create("raft_small", **options, max_side=64)
    for moved in (estimate, vp.FlowEstimator(engine)):
        used.clear()
        assert moved.to(torch.device("meta")).eval() is moved and not moved(clip).is_meta
        copy.copy(moved)(clip)
        moved.cpu()(clip.to("meta"))
        with fake_gpu.computing():
            moved.cuda(0)(clip)
        assert used == ["meta", "meta", "cpu", "cuda:0"]
    assert engine.engine.device == "cpu"


def test_to_takes_only_a_device_of_this_machine():
    estimate = vp.FlowEstimator(subtract_frames)
    assert estimate.cpu().eval() is estimate
    with pytest.raises(UsageError, match="precision="):
        estimate.to(torch.float16)
    with pytest.raises(UsageError, match="cuda:99|has no CUDA"):
        estimate.cuda(99)


@pytest.mark.slow
def test_a_gpu_takes_all_small_pairs_at_once(options, monkeypatch):
    first, second = make_clips(7, 2, 16, 24).unbind(1)
    estimate = vp.FlowEstimator("raft_small", **options)
    expected = estimate(first, second)
    monkeypatch.setattr(transfer, "_PREPARED_VALUES", first[:3].numel())
    batches = []
    run = stream._run_encoder
    monkeypatch.setattr(stream, "_run_encoder", lambda *a: batches.append(len(a[1])) or run(*a))
    with fake_gpu.computing():
        assert_same_flow(estimate.cuda()(first, second / 255), expected)
    assert batches == [14, 7]


def test_arrays_give_arrays_with_their_channels_last():
    bgr = np.stack(made_clip(0, 3, 6, 9))
    bgr.flags.writeable = False
    clip = bgr[..., ::-1]
    estimate = vp.FlowEstimator(subtract_frames)
    flow = estimate(clip[0], clip[1] / 255)
    assert flow.dtype == np.float32 and flow.flags.c_contiguous
    assert np.array_equal(flow, subtract_frames(clip[0], clip[1]))
    _, backward = estimate(clip, direction="both")
    assert np.array_equal(backward, subtract_frames(clip[1:], clip[:-1]))


@pytest.mark.parametrize("engine", slow_except(["dis"], ["dis", "raft_small"]))
def test_a_nan_frame_spoils_only_its_own_pairs(engine, options):
    clip = make_clips(1, 5, 16, 24)[0] / 255
    estimate = vp.FlowEstimator(engine, **({} if engine == "dis" else options))
    spoilt = clip.clone()
    spoilt[2] = torch.nan
    flow = estimate(spoilt)
    assert flow[1:3].isnan().all() and flow[0::3].equal(estimate(clip)[0::3])


def test_frames_that_need_a_gradient_are_refused():
    estimate = vp.FlowEstimator(subtract_frames)
    generated = FRAMES.clone().requires_grad_()
    with torch.no_grad():
        estimate(generated)
    with pytest.raises(UsageError, match=r"detach\(\).*vsodpipe.raft.*weights="):
        estimate(FRAMES, generated)
    assert estimate(FRAMES, generated.detach()).equal(estimate(FRAMES, FRAMES))


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"weights": Raft_Large_Weights.C_T_V1}, "C_T_V1"),
        ({"weights": "Raft_Large_Weights.C_T_V2"}, "C_T_V2"),
        ({"weights": "DEFAULT"}, Raft_Large_Weights.DEFAULT.name),
        ({"pretrained": True}, "C_T_SKHT_V2"),
        ({"weights": Raft_Small_Weights.C_T_V2}, "needs the engine raft_small"),
    ],
)
def test_weights_are_named_as_in_torchvision(arguments, expected, monkeypatch):
    def report_download(record):
        raise WeightsError(record.name)

    monkeypatch.setattr(weights, "download_pretrained", report_download)
    with pytest.raises(WeightsError, match=rf"{expected}\.?$"):
        vp.FlowEstimator(**arguments)


def test_no_advice_leads_to_random_weights():
    with pytest.raises(UsageError, match="weights") as caught:
        flows.create("raft_large", pretrained=True)
    assert "untrained" not in str(caught.value)


FRAMES = torch.linspace(0, 1, 2 * 3 * 4 * 5).view(2, 3, 4, 5)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((FRAMES, FRAMES * 2 - 1), r"got -1 to 1\. .*value_range=\(-1, 1\)"),
        ((FRAMES * 255,), r"value_range=\(0, 255\)"),
        (((FRAMES - 0.45) / 0.22,), "mean and std"),
        ((FRAMES * torch.nan,), "NaN"),
        ((FRAMES.long(),), r"clips.byte\(\)"),
        ((FRAMES[0],), r"estimate\(first, second\)"),
        ((FRAMES, FRAMES[0]), "expand_as"),
        ((FRAMES.movedim(1, -1),), r"clips.movedim\(-1, -3\)"),
        ((FRAMES.transpose(0, 1),), r"clips.transpose\(-4, -3\)"),
        ((FRAMES.numpy(), FRAMES), r"np.moveaxis\(first, -3, -1\)"),
        ((FRAMES.movedim(1, -1).numpy(), FRAMES), "two tensors or two arrays"),
        ((np.zeros((2, 4, 5, 3), int),), r"clips.astype\(np.uint8\)"),
        ((list(FRAMES.numpy()),), "np.stack"),
        ((list(FRAMES),), "torch.stack"),
        ((FRAMES, "both"), "direction='both'"),
    ],
)
def test_wrong_frames_are_told_what_works(arguments, message):
    estimate = vp.FlowEstimator(subtract_frames)
    for _ in range(2):
        with pytest.raises(UsageError, match=message):
            estimate(*arguments)


def test_the_range_is_checked_once():
    estimate = vp.FlowEstimator(subtract_frames, value_range=(0, 255))
    with pytest.raises(UsageError, match=r"value_range=\(0, 1\)"):
        estimate(FRAMES)
    estimate(FRAMES.round())  # the first levels of a fade
    assert estimate(FRAMES + 1000).eq(-255).all()
    with pytest.raises(UsageError, match="value_range: expected"):
        vp.FlowEstimator("dis", value_range=(1, 0))


def test_optical_flow_names_the_estimator_for_batches():
    for arguments in ((FRAMES, FRAMES), ([FRAMES, FRAMES],), (FRAMES[None],)):
        with pytest.raises(UsageError, match="vp.FlowEstimator"):
            vp.optical_flow(*arguments, engine="dis")
    with pytest.raises(UsageError, match=r"list\(clip\)"):
        vp.optical_flow(FRAMES[:, 0], "dis")
    with pytest.raises(UsageError, match="the engine's name and options"):
        vp.optical_flow(FRAMES, vp.FlowEstimator(subtract_frames))


def test_uint8_and_floats_of_any_range_make_a_pair():
    first, second = make_clips(1, 2, 16, 24).unbind(1)
    estimate = vp.FlowEstimator(subtract_frames, value_range=(-1, 1))
    estimate.to("cpu", dtype=torch.float32, non_blocking=True)
    assert estimate(first, second / 127.5 - 1).equal(estimate(first, second))
