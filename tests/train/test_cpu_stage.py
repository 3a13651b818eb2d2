"""The main job without a GPU: `train dbsnet` runs its stage `cpu`. DINOv2 has a stand-in."""

import json
import shlex
from pathlib import Path

import pytest
import torch

import vsodpipe as vp
from helpers import backbone
from vsodpipe.models import checkpoint
from vsodpipe.train import job as train_job
from vsodpipe.train import options as train_options

BEFORE = """
import os, signal
from dataclasses import replace
from pytest import MonkeyPatch
from helpers import backbone
from vsodpipe.models.networks import dbsnet
from vsodpipe.store import features
from vsodpipe.pack.features import encoder_worker

backbone.use(MonkeyPatch())
features.MAX_SHARD_FRAMES = 2
dbsnet.STAGES = tuple(
    replace(stage, epochs=1, min_steps=3, data=replace(stage.data, size=(64, 96)))
    for stage in dbsnet.STAGES
)
encode_frames, calls = encoder_worker.encode_frames, []

def encode_or_die(encoder, store, frames, *rest):
    calls.append(frames)
    with open("encoded.txt", "a") as log:
        log.writelines(f"{frame}\\n" for frame in frames)
    if len(calls) == int(os.environ.get("DIE_AT", 0)):
        os.kill(os.getpid(), signal.SIGKILL)
    return encode_frames(encoder, store, frames, *rest)

encoder_worker.encode_frames = encode_or_die
"""
TRAIN = ("train", "dbsnet", "--manifest", "manifests/tiny.json")


def read_next(said):
    """Return the commands of the last "Next:" line, without the word vsodpipe."""
    line = said.rpartition("Next: ")[2].splitlines()[0]
    return [shlex.split(command)[1:] for command in line.split(" && ")]


@pytest.mark.slow
def test_the_three_commands_survive_a_kill_and_lead_to_the_report(forks, data_root, tmp_path):
    user = forks.at(
        tmp_path, f"import sys; sys.path.insert(0, {str(Path(__file__).parents[1])!r})" + BEFORE
    )
    assert user.run("flow", "TINY_train", "--engine", "dis", "--preset", "fast").code == 0
    assert user.run("manifest").code == 0
    assert user.run(*TRAIN, env={"DIE_AT": "7"}).code < 0
    assert len(list(data_root.glob("TINY_train.64x96.zarr/features_*/c/*/0/0/0"))) == 2
    (tmp_path / "encoded.txt").unlink()

    ended = user.run(*TRAIN)
    assert ended.code == 0, ended.err
    first = ended.err.splitlines()[0]
    assert "stage cpu" in first and "--stage pretrain --stage finetune" in first
    assert (
        "streams from datasets/TINY_train.64x96.zarr" in ended.err and "GB of memory" in ended.err
    )
    encoded = set(map(int, (tmp_path / "encoded.txt").read_text().split()))
    assert encoded == {0, 4, 5, 6, 7, 8}, "the missing shards, and one frame to compare"
    # The killed command has left only the empty folder that reserved its name.
    (run,) = {path.parent for path in tmp_path.glob("runs/*/*")}
    assert json.loads((run / "run.json").read_text())["initial_weights"]["pretrained"] == "dbsnet"

    commands = read_next(ended.err)
    assert commands[0] == ["flow", "TINY_test", "--engine", "dis", "--preset", "fast"]
    while commands:
        ended = user.run(*(words := commands.pop(0)))
        assert ended.code == 0, ended.err
        if not commands and words[0] != "report":
            commands = read_next(ended.err)
    assert "TINY_test" in (tmp_path / "report.html").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("options", "device", "expected"),
    [
        ({}, "cpu", ("cpu",)),
        ({"run": Path("mine")}, "cpu", ("cpu",)),
        ({}, "cuda", ("pretrain", "finetune")),
        ({"stage": ["cpu"]}, "cuda", ["cpu"]),
        ({"stage": ["finetune"]}, "cpu", ["finetune"]),
        ({"file": Path("mine.toml")}, "cpu", ()),
        ({"assignments": ["batch=2"]}, "cpu", ("pretrain", "finetune")),
        ({"init": [Path("runs/a")]}, "cpu", ("pretrain", "finetune")),
        ({"backbone_weights": "none"}, "cpu", ("pretrain", "finetune")),
    ],
)
def test_only_the_plain_command_on_a_cpu_leaves_the_recipe(options, device, expected, quiet):
    chosen = train_job.TrainOptions(model="dbsnet", manifest="m.json", **options)
    assert train_options._choose_stage_names(chosen, "dbsnet", device, quiet) == expected


def test_the_weights_are_small_and_never_saw_davis(monkeypatch):
    saved = checkpoint.read(Path("dbsnet"), "dbsnet")
    assert saved.file.stat().st_size < 5e6 and "davis" not in str(saved.provenance).lower()
    backbone.use(monkeypatch)
    frames = torch.randint(255, (3, 48, 64, 3), dtype=torch.uint8).numpy()
    assert [saliency.shape for saliency in vp.Predictor("dbsnet")(frames)] == [(48, 64)] * 3


@pytest.mark.slow
def test_another_width_is_told_how_to_start(vsodpipe, source, monkeypatch):
    backbone.use(monkeypatch)
    small = ("--set", "network.dim=8", "--set", "data.size=[32, 64]", "--set", "epochs=1")
    words = (*TRAIN, "--stage", "cpu", *small)
    code, _, err = vsodpipe(*words)
    assert code == 2 and "--set from_scratch=true" in err
    assert vsodpipe(*words, "--set", "from_scratch=true")[0] == 0
    assert vsodpipe(*words, "--set", "from_scratch=true", "--set", "data.features=false")[0] == 0
