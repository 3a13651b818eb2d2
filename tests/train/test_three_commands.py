"""The main job as it is typed on a CPU: RAFT, then a zarr store, then streaming.

tests/gpus has the same for a GPU.
"""

import hashlib
import json
import shlex
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import huggingface_hub
import pytest
import torch
from torchvision.models import optical_flow

from helpers import backbone, write_video
from vsodpipe import models
from vsodpipe.models import choose
from vsodpipe.models.networks import dbsnet
from vsodpipe.runtime import hints
from vsodpipe.train import job as train_job
from vsodpipe.train.epoch_loop import start_stage

COMMANDS = (
    ("flow", "DAVIS_train"),
    ("manifest",),
    ("train", "dbsnet", "--manifest", "manifests/davis.json"),
)


@pytest.fixture
def offline(tmp_path, monkeypatch):
    """Empty caches, no network, and recipes of DBSNet with two steps on small frames."""
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_CACHE", str(tmp_path / "hub"))
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_OFFLINE", True)
    short = (
        replace(stage, epochs=1, steps_per_epoch=2, data=replace(stage.data, size=(64, 64)))
        for stage in dbsnet.STAGES
    )
    monkeypatch.setattr(dbsnet, "STAGES", tuple(short))


@pytest.fixture
def cached_weights(offline, tmp_path, monkeypatch):
    """Random RAFT-large in these caches, and a stand-in for DINOv2."""
    file = tmp_path / "torch/hub/checkpoints/raft.pth"
    file.parent.mkdir(parents=True)
    torch.save(optical_flow.raft_large().state_dict(), file)
    file = file.rename(file.with_stem(f"raft-{hashlib.sha256(file.read_bytes()).hexdigest()[:8]}"))
    monkeypatch.setattr(optical_flow.Raft_Large_Weights.DEFAULT.value, "url", file.as_uri())
    backbone.use(monkeypatch)


@pytest.mark.slow
def test_raft_then_a_store_then_streaming(vsodpipe, cached_weights, monkeypatch):
    for seed, video in enumerate(["bear", "bus"]):
        write_video(Path("datasets/DAVIS_train", video), seed, 4)

    @contextmanager
    def run_without_files(*arguments):
        Path("datasets/DAVIS_train").rename("gone")  # so that no batch can come from them
        with start_stage(*arguments) as trainer:
            yield trainer
        Path("gone").rename("datasets/DAVIS_train")

    monkeypatch.setattr(train_job, "start_stage", run_without_files)
    printed = {}
    for words in COMMANDS:
        code, out, err = vsodpipe(*words)
        assert code == 0, err
        printed[words[0]] = out + err
    assert "from raft_large" in printed["flow"] and "from raft_large" in printed["manifest"]
    (run,) = Path("runs").iterdir()
    note = json.loads((run / "run.json").read_text())
    assert (note["device"], note["stages"], note["stages_from_files"]) == ("cpu", ["cpu"], [])
    assert note["flow_records"]["DAVIS_train"]["engine"]["engine"] == "raft_large"
    assert len((run / "events.jsonl").read_text().splitlines()) == 2
    assert printed["train"].count("packing DAVIS_train") == 1
    assert printed["train"].count("streams from datasets/DAVIS_train.64x64.zarr") == 1


@pytest.mark.slow
@pytest.mark.parametrize("stage", ["cpu", "pretrain"])
def test_missing_weights_stop_before_packing(vsodpipe, source, offline, stage):
    code, _, err = vsodpipe("train", "dbsnet", "--manifest", source.file, "--stage", stage)
    assert code == 2 and not list(Path().rglob("*.zarr")) and not Path("runs").exists()
    assert ("on a GPU too: vsodpipe train dbsnet --stage cpu" in err) == (stage == "pretrain")
    code, _, err = vsodpipe(*shlex.split(err.partition("without a download: vsodpipe")[2]))
    assert code == 0 and "so dbsnet trains on TINY_train" in err


@pytest.mark.parametrize("words", COMMANDS)
def test_an_empty_folder_leads_to_the_demo(vsodpipe, words):
    code, _, err = vsodpipe(*words)
    assert code == 2 and "vsodpipe demo" in err and "vsodpipe import davis" in err


@pytest.mark.slow
def test_a_cpu_is_offered_dis_until_it_has_flow(vsodpipe, data_root, monkeypatch):
    monkeypatch.setattr(hints, "has_gpu", lambda: False)
    _, out, err = vsodpipe("import", "--own", "mine", data_root / "TINY_test/dice/RGB")
    assert "Next: vsodpipe flow mine --engine dis" in err
    _, out, err = vsodpipe("flow", "mine", "--engine", "dis", "--preset", "ultrafast")
    assert "from dis --preset ultrafast" in out + err
    err = vsodpipe("manifest")[2]
    assert "raft" not in err and "from dis --preset ultrafast" in err


@pytest.mark.parametrize(
    ("model", "changes", "dataset", "takes_any"),
    [
        ("dbsnet", [], "lab_train", True),
        ("dbsnet", [], "DAVIS_train", False),
        ("dbsnet", ['data.datasets=["typo"]'], "lab_train", False),
        ("dpa", [], "DAVIS_train", False),  # which only its second stage names
        ("cornet", [], "DUTS_train", False),  # ground truth is no pseudo-label
    ],
)
def test_a_recipe_without_any_of_its_datasets(model, changes, dataset, takes_any):
    stages = choose.choose_stages(model, models.load(model).CHAIN, changes, None)
    fitted = choose.fit_stages(model, stages, [dataset])
    assert all(not stage.data.datasets for stage in fitted) if takes_any else fitted == stages


def test_pack_proposes_a_stage_with_those_that_it_starts_from(vsodpipe, source, offline):
    _, out, err = vsodpipe("pack", "TINY_train", "--for", "dbsnet", "--stage", "finetune")
    assert "train dbsnet --stage pretrain --stage finetune" in out + err
