"""The job scripts of docs/clusters.md on a real Slurm, compared with uninterrupted processes.

pytest collects this file only by its name, which `.ci/run slurm` gives it. The engine and the
network pause at a known frame or step, so that no result depends on the speed of the machine.
"""

import json
import subprocess
import time
from collections import Counter
from pathlib import Path

import pytest
import torch

from faults.world import differences, tree
from helpers import guides, write_video
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe import VideoDataset, commands
from vsodpipe.flows.compute.compute_video import CHECKPOINT_PAIRS
from vsodpipe.flows.output.draft import count_drafted_pairs
from vsodpipe.models import weights_io

DATASET = "YouTubeVOS_train"
LENGTHS = (27, 29, 31, 4, 6, 3)
TASKS = 3
PAUSED_CALL = CHECKPOINT_PAIRS + 2
ENGINE = f"""
import itertools, os, time

calls = itertools.count(1)

def flow(frame, following):
    if task := os.environ.get("SLURM_ARRAY_TASK_ID"):
        with open("calls", "a") as file:
            file.write(task)
        if next(calls) == {PAUSED_CALL}:
            while not os.path.exists("continue-flow"):
                time.sleep(0.05)
    return following[..., :2] / 16 - frame[..., :2] / 16
"""
NETWORK = """
import os, pathlib, time
from torch import nn

class Tiny(nn.Conv2d):
    def __init__(self):
        super().__init__(3, 1, 1)

    def forward(self, img, flow):
        events = pathlib.Path("runs/full/events.jsonl")
        if os.environ.get("SLURM_PROCID") == "0" and events.exists() and events.read_text():
            pathlib.Path("paused").touch()
            while not os.path.exists("continue-training"):
                time.sleep(0.05)
        return super().forward(img + flow)
"""
TRAINING = "tiny.py --device cpu --set epochs=1 --set batch=8 --set data.size=[32,32]"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield
    run_shell("scancel --partition main")
    for log in sorted(tmp_path.glob("slurm-*.out")):  # pytest shows them after a failure
        print(f"== {log.name}\n{log.read_text()}")


def run_shell(*lines):
    return subprocess.check_output(["bash", "-ec", "\n".join(lines)], text=True).strip()


def read_script(heading, changes):
    return guides.read_commands("clusters.md", heading, changes)


def read_text(name):
    return Path(name).read_text() if Path(name).exists() else ""


def list_states(job):
    return sorted(run_shell(f"squeue -h --array --states all --jobs {job} --format %T").split())


def wait_until(condition, *jobs):
    """Wait for an event, but fail as soon as one of the `jobs` does."""
    deadline = time.monotonic() + 600
    while not condition():
        states = [state for job in jobs for state in list_states(job)]
        assert "FAILED" not in states and time.monotonic() < deadline, states
        time.sleep(0.3)


def read_losses(run):
    rows = map(json.loads, Path(run, "events.jsonl").read_text().splitlines())
    return [row["loss"] for row in rows if "loss" in row]


def test_three_jobs_survive_a_cancelled_task_and_a_requeue():
    for root in ("datasets", "alone"):
        for seed, length in enumerate(LENGTHS):
            write_video(Path(root, DATASET, f"video{seed}"), seed, length)
    Path("engine.py").write_text(ENGINE)
    Path("tiny.py").write_text(NETWORK)
    script = read_script("Train on several nodes", {"dbsnet --stage pretrain": TRAINING})
    Path("train.sh").write_text("\n".join([*script, ""]))
    changes = {"0-7": f"0-{TASKS - 1}", "vsodpipe flow": "vsodpipe flow --engine engine.py"}
    jobs = run_shell(*read_script("Clusters", changes), "echo $manifest $flow").split()[-3:]
    training, _, flow = jobs

    # Every task is in the middle of a video when one is cancelled.
    wait_until(lambda: list(Counter(read_text("calls")).values()) == [PAUSED_CALL] * TASKS, flow)
    flow_folders = [video / "FLOW" for video in Path("datasets", DATASET).iterdir()]
    saved_pairs = CHECKPOINT_PAIRS * TASKS  # checkpoints are saved behind the engine
    wait_until(lambda: sum(map(count_drafted_pairs, flow_folders)) == saved_pairs, flow)
    run_shell(f"scancel {flow}_1")
    wait_until(lambda: "CANCELLED" in list_states(flow), flow)
    Path("continue-flow").touch()
    wait_until(lambda: list_states(flow) == ["CANCELLED", "COMPLETED", "COMPLETED"], flow)
    assert len(read_text("calls")) == sum(LENGTHS) + PAUSED_CALL - CHECKPOINT_PAIRS
    assert f"{sum(LENGTHS)} frames" in read_text(f"slurm-{flow}_0.out")
    commands.flow(DATASET, engine="engine.py", data="alone")
    assert differences(tree(Path("datasets", DATASET)), tree(Path("alone", DATASET))) == []

    log = f"slurm-{training}.out"
    wait_until(Path("paused").exists, *jobs)
    assert run_shell(f"squeue -h --jobs {training} --format %N") == "node[1-2]"
    run_shell(f"scontrol requeue {training}")
    wait_until(lambda: "stopping after this step" in read_text(log), training)
    Path("continue-training").touch()
    wait_until(lambda: list_states(training) == ["PENDING"], training)
    first_log = read_text(log)
    assert "saved runs/full/checkpoints/last.pt" in first_log
    steps = len(read_losses("runs/full"))
    run_shell(f"vsodpipe train {TRAINING} --manifest manifests/videos.json --run runs/alone")
    run_shell(f"scontrol update JobId={training} StartTime=now || true")  # else in two minutes
    wait_until(lambda: list_states(training) == ["COMPLETED"], training)
    assert read_text(log).startswith(first_log)
    assert f"continuing stage train at epoch 1, step {steps + 1}" in read_text(log)
    assert json.loads(read_text("runs/full/run.json"))["processes"] == 4
    assert read_losses("runs/full") == pytest.approx(read_losses("runs/alone"), abs=1e-5)
    files = (Path("runs", run, "checkpoints/last.pt") for run in ("full", "alone"))
    torch.testing.assert_close(*(weights_io.load(file)["state_dict"] for file in files))


def test_an_array_packs_stores_for_one_manifest():
    for part in range(2):
        write_file(f"raw/{part}/clip{part}.mp4", render_shot(part, 3 + part))
        write_masks(f"masks/clip{part}", range(3 + part))
    script = read_script("Pack with an array", {"0-3": "0-1", "raft_large": "dis"})
    manifest, pack = run_shell(*script, "echo $pack").split()[-2:]
    wait_until(lambda: list_states(manifest) == ["COMPLETED"], pack, manifest)
    samples = VideoDataset("manifests/all.json")
    assert len(samples) == 3 + 4 and samples[6]["flow"].any()
