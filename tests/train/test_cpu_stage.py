"""The main job without a GPU: `train dbsnet` runs its stage `cpu`. DINOv2 has a stand-in."""

import json
import shlex
from contextlib import ExitStack
from pathlib import Path

import pytest
import torch

import vsodpipe as vp
from helpers import backbone
from vsodpipe.errors import UsageError
from vsodpipe.models import checkpoint, variants
from vsodpipe.train import job as train_job
from vsodpipe.train import options as train_options
from vsodpipe.train.a2s import chain_options, chain_recipes
from vsodpipe.train.distributed import Distributed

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
    assert "streams from datasets/TINY_train.64x96.zarr" in ended.err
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
        ({"assignments": ["batch=2"]}, "cpu", ("cpu",)),
    ],
)
def test_only_a_named_stage_selects_the_full_network_on_a_cpu(options, device, expected):
    chosen = train_job.TrainOptions(model="dbsnet", manifest="m.json", **options)
    assert train_options._choose_stage_names(chosen, "dbsnet", device) == expected


@pytest.mark.parametrize(
    ("model", "device", "trained", "expected"),
    [
        ("dbsnet", "cuda", ["cpu"], ("cpu",)),
        ("dbsnet", "cuda", ["cpu_pretrain"], ("cpu",)),
        ("dbsnet", "cuda", ["finetune"], ("pretrain", "finetune")),
        ("dbsnet", "cpu", ["debug"], ("debug",)),
        ("dpa", "cpu", ["cpu"], ("cpu",)),
        ("smcf", "cpu", ["cpu_pretrain_rgb", "cpu_pretrain_flow"], ("cpu",)),
        ("midnet", "cuda", ["cpu"], ("cpu",)),
        ("objects", "cpu", ["crowds"], ("train", "crowds")),
    ],
)
def test_initial_weights_select_their_variant(model, device, trained, expected):
    assert variants.choose_stages_for_weights(model, device, trained) == expected


def test_init_is_read_for_its_variant(source, quiet, tmp_path):
    options = train_job.TrainOptions(
        model="dbsnet", manifest=source, init=[Path("dbsnet")], run=tmp_path / "run"
    )
    job, _ = train_options.prepare_job(options, "cuda", Distributed(), quiet, ExitStack())
    assert [stage.name for stage in job.stages] == ["cpu"]
    with pytest.raises(UsageError, match="add: --stage finetune$"):
        variants.choose_stages_for_weights("dbsnet", "cpu", ["finetune"])


@pytest.mark.parametrize(
    ("words", "stages"),
    [
        ("dbsnet --backbone-weights imagenet", "--stage pretrain --stage finetune"),
        ("dbsnet --set network.backbone=resnet18", "--stage pretrain --stage finetune"),
        ("ianet --backbone-weights none", "--stage train"),
        ("ianet --set optim.momentum=0.5", "--stage train"),
        ("ianet --set optim.step_epochs=[2]", "--stage train"),
        ("a2s-v2 --task o --backbone-weights none", "--stage cdot"),
        ("a2s --backbone-weights none", "--stage cdot"),
        ("cornet --backbone-weights none", "--stage c"),
        ("midnet --backbone-weights none", "--stage o"),
    ],
)
def test_settings_of_the_full_network_are_refused_on_a_cpu(vsodpipe, source, words, stages):
    code, _, err = vsodpipe("train", *words.split(), "--manifest", source.file, "--device", "cpu")
    assert code == 2 and "applies only to the full network" in err and err.endswith(f"{stages}\n")
    assert not Path("runs").exists()


def test_the_joint_stage_selects_the_published_stage_2_of_each_task():
    options = chain_options.ChainOptions("co", stage="cdot")
    assert [chain_recipes.choose_stage2(options, task).name for task in "co"] == ["c", "o"]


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
    words = (*TRAIN, *small, "--set", "min_steps=0")
    code, _, err = vsodpipe(*words)
    assert code == 2 and "--set from_scratch=true" in err
    assert vsodpipe(*words, "--set", "from_scratch=true")[0] == 0
    assert vsodpipe(*words, "--set", "from_scratch=true", "--set", "data.features=false")[0] == 0
