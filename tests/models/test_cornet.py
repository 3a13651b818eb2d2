"""CORNet of A2S-v2, compared with the published code; its loss and recipe."""

from typing import Any

import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from helpers.fill import (
    count_parameters,
    generate_weights,
    get_published_shapes,
    hash_key_table,
    load_reference,
    make_input,
    measure_error,
    scale_tolerance,
)
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.models import checkpoint
from vsodpipe.models.networks import cornet

PARTS = {
    "encoder.": 23_508_032,
    "adapters.0.": 37_056,
    "adapters.1.": 147_648,
    "adapters.2.": 295_104,
    "adapters.3.": 590_016,
    "adapters.4.": 1_179_840,
    "region.": 221_568,
    "local.": 221_568,
    "guide.": 148_032,
    "unused.": 2_049_000,
}


@pytest.fixture(scope="module")
def expected() -> dict[str, NDArray[Any]]:
    return load_reference("cornet")


@pytest.fixture(scope="module")
def published() -> nn.Module:
    built, report = checkpoint.load_published(
        "cornet", generate_weights(get_published_shapes("cornet"))
    )
    assert report.tensors == 368 and report.problems == ()
    return built


@pytest.fixture
def network(published: nn.Module, there: str) -> nn.Module:
    return published.to(there)


def statistics(x: Tensor) -> list[float]:
    y = x.detach().cpu().double()
    return [float(v) for v in (y.mean(), y.std(), y.min(), y.max())]


@pytest.mark.slow
def test_keys_and_sizes_are_the_published_ones(
    network: nn.Module, expected: dict[str, NDArray[Any]]
) -> None:
    assert hash_key_table("cornet") == str(expected["keys_sha256"])
    assert {prefix: count_parameters(network, prefix) for prefix in PARTS} == PARTS
    assert count_parameters(network) == 28_397_864


@pytest.mark.slow
@torch.no_grad()
def test_map_and_features_as_published(
    network: cornet.CORNet, expected: dict[str, NDArray[Any]]
) -> None:
    img = make_input(1, 1, 3, 96, 128)
    maps = network(img)
    assert list(maps) == ["saliency"] and maps["saliency"].shape == (1, 1, 96, 128)
    assert measure_error(maps["saliency"], expected["final"]) < scale_tolerance(1e-4)
    a = [f(x) for f, x in zip(network.adapters, network.encoder.encode(img), strict=True)]
    found = {f"decoder.adapter{level}": x for level, x in enumerate(a)}
    found["decoder.gb_conv"] = network.guide(a[4])
    found["decoder.region[0]"] = network.region(a[2], a[3], a[4])
    found["decoder.local[0]"] = network.local(a[0], a[1], found["decoder.gb_conv"])
    for name, x in found.items():
        assert statistics(x) == pytest.approx(expected[name].tolist(), abs=scale_tolerance(1e-4)), (
            name
        )


@torch.no_grad()
@pytest.mark.parametrize("size", [(40, 72), (33, 65)])
@pytest.mark.usefixtures("there")
def test_output_has_the_size_of_any_input(size: tuple[int, int]) -> None:
    net = models.create("cornet", width=4).eval()
    assert net(torch.rand(2, 3, *size))["saliency"].shape == (2, 1, *size)


@pytest.mark.usefixtures("there")
def test_loss_as_published(expected: dict[str, NDArray[Any]]) -> None:
    logits = torch.as_tensor(expected["pred"]).requires_grad_()
    target = np.unpackbits(expected["target"]).reshape(2, 1, 128, 128)
    sample = {"gt": torch.as_tensor(target).float(), "valid": torch.ones(2).bool()}
    value = cornet.loss({"saliency": logits}, sample)
    value.backward()  # type: ignore[no-untyped-call]
    assert value.item() == pytest.approx(float(expected["total"]), abs=scale_tolerance(1e-6))
    assert logits.grad is not None
    assert logits.grad.norm().item() == pytest.approx(
        float(expected["grad_norm"]), rel=scale_tolerance(1e-5)
    )


@pytest.mark.usefixtures("there")
def test_labels_are_thresholded_and_invalid_ones_ignored() -> None:
    logits = torch.randn(2, 1, 8, 8)
    soft = torch.rand(2, 1, 8, 8)
    one = {"gt": soft, "valid": torch.tensor([True, False])}
    hard = {"gt": (soft[:1] > 0.5).float(), "valid": torch.ones(1).bool()}
    alone = cornet.loss({"saliency": logits[:1]}, hard)
    assert float(cornet.loss({"saliency": logits}, one)) == pytest.approx(alone.item(), abs=1e-6)
    none = {"gt": soft, "valid": torch.zeros(2).bool()}
    assert cornet.loss({"saliency": logits}, none) == 0
    halved = cornet.loss({"saliency": logits}, one, {"saliency": 0.5})
    assert halved.item() == pytest.approx(alone.item() / 2, abs=1e-6)


@pytest.mark.parametrize(
    ("level", "label", "cost"), [(-90.0, 0.0, 1), (90.0, 1.0, 0), (-90.0, 1.0, 1)]
)
@pytest.mark.usefixtures("there")
def test_extreme_maps_and_labels_stay_finite(level: float, label: float, cost: float) -> None:
    logits = torch.full((1, 1, 8, 8), level, requires_grad=True)
    sample = {"gt": torch.full((1, 1, 8, 8), label), "valid": torch.ones(1).bool()}
    value = cornet.loss({"saliency": logits}, sample)
    value.backward()  # type: ignore[no-untyped-call]
    assert value.item() == pytest.approx(cost, abs=1e-6)
    assert logits.grad is not None and logits.grad.isfinite().all()


def test_wrong_inputs_and_options_give_clear_errors() -> None:
    with pytest.raises(UsageError, match=r"cornet: expected img \(N, 3, H, W\), got \(3, 32, 32\)"):
        models.create("cornet", width=2)(torch.zeros(3, 32, 32))
    with pytest.raises(UsageError, match="width: expected an even number > 0, got 0"):
        cornet.Options(width=0)


def test_the_recipe_is_the_published_one() -> None:
    for name in ("c", "msra"):
        stage = models.stages("cornet")[name]
        optim = stage.optim
        assert (stage.epochs, stage.batch, stage.data.size) == (10, 8, (320, 320))
        assert (optim.kind, optim.lr, optim.min_lr) == ("sgd", 5e-3, pytest.approx(0.2 * 5e-3))
        assert (optim.momentum, optim.weight_decay, optim.decay_all) == (0.9, 5e-4, True)
        assert {name: group.lr for name, group in optim.groups.items()} == {"encoder": 0.1}
        assert all(name.endswith("_pseudo") for name in stage.data.datasets)
