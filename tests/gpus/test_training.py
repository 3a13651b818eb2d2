"""The networks of the papers train on a GPU, in every precision, and runs change their device."""

import json
import math
import os
import signal
from itertools import count
from pathlib import Path
from unittest import mock

import pytest
import torch

from gpus.calls import GPU, run_command
from gpus.project import MANIFEST, assert_same_arrays, fit_network, read_weights
from vsodpipe import models
from vsodpipe.train.state import TrainState

pytestmark = pytest.mark.cuda

NETWORKS = ("dbsnet", "dpa", "ianet", "smcf", "a2s", "cornet", "midnet")
"""Those of the five papers; the last three make up A2S-v2."""
WITHOUT_BF16 = 75
"""The compute capability of a Tesla T4."""


def read_losses(run):
    rows = map(json.loads, Path(run, "events.jsonl").read_text().splitlines())
    return [row["loss"] for row in rows if "loss" in row]


def train_briefly(network, device, precision, steps):
    """Return the loss, the gradients, the loss scale and the change of the weights of each step."""
    observed = {"gradients": [], "scales": [], "changes": []}
    update_weights = TrainState.optimizer_step

    def observe_step(state):
        weights = [weight for weight in state.network.parameters() if weight.grad is not None]
        assert {weight.device for weight in weights} == {torch.device(device)}
        observed["gradients"].append(torch.cat([weight.grad.flatten() for weight in weights]).cpu())
        observed["scales"].append(state.scaler.get_scale())
        before = torch.cat([weight.detach().flatten() for weight in weights])
        update_weights(state)
        after = torch.cat([weight.detach().flatten() for weight in weights])
        observed["changes"].append(float((after - before).abs().max()))

    run = f"{network}_on_{device[:3]}"
    words = ["--manifest", MANIFEST, "--run", run, "--stage", "debug", "--device", device]
    for setting in (f"precision={precision}", f"steps_per_epoch={steps}", "data.size=[64,64]"):
        words += ["--set", setting]
    with mock.patch.object(TrainState, "optimizer_step", observe_step):
        run_command("train", network, *words)
    return observed | {"losses": read_losses(run)}


def assert_has_trained(observed, steps):
    assert len(observed["losses"]) == steps and all(map(math.isfinite, observed["losses"]))
    assert observed["gradients"][0].isfinite().all() and 0 < observed["changes"][0] < math.inf


@pytest.mark.parametrize("network", NETWORKS)
def test_a_network_trains_in_the_precision_of_its_recipe(gpus, network):
    precision = models.stages(network)[models.load(network).CHAIN[-1]].precision
    observed = gpus.call(train_briefly, network, GPU, precision, 2, given=GPU)
    assert_has_trained(observed, 2)
    assert f"{GPU}, {'bf16' if network == 'dbsnet' else 'tf32'}" in gpus.printed
    assert set(observed["scales"]) == {1}


@pytest.mark.parametrize("network", NETWORKS)
def test_loss_and_gradients_in_fp32_are_those_of_the_cpu(gpus, network):
    expected = gpus.call(train_briefly, network, "cpu", "fp32", 1, given="cpu")
    found = gpus.call(train_briefly, network, GPU, "fp32", 1, given=GPU)
    assert found["losses"] == pytest.approx(expected["losses"], rel=1e-4)
    error = (found["gradients"][0] - expected["gradients"][0]).norm()
    assert error < 1e-2 * expected["gradients"][0].norm()


def test_a_card_without_bf16_trains_with_loss_scaling(simulator):
    arguments = ("ianet", "cuda:1", "auto", 2)
    observed = simulator.call(train_briefly, *arguments, given="cuda:1", capability=WITHOUT_BF16)
    assert_has_trained(observed, 2)
    assert "cuda:1, fp16" in simulator.printed and "continuing in fp32" not in simulator.printed
    assert min(observed["scales"]) > 1


def train_until_signal(device, precision, steps):
    """Start or resume a run, which gets SIGTERM in the last of so many steps."""
    numbers = count(1)
    update_weights = TrainState.optimizer_step

    def count_step(state):
        update_weights(state)
        if next(numbers) == steps:
            os.kill(os.getpid(), signal.SIGTERM)

    with (
        mock.patch.object(TrainState, "optimizer_step", count_step),
        pytest.raises(KeyboardInterrupt),
    ):
        fit_network("Net", "moved", device, precision=precision)
    return len(read_losses("moved"))


def finish_training(device, precision):
    fit_network("Net", "moved", device, precision=precision)
    return read_losses("moved"), read_weights("Net", "moved")


@pytest.mark.parametrize(
    ("precision", "capability", "tolerance"), [("fp32", 86, 1e-4), ("auto", WITHOUT_BF16, 1e-2)]
)
def test_a_run_resumes_on_the_cpu_and_back(gpus, tmp_path, precision, capability, tolerance):
    """A real card keeps its own capability."""
    on_gpu = {"given": GPU, "capability": capability}
    assert gpus.call(train_until_signal, GPU, precision, 2, **on_gpu) == 2
    assert gpus.call(train_until_signal, "cpu", precision, 2, given="cpu") == 4
    losses, weights = gpus.call(finish_training, GPU, precision, **on_gpu)
    assert losses == pytest.approx(read_losses(tmp_path / "run"), abs=tolerance)
    assert_same_arrays(weights, gpus.call(read_weights, "Net", "run", given="cpu"), tolerance)


@pytest.mark.parametrize("precision", ["fp16", "tf32"])
def test_a_run_resumes_on_a_device_without_its_precision(gpus, precision):
    gpus.call(train_until_signal, GPU, precision, 2, given=GPU)
    assert gpus.call(train_until_signal, "cpu", precision, 2, given="cpu") == 4
    assert f"cpu has no {precision}, so the run continues in fp32" in gpus.printed
    assert "cpu, fp32" in gpus.printed
    losses, _ = gpus.call(finish_training, GPU, precision, given=GPU)
    assert len(losses) == 6 and f"{GPU}, {precision}" in gpus.printed


def list_scales_around_a_resume():
    scales = []
    update_weights = TrainState.optimizer_step

    def observe_step(state):
        scales.append(state.scaler.get_scale())
        update_weights(state)
        state.scaler.update(new_scale=8.0)

    with mock.patch.object(TrainState, "optimizer_step", observe_step):
        train_until_signal("cuda:1", "auto", 1)
        train_until_signal("cuda:1", "auto", 1)
    return scales


def test_a_resumed_run_keeps_its_loss_scale(simulator):
    first, second = simulator.call(
        list_scales_around_a_resume, given="cuda:1", capability=WITHOUT_BF16
    )
    assert first != second == 8
