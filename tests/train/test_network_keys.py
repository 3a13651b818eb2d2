"""Each option and each loss weight of a built-in network changes the loss of a training step."""

from dataclasses import fields, replace
from typing import get_args, get_type_hints

import pytest
import torch

from helpers import backbone
from helpers.batches import get_debug_stage, has_own_recipes, make_debug_batch
from helpers.slow import slow_except
from vsodpipe import models
from vsodpipe.errors import WeightsError
from vsodpipe.models import recipe
from vsodpipe.models.networks import dbsnet
from vsodpipe.train import step
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.stage_data import apply_training_inputs
from vsodpipe.train.state import create_state

OTHER_VALUES = {"backbone": "mobilevit_xs", "group": 1, "num_frames": 2}
"""For the options whose type does not tell another value that a small batch can show."""


@pytest.fixture(autouse=True)
def no_downloads(monkeypatch):
    backbone.use(monkeypatch)


@torch.no_grad()
def compute_loss(name, stage):
    torch.manual_seed(0)
    model = models.load(name)
    batch = make_debug_batch(apply_training_inputs(name, stage), model.SAMPLING)
    batch |= {"size": [stage.data.size] * 2, "key": [("set", video, "0") for video in "ab"]}
    stage = replace(stage, optim=recipe.Optim())  # its groups name the modules of one encoder
    state = create_state(model.build(stage.network), stage, "cpu", Distributed())
    return step._compute_loss(name, state, batch, 0).item()


def change_option(stage, key):
    value = getattr(stage.network, key)
    if key in OTHER_VALUES:
        other = OTHER_VALUES[key]
    elif isinstance(value, bool):
        other = not value
    elif isinstance(value, tuple):
        other = [2 * number for number in value]
    elif choices := get_args(get_type_hints(type(stage.network))[key]):
        other = next(choice for choice in choices if choice != value)
    else:
        other = 2 * value
    data = {"inputs": ["img"], "references": 0} if key == "images" else {}
    return recipe.update(stage, {"network": {key: other}, "data": data})


@pytest.mark.slow
@pytest.mark.parametrize("name", slow_except(["motion"], models.names()))
def test_each_option_changes_the_loss(name):
    stage = get_debug_stage(name)
    keys = {field.name for field in fields(stage.network)}
    if "backbone_weights" in keys:  # the tests of each network compare the loaded values
        with pytest.raises(WeightsError, match="missing"):
            models.create(name, **vars(stage.network) | {"backbone_weights": "missing.pth"})
    variants = [(stage, keys - {"backbone_weights"})]
    if "encoder" in keys:
        of_backbones = {"encoder", "backbone", "backbone_weights", "shared_encoder"}
        variants.append((change_option(stage, "encoder"), keys - of_backbones))
    for variant, options in variants:
        loss = compute_loss(name, variant)
        assert compute_loss(name, variant) == loss
        for key in sorted(options):
            assert abs(compute_loss(name, change_option(variant, key)) - loss) > 0, key


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", slow_except(["motion", "objects"], filter(has_own_recipes, models.names()))
)
def test_the_loss_is_the_weighted_sum_of_its_terms(name):
    def weigh(weights):
        changes = {"loss_weights": dict.fromkeys(terms, 0) | weights}
        return compute_loss(name, recipe.update(get_debug_stage(name), changes))

    terms = models.load(name).LOSSES
    alone = {term: weigh({term: 1}) for term in terms}
    assert all(alone.values())
    weights = {term: number for number, term in enumerate(terms, 2)}
    expected = sum(weights[term] * alone[term] for term in terms)
    assert weigh(weights) == pytest.approx(expected, rel=1e-4)


def test_a_backbone_that_dinov2_replaces_gets_one_warning(caplog):
    dbsnet._warn_of_unused_backbone.cache_clear()
    for name in ("mobilevit_s", "resnet18", "resnet18"):
        models.create("dbsnet", encoder="dinov2", dim=8, backbone=name)
    (warning,) = caplog.messages
    assert "resnet18 is not used" in warning
