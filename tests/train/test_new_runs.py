"""What a new run settles before its first step: unseen validation videos, one flow, used hooks."""

import json
import shlex
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from helpers import write_video
from vsodpipe import models
from vsodpipe.train import unseen, validate

NETWORK = """from torch import nn
class Net(nn.Conv2d):
    def __init__(self):
        super().__init__(3, 1, 1)
    def forward(self, {input}):
        return super().forward({input})
"""
TRAIN = (
    "train net.py --manifest all --set epochs=1 --set steps_per_epoch=1 --set batch=2 "
    "--set data.size=[16,16] --set data.source=files"
)
FLOW = "--engine dis --preset ultrafast"


@pytest.fixture
def call(vsodpipe, data_root, monkeypatch):
    """Return a function that runs a command, checks its exit code, and returns its messages."""
    Path("net.py").write_text(NETWORK.format(input="img"))

    def run(line, expected=0):
        monkeypatch.setattr(models, "_registered", {})
        code, _, err = vsodpipe(*shlex.split(line))
        assert code == expected, err
        return " ".join(err.split())

    return run


def read_videos(key):
    (datasets,) = json.loads(Path("run/run.json").read_text())[key].values()
    return {video for videos in datasets.values() for video in videos}


def test_a_copy_is_left_out_of_the_validation_also_after_resuming(call, data_root, monkeypatch):
    shutil.copytree(data_root / "TINY_train/ball", data_root / "other/copy")
    write_video(data_root / "other/new", 9, 3)
    call("manifest --name all")
    train = f"{TRAIN} --set validate.split=other --run run"
    compute = Mock(side_effect=[KeyboardInterrupt, {"j_mean": 0.5}])
    monkeypatch.setattr(validate, "compute_metrics", compute)
    assert "does not validate on other/copy," in call(train, 130)
    call(train)
    for _, _, (dataset,), *_ in (arguments.args for arguments in compute.call_args_list):
        assert [video.name for video in dataset.videos] == ["new"]
    assert compute.call_count == 2 and read_videos("validated_on") == {"new"}


@pytest.mark.parametrize("is_official", [False, True])
def test_only_official_splits_may_overlap_wholly(call, data_root, monkeypatch, is_official):
    shutil.copytree(data_root / "TINY_train/ball", data_root / "other/copy")
    call("manifest --name all")
    monkeypatch.setattr(unseen, "is_official_split", lambda _: is_official)
    said = call(f"{TRAIN} --set validate.split=other --run run", 0 if is_official else 2)
    assert ("no validation video is left" not in said) == Path("run").exists() == is_official
    assert "no validation video is left" in call(f"{TRAIN} --set validate.split=TINY_train", 2)


@pytest.mark.parametrize("seed", [0, 1])
def test_a_held_out_video_takes_its_copy_along(call, data_root, seed):
    for name in ("ball", "cube"):
        shutil.copytree(data_root / "TINY_train" / name, data_root / "TINY_train" / f"{name}copy")
    call("manifest --name all")
    call(f"{TRAIN} --set validate.split=train --set seed={seed} --run run")
    sides = sorted(map(sorted, map(read_videos, ("trained_on", "validated_on"))))
    assert sides == [["ball", "ballcopy"], ["cube", "cubecopy"]]


def test_a_later_stage_does_not_validate_on_the_data_of_an_earlier_one(call):
    stages = """
        first.data.datasets = ["TINY_test"]
        second.data.datasets = ["TINY_train"]
        third.validate.split = "TINY_test"
    """
    Path("three.toml").write_text(stages)
    call("manifest --name all")
    assert "stage third: no validation video is left" in call(f"{TRAIN} --recipe three.toml", 2)


@pytest.mark.parametrize("option", ["--gap 2", "--colour video"])
def test_flow_of_another_meaning_is_refused(call, option):
    Path("net.py").write_text(NETWORK.format(input="flow"))
    call(f"flow TINY_train {FLOW}"), call(f"flow TINY_test {FLOW} {option}")
    call("manifest --name all")
    said = call(f"{TRAIN} --set validate.split=TINY_test --run run", 2)
    assert f"TINY_test has flow with {option} instead of" in said and not Path("run").exists()
    call(f"{TRAIN} --run run")
    tuning = f"""{TRAIN} --set 'data.datasets=["TINY_test"]' --init run"""
    said = call(tuning, 2)
    assert "unlike the training of run/checkpoints/last.pt" in said
    remedy = said.rpartition("command with ")[2].partition(",")[0]
    call(f"flow TINY_test {FLOW} {remedy}"), call("manifest --name all")
    call(tuning)


def test_flow_that_the_network_does_not_take_may_differ(call):
    call(f"flow TINY_train {FLOW}"), call(f"flow TINY_test {FLOW} --gap 2")
    call("manifest --name all")
    assert "chosen on TINY_test" in call(f"{TRAIN} --set validate.split=TINY_test")


@pytest.mark.parametrize(
    ("code", "problem"),
    [
        ("def objective(logits, gt): pass", "objective would not be used"),
        ("def augment_batch(sample): pass", "augment_batch would not be used"),
        ("CHAIN = ('mine',)", "these would not be used: CHAIN"),
        ("    def loss(self, logits, gt): pass", "would not use its loss"),
        ("frames_per_clip = 3", "frames_per_clip would not be used beside the class"),
        (
            "def loss(logits, gt): pass\n"
            "def objective(network, sample, stage, epoch): loss = 0; return loss",
            "loss would not be used",
        ),
        (
            "def loss(logits, gt): return logits.mean()\n"
            "def objective(network, sample, stage, epoch): return loss(network(sample['img']), 0)",
            "",
        ),
        ("STAGES = (2, 2)\nDEPTH = sum(STAGES)", ""),
        ("def objective(trial): pass", ""),
    ],
)
def test_a_hook_that_would_go_unused_stops_only_a_new_run(call, code, problem):
    call("manifest --name all")
    call(f"{TRAIN} --run first")
    Path("net.py").write_text(NETWORK.format(input="img") + code)
    assert problem in call(f"{TRAIN} --run run", 2 if problem else 0)
    assert Path("run").exists() == (not problem)
    call("test net.py --checkpoint first --manifest all")


def test_a_misspelt_dataset_stops_the_run(call):
    call("manifest --name all")
    error = call(f"""{TRAIN} --set 'data.datasets=["TINY_train","TINI_test"]' --run run""", 2)
    assert "needs all of TINI_test" in error and not Path("run").exists()
