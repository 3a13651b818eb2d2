"""Clips that go on from the one before: in threads, in slow motion, and after an interruption."""

import threading
from dataclasses import replace

import numpy as np
import pytest
import torch

import vsodpipe as vp
from helpers import backbone
from vsodpipe.io import images
from vsodpipe.models.networks import objects
from vsodpipe.predict.flow import live
from vsodpipe.predict.inference import batches, frame_predictor, tracking_state, video_pass
from vsodpipe.predict.inference.frame_pass import NetworkTask
from vsodpipe.predict.inference.tracking_state import StateRelay
from vsodpipe.predict.inputs import video_source
from vsodpipe.runtime.progress import Reporter


@pytest.fixture(autouse=True)
def counting(monkeypatch):
    """Let `objects` count the frames before each one; its maps are that number over 255."""

    def clip(self, img, flow, before, after):
        count, shared = before.result(10) if before else (0, img[0])
        assert shared.equal(img[0])
        after.set_result((count + len(img) - 1, img[-1].clone()))
        levels = (count + torch.arange(len(img))) / 255
        return levels.logit(1e-6).view(-1, 1, 1, 1)

    backbone.use(monkeypatch)
    monkeypatch.setattr(objects.Objects, "_clip", clip)
    monkeypatch.setattr(objects, "FIXED_CAMERA", False)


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


@pytest.mark.parametrize("threads", [1, 3])
@pytest.mark.parametrize("gap", [1, 2, 6])
@pytest.mark.parametrize("count", [13, 28])
def test_each_clip_goes_on_from_the_last(count, gap, threads, monkeypatch, tmp_path):
    def fitted(flow, *_):
        return replace(flow, options=replace(flow.options, gap=gap))

    monkeypatch.setattr(live.LiveFlow, "adapt_gap", fitted)
    monkeypatch.setattr(
        frame_predictor.FramePredictor, "_count_parallel_batches", lambda self: threads
    )
    monkeypatch.setattr(torch, "get_num_threads", lambda: threads)
    assert counts(count, tmp_path) == {n: n // gap for n in range(count)}
    rest = counts(count, tmp_path, finished=count - 1)
    assert rest == {n: n // gap for n in range(min(rest), count)}
    assert count < 28 or min(rest) >= 12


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

    def clip(self, img, flow, before, after):
        shapes.append((img.shape[-2:], flow.shape[-2:]))
        after.set_result([])
        return img[:, :1]

    monkeypatch.setattr(objects.Objects, "_clip", clip)
    monkeypatch.setattr(objects, "ANY_FLOW_SIZE", any_size)
    list(vp.Predictor("objects", size=(64, 96), max_side=48)(frames(3)))
    assert shapes == [((64, 96), expected)]


def test_a_batch_of_clips_gets_a_warning(capsys):
    assert vp.Predictor("objects", batch_size=3).batch == 1
    assert "one clip after the other, not 3 at once" in capsys.readouterr().err


def test_only_the_latest_handovers_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(tracking_state, "KEPT_FRAMES", 6)
    monkeypatch.setattr(objects, "AT_ONCE", 1)
    counts(30, tmp_path)
    assert {file.name for file in tmp_path.iterdir()} == {"24.pt", "30.pt"}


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


def test_predict_continues_and_leaves_only_maps(vsodpipe, tmp_path, monkeypatch):
    (tmp_path / "film").mkdir()
    for number, frame in enumerate(frames(70)):
        (tmp_path / f"film/{number:05d}.png").write_bytes(images.encode_png(frame))
    monkeypatch.setattr(batches, "choose_input_size", lambda data, native: native)
    call, real = (
        ("predict", "film", "--checkpoint", "objects"),
        frame_predictor.FramePredictor.finished,
    )
    with monkeypatch.context() as patch:
        patch.setattr(
            frame_predictor.FramePredictor,
            "finished",
            lambda *args: real(*args) if args[3] < 50 else 1 / 0,
        )
        assert vsodpipe(*call)[0] == 1
    code, _, err = vsodpipe(*call)
    assert code == 0 and "continuing at frame 32" in err
    maps = sorted((tmp_path / "film_maps").glob("*.png"))
    assert [images.read_map(file).max() for file in maps] == list(range(70))
    assert not any(path.is_dir() for path in (tmp_path / "film_maps").iterdir())
