"""Every network on a simulated GPU without data: one device, and no waiting for the GPU."""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import (
    DataDependentOutputException,
    DynamicOutputShapeException,
    FakeTensorMode,
)
from torchvision.transforms.functional import normalize

from helpers.batches import get_debug_stage, make_debug_batch
from helpers.fake_gpu import GPU, Waits, place, present, watched
from vsodpipe import models
from vsodpipe.models import contract, recipe
from vsodpipe.models.networks import _dinov2, a2s
from vsodpipe.models.networks._objects import training_cache
from vsodpipe.models.networks._objects.mask_corruption import EncodedImage, Example
from vsodpipe.models.recipe import Stage
from vsodpipe.stream.transforms import clip_tensors as transforms
from vsodpipe.train import epoch_loop, step
from vsodpipe.train import state as train_state
from vsodpipe.train.a2s.relabel import RefinedLabels
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.settings import Job, Position
from vsodpipe.train.state import TrainState


def host_batch(stage: Stage, sampling: models.Sampling) -> dict[str, Any]:
    """Return a batch like those of the loader for a GPU: uint8 in host memory."""
    batch: dict[str, Any] = {}
    for key, x in make_debug_batch(stage, sampling).items():
        is_float = key == "flow" and stage.data.flow == "vectors"
        dtype = x.dtype if key == "valid" or is_float else torch.uint8
        batch[key] = torch.empty(x.shape, dtype=dtype)
    count = len(batch["valid"])
    return {**batch, "key": [("D", "v", "0")] * count, "flipped": torch.zeros(count)}


@pytest.fixture(autouse=True)
def no_fake_constants() -> Any:
    """Cached tensors must be neither simulated here nor real before."""
    transforms._compute_scale_and_shift.cache_clear()
    yield
    transforms._compute_scale_and_shift.cache_clear()


# `objects` chooses parts of photographs by their masks, which takes one wait a step
@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in models.names() if name != "objects"])
def test_a_step_has_one_device_and_no_waiting(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """In the precision that such a GPU gets by default. `backward` alone needs a real one."""
    model, stage = models.load(name), get_debug_stage(name)
    stage = replace(stage, scales=stage.scales[:1])
    network = model.build(stage.network)
    monkeypatch.setattr(Tensor, "backward", lambda self: None)
    monkeypatch.setattr(TrainState, "optimizer_step", lambda self: None)  # see below
    job = Job(name, None, (stage,), Path(), "cuda:0", 0)  # type: ignore[arg-type]
    with FakeTensorMode(), present():
        place(network)
        state = train_state.create_state(network, stage, "cuda:0", Distributed())
        batch = host_batch(stage, model.SAMPLING)
        transforms._compute_scale_and_shift(
            stage.data.mean, stage.data.std, 1, GPU
        )  # copied once, then kept
        with watched():
            loss = epoch_loop.train_step(job, state, batch, Position())
        assert loss.device == GPU


def test_a2s_normalises_its_images_without_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(a2s, "loss", lambda _, sample, *__, **___: sample["img"])
    stage = models.stages("a2s")["cpu"]
    img = torch.rand(2, 3, 4, 4)
    expected = normalize(img, _dinov2.MEAN, _dinov2.STD)
    torch.testing.assert_close(a2s.objective(lambda *_: None, {"img": img}, stage, 0), expected)
    with FakeTensorMode(), present():
        sample = {"img": torch.rand(2, 3, 4, 4, device=GPU)}
        with watched():
            assert a2s.objective(lambda *_: None, sample, stage, 0).device == GPU


@pytest.mark.parametrize("options", [{}, {"half": True}])
def test_dinov2_computes_in_half_precision_only_on_request(options, monkeypatch) -> None:
    """SAM needs the exact tokens, also within the mixed precision of a training."""
    is_half = []

    def note_precision(img: Tensor) -> Tensor:
        is_half.append(torch.is_autocast_enabled("cuda"))
        return img

    monkeypatch.setattr(_dinov2, "load_backbone", lambda device: note_precision)
    with FakeTensorMode(), present(), torch.autocast("cuda"):
        _dinov2.extract_tokens(torch.rand(1, 3, 14, 14, device=GPU), **options)
    assert is_half == [bool(options)]


def test_the_cache_of_objects_moves_whole_examples() -> None:
    example = Example(EncodedImage(*torch.zeros(3, 1)), torch.zeros(1))
    ((image, prior),) = training_cache._move_tensors([example], torch.device("meta"))
    assert all(tensor.is_meta for tensor in (image.tokens, image.img, image.gt, prior))


@pytest.mark.slow
@pytest.mark.parametrize("bf16", [True, False])
@pytest.mark.parametrize("kind", ["adamw", "adam", "sgd"])
def test_an_update_does_not_wait(kind: str, bf16: bool) -> None:
    """SGD does with fp16, which GPUs without bf16 use."""
    stage = models.stages("ianet")["debug"]
    changes = [f"optim.kind={kind}", "optim.clip_norm=1", "optim.clip_value=1", "ema=0.9"]
    stage = recipe.override(stage, changes)
    network = nn.Sequential(nn.Conv2d(3, 4, 3), nn.BatchNorm2d(4))
    waits = kind == "sgd" and not bf16
    with FakeTensorMode(), present(bf16):
        place(network)
        state = train_state.create_state(network, stage, "cuda:0", Distributed())
        assert state.scaler.is_enabled() != bf16
        for parameter in network.parameters():
            parameter.grad = torch.empty_like(parameter)
        state.scaler.scale(torch.rand((), device=GPU))
        with watched(), pytest.raises(DataDependentOutputException) if waits else nullcontext():
            state.optimizer_step()


def own_loss(logits: Tensor, gt: Tensor) -> Tensor:
    return (logits - gt).abs().mean()


@pytest.mark.slow
@pytest.mark.parametrize("criterion", [None, own_loss])
def test_the_loss_of_own_networks_does_not_wait(criterion: contract.Loss | None) -> None:
    model, stage = contract.wrap_class(nn.Conv2d, loss=criterion), models.stages("ianet")["debug"]
    with FakeTensorMode(), present():
        batch = host_batch(stage, "frame")
        transforms._compute_scale_and_shift(stage.data.mean, stage.data.std, 1, GPU)
        with watched():
            sample = step.move_to_device(batch, GPU, "ianet", stage.data)
        logits = torch.rand(2, 1, 4, 4, device=GPU)
        with watched():
            assert model.loss(logits, sample).device == GPU  # type: ignore[arg-type]


def test_refined_labels_do_not_wait_within_a_step() -> None:
    labels = RefinedLabels(0)
    sample = {"key": [("D", "v", "0")], "flipped": torch.tensor([True])}
    labels.collect(sample, torch.rand(1, 1, 4, 4))
    labels.commit(Distributed())
    with FakeTensorMode(allow_non_fake_inputs=True), watched():
        there = labels.apply({**sample, "gt": torch.rand(1, 1, 8, 8, device=GPU)})
        labels.collect(there, torch.rand(1, 1, 4, 4, device=GPU))
    assert there["gt"].device == GPU


@pytest.mark.parametrize(
    ("wrong", "error"),
    [
        (lambda x: x + torch.ones(3), RuntimeError),
        (lambda x: x * torch.tensor([1.0, 2.0, 3.0], device=GPU), Waits),
        (lambda x: x[[0, 2]], Waits),
        (lambda x: x.cpu(), Waits),
        (lambda x: x[x > 0], Waits),
        (lambda x: x.index_put_((x > 0,), x.sum()), Waits),
        (lambda x: x[torch.tensor([0, 2])], Waits),
        (lambda x: torch.linalg.solve(x.diag(), x), Waits),
        (lambda x: torch.where(x > 0), DynamicOutputShapeException),
        (lambda x: float(x.sum()), DataDependentOutputException),
        (lambda x: x.double(), TypeError),
    ],
)
def test_these_tests_find_mixed_devices_and_waiting(
    wrong: Callable[[Tensor], Any], error: type[Exception]
) -> None:
    with FakeTensorMode(), watched(), pytest.raises(error):
        wrong(torch.rand(3, device=GPU))


def test_operations_that_do_not_wait() -> None:
    with FakeTensorMode(), watched():
        x = torch.rand(3, device=GPU)
        x[x > 0] = 0
        assert torch.linalg.solve_ex(x.diag(), x).result.device == (x * 2)[:2].device == GPU
