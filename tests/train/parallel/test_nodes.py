"""Two ranks with folders of their own, as on nodes that share no disk."""

import json
import shutil
from pathlib import Path

import pytest
import torch

from helpers import TESTS
from vsodpipe.models import weights_io

pytestmark = pytest.mark.slow

PLUGIN = f"""
from vsodpipe.models import networks
from vsodpipe.train import epoch_loop
networks.__path__.append({str(TESTS / "extra_models")!r})
epoch_loop.SAVE_SECONDS = 0.0
"""
KILL = """
import os, signal
real = epoch_loop.train_step
def step(job, state, batch, position):
    if job.ranks.rank == 1 and position == epoch_loop.Position(1, 1, 1):
        os.kill(os.getpid(), signal.SIGKILL)
    return real(job, state, batch, position)
epoch_loop.train_step = step
"""


@pytest.fixture
def nodes(tmp_path):
    folders = [tmp_path / "node0", tmp_path / "node1"]
    for folder in folders:
        folder.mkdir()
    return folders


def read_result(run):
    rows = map(json.loads, (run / "events.jsonl").read_text().splitlines())
    weights = weights_io.load(run / "checkpoints/last.pt")["state_dict"]
    return {"losses": torch.tensor([row["loss"] for row in rows]), **weights}


def test_only_rank_0_needs_the_run_folder(source, nodes, forks, vsodpipe):
    """It has `--init`, the checkpoint, and the two stages that the third one starts from."""
    start = ("train", "plainnet", "--manifest", source.file, "--device", "cpu")
    assert vsodpipe(*start, "--set", "seed=7", "--run", nodes[0] / "first")[0] == 0
    start += ("--stage", "debug", "--stage", "other", "--stage", "wide", "--init", "first")
    start += ("--set", "ema=0.5", "--set", "network.drop=0.5")

    def train(run, before=""):
        ranks = forks.at(nodes[0], PLUGIN + before)
        return ranks.nodes([(folder, (*start, "--run", run)) for folder in nodes])

    whole = train("whole")
    assert [rank.code for rank in whole] == [0, 0], whole
    survivor, _ = train("run", KILL)
    assert survivor.code == 1 and "another process died" in survivor.err
    assert "--resume run" in survivor.err
    assert not any(nodes[1].iterdir())
    shutil.copytree(nodes[0] / "first", nodes[1] / "run")  # a stale folder there is ignored
    resumed = train("run")
    assert [rank.code for rank in resumed] == [0, 0], resumed
    assert "continuing stage other at epoch 2, step 2" in resumed[0].err
    results = [read_result(nodes[0] / run) for run in ("run", "whole")]
    assert len(results[0]["losses"]) == 12
    torch.testing.assert_close(*results, rtol=0, atol=0)


@pytest.mark.parametrize(
    "difference, message",
    [
        ("recipe", "rank 1 differs from rank 0 in the recipe of stage debug: seed 1 instead of 0"),
        ("masks", "rank 1 differs from rank 0 in the data: frames and masks of TINY_train"),
        ("no manifest", "rank 1 on "),
        ("no weights", "missing.pt: no such checkpoint"),
    ],
)
def test_ranks_stop_together_with_one_message(source, nodes, forks, difference, message):
    start = ("train", "plainnet", "--device", "cpu", "--run", "run", "--manifest")
    words = [[*start, source.file], [*start, source.file]]
    if difference == "recipe":
        words[1] += ["--set", "seed=1"]
    elif difference == "no weights":
        words[0] += ["--init", "missing.pt"]
    else:
        words[1][-1] = "copy.json"
    if difference == "masks":
        root = Path(shutil.copytree(source.root, nodes[1] / "data"))
        first, *_, last = sorted(root.glob("TINY_train/ball/GT/*"))
        shutil.copy(first, last)
        copy = {**json.loads(Path(source.file).read_text()), "root": "data"}
        (nodes[1] / "copy.json").write_text(json.dumps(copy))
    ranks = forks.at(nodes[0], PLUGIN).nodes(list(zip(nodes, words, strict=True)))
    assert [rank.code for rank in ranks] == [2, 2], ranks
    (line,) = {rank.err.splitlines()[-1] for rank in ranks}
    assert message in line
    assert not (nodes[0] / "run").exists()
