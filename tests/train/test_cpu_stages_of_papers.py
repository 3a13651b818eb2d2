"""The stages of IANet, SMCF, DPA and A2S-v2 on a CPU. DINOv2 has a stand-in."""

import json
from dataclasses import replace

import pytest
import torch

from helpers import backbone
from helpers.stills import as_stills
from vsodpipe import models
from vsodpipe.errors import UsageError
from vsodpipe.models import checkpoint
from vsodpipe.models.networks import a2s
from vsodpipe.models.networks._dinov2_features import FEATURE_CHANNELS
from vsodpipe.train import stage_data as train_data
from vsodpipe.train.a2s import chain

NETWORKS = ("ianet", "smcf", "dpa", "a2s", "cornet", "midnet")


@pytest.fixture(autouse=True)
def short_stages(monkeypatch):
    backbone.use(monkeypatch)
    for module in map(models.load, NETWORKS):
        stages = tuple(
            replace(s, epochs=1, steps_per_epoch=1, batch=2, data=replace(s.data, size=(64, 96)))
            for s in module.STAGES
        )
        monkeypatch.setattr(module, "STAGES", stages)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ianet", "smcf", "dpa"])
def test_the_plain_command_trains_all_cpu_stages(name, vsodpipe, source, tmp_path):
    manifest = ("--manifest", source.file)
    code, _, err = vsodpipe("train", name, *manifest, "--run", "run", "--device", "cpu")
    assert code == 0, err
    assert err.count("computing the features") == 1, "all stages share one cache"
    events = (tmp_path / "run" / "events.jsonl").read_text().splitlines()
    assert tuple(json.loads(row)["stage"] for row in events) == models.load(name).CPU_CHAIN
    assert vsodpipe("test", name, "--checkpoint", "run", *manifest)[0] == 0
    assert len(list((tmp_path / "run" / "maps").rglob("*.png"))) == 5


def test_a_later_stage_does_not_start_from_random_weights(vsodpipe, source):
    code, _, err = vsodpipe("train", "dpa", "--manifest", source.file, "--stage", "cpu")
    assert code == 2 and "--stage cpu_pretrain --stage cpu" in err


class _Fed(torch.nn.Module):
    """A network with its inputs."""

    def __init__(self, network, sample):
        super().__init__()
        self.network = network
        self.sample = sample

    def forward(self, _):
        return self.network(*self.sample.values())


@pytest.mark.slow
@pytest.mark.parametrize("name", NETWORKS)
def test_cached_features_give_the_same_logits(name):
    torch.manual_seed(0)
    stage = models.stages(name)["cpu"]
    network = models.load(name).build(stage.network)
    generator = torch.Generator().manual_seed(0)
    sample = {
        key: torch.rand(2, *[2] * key.startswith("ref_"), 3, 64, 96, generator=generator)
        for key in stage.data.inputs
    }
    cached = {"features": network.dinov2(sample["img"])}
    if "ref_img" in sample:
        cached["ref_features"] = torch.stack([network.dinov2(x) for x in sample["ref_img"]])
    with torch.no_grad():
        # without batch norm statistics, the small initial weights give a constant
        torch.optim.swa_utils.update_bn([None], _Fed(network, sample))
        network.eval()
        live = network(*sample.values())["saliency"]
        assert torch.equal(network(*sample.values(), **cached)["saliency"], live)
        other = {key: 100 * value.flip(-1) for key, value in cached.items()}
        assert not torch.equal(network(*sample.values(), **other)["saliency"], live)
    with pytest.raises(UsageError, match="Remove --backbone-weights"):
        replace(stage.network, backbone_weights="imagenet")


def test_features_of_frames_never_stand_in_for_those_of_flow():
    data = models.stages("smcf")["cpu"].data
    with pytest.raises(UsageError, match="features"):
        replace(data, inputs=("flow", "flow"))


def test_stages_that_need_flow_leave_still_images_out(source):
    videos = source.split("TINY_train")
    stills = as_stills(videos).model_copy(update={"dataset": "STILL_train"})
    mixed = replace(
        source, manifest=source.manifest.model_copy(update={"datasets": (videos, stills)})
    )
    chosen = {
        stage: train_data.select_data(models.stages("dpa")[stage], mixed).datasets
        for stage in ("cpu_pretrain", "cpu")
    }
    assert chosen == {"cpu_pretrain": ("TINY_train", "STILL_train"), "cpu": ("TINY_train",)}


def test_a2s_starts_with_what_differs_from_the_border():
    torch.manual_seed(0)
    tokens = torch.randn(1, FEATURE_CHANNELS, 1, 1) + 0.2 * torch.randn(1, FEATURE_CHANNELS, 8, 8)
    tokens[..., 2:5, 3:6] = torch.randn(1, FEATURE_CHANNELS, 1, 1)
    network = a2s.build(models.stages("a2s")["cpu"].network).eval()
    mask = network(torch.zeros(1, 3, 128, 128), tokens)["saliency"][0, 0, 8::16, 8::16] > 0
    assert mask[2:5, 3:6].all() and mask.sum() == 9


def test_a2s_compares_textures_of_normalised_colours():
    """In 0..1, all colours would be alike to the boundary loss, and the maps would go flat."""
    stage = models.stages("a2s")["cpu"]
    generator = torch.Generator().manual_seed(0)
    img = 0.1 * torch.rand(2, 3, 64, 64, generator=generator)
    logits = {key: torch.randn(2, 1, 64, 64, generator=generator) for key in ("saliency", "view")}
    published = models.stages("a2s")["c"]
    mean, std = (torch.tensor(x).view(3, 1, 1) for x in (published.data.mean, published.data.std))
    expected = a2s.objective(lambda *_: logits, {"img": (img - mean) / std}, published, 0)
    assert a2s.objective(lambda *_: logits, {"img": img}, stage, 0) == pytest.approx(expected)


@pytest.mark.slow
def test_a2s_v2_labels_only_the_frames_that_stage_2_reads(vsodpipe, source, tmp_path, monkeypatch):
    task = replace(chain.a2s_tasks.TASKS["o"], train=("TINY_train",), test=("TINY_test",))
    monkeypatch.setitem(chain.a2s_tasks.TASKS, "o", task)
    midnet = models.load("midnet")
    stages = (
        replace(s, data=replace(s.data, anchor_stride={"TINY_pseudo": 2})) for s in midnet.STAGES
    )
    monkeypatch.setattr(midnet, "STAGES", tuple(stages))
    words = ("train", "a2s-v2", "--task", "o", "--manifest", source.file, "--run", "run")
    code, _, err = vsodpipe(*words, "--device", "cpu")
    assert code == 0, err
    assert "trains its stage cpu" in err and "random weights" not in err
    labels = list((tmp_path / "run" / "pseudo-o" / "labels").rglob("*.png"))
    assert len(labels) == sum(len(v.frames[::2]) for v in source.split("TINY_train").videos)
    assert checkpoint.read(tmp_path / "run" / "stage2-o", "midnet").stage.name == "cpu"
    scores = json.loads((tmp_path / "run" / "scores.json").read_text())
    assert set(scores["o"]) == {"pseudo labels", "stage 2"}
    assert vsodpipe(*words, "--device", "cpu")[0] == 0, "the same command finds the run finished"
    vsodpipe("manifest", "tiny", "--sample", "1", "--name", "few")
    code, _, err = vsodpipe(
        "train", "a2s-v2", "--resume", "run", "--manifest", "manifests/few.json"
    )
    assert code == 2 and "another manifest" in err and "--resume" not in err
