"""A training says which data it uses and what it freezes, and runs any ordinary network."""

import json
import shlex
import shutil
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch import nn
from torchvision.ops import DeformConv2d

import vsodpipe as vp
from helpers.stills import as_stills
from vsodpipe import models
from vsodpipe.models import flops
from vsodpipe.models.recipe import Data, Stage, override
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.train import job as train_job
from vsodpipe.train import review, run_provenance
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.stage_data import select_data
from vsodpipe.train.state import create_state

STAGE = Stage(name="train", network=None, data=Data(sample="frame"))
VIEWING_NETWORK = """
import torch
from torch import nn

class Viewing(nn.Conv2d):
    def __init__(self):
        super().__init__(3, 1, 1)
        self.register_buffer("no_parameter", torch.zeros(5))

    def forward(self, img, ref_img):
        return super().forward((img.view(-1) + ref_img.view(-1)).view(img.shape))
"""


def follow_advice(stage, advice):
    """Return `stage` with the options `--set` at the end of a message."""
    return override(stage, shlex.split(advice[advice.index("--set") :])[1::2])


@pytest.fixture
def mixture(source):
    videos = source.split("TINY_train")
    stills = as_stills(videos).model_copy(update={"dataset": "stills", "weight": 3})
    plain = videos.model_copy(update={"dataset": "plain", "split": None})
    datasets = (*source.manifest.datasets, stills, plain)
    return replace(source, manifest=source.manifest.model_copy(update={"datasets": datasets}))


def account(stage, source):
    data = select_data(stage, source)
    readers = [FileReader(dataset) for dataset in data.training]
    clips = Clips(readers, stage, [reader.weight for reader in readers])
    accounts = run_provenance.account_for_datasets(stage, data, clips)
    samples = clips.sampler.plan_epoch(0).samples
    drawn = [data.datasets[number] for number in clips.anchors[samples, 0]]
    assert all(entry["samples"] == drawn.count(name) for name, entry in accounts.items())
    return accounts


@pytest.mark.parametrize("settings", [[], ['data.datasets=["TINY_train"]']])
def test_every_training_set_has_samples_or_advice_that_includes_it(mixture, settings):
    stage = override(STAGE, [*settings, "data.clips_per_video=2"])
    accounts = account(stage, mixture)
    assert list(accounts) == ["TINY_train", "stills", "plain"]
    assert accounts["TINY_train"]["samples"] == 4
    assert "still images have no flow" in accounts["stills"]["left_out"]
    for name, samples in {"stills": 27, "plain": 4}.items():
        advised = follow_advice(stage, accounts[name]["left_out"])
        assert account(advised, mixture)[name]["samples"] == samples


def test_flow_vectors_leave_out_the_same_datasets_as_flow_images(mixture):
    vectors = override(STAGE, ["data.flow=vectors"])
    assert [dataset.name for dataset in select_data(vectors, mixture).left_out] == [
        "stills",
        "plain",
    ]


@pytest.mark.parametrize("by_recipe", [True, False])
def test_the_note_on_frozen_batch_norm_names_the_key_that_stops_it(by_recipe):
    def run_forward(stage):
        encoder = nn.Sequential(nn.BatchNorm2d(3)).requires_grad_(by_recipe)
        network = nn.ModuleDict({"encoder": encoder, "head": nn.BatchNorm2d(3)})
        create_state(network, stage, "cpu", Distributed())
        network.head(encoder(torch.rand(2, 3, 4, 4)))
        updates = [int(layer.num_batches_tracked) for layer in (encoder[0], network.head)]
        return updates, review.describe_changing_statistics(network, stage.optim)

    stage = override(STAGE, ["optim.groups.encoder.frozen=true"] if by_recipe else [])
    updates, note = run_forward(stage)
    assert updates == [1, 1] and note.endswith("optim.groups.encoder.frozen_batch_norm=true")
    assert run_forward(follow_advice(stage, note)) == ([0, 1], None)


def test_the_unused_layers_of_a_published_network_get_no_note_on_batch_norm(
    vsodpipe, source, monkeypatch
):
    monkeypatch.setattr(train_job, "start_stage", lambda *arguments: sys.exit(0))
    settings = ["--set=data.source=files", "--set=network.width=2"]
    _, _, err = vsodpipe("train", "smcf", "--manifest", source.file, "--stage", "debug", *settings)
    assert ": trains smcf" in err and "batch norm" not in err


def test_a_network_that_calls_view_is_trained_tested_and_measured(vsodpipe, source):
    def succeed(line):
        code, out, err = vsodpipe(*line.split())
        assert code == 0, err
        return out + err

    Path("net.py").write_text(VIEWING_NETWORK)
    data = f"net.py --manifest {source.file}"
    succeed(
        f"train {data} --run run --set epochs=1 --set data.size=[16,24] --set data.source=files"
    )
    accounts = json.loads(Path("run/run.json").read_text())["training_sets"]
    assert accounts == {"train": {"TINY_train": {"samples": 9, "weight": 1}}}
    test = f"test {data} --checkpoint run --batch 2"
    assert "reusing" not in succeed(test)
    assert "--force" in succeed(test).partition("reusing the maps of 1 of 1 video")[2]
    assert "reusing" not in succeed(f"{test} --force")
    inspection = succeed("inspect run --network net.py")
    assert "2,304 FLOPs for a frame of 16x24 px" in inspection
    assert "3 tensors, 4 parameters" in inspection
    succeed("report run --workers 1")
    assert '"flops":2304' in Path("report.html").read_text(encoding="utf-8").replace(" ", "")


def test_flops_include_attention_also_in_fused_layers():
    tokens, width, hidden = 10, 16, 32
    layer = nn.TransformerEncoderLayer(width, 2, hidden, batch_first=True)
    multiply_adds = tokens * width * (4 * width + 2 * hidden + 2 * tokens)
    for device in ("cpu", "meta"):
        inputs = [torch.ones(1, tokens, width, device=device)]
        assert flops.count_flops(layer.to(device), inputs) == (2 * multiply_adds, ())

    class CrossAttention(nn.Module):
        def forward(self, query, key):
            return nn.functional.scaled_dot_product_attention(query, key, key)

    query, key = torch.ones(1, 2, tokens, width), torch.ones(1, 2, 3, width)
    assert flops.count_flops(CrossAttention(), [query, key]) == (2 * 2 * tokens * 3 * 2 * width, ())


def test_flops_name_the_layers_that_they_leave_out():
    class Uncounted(DeformConv2d):
        def forward(self, img):
            rows = super().forward(img, img[:, :2]).flatten(2)
            return torch.cdist(rows, rows) @ rows

    count = flops.count_flops(Uncounted(3, 2, 1), [torch.ones(1, 3, 4, 4)])
    assert count == (128, ("cdist", "deform_conv2d"))
    recurrent = flops.count_flops(nn.LSTM(4, 4), [torch.ones(2, 1, 4)])
    assert recurrent in ((0, ("lstm",)), (512, ()))  # depends on torch's kernels


def test_still_images_get_zero_vectors_in_training_validation_and_test(source, tmp_path):
    class Vectors(nn.Conv2d):
        def __init__(self):
            super().__init__(2, 1, 1)

        def forward(self, flow):
            return super().forward(flow)

    for number, frame in enumerate(source.split("TINY_train").videos[0].frames[:2]):
        for kind, file in {"RGB": frame.img, "GT": frame.gt}.items():
            folder = tmp_path / f"stills/image{number}/{kind}"
            folder.mkdir(parents=True)
            shutil.copy(source.path(file), folder)
    stills = str(tmp_path / "stills")
    settings = ["data.flow=vectors", "data.without_flow=zero", "validate.split=train"]
    run = vp.fit(Vectors, stills, run=tmp_path / "run", size=(16, 16), epochs=1, settings=settings)
    vp.commands.test("Vectors", checkpoint=run, manifest=stills)
    assert len(list((run / "maps").rglob("*.png"))) == 2


@pytest.mark.slow
def test_the_flops_of_a_cpu_variant_need_no_weights():
    measurement = flops.measure_flops("dbsnet", models.stages("dbsnet")["cpu"], network=None)
    assert 1e10 < measurement["flops"] < 1e11
