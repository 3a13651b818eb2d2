"""The parts of a training are connected: it equals a plain loop, and every setting counts."""

import json
import math
from copy import deepcopy
from dataclasses import replace

import pytest
import torch
import torch.nn.functional as F

from helpers import backbone, small_job
from helpers.batches import get_debug_stage, get_saliency, make_debug_batch
from helpers.slow import slow_except
from vsodpipe import models
from vsodpipe.models import checkpoint, recipe
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import epoch_loop
from vsodpipe.train import job as train_job
from vsodpipe.train.step import resize_batch


def train(source, run, *changes):
    """Return the final weights of a run, and its events."""
    last = train_job.train(small_job.job(source, run, "epochs=2", *changes), Reporter(quiet=True))
    events = map(json.loads, (run / "events.jsonl").read_text().splitlines())
    return checkpoint.read(last, None).state_dict, list(events)


def train_plainly(network, batches):
    groups = [
        {"params": [parameter], "weight_decay": decay, "first_step": first_step}
        for layer, first_step in ((network.body, 4), (network.head, 0))
        for parameter, decay in ((layer.weight, 0.5), (layer.bias, 0))
    ]
    optimiser = torch.optim.AdamW(groups)
    average = deepcopy(network.state_dict())
    rates, losses = [], []
    for step, batch in enumerate(batches):
        cosine = (1 + math.cos(math.pi * step / (len(batches) - 1))) / 2
        rates.append(min(1, (step + 1) / 3) * (0.01 + 0.09 * cosine))
        for group in optimiser.param_groups:
            group["lr"] = rates[-1] if step >= group["first_step"] else 0
        optimiser.zero_grad()
        logits = network(batch["img"], batch["flow"])["saliency"]
        loss = F.binary_cross_entropy_with_logits(logits, batch["gt"])
        loss.backward()
        torch.nn.utils.clip_grad_norm_(network.parameters(), 0.3)
        optimiser.step()
        decay = min(0.35, (step + 2) / (step + 11))
        for name, weight in network.state_dict().items():
            average[name] = decay * average[name] + (1 - decay) * weight
        losses.append(loss.item())
    return average, rates, losses


def test_train_equals_a_plain_loop(source, tmp_path, monkeypatch):
    batches = []
    train_step = epoch_loop.train_step

    def note_batch(job, state, batch, position):
        batches.append(deepcopy(batch))
        return train_step(job, state, batch, position)

    monkeypatch.setattr(epoch_loop, "train_step", note_batch)
    optim = ("lr=0.1", "min_lr=0.01", "warmup_steps=2", "clip_norm=0.3", "weight_decay=0.5")
    optim += ("groups={body={from_epoch=1}}",)
    changes = ("accumulate=2", "ema=0.35", *(f"optim.{change}" for change in optim))
    weights, events = train(source, tmp_path / "run", *changes)
    keys = [key for batch in batches for key in batch["key"]]
    assert len(set(keys[:8])) == len(set(keys[8:])) == 8 and keys[:8] != keys[8:]
    assert not any("accumulate" in event for event in events), "it is noted only if it changes"
    torch.manual_seed(0)
    expected = train_plainly(models.create("plainnet"), batches)
    actual = weights, [event["lr"] for event in events], [event["loss"] for event in events]
    torch.testing.assert_close(actual, expected, rtol=1e-3, atol=1e-4)


def test_the_weight_in_a_manifest_gives_more_steps(source, tmp_path):
    splits = tuple(split.model_copy(update={"weight": 2}) for split in source.manifest.datasets)
    weighted = replace(source, manifest=source.manifest.model_copy(update={"datasets": splits}))
    assert len(train(weighted, tmp_path / "run", "epochs=1")[1]) == 2 * 9 // 2


def test_multi_scale_training_scales_flow_vectors():
    (stage,) = small_job.stages("data.flow=vectors")
    flow = resize_batch({"flow": torch.ones(1, 3, 2, 32, 24)}, (64, 96), stage)["flow"]
    assert flow.mean((0, 1, 3, 4)).tolist() == pytest.approx([4, 2])


@pytest.mark.slow
@pytest.mark.parametrize("name", slow_except(["dbsnet"], models.names()))
def test_each_input_changes_the_output(name, monkeypatch):
    backbone.use(monkeypatch)
    model, stage = models.load(name), get_debug_stage(name)
    # in eval mode, untrained batch norm lets signals vanish; `objects` trains on other inputs
    network = model.build(stage.network).train(name != "objects")
    if name == "objects":
        stage = recipe.override(stage, ["data.clip=3"])
    batch, other = (make_debug_batch(stage, model.SAMPLING) for _ in range(2))

    @torch.no_grad()
    def predict(sample):
        torch.manual_seed(0)
        return get_saliency(deepcopy(network)(*(sample[key] for key in stage.data.inputs)))

    saliency = predict(batch)
    assert torch.equal(predict(batch), saliency)
    for key in stage.data.inputs:
        assert not torch.equal(predict({**batch, key: other[key]}), saliency), key


BOTH = 'data.datasets=["TINY_train","TINY_test"]'
CHANGES = {
    "data.datasets": ('["TINY_test"]',),
    "data.inputs": ('["flow","img"]',),
    "data.masks": ("soft", "data.source=files"),
    "data.source": ("files",),
    "data.size": ("[16,16]",),
    "data.resize": ("bicubic", "data.source=files"),
    "data.sample": ("group",),
    "data.clip": ("3",),
    "data.frame_steps": ("{TINY_train=[2]}",),
    "data.anchor_stride": ("{TINY_train=2}",),
    "data.balanced": ('{TINY_train="TINY_test"}', BOTH),
    "data.clips_per_video": ("2",),
    "data.window": ("1",),
    "data.repeat_after": ("1",),
    "data.mean": ("[0.5,0.5,0.5]",),
    "data.std": ("[0.5,0.5,0.5]",),
    "data.normalise_flow": ("true", "data.std=[0.5,0.5,0.5]"),
    "augment.crop": ("20",),
    "augment.flip": ("0",),
    "augment.rotate": ("20",),
    "augment.rotate_probability": ("1", "augment.rotate=20"),
    "augment.turn_flow": ("false",),
    "augment.brightness": ("[0.2,0.5]",),
    "augment.contrast": ("[0.2,0.5]",),
    "augment.saturation": ("[0.2,0.5]",),
    "augment.sharpness": ("[0.2,0.5]",),
    "optim.kind": ("adam",),
    "optim.lr": ("0.1",),
    "optim.schedule": ("linear",),
    "optim.min_lr": ("0.005",),
    "optim.power": ("2", "optim.schedule=poly"),
    "optim.step_epochs": ("[1]", "optim.schedule=step"),
    "optim.step_factor": ("0.5", "optim.schedule=step", "optim.step_epochs=[1]"),
    "optim.warmup_steps": ("2",),
    "optim.momentum": ("0.1", "optim.kind=sgd"),
    "optim.nesterov": ("true", "optim.kind=sgd"),
    "optim.weight_decay": ("0.5",),
    "optim.decay_all": ("true",),
    "optim.groups": ("{head={lr=0.1}}",),
    "optim.clip_norm": ("0.01",),
    "optim.clip_value": ("0.001",),
    "validate.split": ("TINY_test",),
    "validate.every": ("2", "validate.split=TINY_test"),
    "epochs": ("1",),
    "batch": ("4",),
    "steps_per_epoch": ("2",),
    "min_steps": ("12",),
    "scales": ("[2.0]",),
    "scale_rule": ("draw", "scales=[1.0,2.0]"),
    "scale_filter": ("aligned", "scales=[2.0]"),
    "loss_weights": ("{saliency=2}",),
    "precision": ("bf16",),
    "ema": ("0.9",),
    "ema_from_start": ("true", "ema=0.9"),
    "seed": ("1",),
}
"""Recipe key -> a value that changes a training, and the settings under which it does."""


@pytest.mark.slow
@pytest.mark.parametrize("key", CHANGES)
def test_each_recipe_key_changes_the_training(source, tmp_path, key):
    def summarise(run, *changes):
        weights, events = train(source, tmp_path / run, *changes)
        return [weight.tolist() for weight in weights.values()], len(events)

    value, *settings = CHANGES[key]
    assert summarise("changed", *settings, f"{key}={value}") != summarise("plain", *settings)
