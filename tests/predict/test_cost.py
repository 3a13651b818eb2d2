"""The memory that a network keeps from RAFT, and the time that counts as the network's."""

import math
from types import SimpleNamespace
from unittest import mock

import numpy as np
import pytest
import torch
from torch import nn

import vsodpipe as vp
from helpers import fake_gpu
from vsodpipe.flows.engines.raft import memory
from vsodpipe.predict.flow import settings
from vsodpipe.predict.inference import frame_predictor
from vsodpipe.runtime import devices

SIZE = (20, 30)


class Wide(nn.Module):
    """Holds 107 channels at its peak, with inputs and result."""

    calls = 0

    def forward(self, img, flow):
        self.calls += 1
        return img.new_zeros(len(img), 100, *SIZE).sum(1, keepdim=True)


@pytest.mark.parametrize(("free", "left"), [(10, 9), (1.5, 0.75)])
def test_raft_gets_the_memory_that_the_network_leaves(monkeypatch, free, left):
    needed = 5 * 107 * math.prod(SIZE) * 4 * frame_predictor.MEMORY_MARGIN
    monkeypatch.setattr(memory, "get_memory_budget", lambda *_: free * needed)
    monkeypatch.setattr(settings, "create_engine", lambda name, options, device: (options, None))
    predictor = vp.Predictor(Wide(), size=SIZE, batch_size=5, device="cpu")
    random_state = torch.get_rng_state()
    assert predictor.engine["memory"] * memory.GIB == pytest.approx(left * needed)
    assert predictor.network.calls == 0 and torch.equal(torch.get_rng_state(), random_state)


def test_a_failed_trial_leaves_the_memory_unknown(monkeypatch):
    predictor = vp.Predictor(Wide(), size=SIZE, device="cpu")
    monkeypatch.setattr(Wide, "forward", lambda self, img, flow: 1 / 0)
    assert predictor.measure_memory() == math.inf


def test_frames_per_second_leave_out_the_copies(monkeypatch):
    spent = []

    class Timed(nn.Module):
        def forward(self, img):
            spent.append(0.25)
            return img[:, :1]

    monkeypatch.setattr(devices, "time", SimpleNamespace(perf_counter=lambda: sum(spent)))
    monkeypatch.setattr(frame_predictor, "copy_to_device", lambda x, _: spent.append(7) or x)
    predictor = vp.Predictor(Timed(), size=SIZE, batch_size=3, device="cpu")
    list(predictor([np.zeros((*SIZE, 3), np.uint8)] * 6))
    assert predictor.cost()["frames_per_second"] == 12


def test_a_stopwatch_counts_only_what_its_call_queues_on_a_gpu(monkeypatch):
    queued = [7]
    finished = []
    monkeypatch.setattr(devices, "time", SimpleNamespace(perf_counter=lambda: sum(finished)))
    monkeypatch.setattr(torch.xpu, "synchronize", lambda _: finished.append(queued.pop()))
    stopwatch = devices.Stopwatch("xpu:1")
    stopwatch.wrap(queued.append)(2)
    assert stopwatch.seconds == 2


def test_a_stopwatch_does_not_stop_an_nvidia_gpu(monkeypatch):
    queued = [7]
    monkeypatch.setattr(fake_gpu, "time", SimpleNamespace(perf_counter=lambda: sum(queued)))
    with fake_gpu.computing(), mock.patch.object(torch.cuda, "synchronize", None):
        stopwatch = devices.Stopwatch("cuda:1")
        for seconds in (2, 3):
            stopwatch.wrap(queued.append)(seconds)
            queued.append(11)
        assert stopwatch.seconds == 5
