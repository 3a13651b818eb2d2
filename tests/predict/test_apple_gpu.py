"""Inference on a simulated GPU with data and with the limits of Apple's: the maps of the CPU."""

import threading
from dataclasses import replace

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from torch import nn

import vsodpipe as vp
from helpers import backbone
from helpers.batches import make_debug_batch
from helpers.fake_gpu import APPLE, apple
from vsodpipe import models, synthetic
from vsodpipe.errors import VsodpipeError
from vsodpipe.models.networks import _dinov2, _pooling
from vsodpipe.models.networks._objects import motion_prior, sam2


@pytest.fixture(autouse=True)
def forget_simulated_networks():
    caches = (motion_prior.load_motion_network, _dinov2.load_backbone, sam2.load_pretrained)
    yield
    for cached in caches:
        cached.cache_clear()


def maps(network, device, count=7, **options):
    frames = list(synthetic.make_clip(1, count, size=(80, 112)).img)
    predictor = vp.Predictor(network, device=device, size=(64, 96), **options)
    predictor.stage = replace(predictor.stage, data=replace(predictor.stage.data, predict_frames=4))
    return np.stack(list(predictor(frames)))


def test_the_simulation_has_the_limits_of_the_device():
    with apple():
        x = torch.ones(1, 1, 5, 5, device="mps")
        assert (x + 1).device == APPLE and x.cpu().device.type == "cpu"
        for fault in (
            lambda: x + torch.ones(5),
            lambda: F.adaptive_avg_pool2d(x, 2),
            lambda: F.adaptive_max_pool2d(x, 2),
            x.numpy,
            x.double,
        ):
            with pytest.raises((RuntimeError, TypeError)):
                fault()


@pytest.mark.slow
@pytest.mark.parametrize("network", ["objects", "motion"])
def test_the_networks_that_come_with_vsodpipe(network, monkeypatch):
    backbone.use(monkeypatch)
    expected = maps(network, "cpu")
    with apple():
        simulated = maps(network, "mps")
    assert np.ptp(expected) > 0.5
    assert np.abs(simulated - expected).mean() < 1e-3


@pytest.mark.slow
def test_objects_with_its_downloads():
    backbone.download()
    expected = maps("objects", "cpu", 3)
    with apple():
        assert np.abs(maps("objects", "mps", 3) - expected).mean() < 1e-3


@pytest.mark.slow
def test_flow_is_computed_in_the_thread_of_the_network():
    threads = set()

    def engine(first, second):
        threads.add(threading.current_thread())
        return np.ones((*first.shape[:2], 2), np.float32)

    with apple():
        maps("motion", "mps", engine=engine)
    assert threads == {threading.current_thread()}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["smcf", "midnet"])
def test_networks_with_adaptive_pooling(name):
    stage = models.stages(name)["debug"]
    network = models.load(name).build(stage.network).eval()
    sample = make_debug_batch(stage, models.load(name).SAMPLING)
    inputs = [torch.rand(sample[key].shape) for key in stage.data.inputs]
    with torch.no_grad():
        expected = network(*inputs)["saliency"]
        with apple():
            logits = network.to(APPLE)(*(x.to(APPLE) for x in inputs))["saliency"].cpu()
    torch.testing.assert_close(logits, expected, atol=1e-4, rtol=1e-3)


@pytest.mark.parametrize("size", [1, 3, 6, (18, 32), (7, 4)])
def test_pooling_equals_that_of_torch(size):
    x = torch.rand(2, 3, 11, 40)
    with apple():
        mean = _pooling.adaptive_avg_pool(x.to(APPLE), size).cpu()
        peak = _pooling.adaptive_max_pool(x.to(APPLE), size).cpu()
    torch.testing.assert_close(mean, F.adaptive_avg_pool2d(x, size))
    assert peak.equal(F.adaptive_max_pool2d(x, size))


class Hungry(nn.Module):
    """Fails for more than `most` frames at once."""

    most = 2
    message = "MPS backend out of memory (MPS allocated: 9.00 GB)"

    def forward(self, img):
        if len(img) > self.most:
            raise RuntimeError(self.message)
        return img[:, :1]


def test_a_plain_runtime_error_for_memory_halves_the_batch(capsys):
    frames = np.zeros((8, 16, 16, 3), np.uint8)
    network = Hungry()
    assert len(list(vp.Predictor(network, size=(16, 16), batch_size=8)(frames))) == 8
    assert "out of memory; continuing with batch size 2" in capsys.readouterr().err
    network.most = 0
    with pytest.raises(VsodpipeError, match="not enough memory"):
        list(vp.Predictor(network, size=(16, 16))(frames))
    network.message = "shapes cannot be multiplied"
    with pytest.raises(RuntimeError, match="shapes"):
        list(vp.Predictor(network, size=(16, 16))(frames))
