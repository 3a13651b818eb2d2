"""Clips that go on from the one before: in threads, in slow motion, and after an interruption."""

import threading
from dataclasses import astuple, replace
from itertools import product
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from torch import nn

import vsodpipe as vp
from helpers import backbone
from helpers.slow import slow_except
from vsodpipe import flows, models
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.io import images
from vsodpipe.models.networks import objects
from vsodpipe.predict.flow import live
from vsodpipe.predict.inference import batches, tracking_state, video_pass
from vsodpipe.predict.inference.frame_pass import NetworkTask
from vsodpipe.predict.inference.frame_predictor import FramePredictor
from vsodpipe.predict.inference.tracking_state import StateRelay
from vsodpipe.predict.inputs import video_source
from vsodpipe.runtime.progress import Reporter


class Count(tuple):
    """A tracking state: the number of a frame, and the frame."""

    def serialise(self):
        return tuple(self)


def count_frames(img, state):
    """Return logits whose saliency is the number of each frame over 255, and the next state."""
    count, shared = state or (0, img[0])
    assert shared.equal(img[0])
    levels = (count + torch.arange(len(img))) / 255
    return levels.logit(1e-6).view(-1, 1, 1, 1), Count((count + len(img) - 1, img[-1].clone()))


class Counter(nn.Module):
    """A `Tracker` that counts the frames."""

    def init_state(self, serialised=()):
        return Count(serialised)

    def detect(self, img, flow, is_continued=False):
        return img

    def track(self, img, state):
        return count_frames(img, state)

    def propagate(self, logits):
        return logits


class CounterWithFutures(nn.Module):
    """The same for a network whose forward takes the futures."""

    def forward(self, img, flow, before=None, after=None):
        logits, state = count_frames(img[0], before.result(10) if before else ())
        after.set_result(state.serialise())
        return logits[None]


@pytest.fixture(autouse=True)
def counting(monkeypatch):
    """Let `objects` be a `Counter`."""
    backbone.use(monkeypatch)
    for name in ("init_state", "detect", "track", "propagate"):
        monkeypatch.setattr(objects.Objects, name, getattr(Counter, name))
    backbone.set_traits(monkeypatch, background_subtraction=False)


def frames(count):
    ground = np.random.default_rng(0).integers(0, 255, (8, 50, 3), np.uint8)
    return [np.roll(ground.repeat(8, 0).repeat(8, 1), 2 * n, 1)[:, :96] for n in range(count)]


def counts(count, folder=None, finished=0):
    network = vp.Predictor("objects", size=(64, 96))
    network.stage = replace(network.stage, data=replace(network.stage.data, predict_frames=6))
    source = video_source.wrap_frames(frames(count))
    task = NetworkTask(network, network.flow, StateRelay(folder))
    maps = video_pass.predict_video(source, [task], Reporter(), finished=finished)
    return {frame.number: round(255 * float(frame.maps[0].mean())) for frame in maps}


@pytest.mark.parametrize(
    ("count", "gap", "threads"), slow_except([(28, 2, 3)], product([13, 28], [1, 2, 6], [1, 3]))
)
def test_each_clip_goes_on_from_the_last(count, gap, threads, monkeypatch, tmp_path):
    def fitted(flow, *_):
        return replace(flow, options=replace(flow.options, gap=gap))

    monkeypatch.setattr(live.LiveFlow, "adapt_gap", fitted)
    monkeypatch.setattr(FramePredictor, "_count_parallel_batches", lambda self: threads)
    monkeypatch.setattr(torch, "get_num_threads", lambda: threads)
    assert counts(count, tmp_path) == {n: n // gap for n in range(count)}
    rest = counts(count, tmp_path, finished=count - 1)
    assert rest == {n: n // gap for n in range(min(rest), count)}
    assert count < 28 or min(rest) >= 12


@pytest.mark.slow
def test_it_continues_before_a_handover_that_is_missing_or_damaged(tmp_path):
    counts(30, tmp_path)
    assert min(counts(30, tmp_path, finished=22)) == 18
    (tmp_path / "18.pt").write_bytes(b"")
    (tmp_path / "12.pt").unlink()
    assert counts(30, tmp_path, finished=22) == {n: n for n in range(6, 30)}
    assert counts(30, None, finished=22) == {n: n for n in range(30)}


@pytest.mark.parametrize(("any_size", "expected"), [(True, (32, 48)), (False, (64, 96))])
def test_small_flow_is_only_enlarged_for_networks_that_need_it(any_size, expected, monkeypatch):
    shapes = []

    def detect(self, img, flow, is_continued):
        shapes.append((img.shape[-2:], flow.shape[-2:]))
        return img

    monkeypatch.setattr(objects.Objects, "detect", detect)
    backbone.set_traits(monkeypatch, any_flow_size=any_size)
    list(vp.Predictor("objects", size=(64, 96), max_side=48)(frames(3)))
    assert shapes == [((64, 96), expected)]


@pytest.mark.parametrize("kind", [Counter, CounterWithFutures])
def test_a_network_of_the_user_can_track(kind, monkeypatch):
    stage = objects.STAGES[0]
    data = replace(stage.data, predict_frames=6, size=(64, 96))
    stage = replace(stage, data=data)
    module = SimpleNamespace(SAMPLING="clip", FOLLOWS=True, ANY_LENGTH=True)
    monkeypatch.setattr(models, "_registered", {"counter": module})
    predictor = FramePredictor("counter", kind(), stage, "cpu", 0, None, threading.Event(), print)
    flow = live.LiveFlow(flows.create("dis"), FlowOptions(formats=("raw",), tail="zero"))
    source = video_source.wrap_frames(frames(13))
    predicted = video_pass.predict_video(source, [NetworkTask(predictor, flow)], Reporter())
    assert [round(255 * float(frame.maps[0].mean())) for frame in predicted] == list(range(13))


def test_single_constants_set_the_inference_traits(monkeypatch):
    constants = dict.fromkeys(("FIXED_CAMERA", "ANY_LENGTH", "ANY_FLOW_SIZE", "FOLLOWS"), True)
    modules = {
        "all": SimpleNamespace(AT_ONCE=3, **constants),
        "none": SimpleNamespace(),
        "wrong": SimpleNamespace(INFERENCE_TRAITS={"tracking": True}),
    }
    monkeypatch.setattr(models, "_registered", modules)
    assert astuple(models.get_inference_traits("all")) == (3, True, True, True, True)
    assert astuple(models.get_inference_traits("none")) == (1, False, False, False, False)
    with pytest.raises(vp.VsodpipeError, match="Set it to a vsodpipe.models.InferenceTraits"):
        models.get_inference_traits("wrong")


def test_a_batch_of_clips_gets_a_warning(capsys):
    assert vp.Predictor("objects", batch_size=3).batch == 1
    assert "one clip after the other, not 3 at once" in capsys.readouterr().err


def test_only_the_latest_handovers_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(tracking_state, "KEPT_FRAMES", 6)
    backbone.set_traits(monkeypatch, parallel_clips=1)
    counts(18, tmp_path)
    assert {file.name for file in tmp_path.iterdir()} == {"12.pt", "18.pt"}


def test_a_clip_that_fails_does_not_keep_the_next_one_waiting():
    handovers, errors = StateRelay(), []

    def second():
        with handovers.exchange(range(6, 12)) as (before, after):
            errors.append(before.exception(10))

    thread = threading.Thread(target=second)
    thread.start()
    with pytest.raises(ZeroDivisionError), handovers.exchange(range(6)):
        raise ZeroDivisionError
    thread.join()
    assert isinstance(errors[0], ZeroDivisionError)


@pytest.mark.slow
def test_predict_continues_and_leaves_only_maps(vsodpipe, tmp_path, monkeypatch):
    (tmp_path / "film").mkdir()
    for number, frame in enumerate(frames(70)):
        (tmp_path / f"film/{number:05d}.png").write_bytes(images.encode_png(frame))
    monkeypatch.setattr(batches, "choose_input_size", lambda data, native: native)
    call, real = (
        ("predict", "film", "--checkpoint", "objects"),
        FramePredictor.finished,
    )
    with monkeypatch.context() as patch:
        patch.setattr(
            FramePredictor,
            "finished",
            lambda *args: real(*args) if args[3] < 50 else 1 / 0,
        )
        assert vsodpipe(*call)[0] == 1
    code, _, err = vsodpipe(*call)
    assert code == 0 and "continuing at frame 32" in err
    maps = sorted((tmp_path / "film_maps").glob("*.png"))
    assert [images.read_map(file).max() for file in maps] == list(range(70))
    assert not any(path.is_dir() for path in (tmp_path / "film_maps").iterdir())
