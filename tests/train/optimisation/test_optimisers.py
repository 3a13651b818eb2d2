"""Optimisers, parameter groups, schedules and image sizes of recipes."""

from pathlib import Path

import pytest
import torch
from torch import nn

from vsodpipe.errors import UsageError
from vsodpipe.models import optimisers, recipe
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.recipe import Data, Optim, ParameterGroup, Stage
from vsodpipe.train import state as train_state
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.step import choose_sizes, resize_batch


def rates(options: Optim, total: int, per_epoch: int = 1) -> list[float]:
    return [
        optimisers.compute_learning_rate(options, step, total, step // per_epoch)
        for step in range(total)
    ]


@pytest.mark.parametrize("kind", optimisers.OPTIMISERS)
def test_each_optimiser_is_built_as_named_and_learns(kind: str) -> None:
    options = recipe.override(Optim(), [f"kind={kind}", "lr=0.01", "momentum=0.5"])
    network = nn.Linear(3, 1)
    optimiser = optimisers.build_optimiser(network, options)
    assert type(optimiser).__name__.lower() == kind
    # A recipe key that the class takes must reach it, even if the table forgets to list it.
    (weights, _) = optimiser.param_groups
    for key in weights.keys() & vars(options).keys():
        assert weights[key] == getattr(options, key), key
    loss = network(torch.ones(3))
    loss.backward()
    optimiser.step()
    assert network(torch.ones(3)) < loss


def test_each_schedule_gives_rates_of_its_own() -> None:
    options = Optim(lr=1.0, step_epochs=(2,))
    curves = {
        tuple(rates(recipe.override(options, [f"schedule={name}"]), 5))
        for name in optimisers.SCHEDULES
    }
    assert len(curves) == len(optimisers.SCHEDULES)
    assert all(0 < rate <= 1 for curve in curves for rate in curve)


@pytest.mark.parametrize("key", ["kind", "schedule"])
def test_a_name_without_an_entry_is_refused(key: str) -> None:
    with pytest.raises(UsageError, match=f"optim.{key}: .*other"):
        Optim(**{key: "other"})


def test_schedules() -> None:
    def of(kind: str, **more: object) -> list[float]:
        return rates(Optim(lr=1.0, min_lr=0.2, schedule=kind, **more), 5)  # type: ignore[arg-type]

    assert of("cosine")[::2] == pytest.approx([1.0, 0.6, 0.2])
    assert of("poly", power=1.0) == pytest.approx([1.0, 0.8, 0.6, 0.4, 0.2])
    assert of("poly", power=2.0)[1] == pytest.approx(0.2 + 0.8 * 0.75**2)
    assert of("constant") == [1.0] * 5
    assert of("step", step_epochs=(2, 4), step_factor=0.5) == [1.0, 1.0, 0.5, 0.5, 0.25]
    # A2S-v2, section 7: 0.2 + 0.8 (1 - it / total) with it = 1..total
    assert of("linear") == pytest.approx([0.2 + 0.8 * (1 - it / 5) for it in range(1, 6)])
    assert of("constant", warmup_steps=3) == pytest.approx([0.25, 0.5, 0.75, 1.0, 1.0])


def network() -> nn.Module:
    parts = {
        "encoder": nn.Sequential(nn.Conv2d(3, 4, 3), nn.BatchNorm2d(4)),
        "head": nn.Linear(4, 1),
    }
    return nn.ModuleDict(parts)


def test_no_decay_on_biases_and_norms() -> None:
    decayed, plain = optimisers.build_optimiser(network(), Optim(weight_decay=0.5)).param_groups
    assert [p.ndim for p in decayed["params"]] == [4, 2] and decayed["weight_decay"] == 0.5
    assert len(plain["params"]) == 4 and plain["weight_decay"] == 0
    (everything,) = optimisers.build_optimiser(network(), Optim(decay_all=True)).param_groups
    assert len(everything["params"]) == 6


@pytest.mark.parametrize("kind", optimisers.OPTIMISERS)
@pytest.mark.parametrize(("of_stage", "of_group"), [(0, 0.25), (0.5, 0), (0.5, None), (0, None)])
def test_weights_without_a_gradient_move_only_by_their_decay(kind, of_stage, of_group):
    layers = torch.nn.Sequential(torch.nn.Linear(2, 3), torch.nn.Linear(3, 1))
    groups = {"1": ParameterGroup(weight_decay=of_group)}
    options = Optim(kind=kind, lr=0.1, weight_decay=of_stage, groups=groups)
    optimiser = optimisers.build_optimiser(layers, options)
    before = [layer.weight.clone() for layer in layers]
    (0 * layers(torch.ones(2))).sum().backward()
    optimiser.step()
    has_moved = [not layer.weight.equal(old) for layer, old in zip(layers, before, strict=True)]
    assert has_moved == [of_stage > 0, (of_stage if of_group is None else of_group) > 0]


def test_groups_by_the_innermost_module() -> None:
    groups = {
        "encoder": ParameterGroup(lr=0.1, weight_decay=0.0),
        "encoder.0": ParameterGroup(lr=0.5, from_epoch=2),
    }
    options = Optim(kind="sgd", lr=1.0, nesterov=True, weight_decay=1e-3, groups=groups)
    optimiser = optimisers.build_optimiser(network(), options)
    assert isinstance(optimiser, torch.optim.SGD)
    found = {(g["factor"], g["from_epoch"], g["weight_decay"]): len(g["params"])
             for g in optimiser.param_groups}  # fmt: skip
    assert found == {
        (0.5, 2, 1e-3): 1,
        (0.5, 2, 0.0): 1,
        (0.1, 0, 0.0): 2,
        (1.0, 0, 1e-3): 1,
        (1.0, 0, 0.0): 1,
    }
    optimisers.set_learning_rate(optimiser, 0.8, epoch=1)
    assert {g["factor"]: g["lr"] for g in optimiser.param_groups} == {
        0.5: 0.0,
        0.1: 0.8 * 0.1,
        1: 0.8,
    }
    optimisers.set_learning_rate(optimiser, 0.8, epoch=2)
    assert optimiser.param_groups[0]["lr"] == 0.4
    assert type(optimisers.build_optimiser(network(), Optim(kind="adam"))) is torch.optim.Adam
    with pytest.raises(UsageError, match="Did you mean optim.groups.encoder"):
        optimisers.build_optimiser(network(), Optim(groups={"encodr": ParameterGroup()}))


def test_a_frozen_group_only_updates_its_statistics() -> None:
    net = network()
    optimiser = optimisers.build_optimiser(
        net, Optim(groups={"encoder": ParameterGroup(frozen=True)})
    )
    assert sum(len(g["params"]) for g in optimiser.param_groups) == 2
    before = net["encoder"][1].running_mean.clone()  # type: ignore[index]
    features = net.train()["encoder"](torch.ones(2, 3, 5, 5))  # type: ignore[index,operator]
    net["head"](features.mean((2, 3))).sum().backward()  # type: ignore[index,operator]
    assert net["encoder"][0].weight.grad is None  # type: ignore[index]
    assert net["head"].weight.grad is not None  # type: ignore[index]
    assert not torch.equal(before, net["encoder"][1].running_mean)  # type: ignore[index]
    with pytest.raises(UsageError, match="all parameters are frozen"):
        frozen = {"encoder": ParameterGroup(frozen=True), "head": ParameterGroup(frozen=True)}
        optimisers.build_optimiser(network(), Optim(groups=frozen))


@pytest.mark.parametrize("kind", optimisers.OPTIMISERS)
def test_an_overflow_leaves_the_weights_alone(kind: str, device: str) -> None:
    """As with fp16, whose first steps often overflow. The other steps are those of float32."""
    found, options = [], Optim(kind=kind, lr=0.1)  # type: ignore[arg-type]
    for scaled in (True, False):
        net = nn.Linear(3, 2).to(device)
        nn.init.ones_(net.weight)
        optimiser = optimisers.build_optimiser(net, options, fused=scaled)
        scaler = torch.amp.GradScaler(torch.device(device).type, 16.0, enabled=scaled)
        for size in (float("inf"), 1.0, 2.0) if scaled else (1.0, 2.0):
            net.weight.grad = torch.full_like(net.weight, size * scaler.get_scale())
            scaler.scale(torch.zeros((), device=device))
            scaler.unscale_(optimiser)
            scaler.step(optimiser)
            scaler.update()
        found.append(net.weight.detach())
    assert torch.allclose(*found, rtol=0, atol=1e-6) and (found[0] < 1).all()


@pytest.mark.parametrize("begun", [True, False])
def test_a_run_goes_on_with_another_precision(begun: bool) -> None:
    """A checkpoint of a GPU with fp16 continues on one with bf16, and the other way round."""
    stage, found = Stage(name="s", network=None, data=Data()), {}
    for moved in (False, True):
        torch.manual_seed(0)
        layer, saved = nn.Linear(4, 1), None
        for scaled in (begun, begun != moved):
            state = train_state.create_state(layer, stage, "cpu", Distributed())
            state.optimiser = optimisers.build_optimiser(layer, stage.optim, fused=scaled)
            state.scaler = torch.amp.GradScaler("cpu", 16.0, enabled=scaled)
            if saved is not None:
                state.load_state_dict(saved)
            for parameter in layer.parameters():
                parameter.grad = torch.ones_like(parameter) * state.scaler.get_scale()
            state.scaler.scale(torch.zeros(()))
            state.optimizer_step()
            saved = state.state_dict()
        found[moved] = layer.weight.detach()
    assert torch.allclose(found[True], found[False], rtol=0, atol=1e-6)


STAGE = Stage(name="s", network=None, data=Data(datasets=("A",), size=(352, 352)))


def test_sizes_of_a_step() -> None:
    """SMCF takes one step for each of three sizes; DPA draws one of five sizes."""
    smcf = recipe.override(STAGE, ["scales=[0.75, 1.0, 1.25]"])
    assert choose_sizes(smcf, 0, 0) == [(256, 256), (352, 352), (448, 448)]
    keys = ["data.size=[512, 512]", "scales=[0.75, 0.8125, 0.875, 0.9375, 1]", "scale_rule=draw"]
    dpa = recipe.override(STAGE, keys)
    drawn = [choose_sizes(dpa, 0, step) for step in range(200)]
    assert {size for (size,) in drawn} == {(s, s) for s in (384, 416, 448, 480, 512)}
    assert drawn == [choose_sizes(dpa, 0, step) for step in range(200)]
    assert drawn != [choose_sizes(dpa, 1, step) for step in range(200)]
    assert choose_sizes(STAGE, 3, 4) == [(352, 352)]


def test_filters() -> None:
    ramp = torch.arange(5.0).expand(2, 3, 1, 4, 5)
    sample = {"img": ramp, "gt": ramp, "valid": torch.ones(2, 3), "key": ["a", "b"]}
    aligned = recipe.override(STAGE, ["scale_filter=aligned", 'data.inputs=["img"]'])
    found = resize_batch(sample, (7, 9), aligned)
    assert torch.allclose(found["img"][1, 2, 0, 3], torch.arange(9.0) / 2)
    assert found["gt"].shape == (2, 3, 1, 7, 9) and found["valid"] is sample["valid"]
    for kind in ("bilinear", "bicubic"):
        other = resize_batch(sample, (4, 10), recipe.override(aligned, [f"scale_filter={kind}"]))
        expected = nn.functional.interpolate(ramp.flatten(0, 1), size=(4, 10), mode=kind)
        assert torch.equal(other["img"].flatten(0, 1), expected)


@pytest.mark.parametrize(
    ("assignments", "falls"),
    [
        (["epochs=10"], (7,)),
        (["epochs=40"], (30,)),
        (["epochs=1"], ()),
        (["epochs=10", "optim.step_epochs=[15]"], (15,)),
        (["optim.lr=1"], (15,)),
    ],
)
def test_the_rate_falls_after_the_same_share_of_the_epochs(
    assignments: list[str], falls: tuple[int, ...], tmp_path: Path
) -> None:
    (stage,) = choose_stages("ianet", [], assignments, "none")
    assert stage.optim.step_epochs == falls
    table = "[train]\n" + "\n".join(text.replace("=", " = ") for text in assignments)
    (tmp_path / "r.toml").write_text(table)
    (stage,) = choose_stages("ianet", [], [], "none", tmp_path / "r.toml")
    assert stage.optim.step_epochs == falls


def test_an_average_from_the_start_keeps_the_initial_weights() -> None:
    network = nn.Sequential(nn.Conv2d(1, 1, 1), nn.BatchNorm2d(1))
    stage = Stage(name="s", network=None, data=Data(), ema=0.75, ema_from_start=True)
    state = train_state.create_state(network, stage, "cpu", Distributed())
    before = {key: value.clone() for key, value in state.eval_network.state_dict().items()}
    with torch.no_grad():
        for value in network.state_dict().values():
            value.add_(4)
    state.optimizer_step()
    after = state.eval_network.state_dict()
    moved = {key: float((value - before[key]).float().mean()) for key, value in after.items()}
    assert moved.pop("1.num_batches_tracked") == 4, "a counter has no average"
    assert moved == pytest.approx(dict.fromkeys(moved, 1.0))
