"""A step gives the same result with gradient checkpointing, in micro-batches and on ranks."""

import json
import runpy
from copy import deepcopy
from pathlib import Path

import pytest
import timm
import torch

from helpers import ROOT
from helpers.batches import get_debug_stage, has_own_recipes, make_debug_batch
from vsodpipe import models
from vsodpipe.models import weights_io
from vsodpipe.models.networks._timm import build_encoder
from vsodpipe.train.state import CheckpointedBlocks

NETWORKS = [n for n in filter(has_own_recipes, models.names()) if n not in ("motion", "objects")]
LIMITED = """
import os
import torch
from torch import nn

class Limited(nn.Module):
    checkpoint_blocks = ("body",)

    def __init__(self):
        super().__init__()
        self.body = nn.Sequential(nn.Conv2d(3, 4, 3), nn.BatchNorm2d(4), nn.Dropout(), nn.Tanh())
        self.head = nn.Conv2d(4, 1, 1)

    def forward(self, img):
        saved = []
        with torch.autograd.graph.saved_tensors_hooks(lambda x: saved.append(x) or x, lambda x: x):
            features = self.body(img)
        if len(img) * (2 if len(saved) > 3 else 1) > int(os.environ.get("FITS", 99)):
            raise RuntimeError("GET was unable to find an engine to execute this computation")
        return self.head(features)
"""
LINEAR = """
from torch import nn

class Linear(nn.Module):
    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 1)
        nn.init.constant_(self.head.bias, -3)

    def forward(self, img):
        return self.head(img)
"""


def write_command(tmp_path, code, run, *changes):
    (tmp_path / "net.py").write_text(code)
    changes = (
        "data.size=[16,16]",
        "epochs=2",
        "batch=4",
        "optim.kind=sgd",
        "optim.lr=0.1",
        *changes,
    )
    return (
        "train",
        "net.py",
        "--manifest",
        "TINY_train",
        "--run",
        run,
        *(f"--set={c}" for c in changes),
    )


@pytest.fixture
def train(vsodpipe, data_root, tmp_path, monkeypatch):
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.syspath_prepend(tmp_path)

    def run(*arguments, code=0):
        ended, _, err = vsodpipe(*write_command(tmp_path, *arguments))
        assert ended == code, err
        return err

    return run


def read_result(run):
    rows = map(json.loads, Path(run, "events.jsonl").read_text().splitlines())
    weights = weights_io.load(Path(run, "checkpoints/last.pt"))["state_dict"]
    return {**weights, "losses": torch.tensor([row["loss"] for row in rows])}


@pytest.mark.slow
def test_checkpointing_comes_before_splitting_and_changes_nothing(train, monkeypatch):
    train(LIMITED, "plain")
    monkeypatch.setenv("FITS", "4")
    err = train(LIMITED, "short")
    assert "with gradient checkpointing" in err and "accumulate" not in err
    assert "memory is short" not in train(LIMITED, "forced", "gradient_checkpointing=true")
    for run in ("short", "forced"):
        torch.testing.assert_close(read_result(run), read_result("plain"), rtol=0, atol=0)


@pytest.mark.slow
def test_splitting_is_the_last_resort(train, monkeypatch):
    monkeypatch.setenv("FITS", "2")
    assert "(accumulate=2)" in train(LIMITED, "both")
    assert "(accumulate=4)" in train(LIMITED, "never", "gradient_checkpointing=false")
    monkeypatch.setenv("FITS", "0")
    assert "cuDNN is broken: GET was unable" in train(LIMITED, "none", code=1)


def test_a_network_without_blocks_cannot_be_forced(train):
    assert "checkpoint_blocks" in train(LINEAR, "run", "gradient_checkpointing=true", code=2)


@pytest.mark.parametrize("ranks", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_splitting_keeps_the_loss_of_sparse_masks(train, data_root, tmp_path, request, ranks):
    for mask in sorted((data_root / "TINY_train/ball/GT").iterdir())[1:4]:
        mask.unlink()
    clips = ("data.sample=clip", "data.clip=3")
    if ranks == 1:
        train(LINEAR, "split", *clips, "accumulate=4")
    else:
        words = write_command(tmp_path, LINEAR, "split", *clips, "accumulate=2")
        ended = request.getfixturevalue("forks").at(tmp_path).ranks(ranks, *words)
        assert [rank.code for rank in ended] == [0, 0], ended[0].err
    train(LINEAR, "whole", *clips)
    torch.testing.assert_close(read_result("split"), read_result("whole"))


@pytest.mark.slow
@pytest.mark.parametrize("name", NETWORKS)
def test_gradients_and_statistics_equal_those_without_checkpointing(name):
    model, stage = models.load(name), get_debug_stage(name)
    batch = make_debug_batch(stage, model.SAMPLING)

    def run_step(network):
        torch.manual_seed(0)
        model.loss(network(*(batch[key] for key in stage.data.inputs)), batch).backward()
        return [weight.grad for weight in network.parameters()], network.state_dict()

    network = model.build(stage.network)
    expected = run_step(deepcopy(network))
    blocks = CheckpointedBlocks(network)
    assert blocks
    with blocks.enable():
        torch.testing.assert_close(run_step(network), expected, rtol=0, atol=0)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "gibibytes"), [("dbsnet", 4), ("smcf", 8), ("dpa", 8)])
def test_the_largest_batches_fit(name, gibibytes):
    count = runpy.run_path(str(ROOT / "benchmarks/activations.py"))["count_peak_gibibytes"]
    assert count(name, models.stages(name)["finetune"], is_checkpointing=True) < gibibytes


@pytest.mark.slow
def test_padded_heads_give_the_features_of_timm(monkeypatch):
    ours = build_encoder("mobilevit_xxs")
    theirs = timm.create_model("mobilevit_xxs", features_only=True, out_indices=(1, 2, 3, 4))
    theirs.load_state_dict(ours.state_dict())
    img = torch.rand(2, 3, 64, 96)
    expected = theirs(img)
    attend = torch.nn.functional.scaled_dot_product_attention
    widths = set()

    def note_width(query, *others, **options):
        widths.add(query.shape[-1])
        return attend(query, *others, **options)

    monkeypatch.setattr(torch.nn.functional, "scaled_dot_product_attention", note_width)
    torch.testing.assert_close(ours(img), expected, rtol=1e-3, atol=2e-4)
    assert widths == {16, 24}, "16, 20 and 24 in timm"
